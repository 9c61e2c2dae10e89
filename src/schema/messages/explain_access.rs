//! [`ExplainAccessRequest`], a private RPC.

message! {
    /// The request.
    ExplainAccessRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    ExplainAccessResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request ExplainAccessRequest, key 10023, response ExplainAccessResponse }
wire_message! { response ExplainAccessResponse }
