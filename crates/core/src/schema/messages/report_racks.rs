//! The private RPC with which a broker tells the active controller which other racks it can reach.

message! {
    /// A rack is in neither list while the broker does not know. `static_min_racks` is `min.insync.racks` of the broker's file.
    ReportRacksRequest [0] flexible [0+] {
        broker_id: i32, [0+];
        broker_epoch: i64, [0+], default -1;
        static_min_racks: i32, [0+], default 1;
        reached: Vec<String>, [0+];
        unreachable: Vec<String>, [0+];
    }
}

message! {
    /// `NOT_CONTROLLER` from any controller but the active one.
    ReportRacksResponse [0] flexible [0+] {
        error_code: i16, [0+];
    }
}

wire_message! { response ReportRacksResponse }
wire_message! { request ReportRacksRequest, key 10080, response ReportRacksResponse }
