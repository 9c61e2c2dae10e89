//! [`ListDeletedTopicsRequest`], a private RPC.

message! {
    /// The request.
    ListDeletedTopicsRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    ListDeletedTopicsResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request ListDeletedTopicsRequest, key 10024, response ListDeletedTopicsResponse }
wire_message! { response ListDeletedTopicsResponse }
