//! The text encodings of configuration files, and of the directory names in them.
//!
//! Kafka reads `server.properties` as ISO-8859-1 whatever the editor wrote. A UTF-8 file with `log.dirs=/data/käse` makes it store its
//! logs in `/data/kÃ¤se`. ottla reads the file as it was written, and then looks for the data under both names.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use super::directories::META_PROPERTIES;
use super::layers::Props;
use super::property::{ConfigError, one_line, split_list};
use crate::env::Disk;

const BYTE_ORDER_MARK: char = '\u{feff}';
/// DOS tools end a text file with this.
const END_OF_FILE: char = '\u{1a}';
/// The settings that name directories, and whether each is a list.
const DIRECTORY_KEYS: [(&str, bool); 4] =
    [("log.dirs", true), ("log.dir", true), ("cordoned.log.dirs", true), ("metadata.log.dir", false)];

/// Decodes a properties file: UTF-16 or UTF-32 in either byte order, or else UTF-8 with ISO-8859-1 for each line that is not.
pub fn decode(content: &[u8]) -> String {
    // Without a byte order mark, the zeros tell: the first character of a properties file is ASCII.
    let text: String = match content {
        [0xff, 0xfe, 0, 0, ..] | [1..0x80, 0, 0, 0, ..] => utf32(content, u32::from_le_bytes),
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..0x80, ..] => utf32(content, u32::from_be_bytes),
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => utf16(content, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => utf16(content, u16::from_be_bytes),
        _ => content.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')).map(utf8_or_latin1).collect(),
    };
    // Concatenated files have a mark at the start of each part.
    let lines = text.trim_end_matches(END_OF_FILE).split_inclusive(['\n', '\r']);
    lines.map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect()
}

fn utf32(content: &[u8], unit: fn([u8; 4]) -> u32) -> String {
    let chars = content.as_chunks().0.iter().map(|&bytes| char::from_u32(unit(bytes)));
    chars.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

fn utf16(content: &[u8], unit: fn([u8; 2]) -> u16) -> String {
    let chars = char::decode_utf16(content.as_chunks().0.iter().map(|&bytes| unit(bytes)));
    chars.map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER)).collect()
}

fn utf8_or_latin1(line: &[u8]) -> String {
    let line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
    std::str::from_utf8(line).map_or_else(|_| latin1(line), str::to_owned)
}

fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

/// Replaces each non-ASCII directory name with the name that Kafka reads, if that is where the directory is.
pub fn find_directories(props: &mut Props, disk: &dyn Disk) -> Result<(), ConfigError> {
    for (key, is_list) in DIRECTORY_KEYS {
        let Some(value) = props.get_mut(key).filter(|value| !value.is_ascii()) else { continue };
        let names = if is_list { split_list(value) } else { vec![value.trim().to_owned()] };
        let found: Result<Vec<String>, _> =
            names.into_iter().map(|name| find_directory(key, name, disk)).collect();
        *value = found?.join(",");
    }
    Ok(())
}

