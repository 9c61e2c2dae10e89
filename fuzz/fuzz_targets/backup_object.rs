//! An object of a backup is decoded or rejected, and a header that decodes survives a round trip.
//!
//! Input: a whole object. Also: a kind, JSON up to the first zero byte, and a body, for which the target builds a valid envelope.

#![no_main]
#![allow(clippy::disallowed_types)] // `fuzz_target!` writes its debug output to a file.

use libfuzzer_sys::fuzz_target;
use ottla_backup::backup::dump::{Dump, decode};
use ottla_backup::backup::format::{Envelope, IndexPage, Manifest, ObjectKind, encode, seal};

fuzz_target!(|data: &[u8]| {
    let _ = decode("input", data.to_vec().into());
    let Some((kind, rest)) = data.split_first() else { return };
    let kind = [ObjectKind::Manifest, ObjectKind::IndexPage, ObjectKind::Data][usize::from(kind % 3)];
    let mut parts = rest.splitn(2, |byte| *byte == 0);
    let (mut object, _) = seal(kind, parts.next().unwrap_or_default()).expect("the input is small");
    object.extend(parts.next().unwrap_or_default());
    match decode("input", object.into()) {
        Ok(Dump::Manifest(manifest)) => {
            let (bytes, _) = encode(&*manifest).expect("what was read can be written");
            let again =
                Envelope::open(&bytes).and_then(|it| it.decode::<Manifest>()).expect("it can be read again");
            // Quotas are floating-point numbers, whose last digit may change.
            assert_eq!(Manifest { quotas: None, ..again }, Manifest { quotas: None, ..*manifest });
        }
        Ok(Dump::IndexPage(page)) => {
            let (bytes, _) = encode(&page).expect("what was read can be written");
            assert_eq!(Envelope::open(&bytes).and_then(|it| it.decode::<IndexPage>()), Ok(page));
        }
        Ok(Dump::Data { chunks }) => {
            assert!(
                chunks
                    .iter()
                    .all(|it| it.error.is_some() || it.batches.len() == it.entry.chunk.bytes as usize)
            );
        }
        Err(_) => {}
    }
});
