//! Decides whether a change of a topic's setting can delete records.

/// What is lost if `key` changes from `old` to `new` on a topic with this `cleanup.policy`. `None` stands for a value that is unknown,
/// and the worst is assumed of it.
pub(super) fn consequence(
    key: &str,
    old: Option<&str>,
    new: Option<&str>,
    policy: Option<&str>,
) -> Option<&'static str> {
    let has = |list: &str, word: &str| list.split(',').any(|it| it.trim().eq_ignore_ascii_case(word));
    let gains = |word: &str| new.is_none_or(|it| has(it, word)) && old.is_none_or(|it| !has(it, word));
    // A negative limit is no limit.
    let limit = |text: &str| text.trim().parse::<i64>().ok().map(|it| if it < 0 { i64::MAX } else { it });
    let shrinks = new.and_then(limit).unwrap_or(0) < old.and_then(limit).unwrap_or(i64::MAX);
    let [deletes, compacts] = ["delete", "compact"].map(|word| policy.is_none_or(|it| has(it, word)));
    Some(match key {
        "retention.ms" if shrinks && deletes => "Records that are older than the new limit are deleted.",
        "retention.bytes" if shrinks && deletes => {
            "The oldest records of each partition that exceeds the new limit are deleted."
        }
        "cleanup.policy" => match (gains("delete"), gains("compact")) {
            (true, true) => {
                "Retention deletes old records, and compaction all but the latest record of each key."
            }
            (true, false) => {
                "Records beyond `retention.ms` or `retention.bytes` are deleted, even the latest of a key."
            }
            (false, true) => "Compaction deletes all but the latest record of each key.",
            (false, false) => return None,
        },
        "delete.retention.ms" if shrinks && compacts => {
            "Tombstones are deleted sooner, so a consumer that lags can miss the deletion of a key."
        }
        "min.compaction.lag.ms" | "max.compaction.lag.ms" if shrinks && compacts => {
            "Compaction deletes the earlier records of each key sooner."
        }
        "remote.storage.enable" if gains("false") => "Records that are only in remote storage are deleted.",
        "unclean.leader.election.enable" if gains("true") => {
            "A replica outside the ISR can become the leader, and the records that it lacks are lost."
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_direction_that_keeps_less_is_a_loss() {
        for (key, more, less) in [
            ("retention.ms", "604800000", "7"),
            ("retention.ms", "-1", " +7"),
            ("retention.bytes", "-5", "0"),
            ("cleanup.policy", "compact", "compact, delete"),
            ("cleanup.policy", "", "compact"),
            ("delete.retention.ms", "10", "9"),
            ("min.compaction.lag.ms", "10", "0"),
            ("max.compaction.lag.ms", "10", "1"),
            ("remote.storage.enable", "true", "FALSE"),
            ("unclean.leader.election.enable", "false", "true"),
        ] {
            let loses = |old: Option<&str>, new: Option<&str>| consequence(key, old, new, None).is_some();
            let (more, less) = (Some(more), Some(less));
            assert!(loses(more, less) && loses(more, None) && loses(None, less), "{key}");
            assert!(!loses(less, more), "{key}");
            assert!(!loses(less, less), "{key}");
        }
    }

    #[test]
    fn a_limit_that_the_policy_ignores_deletes_nothing() {
        assert_eq!(consequence("retention.ms", Some("9"), Some("7"), Some("compact")), None);
        assert_eq!(consequence("delete.retention.ms", Some("9"), Some("7"), Some("delete")), None);
    }
}
