//! Parses a file of group offsets, as Kafka exports it or as an editor or a spreadsheet saves it.

use std::collections::BTreeMap;

use super::items::Partition;
use crate::config::encoding;

const SEPARATORS: [char; 3] = [',', ';', '\t'];

#[derive(Default)]
pub struct OffsetsFile {
    pub offsets: BTreeMap<Partition, i64>,
    pub warnings: Vec<String>,
}

/// Returns the offsets for `group` from lines of `[GROUP,]TOPIC,PARTITION,OFFSET`, or the number of the first invalid line.
pub fn parse(content: &[u8], group: &str) -> Result<OffsetsFile, usize> {
    let text = encoding::decode(content).replace("\r\n", "\n");
    let mut file = OffsetsFile::default();
    for (line, number) in text.split(['\n', '\r']).zip(1_usize..) {
        if line.chars().all(|c| c.is_whitespace() || SEPARATORS.contains(&c)) {
            continue;
        }
        let row = SEPARATORS.into_iter().find_map(|separator| {
            // Only the group can contain the separator, so the line is split from its end.
            let mut cells = line.rsplitn(4, separator);
            let [offset, index, topic] = [cells.next()?, cells.next()?, cells.next()?].map(unquoted);
            if index.eq_ignore_ascii_case("partition") && offset.eq_ignore_ascii_case("offset") {
                return Some(None);
            }
            let (index, offset) = (index.trim().parse::<i32>().ok()?, offset.trim().parse::<i64>().ok()?);
            let is_selected = cells.next().is_none_or(|named| named == group || unquoted(named) == group);
            Some(is_selected.then_some(((topic, index), offset)))
        });
        if let Some((partition, offset)) = row.ok_or(number)?
            && file.offsets.insert(partition, offset).is_some_and(|earlier| earlier != offset)
        {
            file.warnings.push(format!("Line {number} replaces an earlier offset of the same partition"));
        }
    }
    if file.offsets.is_empty() {
        file.warnings.push(format!("The file has no offsets for group {group}"));
    }
    Ok(file)
}

fn unquoted(cell: &str) -> String {
    let cell = cell.trim();
    let inner = cell.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    inner.map_or_else(|| cell.to_owned(), |it| it.replace("\"\"", "\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_save_the_file_gives_the_same_offsets() {
        let expected = BTreeMap::from([(("t".to_owned(), 0), 5), (("t".to_owned(), 1), 7)]);
        for text in [
            "t,0,5\rt,1,7\r",
            "\u{feff}g,t,0,5\r\n\"g\", t, 1, 7\r\n\"a,b\",t,1,9\r\n\r\n",
            "Topic;Partition;Offset\nt;0;5\n;;\nt;1;7",
            "t\t0\t5\nt\t1\t7\n",
        ] {
            let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
            for content in [text.as_bytes(), utf16.as_slice()] {
                let file = parse(content, "g").unwrap();
                assert_eq!(file.offsets, expected, "{text:?}");
                assert!(file.warnings.is_empty());
            }
        }
    }

    #[test]
    fn invalid_and_unused_lines_are_named() {
        assert_eq!(parse(b"t,0,5\r\nt;1;1,000", "g").err(), Some(2));
        assert_eq!(parse(b"topic,offset,partition", "g").err(), Some(1));
        assert!(parse(b"other,t,0,5", "g").unwrap().warnings[0].contains("no offsets"));
        assert!(parse(b"t,0,5\nt,0,6", "g").unwrap().warnings[0].contains("Line 2"));
    }
}
