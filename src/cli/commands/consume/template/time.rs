//! The numeric layouts of rpk's `%d{strftime[…]}` and `%d{go[…]}`. Times are printed in UTC.

use std::io::{self, Write};

use crate::types::{Ms, civil};

#[derive(Clone)]
pub(super) struct TimeLayout(Vec<Element>);

#[derive(Clone, Copy)]
enum Element {
    Char(char),
    Text(&'static str),
    Year,
    Month,
    Day,
    Hour,
    Minute,
    Second,
    Millisecond,
    EpochSeconds,
}

use Element::{Char, Day, EpochSeconds, Hour, Millisecond, Minute, Month, Second, Text, Year};

type Spellings = [(&'static str, &'static [Element])];

const STRFTIME: &Spellings = &[
    ("%Y", &[Year]),
    ("%m", &[Month]),
    ("%d", &[Day]),
    ("%H", &[Hour]),
    ("%M", &[Minute]),
    ("%S", &[Second]),
    ("%F", &[Year, Char('-'), Month, Char('-'), Day]),
    ("%T", &[Hour, Char(':'), Minute, Char(':'), Second]),
    ("%s", &[EpochSeconds]),
    ("%z", &[Text("+0000")]),
    ("%Z", &[Text("UTC")]),
    ("%%", &[Char('%')]),
];

const GO: &Spellings = &[
    ("2006", &[Year]),
    ("01", &[Month]),
    ("02", &[Day]),
    ("15", &[Hour]),
    ("04", &[Minute]),
    ("05", &[Second]),
    (".000", &[Char('.'), Millisecond]),
    ("Z07:00", &[Char('Z')]),
    ("Z0700", &[Char('Z')]),
    ("-07:00", &[Text("+00:00")]),
    ("-0700", &[Text("+0000")]),
    ("MST", &[Text("UTC")]),
];

impl TimeLayout {
    pub(super) fn strftime(layout: &str) -> Result<TimeLayout, String> {
        TimeLayout::parse(layout, STRFTIME, |rest| rest.starts_with('%'))
    }

    pub(super) fn go(layout: &str) -> Result<TimeLayout, String> {
        TimeLayout::parse(layout, GO, |rest| {
            rest.starts_with(|c: char| c.is_ascii_digit())
                || ["Jan", "Mon", "PM", "pm"].iter().any(|name| rest.starts_with(name))
        })
    }

    /// `is_element` recognises the elements that `spellings` lacks, which must not be printed as text.
    fn parse(
        mut rest: &str,
        spellings: &Spellings,
        is_element: fn(&str) -> bool,
    ) -> Result<TimeLayout, String> {
        let mut elements = Vec::new();
        while let Some(next) = rest.chars().next() {
            if let Some((spelling, meaning)) =
                spellings.iter().find(|(spelling, _)| rest.starts_with(spelling))
            {
                elements.extend_from_slice(meaning);
                rest = &rest[spelling.len()..];
            } else if is_element(rest) {
                let known = Vec::from_iter(spellings.iter().map(|(spelling, _)| *spelling)).join(" ");
                return Err(format!("unsupported time layout at '{rest}'. Its elements are {known}"));
            } else {
                elements.push(Char(next));
                rest = &rest[next.len_utf8()..];
            }
        }
        Ok(TimeLayout(elements))
    }

    pub(super) fn write(&self, out: &mut impl Write, timestamp: Ms) -> io::Result<()> {
        let time = civil(timestamp);
        self.0.iter().try_for_each(|element| match element {
            Char(literal) => write!(out, "{literal}"),
            Text(literal) => write!(out, "{literal}"),
            Year => write!(out, "{:04}", time.year),
            Month => write!(out, "{:02}", time.month),
            Day => write!(out, "{:02}", time.day),
            Hour => write!(out, "{:02}", time.hour),
            Minute => write!(out, "{:02}", time.minute),
            Second => write!(out, "{:02}", time.second),
            Millisecond => write!(out, "{:03}", time.millisecond),
            EpochSeconds => write!(out, "{}", timestamp.div_euclid(1000)),
        })
    }
}
