//! A safe interface to the GSS-API of MIT Kerberos, which is loaded at run time.
//!
//! The library reads files, the clock and the network by itself, so the simulator cannot run it. Calls that may wait for a disk or a KDC
//! say that they block.
//!
//! No crate does this job. `sspi` reports `alice/admin@REALM` as `alice`, and `libgssapi` cannot select a keytab per listener and makes
//! the library a requirement of every build and start.

mod ffi;

use std::ffi::{CStr, CString, c_int};
use std::ptr::{null, null_mut};
use std::sync::Arc;

use self::ffi::{Buffer, Functions, Handle};

/// The library's description of a failure. It may contain names that a peer chose.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct GssError(String);

/// Makes the library read this `krb5.conf`.
///
/// # Safety
///
/// No other thread may use the process's environment meanwhile.
pub unsafe fn use_config_file(path: &str) {
    // SAFETY: The caller guarantees it.
    unsafe { std::env::set_var("KRB5_CONFIG", path) };
}

#[derive(Clone)]
pub(crate) struct Library(Arc<Functions>);

#[derive(Clone, Copy)]
enum Kind {
    Name,
    Credential,
    Context,
}

/// An object of the library, or null. It is released on drop.
struct Owned {
    library: Library,
    kind: Kind,
    handle: Handle,
}

// SAFETY: The library's objects are not tied to a thread. `Owned` is not `Sync`, so only one thread uses one at a time.
unsafe impl Send for Owned {}

impl Drop for Owned {
    fn drop(&mut self) {
        if self.handle.is_null() {
            return;
        }
        let (functions, handle) = (&self.library.0, &raw mut self.handle);
        // SAFETY: The handle is a live object of this kind, and is not used again.
        unsafe {
            match self.kind {
                Kind::Name => (functions.gss_release_name)(&mut 0, handle),
                Kind::Credential => (functions.gss_release_cred)(&mut 0, handle),
                Kind::Context => (functions.gss_delete_sec_context)(&mut 0, handle, null_mut()),
            }
        };
    }
}

/// The server's side of a security context.
pub(crate) struct Acceptor {
    pub(crate) context: Context,
    credential: Owned,
}

/// The client's side of a security context.
pub(crate) struct Initiator {
    pub(crate) context: Context,
    credential: Owned,
    server: Owned,
}

/// Protects messages once it is established.
pub(crate) struct Context(Owned);

impl Library {
    pub(crate) fn load() -> Result<Library, GssError> {
        let functions = Functions::load().map_err(|e| {
            let cause = std::error::Error::source(&e).map_or_else(|| e.to_string(), ToString::to_string);
            GssError(format!(
                "{} cannot be loaded: {cause}. Install MIT Kerberos (libgssapi-krb5-2 or krb5-libs), and use a build of ottla \
                 that is not static",
                ffi::FILE_NAME
            ))
        })?;
        Ok(Library(Arc::new(functions)))
    }

    /// The principal with its realm, which is the default realm if `principal` has none. Blocks.
    pub(crate) fn qualify(&self, principal: &str) -> Result<String, GssError> {
        let (name, mut canonical) = (self.name(principal)?, self.null(Kind::Name));
        // SAFETY: The name is live, and the other pointers are valid for the call.
        self.call(|minor| unsafe {
            (self.0.gss_canonicalize_name)(minor, name.handle, &ffi::KERBEROS, &mut canonical.handle)
        })?;
        self.display(&canonical)
    }

    /// Accepts tickets for `principal`, whose key is in `keytab`. Blocks.
    pub(crate) fn acceptor(&self, principal: &str, keytab: &str) -> Result<Acceptor, GssError> {
        let credential = self.credential(principal, ffi::USAGE_ACCEPT, &[(c"keytab", keytab)])?;
        Ok(Acceptor { context: Context(self.null(Kind::Context)), credential })
    }

