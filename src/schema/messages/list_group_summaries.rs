//! [`ListGroupSummariesRequest`], a private RPC.

message! {
    /// The request.
    ListGroupSummariesRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    ListGroupSummariesResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request ListGroupSummariesRequest, key 10028, response ListGroupSummariesResponse }
wire_message! { response ListGroupSummariesResponse }
