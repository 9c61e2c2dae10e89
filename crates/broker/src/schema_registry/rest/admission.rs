//! Holds a command to its sender's quota, and to its sender's share of the registry.

use std::sync::Arc;

use super::RestCall;
use super::access::GLOBAL_SCOPE;
use crate::schema_registry::service::{Admission, ShareCheck};
use crate::schema_registry::state::{Command, RegistryError, RegistryState};
use crate::security::acl::Operation;

impl RestCall {
    /// Returns once the command may be submitted.
    pub(super) async fn admit(self: &Arc<Self>, command: &Command) -> Result<Admission, RegistryError> {
        let quota_turn = self.registry.wait_for_quota(&self.tenant).await?;
        Ok(Admission { quota_turn, share_check: self.share_check(command) })
    }

    /// A user over its share must still be able to delete, and to leave the mode READONLY for that.
    fn share_check(self: &Arc<Self>, command: &Command) -> Option<ShareCheck> {
        let mode_scope = match command {
            Command::Register { .. } | Command::SetConfig { .. } => None,
            Command::SetMode { scope, .. } => Some(scope.clone()),
            Command::DeleteVersion { .. }
            | Command::DeleteSubject { .. }
            | Command::DeleteConfig { .. }
            | Command::DeleteMode { .. }
            | Command::DeleteModes { .. } => return None,
        };
        if self.caller.may(Operation::AlterConfigs, GLOBAL_SCOPE) {
            return None;
        }
        let call = Arc::clone(self);
        Some(Box::new(move |state: &RegistryState| {
            let may = |operation, subject: &str| call.caller.may(operation, subject);
            if mode_scope.is_some_and(|it| state.mode(&it, false).is_ok()) {
                return Ok(());
            }
            state.check_share(&|it| may(Operation::Write, it) || may(Operation::AlterConfigs, it))
        }))
    }
}
