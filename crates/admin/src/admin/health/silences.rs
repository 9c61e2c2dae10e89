//! The setting that silences warnings.

use super::Code;
use crate::admin::explain::Severity;
use crate::config::property::one_line;

pub const SILENCED_WARNINGS: &str = "health.silenced.warnings";

/// Each code with the pattern of its subjects.
pub struct Silences<'a>(Vec<(Code, &'a str)>);

impl<'a> Silences<'a> {
    /// Skips the entries that are invalid, because a newer release may know their codes.
    pub fn new(list: &'a str) -> Silences<'a> {
        Silences(entries(list).filter_map(Result::ok).collect())
    }

    pub fn validate(list: &str) -> Result<(), String> {
        let invalid = |why| format!("Invalid value for configuration {SILENCED_WARNINGS}: {why}");
        entries(list).try_for_each(|entry| entry.map(drop)).map_err(invalid)
    }

    /// An item of a finding begins with its subject, after the broker that reports it.
    pub fn covers(&self, code: Code, item: &str) -> bool {
        let reported = item.split_once(": ").filter(|(start, _)| {
            start.strip_prefix("broker ").is_some_and(|id| id.bytes().all(|it| it.is_ascii_digit()))
        });
        let text = reported.map_or(item, |(_, text)| text);
        let matches = |pattern: &str| match pattern.strip_suffix('*') {
            Some(prefix) => text.starts_with(prefix),
            None => {
                text.strip_prefix(pattern).is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', ':']))
            }
        };
        self.0.iter().any(|(silenced, pattern)| *silenced == code && matches(pattern))
    }
}

fn entries(list: &str) -> impl Iterator<Item = Result<(Code, &str), String>> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty()).map(|entry| {
        let (name, pattern) = entry.split_once(':').unwrap_or((entry, "*"));
        let name = name.trim().to_ascii_uppercase();
        match Code::named(&name) {
            None => {
                Err(format!("{} is not the code of a finding. Write CODE or CODE:SUBJECT", one_line(&name)))
            }
            Some(code) if code.info().severity == Severity::Problem || code.is_missing_evidence() => {
                Err(format!("{name} decides the cluster's status, so it cannot be silenced"))
            }
            Some(code) => Ok((code, pattern.trim())),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_covers_its_code_and_its_subject_only() {
        let list =
            "TOPICS_AT_RISK:logs, topics_at_risk : tmp-*,DISK_NEARLY_FULL:/data/my disk,RACKS_INCOMPLETE";
        let silences = Silences::new(list);
        for (code, item, is_covered) in [
            (Code::TopicsAtRisk, "logs has one replica", true),
            (Code::TopicsAtRisk, "logs-eu has one replica", false),
            (Code::TopicsAtRisk, "tmp-1 has one replica", true),
            (Code::SettingIgnored, "logs has no effect", false),
            (Code::DiskNearlyFull, "broker 12: /data/my disk is 95% full", true),
            (Code::DiskNearlyFull, "broker 12: /data/my disk2 is 95% full", false),
            (Code::RacksIncomplete, "anything", true),
        ] {
            assert_eq!(silences.covers(code, item), is_covered, "{item}");
        }
        assert_eq!(Silences::validate(list), Ok(()));
    }

    #[test]
    fn what_decides_the_status_cannot_be_silenced() {
        for code in [Code::OfflinePartitions, Code::Incomplete] {
            let name = code.info().name;
            assert!(Silences::validate(name).unwrap_err().contains("cannot be silenced"));
            assert!(!Silences::new(name).covers(code, "orders-0"));
        }
        assert!(
            Silences::validate("DISK_NEARLY_FULL,orders").unwrap_err().contains("ORDERS is not the code")
        );
    }
}
