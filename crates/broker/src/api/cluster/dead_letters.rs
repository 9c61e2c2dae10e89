//! Reports the share partitions of this broker whose dead letters cannot be written.

use crate::admin::health::{Code, Conditions, Subject};
use crate::admin::text::duration;
use crate::api::{Broker, RequestContext};
use crate::security::acl::{Operation, Resource};
use crate::telemetry::text::{counted, shortened};
use crate::types::Ms;

/// A leader election of the dead-letter topic fails writes for a shorter time.
const FAILING_MS_MIN: Ms = 5000;
const GROUP_BYTES_MAX: usize = 200;

/// With a `user`, the warning names no group or topic that the user may not describe.
pub(super) fn check(broker: &Broker, user: Option<&RequestContext>, notices: &mut Conditions) {
    for share in broker.share.loaded() {
        let Some(status) = share.status() else { continue };
        let Some(failure) = status.dead_letter_failure.filter(|it| it.for_ms >= FAILING_MS_MIN) else {
            continue;
        };
        let (group, topic) = (&*share.key().group, share.partition().topic());
        let is_visible = user.is_none_or(|cx| {
            cx.is_allowed(Operation::Describe, Resource::Group(group))
                && cx.is_allowed(Operation::Describe, Resource::Topic(topic))
        });
        if !is_visible {
            notices.add(Code::DeadLettersUnwritable, "a group or topic that you may not describe");
            continue;
        }
        let detail = format!(
            "group {} has {} of {topic}-{} waiting for {}: {}",
            shortened(group, GROUP_BYTES_MAX),
            counted(usize::try_from(status.awaiting_dead_letter).unwrap_or(0), "record"),
            share.key().partition,
            duration(failure.for_ms),
            failure.cause
        );
        notices.add_about(Code::DeadLettersUnwritable, Subject::named(group), &detail);
    }
}
