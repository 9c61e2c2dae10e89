//! Keeps a failback from saving records under a name that more principals may read than their topic.

use super::diverged::Saved;
use super::verify::access::AclIndex;
use super::verify::site::Site;
use super::waiting::summary;
use crate::admin::items::has_code;
use crate::admin::{AdminClient, AdminError};
use crate::types::ErrorCode;

/// Fails if the ACLs let a principal read a topic of `saved` records, but not `topic`.
pub(super) async fn check(client: &AdminClient, topic: &str, saved: &[Saved]) -> Result<(), AdminError> {
    if saved.iter().all(|it| it.records == 0) {
        return Ok(());
    }
    let listed = AclIndex::read(&Site::direct(client)).await;
    if has_code(&listed, ErrorCode::SecurityDisabled) {
        return Ok(());
    }
    let acls = listed?;
    for Saved { topic: name, .. } in saved.iter().filter(|it| it.records > 0) {
        let readers = acls.further_readers(name, topic);
        if let Some(first) = readers.first() {
            return Err(AdminError::Other(format!(
                "{} may not read {topic}, but could read its saved records in {name}. Add a denial for each, such as \
                 `ottla acls add --deny-principal '{first}' --operation Read --topic {name}`, and run the failback again",
                summary(&readers)
            )));
        }
    }
    Ok(())
}
