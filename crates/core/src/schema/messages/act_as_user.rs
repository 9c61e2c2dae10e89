//! [`ActAsUserRequest`], a private RPC between nodes: the console hands a connection over to one of its users.

message! {
    /// The user and the IP address of the browser. Responses will name the brokers' addresses on `listener`. `has_logged_in` is false
    /// if the sender's console requires no login.
    ActAsUserRequest [0] flexible [0+] {
        principal: String, [0+];
        address: String, [0+];
        listener: String, [0+];
        has_logged_in: bool, [0+];
        claimed_groups: Vec<String>, [0+], tag 0 [0+];
    }
}

message! {
    /// Without an error, every later request on the connection is the user's.
    ActAsUserResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request ActAsUserRequest, key 10026, response ActAsUserResponse }
wire_message! { response ActAsUserResponse }
