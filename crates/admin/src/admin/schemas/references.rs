//! Fetches what a schema refers to, within the limits that the registry itself has, and parses the schema.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::transport::malformed;
use super::{SchemaClient, SchemaDocument, SchemaReference, subject};
use crate::admin::{AdminError, KafkaError};
use crate::schema_format::limits::{REFERENCE_DEPTH_MAX, REFERENCED_BYTES_MAX, REFERENCES_MAX};
use crate::schema_format::{self, ReferencedSchema, Schema, SchemaSource};
use crate::types::ErrorCode;

fn unusable(why: &dyn std::fmt::Display) -> AdminError {
    KafkaError::new(ErrorCode::InvalidRequest, format!("Cannot parse the schema: {why}")).into()
}

#[derive(Default)]
struct Resolved<'a> {
    /// The subject and the references of the schema that is parsed.
    subject: &'a str,
    direct: &'a [SchemaReference],
    /// Includes the references that are still being fetched, so a cycle ends.
    names: BTreeSet<String>,
    schemas: Vec<ReferencedSchema>,
    bytes: usize,
}

impl SchemaClient {
    /// Parses a schema of `subject` on the calling thread.
    pub async fn parse(
        &self,
        subject: &str,
        document: &SchemaDocument,
    ) -> Result<Arc<dyn Schema>, AdminError> {
        let mut resolved = Resolved { subject, direct: &document.references, ..Resolved::default() };
        self.resolve(subject, &document.references, 1, &mut resolved).await?;
        let source = SchemaSource { text: &document.text, references: &resolved.schemas, is_stored: true };
        schema_format::parse(document.schema_type, source).map_err(|error| unusable(&error))
    }

    async fn resolve(
        &self,
        referrer: &str,
        references: &[SchemaReference],
        depth: usize,
        resolved: &mut Resolved<'_>,
    ) -> Result<(), AdminError> {
        for reference in references {
            if !resolved.names.insert(reference.name.clone()) {
                continue;
            }
            if depth > REFERENCE_DEPTH_MAX
                || resolved.names.len() > REFERENCES_MAX
                || resolved.bytes > REFERENCED_BYTES_MAX
            {
                return Err(unusable(&format!(
                    "its references exceed {REFERENCE_DEPTH_MAX} levels, {REFERENCES_MAX} schemas or {REFERENCED_BYTES_MAX} bytes"
                )));
            }
            // As in the broker, a direct reference wins over an indirect one of the same name.
            let direct = resolved.direct.iter().find(|it| it.name == reference.name);
            let (reference, referrer) = direct.map_or((reference, referrer), |it| (it, resolved.subject));
            let subject = reference.subject_from(referrer);
            let document = self.version(&subject, Some(reference.version)).await?.document;
            resolved.bytes += document
                .references
                .iter()
                .fold(document.text.len(), |sum, it| sum + it.name.len() + it.subject.len());
            Box::pin(self.resolve(&subject, &document.references, depth + 1, resolved)).await?;
            resolved
                .schemas
                .push(ReferencedSchema { name: reference.name.clone(), text: document.text.into() });
        }
        Ok(())
    }

    /// Parses references of the form `NAME=SUBJECT[:VERSION]`, and looks up the latest version where there is none.
    pub async fn references(
        &self,
        referrer: &str,
        texts: &[String],
    ) -> Result<Vec<SchemaReference>, AdminError> {
        if texts.len() > REFERENCES_MAX {
            return Err(AdminError::Usage(format!("A schema may have at most {REFERENCES_MAX} references")));
        }
        let mut references = Vec::new();
        for text in texts {
            let invalid = || {
                AdminError::Usage(format!(
                    "Invalid reference {text}: use NAME=SUBJECT or NAME=SUBJECT:VERSION"
                ))
            };
            // The name may be a URL with a query.
            let (name, target) = text.rsplit_once('=').ok_or_else(invalid)?;
            let (subject, version) = subject::split_version(target.trim());
            let mut reference =
                SchemaReference { name: name.trim().to_owned(), subject: subject.to_owned(), version: 0 };
            reference.version = match version {
                Some(version) => version,
                None => self
                    .version(&reference.subject_from(referrer), None)
                    .await?
                    .version
                    .ok_or_else(malformed)?,
            };
            references.push(reference);
        }
        Ok(references)
    }
}
