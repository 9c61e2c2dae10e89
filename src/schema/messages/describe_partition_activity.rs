//! [`DescribePartitionActivityRequest`], a private RPC.

message! {
    /// The request.
    DescribePartitionActivityRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    DescribePartitionActivityResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request DescribePartitionActivityRequest, key 10022, response DescribePartitionActivityResponse }
wire_message! { response DescribePartitionActivityResponse }