    /// Logs in as `principal` at `server`. Tickets are cached in memory, and renewed from `keytab` before they expire. Blocks.
    pub(crate) fn initiator(
        &self,
        principal: &str,
        keytab: &str,
        server: &str,
    ) -> Result<Initiator, GssError> {
        let cache = format!("MEMORY:{principal}");
        let store = [(c"client_keytab", keytab), (c"ccache", &cache)];
        let credential = self.credential(principal, ffi::USAGE_INITIATE, &store)?;
        Ok(Initiator { context: Context(self.null(Kind::Context)), credential, server: self.name(server)? })
    }

    fn null(&self, kind: Kind) -> Owned {
        Owned { library: self.clone(), kind, handle: null_mut() }
    }

    fn name(&self, principal: &str) -> Result<Owned, GssError> {
        let mut name = self.null(Kind::Name);
        with_input(principal.as_bytes(), |text| {
            // SAFETY: All pointers are valid for the call.
            self.call(|minor| unsafe {
                (self.0.gss_import_name)(minor, text, &ffi::PRINCIPAL_NAME, &mut name.handle)
            })
        })?;
        Ok(name)
    }

    fn display(&self, name: &Owned) -> Result<String, GssError> {
        // SAFETY: The library checks the name for null, and the other pointers are valid for the call.
        let (_, text) = self.call_for_bytes(|minor, text| unsafe {
            (self.0.gss_display_name)(minor, name.handle, text, null_mut())
        })?;
        String::from_utf8(text).map_err(|_| GssError("the principal's name is not UTF-8".to_owned()))
    }

