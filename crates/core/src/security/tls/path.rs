//! Certification path validation (RFC 5280, section 6) by AWS-LC, behind a safe interface.
//!
//! AWS-LC checks signatures, validity periods, CA flags, path lengths, name constraints, policies and critical extensions. It accepts
//! SHA-1 and short keys, so the caller checks those. No AWS-LC object outlives a call, so none is shared between threads.

use std::ffi::{CStr, c_int, c_ulong};
use std::ptr::{NonNull, null_mut};

use aws_lc_sys as ffi;
use rustls::pki_types::UnixTime;

/// The DER encoding of the extension `keyUsage=digitalSignature`.
static SIGNING_ONLY: [u8; 13] = [0x30, 11, 6, 3, 0x55, 0x1d, 0x0f, 4, 4, 3, 2, 7, 0x80];

/// Why there is no valid path.
pub(super) struct PathError {
    pub(super) kind: PathErrorKind,
    /// The index of the certificate at fault, if AWS-LC names one.
    pub(super) index: Option<usize>,
}

#[derive(PartialEq)]
pub(super) enum PathErrorKind {
    /// An issuer is missing, or its key does not verify the signature.
    Untrusted,
    Malformed,
    Validity,
    NameConstraints,
    Other(String),
}

/// Hashes of a certificate's names. They ignore case and string types, as the comparison of names does.
pub(super) struct NameHashes {
    pub(super) subject: u32,
    pub(super) issuer: u32,
}

/// `None` if AWS-LC cannot decode the certificate.
pub(super) fn name_hashes(der: &[u8]) -> Option<NameHashes> {
    let _errors = ErrorQueue;
    let certificate = decode(der)?;
    let x509 = certificate.as_ptr();
    // SAFETY: `certificate` is alive.
    Some(unsafe {
        NameHashes { subject: ffi::X509_subject_name_hash(x509), issuer: ffi::X509_issuer_name_hash(x509) }
    })
}

/// `certificates` are the peer's own, possible intermediate CAs in any order, and last the trust anchor. Returns the indexes of a valid
/// path from the first to the last.
pub(super) fn validate(certificates: &[&[u8]], now: UnixTime) -> Result<Vec<usize>, PathError> {
    let _errors = ErrorQueue;
    let attempt = |uses_hints: bool| {
        let mut decoded = Vec::new();
        for (index, der) in certificates.iter().enumerate() {
            let certificate =
                decode(der).ok_or(PathError { kind: PathErrorKind::Malformed, index: Some(index) })?;
            if !uses_hints {
                remove_hints(&certificate, index == 0)?;
            }
            decoded.push(certificate);
        }
        verify(&decoded, now)
    };
    match attempt(true) {
        Err(first @ PathError { kind: PathErrorKind::Untrusted | PathErrorKind::Malformed, .. }) => {
            // Without hints, a CA's old key can end the path at the peer's certificate. The first attempt then shows the real dead end.
            let went_further = matches!(first.kind, PathErrorKind::Untrusted) && first.index > Some(0);
            attempt(false)
                .map_err(|second| if went_further && second.index == Some(0) { first } else { second })
        }
        result => result,
    }
}

/// Makes AWS-LC find issuers by name alone, as Java does.
///
/// AWS-LC skips a renewed CA whose serial number differs from the authority key identifier. It also takes a certificate with the subject
/// of its CA for self-signed, unless its key usage rules that out. The peer's own key usage and CA flag have no part in path validation.
///
/// Only the decoded copy changes, and the signature is verified over the received bytes. If AWS-LC encoded the copy again, the signature
/// would not match and the chain would be rejected.
fn remove_hints(certificate: &Owned<ffi::X509>, is_leaf: bool) -> Result<(), PathError> {
    let x509 = certificate.as_ptr();
    // SAFETY: `certificate` is alive and not shared. A missing extension has index -1, for which the result is null and nothing is freed.
    let remove = |nid| unsafe {
        ffi::X509_EXTENSION_free(ffi::X509_delete_ext(x509, ffi::X509_get_ext_by_NID(x509, nid, -1)))
    };
    remove(ffi::NID_authority_key_identifier);
    if !is_leaf {
        return Ok(());
    }
    remove(ffi::NID_basic_constraints);
    remove(ffi::NID_key_usage);
    // SAFETY: the length is that of the array, and `X509_add_ext` copies the extension.
    unsafe {
        let usage = ffi::d2i_X509_EXTENSION(null_mut(), &mut SIGNING_ONLY.as_ptr(), SIGNING_ONLY.len() as _);
        let usage = Owned::new(usage, ffi::X509_EXTENSION_free)?;
        ensure(ffi::X509_add_ext(x509, usage.as_ptr(), -1) == 1)
    }
}

