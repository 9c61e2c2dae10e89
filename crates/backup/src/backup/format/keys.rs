//! The keys of objects, relative to the backup's URL. Their order is that of time.

use std::fmt;

use super::{ObjectRef, PointId, RunId};
use crate::schema::mirror::NameFilter;
use crate::types::{Civil, Ms, civil};

pub const POINTS_DIRECTORY: &str = "points";

/// Where the objects are that manifests refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directory {
    Data,
    Index,
}

impl Directory {
    pub fn name(self) -> &'static str {
        match self {
            Directory::Data => "data",
            Directory::Index => "index",
        }
    }
}

/// What the key of a data object or of an index page says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId {
    pub run: RunId,
    pub number: u32,
}

impl ObjectId {
    pub fn key(self, directory: Directory) -> String {
        format!("{}/{}-{:010}", directory.name(), self.run, self.number)
    }

    /// The inverse of [`ObjectId::key`].
    pub fn parse(key: &str, directory: Directory) -> Option<ObjectId> {
        let (run, number) = key.split_once('/')?.1.rsplit_once('-')?;
        let id = ObjectId { run: RunId::parse(run)?, number: number.parse().ok()? };
        (id.key(directory) == key).then_some(id)
    }
}

impl ObjectRef {
    pub fn id(&self) -> ObjectId {
        ObjectId { run: self.run, number: self.number }
    }
}

impl RunId {
    fn parse(text: &str) -> Option<RunId> {
        let (began, random) = text.split_once('-')?;
        Some(RunId { began: began.parse().ok()?, random: u64::from_str_radix(random, 16).ok()? })
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:013}-{:014x}", self.began, self.random)
    }
}

impl PointId {
    /// A store in a directory uses the suffix `.partial` for the files that it is writing.
    pub fn key(self) -> String {
        let suffix = if self.is_partial { "checkpoint" } else { "point" };
        format!("{POINTS_DIRECTORY}/{:013}-{:08x}-{}.{suffix}", self.time, self.series, self.run)
    }

    /// The inverse of [`PointId::key`].
    pub fn parse(key: &str) -> Option<PointId> {
        let (name, suffix) = key.split_once('/')?.1.split_once('.')?;
        let (time, rest) = name.split_once('-')?;
        let (series, run) = rest.split_once('-')?;
        let id = PointId {
            time: time.parse().ok()?,
            series: u32::from_str_radix(series, 16).ok()?,
            run: RunId::parse(run)?,
            is_partial: suffix == "checkpoint",
        };
        (id.key() == key).then_some(id)
    }
}

/// The time, in a form that `--at` accepts.
impl fmt::Display for PointId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", time_text(self.time), if self.is_partial { " (checkpoint)" } else { "" })
    }
}

/// ISO 8601 in UTC, with milliseconds.
pub fn time_text(time: Ms) -> String {
    let Civil { year, month, day, hour, minute, second, millisecond } = civil(time);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{millisecond:03}Z")
}

/// The series of the points with this selection. The order of the patterns does not matter.
pub fn series_of(selection: &NameFilter) -> u32 {
    let mut crc = 0;
    for (sign, patterns) in [(b'+', &selection.include), (b'-', &selection.exclude)] {
        let mut patterns = Vec::from_iter(patterns);
        patterns.sort();
        patterns.dedup();
        for pattern in patterns {
            crc = crc32c::crc32c_append(crc, &[&[sign], pattern.as_bytes(), &[0]].concat());
        }
    }
    crc
}
