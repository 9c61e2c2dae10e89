//! Groups the letters of a topic by origin and error.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::letter::{Kind, Letter};
use super::reader::{Queue, Reader};
use super::state::{State, Status};
use super::{Selection, Unrecognized};
use crate::admin::{AdminClient, AdminError};
use crate::types::{Ms, Offset, PartitionIndex};

/// Beyond this many groups, letters are grouped without their message. Beyond twice as many, they are only counted.
const GROUPS_MAX: usize = 1000;
const SHOWN_BYTES_MAX: usize = 300;

/// What a summary may cost.
#[derive(Clone, Copy)]
pub struct Budget {
    /// How many offsets are read, from the ends of the partitions.
    pub offsets: i64,
    /// No fetch starts after this time.
    pub time: Duration,
    /// How many letters the state topic may remember.
    pub replayed_letters: usize,
}

impl Budget {
    pub const COMMAND: Budget =
        Budget { offsets: i64::MAX, time: Duration::MAX, replayed_letters: 10_000_000 };
}

/// Letters with the same origin and error.
pub struct LetterGroup {
    pub kind: Kind,
    pub origin: String,
    pub group: Option<String>,
    pub exception: Option<String>,
    /// That of the first letter. The others may have other numbers and ids in it.
    pub message: Option<String>,
    pub letters: u64,
    pub replayed: u64,
    pub stopped: u64,
    pub oldest: Ms,
    pub newest: Ms,
    /// The partition and the offset of the first letter.
    pub first: (PartitionIndex, Offset),
}

impl LetterGroup {
    pub fn pending(&self) -> u64 {
        self.letters - self.replayed - self.stopped
    }
}

#[derive(Default)]
pub struct Summary {
    /// The largest first.
    pub groups: Vec<LetterGroup>,
    /// The letters for which no further group was created.
    pub ungrouped: u64,
    pub unrecognized: Unrecognized,
    /// The selected offsets that the budget has left out.
    pub unread_offsets: i64,
    /// False if the state topic could not be read. No letter then counts as replayed or stopped.
    pub has_state: bool,
    pub warnings: Vec<String>,
}

/// `progress` receives the number of offsets that are read, and their total.
pub async fn summarize(
    client: &AdminClient,
    selection: &Selection,
    budget: Budget,
    progress: &dyn Fn(u64, u64),
) -> Result<Summary, AdminError> {
    let queue = Queue::open(client, selection).await?;
    let mut summary = Summary { warnings: Vec::from_iter(queue.warning()), ..Summary::default() };
    let state = match State::load(client, &queue, selection, budget.replayed_letters).await {
        Ok(state) => Some(state),
        Err(error @ AdminError::Usage(_)) => return Err(error),
        Err(error) => {
            summary.warnings.push(format!("Cannot tell which letters are replayed: {error}"));
            None
        }
    };
    let (mut ranges, mut groups, started) = (queue.selected(selection), Groups::default(), Instant::now());
    let total = ranges.iter().fold(0_i64, |sum, it| sum.saturating_add(it.1.end - it.1.start));
    let (mut done, count) = (0, ranges.len());
    // The short partitions come first, and leave the rest of their share to the long ones.
    ranges.sort_by_key(|it| it.1.end - it.1.start);
    for (index, (partition, range)) in ranges.iter().enumerate() {
        let share = (budget.offsets - done) / (count - index) as i64;
        let mut reader = Reader::new(client, partition, range.start.max(range.end - share)..range.end);
        while !reader.range.is_empty() && started.elapsed() < budget.time {
            let before = reader.range.start;
            reader
                .read(&mut |record| {
                    match Letter::parse(partition.partition, record) {
                        _ if !selection.times.contains(&record.timestamp) => {}
                        Ok(letter) if selection.matches(&letter) => {
                            groups.add(&letter, state.as_ref().map(|it| it.status(&letter)));
                        }
                        Ok(_) => {}
                        Err(why) => summary.unrecognized.add(partition.partition, record.offset, why),
                    }
                    true
                })
                .await?;
            done += reader.range.start - before;
            progress(done.cast_unsigned(), total.cast_unsigned());
        }
    }
    summary.warnings.extend(summary.unrecognized.warning());
    if groups.ungrouped > 0 {
        let (count, shown) = (groups.ungrouped, groups.by_key.len());
        summary
            .warnings
            .push(format!("{count} letters are in none of the {shown} rows. Select them by origin or group"));
    }
    summary.groups = groups.by_key.into_values().collect();
    summary.groups.sort_by_key(|it| std::cmp::Reverse(it.letters));
    Ok(Summary {
        ungrouped: groups.ungrouped,
        unread_offsets: total - done,
        has_state: state.is_some(),
        ..summary
    })
}