    fn credential(&self, principal: &str, usage: c_int, store: &[(&CStr, &str)]) -> Result<Owned, GssError> {
        let values: Result<Vec<CString>, _> = store.iter().map(|(_, value)| CString::new(*value)).collect();
        let values = values.map_err(|_| GssError("a path or a principal contains a NUL byte".to_owned()))?;
        let elements: Vec<ffi::KeyValue> = std::iter::zip(store, &values)
            .map(|((key, _), value)| ffi::KeyValue { key: key.as_ptr(), value: value.as_ptr() })
            .collect();
        let store = ffi::KeyValueSet { count: elements.len() as u32, elements: elements.as_ptr() };
        // A credential for this mechanism alone makes the library reject the tokens of all others, such as SPNEGO.
        let kerberos = ffi::KERBEROS;
        let mechanisms = ffi::OidSet { count: 1, elements: &kerberos };
        let (name, mut credential) = (self.name(principal)?, self.null(Kind::Credential));
        // SAFETY: The name is live, and `mechanisms` and `store` point into variables that outlive the call.
        self.call(|minor| unsafe {
            (self.0.gss_acquire_cred_from)(
                minor,
                name.handle,
                ffi::INDEFINITE,
                &mechanisms,
                usage,
                &store,
                &mut credential.handle,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(credential)
    }

    /// Returns the major status unless it is an error.
    fn call(&self, function: impl FnOnce(*mut u32) -> u32) -> Result<u32, GssError> {
        let mut minor = 0;
        let major = function(&mut minor);
        if major & ffi::ERROR_BITS == 0 {
            return Ok(major);
        }
        // The minor status is Kerberos's own and more specific, unless it stands for zero. Its details are thread-local.
        let detail =
            (minor != 0).then(|| self.describe(minor, ffi::MINOR_CODE)).filter(|text| text != "Success");
        Err(GssError(detail.unwrap_or_else(|| self.describe(major, ffi::MAJOR_CODE))))
    }

    fn describe(&self, status: u32, kind: c_int) -> String {
        // SAFETY: All pointers are valid for the call, and the mechanism is optional.
        let (_, text) = self.with_output(|text| unsafe {
            (self.0.gss_display_status)(&mut 0, status, kind, null(), &mut 0, text)
        });
        String::from_utf8_lossy(&text).trim_end_matches('\0').to_owned()
    }

    fn call_for_bytes(
        &self,
        function: impl FnOnce(*mut u32, *mut Buffer) -> u32,
    ) -> Result<(u32, Vec<u8>), GssError> {
        let (major, bytes) = self.with_output(|output| self.call(|minor| function(minor, output)));
        Ok((major?, bytes))
    }

    /// Copies and releases the buffer that `fill` has the library allocate.
    fn with_output<T>(&self, fill: impl FnOnce(*mut Buffer) -> T) -> (T, Vec<u8>) {
        let mut buffer = Buffer { length: 0, value: null_mut() };
        let result = fill(&mut buffer);
        if buffer.value.is_null() {
            return (result, Vec::new());
        }
        // SAFETY: The library has allocated and initialised `length` bytes at `value`.
        let bytes = unsafe { std::slice::from_raw_parts(buffer.value, buffer.length) }.to_vec();
        // SAFETY: The buffer is the library's, and is not used again.
        unsafe { (self.0.gss_release_buffer)(&mut 0, &mut buffer) };
        (result, bytes)
    }
}

/// Passes a copy, because the library rearranges some tokens in place.
fn with_input<T>(bytes: &[u8], read: impl FnOnce(*mut Buffer) -> T) -> T {
    let mut copy = bytes.to_vec();
    read(&mut Buffer { length: copy.len(), value: copy.as_mut_ptr() })
}

impl Acceptor {
    /// Returns the token for the client, which may be empty, and the client's principal once the context is established. Blocks.
    pub(crate) fn accept(&mut self, token: &[u8]) -> Result<(Vec<u8>, Option<String>), GssError> {
        let library = &self.credential.library;
        let (mut client, mut flags) = (library.null(Kind::Name), 0);
        let (major, output) = with_input(token, |input| {
            // SAFETY: The credential is live, the context is live or null, and the other pointers are valid for the call.
            library.call_for_bytes(|minor, output| unsafe {
                (library.0.gss_accept_sec_context)(
                    minor,
                    &mut self.context.0.handle,
                    self.credential.handle,
                    input,
                    null_mut(),
                    &mut client.handle,
                    null_mut(),
                    output,
                    &mut flags,
                    null_mut(),
                    null_mut(),
                )
            })
        })?;
        if major & ffi::CONTINUE_NEEDED != 0 {
            return Ok((output, None));
        }
        if flags & ffi::FLAG_ANONYMOUS != 0 {
            return Err(GssError("the ticket is anonymous".to_owned()));
        }
        Ok((output, Some(library.display(&client)?)))
    }
}

impl Initiator {
    /// Returns the token for the server, which may be empty, and whether the server has proved its identity.
    /// The first call takes an empty token and blocks.
    pub(crate) fn initiate(&mut self, token: &[u8]) -> Result<(Vec<u8>, bool), GssError> {
        let library = &self.credential.library;
        let (major, output) = with_input(token, |input| {
            // SAFETY: The credential and the name are live, the context is live or null, and the other pointers are valid for the call.
            library.call_for_bytes(|minor, output| unsafe {
                (library.0.gss_init_sec_context)(
                    minor,
                    self.credential.handle,
                    &mut self.context.0.handle,
                    self.server.handle,
                    &ffi::KERBEROS,
                    ffi::FLAG_MUTUAL | ffi::FLAG_INTEGRITY,
                    ffi::INDEFINITE,
                    null_mut(),
                    input,
                    null_mut(),
                    output,
                    null_mut(),
                    null_mut(),
                )
            })
        })?;
        Ok((output, major & ffi::CONTINUE_NEEDED == 0))
    }
}

impl Context {
    /// Signs a message without encrypting it.
    pub(crate) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        let Owned { library, handle, .. } = &self.0;
        let (_, token) = with_input(message, |input| {
            // SAFETY: The library checks the context for null, and the other pointers are valid for the call.
            library.call_for_bytes(|minor, output| unsafe {
                (library.0.gss_wrap)(minor, *handle, 0, 0, input, null_mut(), output)
            })
        })?;
        Ok(token)
    }

    /// Verifies a token of the peer, and returns its message.
    pub(crate) fn verify(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        let Owned { library, handle, .. } = &self.0;
        let (_, message) = with_input(token, |input| {
            // SAFETY: The library checks the context for null, and the other pointers are valid for the call.
            library.call_for_bytes(|minor, output| unsafe {
                (library.0.gss_unwrap)(minor, *handle, input, output, null_mut(), null_mut())
            })
        })?;
        Ok(message)
    }
}
