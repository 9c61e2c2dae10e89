//! The options with which `consume` and `produce` convert keys and values from and to JSON.

use crate::admin::record::conversion::RecordPart;

#[cfg(not(feature = "schema-registry"))]
pub(super) use self::unsupported::{decoder, encoders};
#[cfg(feature = "schema-registry")]
pub(super) use super::schemas::connect::{decoder, encoders};

#[cfg(not(feature = "schema-registry"))]
mod unsupported {
    use super::{DecodeArgs, EncodeArgs};
    use crate::admin::AdminError;
    use crate::admin::record::conversion::{Decoder, Encoder};
    use crate::cli::commands::Context;

    const CAUSE: &str = "This binary was built without the schema-registry feature";

    pub(in crate::cli::commands) async fn decoder(
        _: &Context<'_>,
        _: &DecodeArgs,
    ) -> Result<Box<dyn Decoder>, AdminError> {
        Err(AdminError::Usage(CAUSE.to_owned()))
    }

    pub(in crate::cli::commands) async fn encoders(
        _: &Context<'_>,
        _: &EncodeArgs,
        _: Option<&str>,
    ) -> Result<Vec<Box<dyn Encoder>>, AdminError> {
        Err(AdminError::Usage(CAUSE.to_owned()))
    }
}

#[derive(clap::Args)]
#[command(next_help_heading = "Schemas")]
pub(super) struct RegistryArgs {
    /// Use the registry at this URL instead of the cluster's own; also the client property schema.registry.url
    #[arg(long, global = true, value_name = "URL", alias = "schema-registry-url")]
    pub(super) schema_registry: Option<String>,
    /// The context of ids, and of subjects that name none
    #[arg(long, global = true, value_name = "CONTEXT", default_value = "", hide_default_value = true)]
    pub(super) schema_context: String,
}

impl RegistryArgs {
    pub(super) fn is_set(&self) -> bool {
        self.schema_registry.is_some() || !self.schema_context.is_empty()
    }
}

#[derive(clap::Args)]
#[command(next_help_heading = "Schemas")]
pub(super) struct DecodeArgs {
    /// Print Avro, Protobuf and JSON Schema values as JSON; --decode=key,value includes the keys
    #[arg(long, value_name = "PARTS", num_args = 0..=1, require_equals = true, value_delimiter = ',', default_missing_value = "value")]
    pub(super) decode: Vec<RecordPart>,
    #[command(flatten)]
    pub(super) registry: RegistryArgs,
}

#[derive(clap::Args)]
#[command(next_help_heading = "Schemas")]
pub(super) struct EncodeArgs {
    /// Encode JSON values with the latest schema of TOPIC-value; --encode=key,value includes the keys
    #[arg(long, value_name = "PARTS", num_args = 0..=1, require_equals = true, value_delimiter = ',', default_missing_value = "value")]
    encode: Vec<RecordPart>,
    /// Encode keys with this schema: an id, SUBJECT or SUBJECT:VERSION
    #[arg(long, value_name = "SCHEMA")]
    key_schema: Option<String>,
    /// Encode values with this schema: an id, SUBJECT or SUBJECT:VERSION
    #[arg(long, value_name = "SCHEMA")]
    value_schema: Option<String>,
    /// Encode keys as this Protobuf message [default: the first]
    #[arg(long, value_name = "NAME")]
    key_message: Option<String>,
    /// Encode values as this Protobuf message [default: the first]
    #[arg(long, value_name = "NAME")]
    value_message: Option<String>,
    #[command(flatten)]
    pub(super) registry: RegistryArgs,
}

impl EncodeArgs {
    /// The schema and the message that are named for `part`, if it is to be encoded.
    pub(super) fn selection(&self, part: RecordPart) -> Option<(Option<&str>, Option<&str>)> {
        let named = match part {
            RecordPart::Key => (self.key_schema.as_deref(), self.key_message.as_deref()),
            RecordPart::Value => (self.value_schema.as_deref(), self.value_message.as_deref()),
        };
        (named != (None, None) || self.encode.contains(&part)).then_some(named)
    }
}
