//! [`ActAsUserRequest`], a private RPC.

message! {
    /// The request.
    ActAsUserRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    ActAsUserResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request ActAsUserRequest, key 10026, response ActAsUserResponse }
wire_message! { response ActAsUserResponse }
