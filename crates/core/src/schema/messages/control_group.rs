//! [`ControlGroupRequest`], a private RPC from an admin client to a group's coordinator: one step of a pause, a resume or a live seek.

use super::describe_group_activity::AwaitedMember;

message! {
    /// `action` is a [`ControlAction`]. `token` identifies the operation, and `topics` has the offsets of a seek.
    ControlGroupRequest [0] flexible [0+] {
        group_id: String, [0+];
        action: i8, [0+];
        token: i64, [0+];
        topics: Vec<SeekTopic>, [0+];
    }
}

structure! {
    /// A part of [`ControlGroupRequest`].
    SeekTopic {
        name: String, [0+];
        partitions: Vec<SeekPartition>, [0+];
    }
}

structure! {
    /// A part of [`SeekTopic`].
    SeekPartition {
        index: i32, [0+];
        offset: i64, [0+];
    }
}

message! {
    /// `was_paused` is the state before the request. While `owners` is not empty, Wait, Pause and Seek have no effect and must be
    /// repeated.
    ControlGroupResponse [0] flexible [0+] {
        error_code: i16, [0+];
        error_message: Option<String>, [0+], null [0+];
        token: i64, [0+];
        was_paused: bool, [0+];
        owners: Vec<AwaitedMember>, [0+];
        warnings: Vec<OffsetWarning>, [0+], tag 0 [0+];
    }
}

structure! {
    /// A part of [`ControlGroupResponse`]: why the step has moved the group to the log start offset of a partition.
    OffsetWarning {
        topic: String, [0+];
        partition: i32, [0+];
        message: String, [0+];
    }
}

wire_message! { request ControlGroupRequest, key 10021, response ControlGroupResponse }
wire_message! { response ControlGroupResponse }

/// The steps of an operation. Each may be repeated after a lost response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ControlAction {
    /// Fails if the group cannot be steered, and otherwise returns a new token. It changes nothing.
    Check = 0,
    /// Starts to revoke all partitions. The hold expires unless the client renews it.
    Hold = 1,
    /// Renews the hold, and returns the members that still own partitions.
    Wait = 2,
    /// Turns the hold into a pause, which does not expire.
    Pause = 3,
    /// Writes the offsets, and ends the hold. A paused group stays paused.
    Seek = 4,
    /// Ends the hold of this token.
    Cancel = 5,
    /// Ends a pause or any hold.
    Resume = 6,
}

impl ControlAction {
    pub fn from_id(id: i8) -> Option<ControlAction> {
        use ControlAction::{Cancel, Check, Hold, Pause, Resume, Seek, Wait};
        [Check, Hold, Wait, Pause, Seek, Cancel, Resume].into_iter().find(|action| *action as i8 == id)
    }
}
