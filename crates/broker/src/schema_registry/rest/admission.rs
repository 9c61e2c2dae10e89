//! Holds a command to its sender's quota, and to its sender's share of the registry.

use std::sync::Arc;

use super::RestCall;
use super::access::GLOBAL_SCOPE;
use crate::schema_registry::state::{Command, RegistryError, RegistryState, written_bytes};
use crate::security::acl::Operation;

impl RestCall {
    /// Returns the command once it may be submitted.
    pub(super) async fn admit(self: &Arc<Self>, command: Command) -> Result<Command, RegistryError> {
        let is_crowded = self.registry.snapshot().is_some_and(|it| self.has_limited_share(&it));
        if !is_crowded && !self.tenant.has_write_quota() {
            return Ok(command);
        }
        let (call, state) = (Arc::clone(self), self.registry.catch_up().await?);
        let measure = move || -> Result<(Command, usize), RegistryError> {
            if call.has_limited_share(&state) && adds_records(&state, &command) {
                let may = |operation, subject: &str| call.caller.may(operation, subject);
                state.check_share(&|it| may(Operation::Write, it) || may(Operation::AlterConfigs, it))?;
            }
            // The size of the request says little: new metadata for the latest schema stores that schema again.
            let bytes = written_bytes(&state, &command, &**call.registry.cache());
            Ok((command, bytes))
        };
        let (command, bytes) = self.registry.compute(&self.tenant, measure).await??;
        self.registry.charge_write(&self.tenant, bytes).await?;
        Ok(command)
    }

    fn has_limited_share(&self, state: &RegistryState) -> bool {
        state.is_half_full() && !self.caller.may(Operation::AlterConfigs, GLOBAL_SCOPE)
    }
}

/// A user over its share must still be able to delete, and to leave the mode READONLY for that.
fn adds_records(state: &RegistryState, command: &Command) -> bool {
    match command {
        Command::Register { .. } | Command::SetConfig { .. } => true,
        Command::SetMode { scope, .. } => state.mode(scope, false).is_err(),
        Command::DeleteVersion { .. }
        | Command::DeleteSubject { .. }
        | Command::DeleteConfig { .. }
        | Command::DeleteMode { .. }
        | Command::DeleteModes { .. } => false,
    }
}