fn verify(certificates: &[Owned<ffi::X509>], now: UnixTime) -> Result<Vec<usize>, PathError> {
    let [leaf, intermediates @ .., anchor] = certificates else { return Err(internal_error()) };
    let index_of = |x509| certificates.iter().position(|it| it.as_ptr() == x509);
    // SAFETY: every pointer comes from a live `Owned`. The context borrows the store, the stack and the certificates, and is declared
    // last, so it is freed first. Freeing the stack does not free its elements.
    unsafe {
        let store = Owned::new(ffi::X509_STORE_new(), ffi::X509_STORE_free)?;
        ensure(ffi::X509_STORE_add_cert(store.as_ptr(), anchor.as_ptr()) == 1)?;
        let untrusted = Owned::new(ffi::OPENSSL_sk_new_null(), ffi::OPENSSL_sk_free)?;
        for certificate in intermediates {
            ensure(ffi::OPENSSL_sk_push(untrusted.as_ptr(), certificate.as_ptr().cast()) > 0)?;
        }
        let owned_context = Owned::new(ffi::X509_STORE_CTX_new(), ffi::X509_STORE_CTX_free)?;
        let context = owned_context.as_ptr();
        ensure(
            ffi::X509_STORE_CTX_init(context, store.as_ptr(), leaf.as_ptr(), untrusted.as_ptr().cast()) == 1,
        )?;
        // A partial chain ends in an anchor that is not self-signed.
        let flags =
            ffi::X509_V_FLAG_PARTIAL_CHAIN | ffi::X509_V_FLAG_TRUSTED_FIRST | ffi::X509_V_FLAG_POLICY_CHECK;
        ffi::X509_STORE_CTX_set_flags(context, flags as c_ulong);
        ffi::X509_STORE_CTX_set_time_posix(context, 0, now.as_secs().try_into().unwrap_or(i64::MAX));
        // AWS-LC would exempt the common name `admin` from DNS constraints and reject `Alice B. Smith`. The caller applies Java's rule.
        let parameters = ffi::X509_STORE_CTX_get0_param(context);
        ffi::X509_VERIFY_PARAM_set_hostflags(
            parameters,
            ffi::X509_CHECK_FLAG_NEVER_CHECK_SUBJECT.unsigned_abs(),
        );
        // Without an initial policy set, every chain that requires a policy fails. The object is static, so freeing it does nothing.
        ensure(ffi::X509_VERIFY_PARAM_add0_policy(parameters, ffi::OBJ_nid2obj(ffi::NID_any_policy)) == 1)?;
        ffi::X509_STORE_CTX_set_verify_cb(context, Some(exempt_anchor));

        if ffi::X509_verify_cert(context) == 1 {
            let chain = ffi::X509_STORE_CTX_get0_chain(context).cast::<ffi::OPENSSL_STACK>();
            let path =
                (0..ffi::OPENSSL_sk_num(chain)).map(|at| index_of(ffi::OPENSSL_sk_value(chain, at).cast()));
            let is_complete =
                |path: &Vec<usize>| matches!(path[..], [0, .., last] if last == certificates.len() - 1);
            return path.collect::<Option<_>>().filter(is_complete).ok_or_else(internal_error);
        }
        let kind = error_kind(ffi::X509_STORE_CTX_get_error(context));
        // AWS-LC reports an issuer with a malformed extension as missing.
        let malformed = certificates.iter().position(|it| {
            ffi::X509_get_extension_flags(it.as_ptr()) & ffi::EXFLAG_INVALID.unsigned_abs() != 0
        });
        Err(match kind {
            PathErrorKind::Untrusted | PathErrorKind::Malformed if malformed.is_some() => {
                PathError { kind: PathErrorKind::Malformed, index: malformed }
            }
            kind => PathError { kind, index: index_of(ffi::X509_STORE_CTX_get_current_cert(context)) },
        })
    }
}