fn find_directory(key: &str, name: String, disk: &dyn Disk) -> Result<String, ConfigError> {
    if name.is_ascii() {
        return Ok(name);
    }
    let mut kafkas = latin1(name.as_bytes());
    if kafkas.ends_with(char::is_whitespace) {
        // The last byte of `à` reads as a no-break space, which would be trimmed from the value.
        kafkas.push('/');
    }
    let is_formatted = |dir: &OsStr| disk.exists(&Path::new(dir).join(META_PROPERTIES));
    if is_formatted(name.as_ref()) {
        if is_formatted(kafkas.as_ref()) {
            tracing::warn!(
                "{key}: using {name:?} and ignoring {kafkas:?}, which is the directory that Kafka uses for this name. To use that one, \
                 stop the node and move {name:?} away"
            );
        }
        return Ok(name);
    }
    // A JVM in an ISO-8859-1 locale creates a name that is not UTF-8, which no setting can hold.
    let raw: Option<Vec<u8>> = name.chars().map(|c| u8::try_from(c).ok()).collect();
    if raw.is_some_and(|raw| is_formatted(OsStr::from_bytes(&raw))) {
        let why = "the name of this directory is stored in ISO-8859-1; rename it to the same name in UTF-8"
            .to_owned();
        return Err(ConfigError::Value { key: key.to_owned(), value: one_line(&name), why });
    }
    if is_formatted(kafkas.as_ref()) || (disk.exists(Path::new(&kafkas)) && !disk.exists(Path::new(&name))) {
        tracing::info!(
            "{key}: using {kafkas:?} for {name:?}, as Kafka does: it reads its configuration as ISO-8859-1"
        );
        return Ok(kafkas);
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::file::parse;
    use crate::env::Env;
    use crate::env::disk::replace_file;

    #[test]
    fn every_encoding_and_line_ending_gives_the_same_settings() {
        let expected =
            Props::from([("node.id", "1"), ("log.dirs", "/käse,/b")].map(|(k, v)| (k.into(), v.into())));
        for (ending, mark) in
            ["\n", "\r\n", "\r"].into_iter().flat_map(|ending| [(ending, ""), (ending, "\u{feff}")])
        {
            let text = format!("{mark}node.id=1\n# größe\n{mark}log.dirs=/käse,\\\n /b\n\u{1a}")
                .replace('\n', ending);
            let files: [Vec<u8>; 6] = [
                text.clone().into_bytes(),
                text.chars().filter_map(|c| u8::try_from(c).ok()).collect(),
                text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                text.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect(),
                text.chars().flat_map(|c| u32::from(c).to_be_bytes()).collect(),
            ];
            for file in files {
                assert_eq!(parse(&file).unwrap(), expected, "{file:?}");
            }
        }
    }

    #[test]
    fn a_latin1_comment_does_not_change_how_other_lines_are_read() {
        assert_eq!(parse(b"# gr\xf6\xdfe\nlog.dirs=/k\xc3\xa4se").unwrap()["log.dirs"], "/käse");
    }

    /// What `name` resolves to where `existing` are the directories; those marked `true` are formatted.
    fn found(name: &str, existing: &[(&OsStr, bool)]) -> Result<String, ConfigError> {
        let (root, disk) = (tempfile::tempdir().unwrap(), Env::os().disk);
        for &(dir, is_formatted) in existing {
            disk.create_dir_all(&root.path().join(dir)).unwrap();
            if is_formatted {
                replace_file(&*disk, &root.path().join(dir).join(META_PROPERTIES), b"").unwrap();
            }
        }
        let prefix = format!("{}/", root.path().display());
        let mut props = Props::from([("log.dirs".to_owned(), format!("/plain, {prefix}{name} "))]);
        find_directories(&mut props, &*disk)?;
        Ok(split_list(&props["log.dirs"])[1].replace(&prefix, ""))
    }

    #[test]
    fn the_directory_that_exists_is_used_under_either_reading() {
        let (ours, kafkas) = (OsStr::new("käse"), OsStr::new("kÃ¤se"));
        assert_eq!(found("käse", &[]).unwrap(), "käse");
        assert_eq!(found("käse", &[(kafkas, true)]).unwrap(), "kÃ¤se");
        assert_eq!(found("käse", &[(kafkas, false)]).unwrap(), "kÃ¤se");
        assert_eq!(found("käse", &[(kafkas, true), (ours, false)]).unwrap(), "kÃ¤se");
        assert_eq!(found("käse", &[(kafkas, true), (ours, true)]).unwrap(), "käse");
        assert_eq!(found("voilà", &[(OsStr::new("voilÃ\u{a0}"), true)]).unwrap(), "voilÃ\u{a0}/");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_directory_whose_name_is_not_utf8_stops_the_start() {
        let error = found("käse", &[(OsStr::from_bytes(b"k\xe4se"), true)]).unwrap_err();
        assert!(error.to_string().contains("rename it"), "{error}");
    }
}
