//! [`DescribeGroupActivityRequest`], a private RPC.

message! {
    /// The request.
    DescribeGroupActivityRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    DescribeGroupActivityResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request DescribeGroupActivityRequest, key 10020, response DescribeGroupActivityResponse }
wire_message! { response DescribeGroupActivityResponse }
