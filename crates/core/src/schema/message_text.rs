//! The only module that reads meaning from the text of a message. `tidy` rejects that elsewhere.
//!
//! Each function serves a sender that offers nothing better: an older node, Kafka or another program, a library, or a type of the public
//! API that holds only a text. For anything else, give the error or the finding a field.

use crate::types::{ErrorCode, NodeId};

// Older nodes

/// The mirror that an older controller names when it rejects CreatePartitions for a copy.
pub fn mirror_in_rejection(message: &str) -> Option<&str> {
    message.split_once("belongs to mirror '")?.1.split('\'').next()
}

pub fn is_acl_sync_error(error: &str) -> bool {
    error.starts_with("Cannot sync ACLs")
}

/// The node that a detail of `NODE_EXITED` is about.
pub fn exited_node(detail: &str) -> Option<NodeId> {
    detail.strip_prefix("node ")?.split_once(':')?.0.parse().ok()
}

/// True if an item of a finding begins with `subject`, after the broker that reports it. With `is_prefix`, that may end within a word.
pub fn begins_with_subject(item: &str, subject: &str, is_prefix: bool) -> bool {
    let reported = item.split_once(": ").filter(|(start, _)| {
        start.strip_prefix("broker ").is_some_and(|id| id.bytes().all(|it| it.is_ascii_digit()))
    });
    let rest = reported.map_or(item, |(_, text)| text).strip_prefix(subject);
    rest.is_some_and(|rest| is_prefix || rest.is_empty() || rest.starts_with([' ', ':']))
}

// Messages in Kafka's protocol. A released node sends and expects these constants, so they cannot be reworded.

/// Begins the error of UpdateFeatures.
pub const ALL_FAILED: &str = "The update failed for all features since the following feature had an error: ";
/// In DescribeShareGroupOffsets, without an error code.
pub const SHARE_STATE_MISSING: &str = "The share coordinator has no state for this partition.";
/// Distinguishes the topic policy from other causes of POLICY_VIOLATION, for which the responses have no field.
pub const POLICY_VERDICT: &str = "would violate the topic policy: ";

/// The lock holder for a worker of the REST API, whose member id is padded with underscores to `width`. A holder has no field for its user.
pub fn http_holder(member: &str, width: usize, principal: &dyn std::fmt::Display) -> String {
    format!("{member:_<width$} of {principal} over HTTP")
}

/// The principal of an [`http_holder`].
pub fn http_holder_principal(holder: &str) -> Option<&str> {
    Some(holder.strip_suffix(" over HTTP")?.split_once("_ of ")?.1)
}

pub fn is_policy_verdict(message: &str) -> bool {
    message.contains(POLICY_VERDICT)
}

pub fn feature_failure(message: &str) -> &str {
    message.strip_prefix(ALL_FAILED).unwrap_or(message)
}

pub fn lacks_share_state(message: Option<&str>) -> bool {
    message == Some(SHARE_STATE_MISSING)
}

/// True if the peer has responded with SASL_AUTHENTICATION_FAILED.
pub fn is_login_failure(why: &str) -> bool {
    why.contains("Authentication failed")
}

/// True if a broker's error names a setting or a topic, with or without spaces and underscores.
pub fn mentions(message: &str, name: &str) -> bool {
    let plain = |text: &str| text.to_ascii_lowercase().replace([' ', '_'], "");
    plain(message).contains(&plain(name))
}

/// The first of Kafka's errors whose name is a word of `message`.
pub fn named_error_code(message: &str) -> Option<ErrorCode> {
    let mut codes = (1..=i16::from(u8::MAX)).filter_map(ErrorCode::from_code);
    codes.find(|code| message.split([' ', ':', '.', '(', ')']).any(|word| word == code.name()))
}

/// For the reason with which a Java consumer leaves its group.
pub fn is_poll_timeout(reason: &str) -> bool {
    reason.contains("poll timeout")
}

/// For the reason with which a Java consumer joins its group again.
pub fn is_metadata_change(reason: &str) -> bool {
    reason.contains("metadata")
}

// Types of the public API: `Answer::Close`, `AppendError` and `CallError`.

