//! Compares two schemas line by line.

use std::time::Duration;

use similar::{Algorithm, ChangeTag, capture_diff_slices_deadline, group_diff_ops};
use tokio::time::Instant;

use super::SchemaDocument;

const CONTEXT_LINES: usize = 3;
/// After this time the comparison settles for a diff that is correct but longer.
const SEARCH_TIME_MAX: Duration = Duration::from_millis(500);

/// The lines of a unified diff without its file names, or none if the formats, the references and the texts are equal.
pub fn unified(old: &SchemaDocument, new: &SchemaDocument) -> Vec<String> {
    let texts = [old, new].map(|document| {
        let mut lines = vec![document.indented().trim_end().to_owned()];
        lines.extend(document.references.iter().map(|it| format!("// reference {it}")));
        lines.extend(
            (old.schema_type != new.schema_type).then(|| format!("// type {}", document.schema_type.name())),
        );
        lines.join("\n")
    });
    let [old, new] = texts.each_ref().map(|text| Vec::from_iter(text.lines()));
    let deadline = (Instant::now() + SEARCH_TIME_MAX).into_std();
    let mut lines = Vec::new();
    for hunk in group_diff_ops(
        capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(deadline)),
        CONTEXT_LINES,
    ) {
        let Some(first) = hunk.first() else { continue };
        let (removed, added) =
            hunk.iter().fold((0, 0), |sum, it| (sum.0 + it.old_range().len(), sum.1 + it.new_range().len()));
        lines.push(format!(
            "@@ -{},{removed} +{},{added} @@",
            first.old_range().start + 1,
            first.new_range().start + 1
        ));
        for change in hunk.iter().flat_map(|it| it.iter_changes(&old, &new)) {
            let sign = match change.tag() {
                ChangeTag::Equal => ' ',
                ChangeTag::Delete => '-',
                ChangeTag::Insert => '+',
            };
            lines.push(format!("{sign}{}", change.value()));
        }
    }
    lines
}
