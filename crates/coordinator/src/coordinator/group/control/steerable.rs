//! Which groups the coordinator can pause and seek.

use crate::coordinator::group::classic::group::CONSUMER_PROTOCOL_TYPE;
use crate::coordinator::group::classic::{ClassicGroup, Member};
use crate::coordinator::group::command::{Join, Refusal};
use crate::coordinator::group::consumer::protocol::{self, decode_assignment};
use crate::coordinator::group::mirror::withheld::{Withheld, consumer_subscribes};
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::{Group, GroupId, Hard};
use crate::metadata::MetadataImage;
use crate::telemetry::text::shortened;
use crate::types::{ErrorCode, Ms};

/// The assignor of Kafka Streams, whose members take their tasks from the user data of the assignment.
const STREAMS_ASSIGNOR: &str = "stream";
/// Assignors whose members consume only the assigned partitions, whatever the user data says.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];
const NAME_BYTES_MAX: usize = 100;

const STOP_AND_RESET: &str = "Stop its clients, and move its offsets with `ottla groups reset-offsets`";

/// Fails with the reason if an empty assignment would not stop the group's clients.
pub(super) fn check(hard: &Hard, soft: &Soft, id: &GroupId, now: Ms) -> Result<(), Refusal> {
    let obstacle = match hard.groups.get(id) {
        None => return Err(hard.not_found(id, "consumer")),
        Some(Group::Share(_)) => Some("it is a share group, whose members do not own partitions".to_owned()),
        Some(Group::Streams(_)) => {
            Some("it is a streams group, whose state stores would not follow the offsets".to_owned())
        }
        Some(Group::Consumer(_)) => None,
        Some(Group::Classic(_)) => soft.peek(hard, id, |group| classic_obstacle(group?)),
    };
    let outsider = || {
        let why = "a client commits its offsets without being a member, so the coordinator cannot stop it";
        soft.activity
            .has_non_member_committer(id, soft.has_no_consumers(hard, id), now)
            .then(|| why.to_owned())
    };
    obstacle.or_else(outsider).map_or(Ok(()), |why| {
        let message = format!("Cannot pause or seek the group: {why}. Nothing was changed. {STOP_AND_RESET}");
        Err(Refusal::new(ErrorCode::InconsistentGroupProtocol, message))
    })
}

fn classic_obstacle(group: &ClassicGroup) -> Option<String> {
    let Some(protocol_type) = &group.protocol_type else {
        return Some(
            "its clients commit without being members, so the coordinator cannot stop them".to_owned(),
        );
    };
    if !group.is_of_consumers() {
        let protocol_type = shortened(protocol_type, NAME_BYTES_MAX);
        return Some(format!("its protocol type is '{protocol_type}', not '{CONSUMER_PROTOCOL_TYPE}'"));
    }
    group.members().find_map(|member| member_obstacle(member, group.protocol.as_deref()))
}

fn member_obstacle(member: &Member, assignor: Option<&str>) -> Option<String> {
    if member.protocols.iter().any(|it| &*it.name == STREAMS_ASSIGNOR) {
        return Some("it is a Kafka Streams application, whose assignments carry tasks".to_owned());
    }
    let id = shortened(&member.id, NAME_BYTES_MAX);
    let unreadable = || Some(format!("member {id} does not follow the consumer protocol"));
    let Some(subscription) = member.protocols.first().and_then(|it| protocol::subscription(&it.metadata))
    else {
        return unreadable();
    };
    let assignor = assignor.filter(|_| !member.assignment.is_empty())?;
    let Some((_, assignment)) = decode_assignment(&member.assignment) else { return unreadable() };
    // Some clients copy the user data of the subscription into the assignment.
    let user_data =
        assignment.user_data.filter(|it| !it.is_empty() && Some(it) != subscription.user_data.as_ref());
    (user_data.is_some() && !STANDARD_ASSIGNORS.contains(&assignor)).then(|| {
        format!(
            "its assignor '{}' sends data that the coordinator cannot read",
            shortened(assignor, NAME_BYTES_MAX)
        )
    })
}

/// False for a client that would use a withheld topic although its assignment lacks it. It has to wait until the hold ends.
pub(in super::super) fn may_join(join: &Join, image: &MetadataImage, withheld: &Withheld) -> bool {
    let is_consumer = &*join.protocol_type == CONSUMER_PROTOCOL_TYPE;
    let is_steerable = is_consumer && join.protocols.iter().all(|it| &*it.name != STREAMS_ASSIGNOR);
    match withheld {
        Withheld::Nothing => true,
        Withheld::All => is_steerable,
        Withheld::Copies { .. } => {
            is_steerable
                || !is_consumer
                || !consumer_subscribes(&join.protocols, &|name| withheld.contains_name(image, name))
        }
    }
}
