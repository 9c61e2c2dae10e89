//! [`ControlGroupRequest`], a private RPC.

message! {
    /// The request.
    ControlGroupRequest [0] flexible [0+] {
        id: i32, [0+];
    }
}

message! {
    /// The response.
    ControlGroupResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { request ControlGroupRequest, key 10021, response ControlGroupResponse }
wire_message! { response ControlGroupResponse }
