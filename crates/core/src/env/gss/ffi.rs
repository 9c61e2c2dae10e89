//! The C interface of MIT Kerberos: RFC 2744, and MIT's `gss_acquire_cred_from`.

use std::ffi::{c_char, c_int, c_void};

pub(super) const FILE_NAME: &str = "libgssapi_krb5.so.2";

/// The bits of a major status that report an error.
pub(super) const ERROR_BITS: u32 = 0xffff_0000;
pub(super) const CONTINUE_NEEDED: u32 = 1;
pub(super) const MAJOR_CODE: c_int = 1;
pub(super) const MINOR_CODE: c_int = 2;
pub(super) const USAGE_INITIATE: c_int = 1;
pub(super) const USAGE_ACCEPT: c_int = 2;
pub(super) const FLAG_MUTUAL: u32 = 2;
pub(super) const FLAG_INTEGRITY: u32 = 32;
pub(super) const FLAG_ANONYMOUS: u32 = 64;
/// As long as possible.
pub(super) const INDEFINITE: u32 = u32::MAX;

/// 1.2.840.113554.1.2.2
pub(super) const KERBEROS: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02");
/// 1.2.840.113554.1.2.2.1
pub(super) const PRINCIPAL_NAME: Oid = Oid::new(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");

/// A name, a credential or a security context.
pub(super) type Handle = *mut c_void;
/// An optional parameter for which callers pass null.
type Unused = *mut c_void;

#[repr(C)]
pub(super) struct Buffer {
    pub(super) length: usize,
    pub(super) value: *mut u8,
}

#[repr(C)]
pub(super) struct Oid {
    length: u32,
    elements: *const u8,
}

impl Oid {
    const fn new(der: &'static [u8]) -> Oid {
        Oid { length: der.len() as u32, elements: der.as_ptr() }
    }
}

#[repr(C)]
pub(super) struct OidSet {
    pub(super) count: usize,
    pub(super) elements: *const Oid,
}

#[repr(C)]
pub(super) struct KeyValue {
    pub(super) key: *const c_char,
    pub(super) value: *const c_char,
}

#[repr(C)]
pub(super) struct KeyValueSet {
    pub(super) count: u32,
    pub(super) elements: *const KeyValue,
}

/// Declares functions that take a pointer to the minor status first and return the major status.
macro_rules! functions {
    ($($name:ident($($parameter:ident: $type:ty),*);)*) => {
        pub(super) struct Functions {
            $(pub(super) $name: unsafe extern "C" fn(minor: *mut u32, $($parameter: $type),*) -> u32,)*
        }

        impl Functions {
            /// A static binary must not use libloading at all: that links musl, and its `malloc`, ahead of mimalloc.
            #[cfg(all(target_env = "musl", target_feature = "crt-static"))]
            pub(super) fn load() -> std::io::Result<Functions> {
                Err(std::io::Error::other("this binary is statically linked"))
            }

            #[cfg(not(all(target_env = "musl", target_feature = "crt-static")))]
            pub(super) fn load() -> Result<Functions, libloading::Error> {
                // SAFETY: The library's initialisers have no preconditions.
                let library = unsafe { libloading::Library::new(FILE_NAME) }?;
                let functions = Functions {
                    // SAFETY: The declarations are those of gssapi.h and gssapi_ext.h, which version 2 of the library keeps.
                    $($name: *unsafe { library.get(stringify!($name)) }?,)*
                };
                // The library stays loaded: it holds the in-memory ticket caches, and has destructors for thread-local state.
                std::mem::forget(library);
                Ok(functions)
            }
        }
    };
}

functions! {
    gss_import_name(text: *mut Buffer, kind: *const Oid, name: *mut Handle);
    gss_canonicalize_name(name: Handle, mechanism: *const Oid, canonical: *mut Handle);
    gss_display_name(name: Handle, text: *mut Buffer, kind: Unused);
    gss_acquire_cred_from(
        name: Handle, seconds: u32, mechanisms: *const OidSet, usage: c_int, store: *const KeyValueSet,
        credential: *mut Handle, actual_mechanisms: Unused, actual_seconds: Unused
    );
    gss_accept_sec_context(
        context: *mut Handle, credential: Handle, input: *mut Buffer, bindings: Unused, client: *mut Handle,
        mechanism: Unused, output: *mut Buffer, flags: *mut u32, seconds: Unused, delegated: Unused
    );
    gss_init_sec_context(
        credential: Handle, context: *mut Handle, server: Handle, mechanism: *const Oid, flags: u32, seconds: u32,
        bindings: Unused, input: *mut Buffer, actual_mechanism: Unused, output: *mut Buffer, actual_flags: Unused,
        actual_seconds: Unused
    );
    gss_wrap(context: Handle, encrypts: c_int, quality: u32, input: *mut Buffer, is_encrypted: Unused, output: *mut Buffer);
    gss_unwrap(context: Handle, input: *mut Buffer, output: *mut Buffer, is_encrypted: Unused, quality: Unused);
    gss_display_status(status: u32, kind: c_int, mechanism: *const Oid, position: *mut u32, text: *mut Buffer);
    gss_release_buffer(buffer: *mut Buffer);
    gss_release_name(name: *mut Handle);
    gss_release_cred(credential: *mut Handle);
    gss_delete_sec_context(context: *mut Handle, output: Unused);
}
