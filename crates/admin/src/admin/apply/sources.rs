//! Finds and reads the files to apply.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use super::Position;
use super::kustomization::{is_kustomization, is_plain};
use crate::admin::AdminError;
use crate::env::Disk;
use crate::env::disk::read_file;

pub const FILE_BYTES_MAX: u64 = 4 << 20;
const TOTAL_BYTES_MAX: usize = 64 << 20;
/// Counts every file and folder that is seen, so that a wrong folder such as `/` fails soon.
const ENTRIES_MAX: usize = 100_000;
const FOLDER_DEPTH_MAX: usize = 16;

/// This holds passwords, so it does not implement `Debug`.
pub(super) struct Source {
    name: String,
    /// The base of relative paths in the file.
    pub(super) directory: PathBuf,
    pub(super) content: Vec<u8>,
}

/// The files of one run. A [`Position`] has an index into them.
#[derive(Default)]
pub struct Sources {
    pub(super) files: Vec<Source>,
    /// A file that is reached twice, as through a link, is read once.
    seen: BTreeSet<PathBuf>,
    bytes: usize,
    entries: usize,
    gap: Option<PathBuf>,
    overlay: Option<PathBuf>,
}

fn unreadable(path: &Path, why: impl Display) -> AdminError {
    AdminError::Usage(format!("Cannot read {}: {why}", path.display()))
}

/// Editors, macOS and mounted ConfigMaps leave copies under hidden names.
fn is_hidden(name: &str) -> bool {
    name.starts_with(['.', '~', '#'])
}

fn is_document(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name.rsplit_once('.').is_some_and(|(_, end)| matches!(end, "yaml" | "yml" | "json"))
}

impl Sources {
    pub fn add_text(&mut self, name: &str, content: Vec<u8>) {
        self.files.push(Source { name: name.to_owned(), directory: PathBuf::new(), content });
    }

    /// Adds a file, or the YAML and JSON files in a folder and its subfolders.
    pub fn add_path(&mut self, disk: &dyn Disk, path: &Path) -> Result<(), AdminError> {
        if !disk.metadata(path).map_err(|error| unreadable(path, error))?.is_dir {
            if path.file_name().and_then(|it| it.to_str()).is_some_and(is_kustomization) {
                self.check_kustomization(disk, path)?;
            }
            return self.add_file(disk, path);
        }
        // A folder that a failed checkout left empty must not let --prune delete what it should have listed.
        if self.add_folder(disk, path, 0)? == 0 {
            return Err(unreadable(path, "the folder has no .yaml, .yml or .json file"));
        }
        Ok(())
    }

    /// Returns the number of files that it found.
    fn add_folder(&mut self, disk: &dyn Disk, path: &Path, depth: usize) -> Result<usize, AdminError> {
        let mut entries = disk.list(path).map_err(|error| unreadable(path, error))?;
        self.entries += entries.len();
        if depth > FOLDER_DEPTH_MAX || self.entries > ENTRIES_MAX {
            let why =
                format!("the limits are {FOLDER_DEPTH_MAX} levels of folders and {ENTRIES_MAX} entries");
            return Err(unreadable(path, why));
        }
        // The listing lacks such a file, which would let --prune delete what it lists.
        if let Some(inner) = disk.find_non_utf8_name(path).map_err(|error| unreadable(path, error))? {
            return Err(unreadable(&inner, "its name is not UTF-8. Rename it, or move it out of the folder"));
        }
        if entries.is_empty() {
            self.gap = Some(path.to_owned());
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        let mut count = 0;
        for entry in entries.iter().filter(|it| !is_hidden(&it.name)) {
            let inner = path.join(&entry.name);
            if entry.is_dir {
                count += self.add_folder(disk, &inner, depth + 1)?;
            } else if is_kustomization(&entry.name) {
                self.check_kustomization(disk, &inner)?;
            } else if is_document(&entry.name) {
                self.add_file(disk, &inner)?;
                count += 1;
            } else if entry.name.to_ascii_lowercase().strip_suffix(".txt").is_some_and(is_document) {
                // Notepad adds this ending, and Explorer hides it. Skipping the file would let --prune delete what it lists.
                return Err(unreadable(&inner, "remove .txt from its name, or move it out of the folder"));
            } else if disk.metadata(&inner).is_err() {
                self.gap = Some(inner);
            }
        }
        Ok(count)
    }

    fn add_file(&mut self, disk: &dyn Disk, path: &Path) -> Result<(), AdminError> {
        if !self.seen.insert(disk.canonicalize(path).unwrap_or_else(|_| path.to_owned())) {
            return Ok(());
        }
        let content = read_file(disk, path, FILE_BYTES_MAX).map_err(|error| unreadable(path, error))?;
        self.bytes += content.len();
        if self.bytes > TOTAL_BYTES_MAX {
            return Err(unreadable(
                path,
                format!("the files exceed the limit of {TOTAL_BYTES_MAX} bytes in all"),
            ));
        }
        let directory = path.parent().unwrap_or(Path::new("")).to_owned();
        self.files.push(Source { name: path.display().to_string(), directory, content });
        Ok(())
    }

    fn check_kustomization(&mut self, disk: &dyn Disk, path: &Path) -> Result<(), AdminError> {
        let content = read_file(disk, path, FILE_BYTES_MAX).map_err(|error| unreadable(path, error))?;
        if !is_plain(disk, path.parent().unwrap_or(Path::new("")), &content) {
            self.overlay = Some(path.to_owned());
        }
        Ok(())
    }

    /// A kustomization that changes resources, or takes them from outside its folder.
    pub fn overlay(&self) -> Option<&Path> {
        self.overlay.as_deref()
    }

    /// An empty subfolder or a broken link. It may stand for files that are missing, as a submodule does before its checkout.
    pub fn gap(&self) -> Option<&Path> {
        self.gap.as_deref()
    }

    pub fn name(&self, at: Position) -> &str {
        &self.files[at.file].name
    }

    /// Such as `topics.yaml, line 3, column 5`.
    pub fn place(&self, at: Position) -> String {
        format!("{}, line {}, column {}", self.name(at), at.line, at.column)
    }
}