/// As in RFC 5280 and Java, a trust anchor is not part of the path: its dates, path length and unknown extensions are not checked.
unsafe extern "C" fn exempt_anchor(ok: c_int, context: *mut ffi::X509_STORE_CTX) -> c_int {
    // SAFETY: AWS-LC passes the context that it is verifying.
    let (error, depth, length) = unsafe {
        let length = ffi::OPENSSL_sk_num(ffi::X509_STORE_CTX_get0_chain(context).cast());
        (ffi::X509_STORE_CTX_get_error(context), ffi::X509_STORE_CTX_get_error_depth(context), length)
    };
    // AWS-LC raises these errors only after it has found that the chain ends in the anchor.
    let is_exempt = matches!(
        error,
        ffi::X509_V_ERR_CERT_HAS_EXPIRED
            | ffi::X509_V_ERR_CERT_NOT_YET_VALID
            | ffi::X509_V_ERR_PATH_LENGTH_EXCEEDED
            | ffi::X509_V_ERR_UNHANDLED_CRITICAL_EXTENSION
    );
    c_int::from(ok == 1 || (is_exempt && depth > 0 && usize::try_from(depth + 1) == Ok(length)))
}

fn error_kind(code: c_int) -> PathErrorKind {
    match code {
        ffi::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT
        | ffi::X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
        | ffi::X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT
        | ffi::X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN
        | ffi::X509_V_ERR_CERT_SIGNATURE_FAILURE => PathErrorKind::Untrusted,
        ffi::X509_V_ERR_INVALID_EXTENSION => PathErrorKind::Malformed,
        ffi::X509_V_ERR_CERT_HAS_EXPIRED | ffi::X509_V_ERR_CERT_NOT_YET_VALID => PathErrorKind::Validity,
        ffi::X509_V_ERR_PERMITTED_VIOLATION | ffi::X509_V_ERR_EXCLUDED_VIOLATION => {
            PathErrorKind::NameConstraints
        }
        _ => {
            // SAFETY: the result is a static C string for every code.
            let text = unsafe { CStr::from_ptr(ffi::X509_verify_cert_error_string(code.into())) };
            PathErrorKind::Other(text.to_string_lossy().into_owned())
        }
    }
}

fn decode(der: &[u8]) -> Option<Owned<ffi::X509>> {
    let (mut position, length) = (der.as_ptr(), der.len().try_into().ok()?);
    // SAFETY: AWS-LC reads at most `length` bytes, and returns a new object that does not refer to them.
    let certificate = unsafe { Owned::new(ffi::d2i_X509(null_mut(), &mut position, length), ffi::X509_free) };
    certificate.ok().filter(|_| position == der.as_ptr_range().end)
}

fn ensure(has_succeeded: bool) -> Result<(), PathError> {
    has_succeeded.then_some(()).ok_or_else(internal_error)
}

fn internal_error() -> PathError {
    PathError { kind: PathErrorKind::Other("internal error in AWS-LC".to_owned()), index: None }
}

/// An AWS-LC object and the function that frees it.
struct Owned<T>(NonNull<T>, unsafe extern "C" fn(*mut T));

impl<T> Owned<T> {
    /// # Safety
    /// `pointer` is null, or the caller owns it and `free` releases it.
    unsafe fn new(pointer: *mut T, free: unsafe extern "C" fn(*mut T)) -> Result<Owned<T>, PathError> {
        NonNull::new(pointer).map(|pointer| Owned(pointer, free)).ok_or_else(internal_error)
    }

    fn as_ptr(&self) -> *mut T {
        self.0.as_ptr()
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: see `Owned::new`.
        unsafe { (self.1)(self.as_ptr()) }
    }
}

/// Clears the thread's error queue when dropped, so that other users of AWS-LC do not see stale errors.
struct ErrorQueue;

impl Drop for ErrorQueue {
    fn drop(&mut self) {
        // SAFETY: the function has no preconditions.
        unsafe { ffi::ERR_clear_error() }
    }
}