/// The kind, and the origin topic, group, exception and message pattern.
type GroupKey = (Kind, [Option<String>; 4]);

#[derive(Default)]
struct Groups {
    by_key: BTreeMap<GroupKey, LetterGroup>,
    ungrouped: u64,
}

impl Groups {
    fn add(&mut self, letter: &Letter, status: Option<Status>) {
        let [group, exception, mut message] =
            [&letter.group, &letter.exception, &letter.reason].map(|it| it.as_deref().map(shown));
        let origin = letter.origin.topic.to_string();
        let pattern = letter.reason.as_deref().map(pattern);
        let mut key = (letter.kind, [Some(origin.clone()), group.clone(), exception.clone(), pattern]);
        if self.by_key.len() >= GROUPS_MAX && !self.by_key.contains_key(&key) {
            (key.1[3], message) = (None, None);
        }
        if self.by_key.len() >= 2 * GROUPS_MAX && !self.by_key.contains_key(&key) {
            self.ungrouped += 1;
            return;
        }
        let found = self.by_key.entry(key).or_insert(LetterGroup {
            kind: letter.kind,
            origin,
            group,
            exception,
            message,
            letters: 0,
            replayed: 0,
            stopped: 0,
            oldest: letter.timestamp,
            newest: letter.timestamp,
            first: (letter.partition, letter.offset),
        });
        found.letters += 1;
        found.replayed += u64::from(status == Some(Status::Replayed));
        found.stopped += u64::from(status == Some(Status::Stopped));
        (found.oldest, found.newest) =
            (found.oldest.min(letter.timestamp), found.newest.max(letter.timestamp));
        found.first = found.first.min((letter.partition, letter.offset));
    }
}

/// Spring's message begins with the signature of the listener, so the end of a long text matters as much as its start.
fn shown(text: &str) -> String {
    if text.len() <= SHOWN_BYTES_MAX {
        return text.to_owned();
    }
    let half = SHOWN_BYTES_MAX / 2;
    format!(
        "{}…{}",
        &text[..text.floor_char_boundary(half)],
        &text[text.ceil_char_boundary(text.len() - half)..]
    )
}

/// The text without its words that have a digit, which are offsets, ids and times.
fn pattern(text: &str) -> String {
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '-');
    let words = words.filter(|it| !it.is_empty() && !it.bytes().any(|byte| byte.is_ascii_digit()));
    shown(&Vec::from_iter(words).join(" "))
}

#[cfg(test)]
mod tests {
    use super::super::letter::tests::share_letter;
    use super::*;

    #[test]
    fn ids_in_a_message_do_not_split_its_group() {
        assert_eq!(pattern("No order 17 (123e4567-abcd-9f)"), pattern("No order 9000 (77aa-0b)"));
        assert_ne!(pattern("No order 17"), pattern("No customer 17"));
        assert!(shown(&"é".repeat(1000)).len() <= SHOWN_BYTES_MAX + "…".len());
    }

    #[test]
    fn groups_are_bounded_and_count_every_letter() {
        let word =
            |number: usize| String::from_iter(number.to_string().bytes().map(|it| char::from(it + 49)));
        let mut groups = Groups::default();
        for number in 0..3000 {
            groups.add(&Letter { reason: Some(word(number)), ..share_letter(0) }, None);
        }
        assert_eq!((groups.by_key.len(), groups.ungrouped), (GROUPS_MAX + 1, 0));
        for number in 0..3000 {
            groups.add(&Letter { group: Some(word(number)), ..share_letter(0) }, None);
        }
        assert_eq!(groups.by_key.len(), 2 * GROUPS_MAX);
        assert_eq!(groups.by_key.values().map(|it| it.letters).sum::<u64>() + groups.ungrouped, 6000);
    }
}
