//! Reads a schema file in any encoding and with any line ending.

use std::io::{self, Read as _};
use std::path::Path;

use crate::admin::AdminError;
use crate::admin::schemas::{SchemaClient, SchemaDocument, detect_type};
use crate::cli::commands::Context;
use crate::config::encoding;
use crate::env::disk::read_file;
use crate::schema_format::SchemaType;
use crate::schema_format::limits::SCHEMA_BYTES_MAX;

/// Enough for the largest schema in UTF-32 with CRLF.
const FILE_BYTES_MAX: u64 = 8 * SCHEMA_BYTES_MAX as u64;
/// The characters of Windows-1252 from 0x80 on, where ISO-8859-1 has control characters.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

#[derive(clap::Args)]
pub(super) struct FileArgs {
    /// avro, protobuf or json [default: by the file's extension and content]
    #[arg(short = 't', long = "type", value_name = "TYPE", value_parser = parse_type, requires = "file")]
    schema_type: Option<SchemaType>,
    /// A schema that the file refers to by NAME: an Avro full name, an import path or a $ref. May be repeated
    #[arg(short, long, value_name = "NAME=SUBJECT[:VERSION]", requires = "file")]
    reference: Vec<String>,
}

fn parse_type(name: &str) -> Result<SchemaType, &'static str> {
    match name.to_ascii_lowercase().as_str() {
        "avsc" => Ok(SchemaType::Avro),
        "proto" => Ok(SchemaType::Protobuf),
        "jsonschema" | "json-schema" => Ok(SchemaType::Json),
        name => SchemaType::from_name(name).ok_or("use avro, protobuf or json"),
    }
}

impl FileArgs {
    pub(super) async fn read(
        &self,
        cx: &Context<'_>,
        client: &SchemaClient,
        subject: &str,
        path: &Path,
    ) -> Result<SchemaDocument, AdminError> {
        let shown = path.display();
        let text = read_text(cx, path)
            .map_err(|error| AdminError::Usage(format!("Cannot read {shown}: {error}")))?;
        // Avro schemas are often saved as `.json` too.
        let by_extension = path
            .extension()
            .and_then(|it| parse_type(it.to_str()?).ok())
            .filter(|it| *it != SchemaType::Json);
        let schema_type =
            self.schema_type.or(by_extension).map_or_else(|| detect_type(&text), Ok).map_err(|why| {
                AdminError::Usage(format!(
                    "Cannot tell the format of {shown}: {why}. Correct the file, or pass --type"
                ))
            })?;
        Ok(SchemaDocument {
            schema_type,
            text,
            references: client.references(subject, &self.reference).await?,
        })
    }
}

fn read_text(cx: &Context<'_>, path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if path != "-" && path != "/dev/stdin" {
        bytes = read_file(&*cx.env.disk, path, FILE_BYTES_MAX)?;
    } else if io::stdin().take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it exceeds the limit of {FILE_BYTES_MAX} bytes")));
    }
    let mut text = encoding::decode(&bytes).replace("\r\n", "\n").replace('\r', "\n");
    if text.trim().is_empty() {
        return Err(io::Error::other("it is empty. To read a pipe, pass - as the file"));
    }
    if !bytes.contains(&0) && str::from_utf8(&bytes).is_err() {
        cx.out.warn_once(&format!("{} is not UTF-8, and is read as Windows-1252", path.display()));
        let replacement = |c: char| WINDOWS_1252.chars().nth((c as usize).checked_sub(0x80)?);
        text = text.chars().map(|c| replacement(c).unwrap_or(c)).collect();
    }
    Ok(text)
}
