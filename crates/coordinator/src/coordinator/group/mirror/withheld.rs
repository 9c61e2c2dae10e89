//! The topics that the members of a held group are not assigned.

use std::collections::BTreeSet;

use super::{GroupMirror, MirrorPhase, hold};
use crate::coordinator::group::classic::ClassicGroup;
use crate::coordinator::group::command::Protocol;
use crate::coordinator::group::consumer::protocol;
use crate::coordinator::group::control::Control;
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::{Group, Hard};
use crate::metadata::MetadataImage;
use crate::types::TopicId;

#[derive(Debug)]
pub(in super::super) enum Withheld {
    Nothing,
    /// An operator pauses or seeks the group.
    All,
    /// A mirror holds the group. It withholds copies, and the `followed` topics, whose offsets may not be final although they are switched.
    Copies {
        followed: BTreeSet<TopicId>,
        /// The group has moved in these mirrors, so it reads their copies.
        moved: Vec<String>,
    },
}

impl Withheld {
    pub(in super::super) fn of(hard: &Hard, id: &str) -> Withheld {
        if hard.control(id).is_some_and(Control::is_held) {
            Withheld::All
        } else {
            Withheld::by_mirrors(hard, id)
        }
    }

    pub(in super::super) fn by_mirrors(hard: &Hard, id: &str) -> Withheld {
        Withheld::in_states(hold::states(hard, id))
    }

    pub(super) fn in_states<'a>(states: impl Iterator<Item = &'a GroupMirror>) -> Withheld {
        let (mut followed, mut moved) = (None::<BTreeSet<TopicId>>, Vec::new());
        for state in states {
            if state.is_following() {
                followed.get_or_insert_default().extend(state.topics.difference(&state.switched));
            } else if state.phase == MirrorPhase::Moved {
                moved.push(&state.mirror);
            }
        }
        let Some(followed) = followed else { return Withheld::Nothing };
        Withheld::Copies { followed, moved: moved.into_iter().cloned().collect() }
    }

    pub(in super::super) fn is_nothing(&self) -> bool {
        matches!(self, Withheld::Nothing)
    }

    pub(in super::super) fn contains(&self, image: &MetadataImage, topic: TopicId) -> bool {
        match self {
            Withheld::Nothing => false,
            Withheld::All => true,
            Withheld::Copies { followed, moved } => {
                followed.contains(&topic)
                    || image.mirror_copy(topic).is_some_and(|it| !moved.contains(&it.mirror))
            }
        }
    }

    pub(in super::super) fn contains_name(&self, image: &MetadataImage, topic: &str) -> bool {
        self.contains(image, image.topics().id_of(topic))
    }
}

/// True if a member subscribes to a topic that `is_wanted` selects.
pub(super) fn subscribes(hard: &Hard, soft: &Soft, id: &str, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    match hard.groups.get(id) {
        Some(Group::Consumer(group)) => group.subscribed_topics().iter().any(|it| is_wanted(it)),
        Some(Group::Streams(group)) => !group.members().is_empty() && group.source_topics().any(is_wanted),
        Some(Group::Share(_)) => false,
        Some(Group::Classic(_)) | None => soft.peek(hard, &id.into(), |group| {
            let mut members =
                group.filter(|it| it.is_of_consumers()).into_iter().flat_map(ClassicGroup::members);
            members.any(|it| consumer_subscribes(&it.protocols, is_wanted))
        }),
    }
}

/// The same for one classic consumer. An unreadable subscription may name any topic.
pub(in super::super) fn consumer_subscribes(
    protocols: &[Protocol],
    is_wanted: &dyn Fn(&str) -> bool,
) -> bool {
    let subscription = protocols.first().and_then(|it| protocol::subscription(&it.metadata));
    subscription.is_none_or(|it| it.topics.iter().any(|name| is_wanted(name)))
}