pub const UNACKNOWLEDGED_FAILURE: &str = "a Produce request with acks=0 failed";
pub const WITHOUT_PROOF: &str = "without a current proof of membership";
pub const LOGIN_TIMED_OUT: &str =
    "the client did not authenticate within connection.authentication.timeout.ms";
pub const EARLIER_BATCH_FAILED: &str = "An earlier batch of this producer must be retried first";
pub const REGISTRY_FAILURE: &str = "The records cannot be validated now";

/// True if a connection that is closed for `why` counts as no rejection. A failed produce is recorded under its topic. Healthy nodes
/// cause the other two: a node's proof is outdated for a moment after its peer restarts, and a cancelled call leaves its connection in
/// the middle of the handshake.
pub fn is_routine_close(why: &str) -> bool {
    why.starts_with(UNACKNOWLEDGED_FAILURE) || why.ends_with(WITHOUT_PROOF) || why == LOGIN_TIMED_OUT
}

/// True if the real cause of a failed append, which its error code hides, has been recorded already.
pub fn has_recorded_cause(message: &str) -> bool {
    message == EARLIER_BATCH_FAILED || message.starts_with(REGISTRY_FAILURE)
}

/// Some errors of a call begin with the node's address.
pub fn without_address<'a>(why: &'a str, host: &str, port: u16) -> &'a str {
    why.strip_prefix(&format!("{host}:{port}: ")).unwrap_or(why)
}

// Libraries and other programs

/// For the error of a schema registry with status 403.
pub fn denies_cluster(message: &str) -> bool {
    message.contains("the cluster")
}

/// For an error of the YAML parser.
pub fn concerns_anchor(error: &str) -> bool {
    error.contains("anchor")
}

/// True if `message` includes the text of `error`.
pub fn quotes(message: &str, error: &dyn std::fmt::Display) -> bool {
    message.contains(&error.to_string())
}

/// Why a request to an object store has failed. The library reports every failed listing as a generic error.
pub struct StoreFailure {
    pub is_denied: bool,
    pub lacks_bucket: bool,
    /// The request went to the instance metadata service.
    pub is_for_instance_role: bool,
}

pub fn store_failure(error: &str) -> StoreFailure {
    let has = |texts: [&str; 2]| texts.iter().any(|it| error.contains(it));
    StoreFailure {
        is_denied: has(["403 Forbidden", "401 Unauthorized"]),
        lacks_bucket: has(["NoSuchBucket", "ContainerNotFound"]),
        is_for_instance_role: has(["/latest/api/token", "/latest/meta-data/"]),
    }
}

/// The rest of a `line` of a child process, after `marker`.
pub fn after<'a>(line: &'a str, marker: &str) -> Option<&'a str> {
    line.split_once(marker).map(|(_, rest)| rest)
}

/// The cause that a child process has printed as its last line.
pub fn exit_cause(line: &str) -> Option<&str> {
    line.strip_prefix("ottla: ")
}

// Links

/// The paths of the runbooks that `text` refers to.
pub fn runbook_paths(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("docs/runbooks/").filter_map(|(at, _)| text[at..].split_inclusive(".md").next())
}

pub fn links_runbook(text: &str, name: &str) -> bool {
    runbook_paths(text).any(|it| it == format!("docs/runbooks/{name}.md"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_of_release_0_5_are_understood() {
        let rejection = "Topic 'a' belongs to mirror 'dr'. Add the partitions in the source cluster.";
        assert_eq!((mirror_in_rejection(rejection), mirror_in_rejection("Topic 'a'")), (Some("dr"), None));
        assert!(
            is_acl_sync_error("Cannot sync ACLs: denied") && !is_acl_sync_error("Cannot narrow ACLs: denied")
        );
        assert_eq!(exited_node("node 12: /data is full"), Some(12));
        assert!(begins_with_subject("broker 12: /my disk is 95% full", "/my disk", false));
        assert!(!begins_with_subject("broker 12: /my disk2 is 95% full", "/my disk", false));
        assert!(begins_with_subject("tmp-1 has one replica", "tmp-", true));
    }
}
