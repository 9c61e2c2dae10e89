//! `ottla schemas check-takeover`.

use crate::admin::AdminError;
use crate::admin::schemas::SchemaClient;
use crate::admin::schemas::takeover::{Place, check_takeover, look_identical};
use crate::cli::commands::output::Output;
use crate::telemetry::text::counted;

pub(super) async fn check(
    out: &Output,
    old: &SchemaClient,
    new: &SchemaClient,
    context: &str,
) -> Result<(), AdminError> {
    let progress = out.progress("Comparing subjects", 0);
    let report =
        check_takeover(old, new, context, &|done, total| progress.set(done as u64, total as u64)).await?;
    drop(progress);
    if !report.safe {
        out.set_failed();
    } else if look_identical(old, new).await {
        out.warn_once(
            "Both registries report the same cluster id and release, so one may have been compared with itself. Check the old registry's URL",
        );
    }
    out.result(&report, |out| {
        let shown = |value: &str| if value.is_empty() { "-".to_owned() } else { value.to_owned() };
        for it in &report.differences {
            out.line(&format!("Difference in {}", describe(&it.place)));
            out.line(&format!("  old: {}", shown(&it.old)));
            out.line(&format!("  new: {}", shown(&it.new)));
        }
        for it in &report.unchecked {
            out.line(&format!("Not checked: {}: {}", describe(&it.place), it.message));
        }
        let compared =
            format!("{} of {}", counted(report.versions, "version"), counted(report.subjects, "subject"));
        out.line(&if report.safe {
            format!("The registries agree on {compared}")
        } else {
            let differences = counted(report.differences.len(), "difference");
            format!(
                "The move is not known to be safe: {differences} and {} in {compared}",
                counted(report.unchecked.len(), "unchecked part")
            )
        });
    });
    Ok(())
}

fn describe(place: &Place) -> String {
    let subject =
        place.subject.as_ref().map_or_else(|| "the registry".to_owned(), |it| format!("subject {it}"));
    let version = place.version.map_or_else(String::new, |it| format!(" version {it}"));
    format!("{subject}{version} ({})", place.check)
}
