//! `ottla export`.

use std::io::{self, Write as _};

use super::{CommonArgs, Context};
use crate::admin::AdminError;
use crate::admin::apply::{Export, FILE_BYTES_MAX};
use crate::telemetry::text::{json_line, json_value};

#[derive(clap::Args)]
pub(in crate::cli) struct ExportArgs {
    /// Also write the internal topics of Kafka Streams, and those whose names start with _
    #[arg(long)]
    internal: bool,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &ExportArgs) -> Result<(), AdminError> {
    let export = Export::read(&cx.connect().await?, args.internal).await?;
    let text = if cx.out.is_json() {
        format!("{}\n", json_line(&json_value(&export.sections)))
    } else {
        export.to_yaml()
    };
    // A file that a full disk has truncated is still valid, and --prune would delete what it lacks.
    let mut stdout = io::stdout();
    let written = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
    if let Err(error) = written {
        cx.out.note(&format!("ottla: The export is incomplete: {error}"));
        cx.out.set_failed();
        return Ok(());
    }
    export.omissions.iter().for_each(|it| cx.out.warn_once(it));
    if text.len() as u64 > FILE_BYTES_MAX {
        cx.out.warn_once(&format!(
            "`ottla apply` takes up to {FILE_BYTES_MAX} bytes in a file. Split the export into several"
        ));
    }
    cx.out.note(Export::MAY_LAG);
    Ok(())
}
