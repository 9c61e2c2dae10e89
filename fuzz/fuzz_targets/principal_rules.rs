//! Any bytes are formatted as an X.500 name or rejected, and any mapping rules are applied or rejected.

#![no_main]
#![allow(clippy::disallowed_types)] // `fuzz_target!` writes its debug output to a file.

use libfuzzer_sys::fuzz_target;
use ottla_core::security::tls::fuzzing::{format_name, map_principal};

fuzz_target!(|data: &[u8]| {
    if let Some(name) = format_name(data) {
        assert!(!name.contains('\0'));
        assert_eq!(map_principal("DEFAULT", &name).as_ref(), Some(&name));
    }
    if let Some((rules, name)) = std::str::from_utf8(data).ok().and_then(|text| text.split_once('\n')) {
        map_principal(rules, name);
    }
});
