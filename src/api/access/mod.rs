//! What concerns who may do what.
//!
//! There is no authorizer, so everybody may do everything; what is asked of access control lists gets the answer that
//! Kafka gives without one.

mod acls;
mod sasl;

pub use acls::{CreateAcls, DeleteAcls, DescribeAcls};
pub(super) use sasl::{SaslAuthenticate, SaslHandshake, begin_raw_message};
