//! [`RestoreTopicRequest`], a private RPC.

message! {
    /// The request.
    RestoreTopicRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    RestoreTopicResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request RestoreTopicRequest, key 10025, response RestoreTopicResponse }
wire_message! { response RestoreTopicResponse }
