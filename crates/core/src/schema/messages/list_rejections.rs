//! [`ListRejectionsRequest`], a private RPC: the requests that a broker has recently rejected or throttled.

message! {
    /// `topic` restricts the response to that topic, unless it is empty.
    ListRejectionsRequest [0] flexible [0+] {
        topic: String, [0+];
    }
}

message! {
    /// `is_partial` is set if the broker has evicted recent entries.
    ListRejectionsResponse [0] flexible [0+] {
        error_code: i16, [0+];
        is_partial: bool, [0+];
        rejections: Vec<ListedRejection>, [0+];
    }
}

structure! {
    /// `count` requests of one kind. The fields after it describe the last one. `reason` is the name of an error, or the key of a quota
    /// if `throttle_ms` is positive. `partition` is -1, and a text is empty, if it is unknown or hidden.
    ListedRejection {
        resource_type: i8, [0+];
        resource_name: String, [0+];
        request: String, [0+];
        reason: String, [0+];
        count: i64, [0+];
        age_ms: i64, [0+];
        throttle_ms: i64, [0+];
        partition: i32, [0+], default -1;
        principal: String, [0+];
        client_id: String, [0+];
        host: String, [0+];
        detail: String, [0+];
    }
}

/// The reasons that schema validation adds to the names of errors.
pub const SCHEMA_REGISTRY_UNAVAILABLE: &str = "SCHEMA_REGISTRY_UNAVAILABLE";
pub const SCHEMA_UNCHECKED: &str = "SCHEMA_UNCHECKED";
pub const SCHEMA_VIOLATION: &str = "SCHEMA_VIOLATION";

impl ListedRejection {
    /// True if `count` is a number of records that `schema.validation.mode=report` has accepted.
    pub fn is_report_only(&self) -> bool {
        matches!(self.reason.as_str(), SCHEMA_UNCHECKED | SCHEMA_VIOLATION)
    }
}

wire_message! { request ListRejectionsRequest, key 10031, response ListRejectionsResponse }
wire_message! { response ListRejectionsResponse }
