//! [`DescribeNodeActivityRequest`], a private RPC.

message! {
    /// The request.
    DescribeNodeActivityRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    DescribeNodeActivityResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request DescribeNodeActivityRequest, key 10027, response DescribeNodeActivityResponse }
wire_message! { response DescribeNodeActivityResponse }
