//! The leader's side of share groups (KIP-932): the acquired records of the partitions that this broker leads.

pub use ottla_coordinator::share_partition::{
    DeadLetters, Fetch, FetchFrom, Found, GroupSettings, SettingsOf, SharePartition, SharePartitions,
    StateClient, settings_of,
};

/// The way to share coordinators: of this broker, and of others.
pub mod client {
    pub use ottla_coordinator::share_partition::client::StateClient;
}

/// Writes to dead-letter queues (KIP-1191).
pub mod dead_letters {
    pub use ottla_coordinator::share_partition::dead_letters::{DeadLetterError, DeadLetters};
}

/// Share sessions: what each member fetches, and whether its requests come in order (KIP-932).
pub mod session {
    pub use ottla_coordinator::share_partition::session::{
        Ended, FINAL_EPOCH, INITIAL_EPOCH, SessionKey, Sessions, TopicIdPartition,
    };
}

/// One partition as one share group sees it, on the leader: what is in flight (KIP-932; pure).
pub mod state {
    pub use ottla_coordinator::share_partition::state::{
        AckBatch, AckId, AckType, Acquire, Acquired, BadState, Cause, Content, DeadLetter, Fetched, Limits,
        MemberId, Mode, ShareState,
    };
}
