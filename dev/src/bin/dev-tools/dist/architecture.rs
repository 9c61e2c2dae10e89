//! Reads a binary's architecture from its ELF header.

use std::fs;
use std::path::Path;

use super::Fallible;

/// A CPU architecture, as Linux and Debian name it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Architecture {
    pub(super) linux: &'static str,
    pub(super) debian: &'static str,
}

/// Reads the architecture of a binary. Rejects a dynamically linked one, because the package declares no libraries.
pub(super) fn architecture_of(binary: &Path) -> Fallible<Architecture> {
    const PT_INTERP: u64 = 3;
    let rejected = |why: &str| format!("{}: {why}", binary.display());
    let elf = fs::read(binary).map_err(|e| rejected(&e.to_string()))?;
    let field = |at: u64, len: usize| {
        let bytes = usize::try_from(at).ok().and_then(|at| elf.get(at..)?.get(..len));
        let bytes = bytes.filter(|_| elf.starts_with(b"\x7fELF\x02\x01"));
        let bytes = bytes.ok_or_else(|| rejected("not a 64-bit little-endian ELF file"))?;
        Ok::<u64, String>(bytes.iter().rev().fold(0, |value, byte| (value << 8) | u64::from(*byte)))
    };
    let (machine, headers, header_bytes, count) =
        (field(18, 2)?, field(32, 8)?, field(54, 2)?, field(56, 2)?);
    for header in 0..count {
        if field(headers.saturating_add(header * header_bytes), 4)? == PT_INTERP {
            return Err(rejected("dynamically linked; a static binary is needed").into());
        }
    }
    match machine {
        62 => Ok(Architecture { linux: "x86_64", debian: "amd64" }),
        183 => Ok(Architecture { linux: "aarch64", debian: "arm64" }),
        _ => Err(rejected("built for neither x86-64 nor AArch64").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dist::fixtures::executable;
    use crate::process::root;

    #[test]
    fn only_static_linux_binaries_are_packaged() {
        let dir = tempfile::tempdir().unwrap();
        let error = |binary: &Path| architecture_of(binary).unwrap_err().to_string();
        assert_eq!(architecture_of(&executable(dir.path(), 1)).unwrap().debian, "arm64");
        assert!(error(&executable(dir.path(), 3)).contains("dynamically linked"));
        assert!(error(&root().join("LICENSE")).contains("not a 64-bit"));
    }
}
