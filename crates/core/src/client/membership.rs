//! Lets a node prove to a broker that it belongs to the cluster.
//!
//! While `inter.broker.listener.name` changes in a rolling restart, nodes reach a broker on a listener that is not its inter-broker
//! listener, and that clients may use too. Only nodes read the metadata log, so knowing the broker's incarnation id tells them from
//! clients. The proof replaces neither the listener's authentication nor `CLUSTER_ACTION`.

use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use crate::metadata::MetadataImage;
use crate::types::NodeId;

/// Valid for one listener of one process, so that a proof seen on a plaintext listener is useless on another.
#[derive(Clone, Copy)]
pub struct MembershipProof([u8; 32]);

impl MembershipProof {
    /// The proof for connections to `listener` of `broker`. `None` if that broker is not registered.
    pub fn new(image: &MetadataImage, broker: NodeId, listener: &str) -> Option<MembershipProof> {
        let incarnation = image.brokers().get(broker)?.incarnation;
        let digest = Sha256::new().chain_update(incarnation.as_bytes()).chain_update(listener).finalize();
        Some(MembershipProof(digest.into()))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Compares in constant time.
    pub fn matches(&self, presented: &[u8]) -> bool {
        self.as_bytes().ct_eq(presented).into()
    }
}
