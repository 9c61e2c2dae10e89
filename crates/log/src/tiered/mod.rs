//! Segments in an object store (KIP-405). This layer knows nothing of leaders or local logs; `replica::tiering` drives it.
//!
//! * `segment` is the metadata of one remote segment, and `view` that of a partition (pure).
//! * `layout` and `manifest` are the bucket layout of Aiven's plugin, so that a cluster can move between it and ottla.
//! * `client` opens a store and gives every request a deadline. `directory` is a store on a file system. Backups use both.
//! * `store` uploads, checks and deletes segments.
//! * `marker` tells this cluster's store from an empty or foreign one.
//! * `reader` returns verified batches, through `cache`.

mod cache;
mod client;
mod directory;
mod layout;
mod limit;
mod manifest;
mod marker;
mod reader;
mod scan;
mod segment;
mod store;
mod view;

pub use client::{RemoteError, RequestError, StoreClient};
pub(crate) use limit::Limit;
pub use marker::StoreOwner;
pub(crate) use reader::{RemoteBatches, RemoteReader};
pub use segment::{METADATA_TOPIC, PartitionKey, RemoteSegment, SegmentState};
pub(crate) use store::ListedObject;
pub use store::{RemoteStore, StoreSettings};
pub use view::{DELETED_SEGMENTS_KEPT, View};
pub(crate) use view::{Lineage, Piece};
