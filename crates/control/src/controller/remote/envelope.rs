//! The Envelope around a request that is passed on (KIP-590): the request as its client would have sent it, who the client
//! is and where. The answer comes back the same way, and with it where the controller's metadata log was (a tagged field
//! of ours).

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable as _, HeaderVersion as _, Request};

use super::super::active::Asker;
use super::super::service::ControllerError;
use super::error_of;
use crate::schema::api::{EnvelopeRequest, EnvelopeResponse};
use crate::schema::messages::default_principal_data::DefaultPrincipalData;
use crate::schema::mirror::{from_json, to_json};
use crate::security::Principal;
use crate::security::principal::{CLAIMED_GROUPS_MAX, GROUP_NAME_BYTES_MAX};
use crate::types::Offset;
use crate::wire::guard;
use crate::wire::header::{decode_response, encode_request};
use crate::wire::versions::known;

/// The only version.
pub const VERSION: i16 = 0;
/// Tag of ours in the answer: the offset of the controller's newest image, 8 bytes.
pub const TAG_OFFSET: i32 = 10_000;
/// Tag of ours in the request: the milliseconds within which the broker needs the response, 4 bytes. Older controllers ignore it.
const TAG_TIMEOUT: i32 = 10_000;
/// Tag of ours in the request: the names of the client's claimed groups, as a JSON array.
const TAG_CLAIMED_GROUPS: i32 = 10_001;
/// A principal has no more bytes than this.
const PRINCIPAL_BYTES_MAX: usize = 64 << 10;
const PRINCIPAL_VERSION: i16 = 0;

/// A client's request as a broker forwards it.
pub struct ClientRequest<'a> {
    /// The header and the body.
    pub data: Bytes,
    pub principal: &'a Principal,
    pub address: IpAddr,
}

impl ClientRequest<'_> {
    pub(crate) fn into_envelope(self, timeout_ms: i32) -> Result<EnvelopeRequest, String> {
        let mut envelope = EnvelopeRequest::default()
            .with_request_data(self.data)
            .with_request_principal(Some(principal_to_wire(self.principal.text(), self.principal.is_token_authenticated)?))
            .with_client_host_address(address_to_wire(self.address));
        envelope.unknown_tagged_fields.insert(TAG_TIMEOUT, Bytes::copy_from_slice(&timeout_ms.to_be_bytes()));
        if !self.principal.claimed_groups().is_empty() {
            let names = Vec::from_iter(self.principal.claimed_group_names());
            envelope.unknown_tagged_fields.insert(TAG_CLAIMED_GROUPS, to_json(&names).into());
        }
        Ok(envelope)
    }
}

/// The client of a forwarded request, with its claimed groups. `None` if the Envelope has no valid one.
pub fn client_of(envelope: &EnvelopeRequest) -> Option<Principal> {
    let (name, is_token_authenticated) = decode_principal(envelope.request_principal.clone()?)?;
    let mut principal = Principal::new(name);
    principal.is_token_authenticated = is_token_authenticated;
    let Some(json) = envelope.unknown_tagged_fields.get(&TAG_CLAIMED_GROUPS) else { return Some(principal) };
    // JSON writes a control character in six bytes.
    let bytes_max = CLAIMED_GROUPS_MAX * (6 * GROUP_NAME_BYTES_MAX + 4);
    let names: Vec<String> = from_json(Some(json).filter(|it| it.len() <= bytes_max)?).ok()?;
    principal.with_claimed_groups(names.iter().map(String::as_str)).ok()
}

/// The time within which the broker needs the response, if it sent one.
pub fn timeout_of(envelope: &EnvelopeRequest) -> Option<Duration> {
    let bytes = envelope.unknown_tagged_fields.get(&TAG_TIMEOUT)?;
    u64::try_from(i32::from_be_bytes(*bytes.first_chunk()?)).ok().map(Duration::from_millis)
}

/// The offset of the controller's image when it responded.
pub fn offset_of(envelope: &EnvelopeResponse) -> Option<Offset> {
    let bytes = envelope.unknown_tagged_fields.get(&TAG_OFFSET)?;
    Some(i64::from_be_bytes(*bytes.first_chunk()?))
}

/// Puts `request` into an Envelope, without a principal where the broker asks for itself.
///
/// # Errors
///
/// If it cannot be written, a bug of whoever made it.
pub fn wrap<R: Request>(asker: Option<&Asker>, version: i16, request: &R) -> Result<EnvelopeRequest, String> {
    let api = known(R::KEY)
        .filter(|api| api.supports(version))
        .ok_or_else(|| format!("there is no version {version} of API {}", R::KEY))?;
    let size = request.compute_size(version).map_err(|e| format!("{e:#}"))?;
    let mut data = BytesMut::with_capacity(size + 64);
    encode_request(&mut data, api, version, 0, None);
    request.encode(&mut data, version).map_err(|e| format!("{e:#}"))?;
    let principal = asker.map(|asker| principal_to_wire(&asker.principal, false)).transpose()?;
    let address = asker.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |asker| asker.address);
    Ok(EnvelopeRequest::default()
        .with_request_data(data.freeze())
        .with_request_principal(principal)
        .with_client_host_address(address_to_wire(address)))
}

/// Takes the answer to a request of `version` out of its Envelope.
///
/// # Errors
///
/// What the Envelope says, or that the answer in it cannot be read: then the request may have been carried out.
pub fn unwrap<R: Request>(
    version: i16,
    envelope: EnvelopeResponse,
) -> Result<(R::Response, Option<Offset>), ControllerError> {
    if let Some(error) = error_of(envelope.error_code, None) {
        return Err(error.into());
    }
    let offset = offset_of(&envelope);
    let unreadable = |why: String| {
        tracing::warn!(api = R::KEY, "Cannot decode the controller's response: {why}");
        ControllerError::TimedOut
    };
    let mut body = envelope.response_data.unwrap_or_default();
    decode_response(&mut body, R::Response::header_version(version))
        .map_err(|e| unreadable(e.to_string()))?;
    guard::check_response(R::KEY, version, &body, &guard::Limits::default())
        .map_err(|e| unreadable(e.to_string()))?;
    let response = R::Response::decode(&mut body, version).map_err(|e| unreadable(format!("{e:#}")))?;
    Ok((response, offset))
}

/// A principal such as `User:alice` as Kafka's default serialisation has it.
fn principal_to_wire(principal: &str, token_authenticated: bool) -> Result<Bytes, String> {
    let (principal_type, name) = principal.split_once(':').unwrap_or(("User", principal));
    let (principal_type, name) = (principal_type.to_owned(), name.to_owned());
    let data = DefaultPrincipalData { principal_type, name, token_authenticated };
    let mut bytes = BytesMut::new();
    bytes.put_i16(PRINCIPAL_VERSION);
    data.encode(&mut bytes, PRINCIPAL_VERSION).map_err(|e| e.to_string())?;
    Ok(bytes.freeze())
}

/// The principal in an Envelope; `None` if the bytes are none.
pub fn principal_from_wire(bytes: Bytes) -> Option<Arc<str>> {
    decode_principal(bytes).map(|(principal, _)| principal)
}

/// The principal in an Envelope, and whether it authenticated with a delegation token.
fn decode_principal(mut bytes: Bytes) -> Option<(Arc<str>, bool)> {
    if bytes.len() > PRINCIPAL_BYTES_MAX || bytes.try_get_i16().ok()? != PRINCIPAL_VERSION {
        return None;
    }
    let data = DefaultPrincipalData::decode(&mut bytes, PRINCIPAL_VERSION).ok()?;
    let whole = bytes.is_empty() && !data.principal_type.is_empty() && !data.principal_type.contains(':');
    whole.then(|| (format!("{}:{}", data.principal_type, data.name).into(), data.token_authenticated))
}

fn address_to_wire(address: IpAddr) -> Bytes {
    match address.to_canonical() {
        IpAddr::V4(v4) => Bytes::copy_from_slice(&v4.octets()),
        IpAddr::V6(v6) => Bytes::copy_from_slice(&v6.octets()),
    }
}

/// The client's address in an Envelope; `None` if the bytes are none.
pub fn address_from_wire(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(IpAddr::from),
        16 => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::command::ApiError;
    use crate::schema::api::{UnregisterBrokerRequest, UnregisterBrokerResponse};
    use crate::types::ErrorCode;
    use crate::wire::header::{RequestHeader, encode_response};
    use kafka_protocol::protocol::Encodable as _;

    #[test]
    fn a_request_and_who_asks_come_out_as_they_went_in() {
        let asker = Asker { principal: "User:a:b".into(), address: "::1".parse().unwrap() };
        let request = UnregisterBrokerRequest::default().with_broker_id(7.into());
        let envelope = wrap(Some(&asker), 0, &request).unwrap();
        let principal = envelope.request_principal.unwrap();
        assert_eq!(principal_from_wire(principal).as_deref(), Some("User:a:b"));
        assert_eq!(address_from_wire(&envelope.client_host_address), Some(asker.address));
        let mut body = envelope.request_data;
        let header = RequestHeader::decode(&mut body).unwrap();
        assert_eq!((header.api.key, header.version), (64, 0));
        assert_eq!(UnregisterBrokerRequest::decode(&mut body, 0).unwrap(), request);
        assert_eq!(wrap(None, 0, &request).unwrap().request_principal, None);
        assert!(wrap(None, 9, &request).is_err());
    }

    #[test]
    fn the_token_flag_the_groups_and_the_timeout_travel_with_a_clients_request() {
        for is_token_authenticated in [false, true] {
            let (data, address) = (Bytes::from_static(b"request"), IpAddr::from([10, 0, 0, 1]));
            let mut principal = Principal::user("alice").with_claimed_groups(["a,\"b", "c"]).unwrap();
            principal.is_token_authenticated = is_token_authenticated;
            let mut envelope = ClientRequest { data, principal: &principal, address }.into_envelope(875).unwrap();
            assert_eq!(timeout_of(&envelope), Some(Duration::from_millis(875)));
            assert_eq!(client_of(&envelope), Some(principal));
            envelope.unknown_tagged_fields.insert(TAG_CLAIMED_GROUPS, Bytes::from_static(b"["));
            assert_eq!(client_of(&envelope), None);
        }
        assert_eq!(timeout_of(&EnvelopeRequest::default()), None);
    }

    #[test]
    fn the_answer_comes_with_the_offset() {
        let response = UnregisterBrokerResponse::default().with_error_code(5);
        let mut data = BytesMut::new();
        encode_response(&mut data, 1, 0);
        response.encode(&mut data, 0).unwrap();
        let mut envelope = EnvelopeResponse::default().with_response_data(Some(data.freeze()));
        let whole = envelope.clone();
        let open = |envelope| unwrap::<UnregisterBrokerRequest>(0, envelope);
        assert_eq!(open(envelope.clone()), Ok((response.clone(), None)));
        envelope.unknown_tagged_fields.insert(TAG_OFFSET, Bytes::copy_from_slice(&77i64.to_be_bytes()));
        assert_eq!(open(envelope.clone()), Ok((response, Some(77))));
        // What cannot be read may have been done.
        let data = whole.response_data.clone().unwrap();
        for cut in 0..data.len() {
            let envelope = whole.clone().with_response_data(Some(data.slice(..cut)));
            assert_eq!(open(envelope), Err(ControllerError::TimedOut), "{cut}");
        }
        let refused = EnvelopeResponse::default().with_error_code(31);
        let error: ApiError = ErrorCode::ClusterAuthorizationFailed.into();
        assert_eq!(open(refused), Err(error.into()));
    }

    #[test]
    fn bytes_that_are_no_principal_or_address_are_none() {
        let good = principal_to_wire("User:alice", false).unwrap();
        for cut in 0..good.len() {
            assert_eq!(principal_from_wire(good.slice(..cut)), None, "{cut}");
        }
        let mut longer = good.to_vec();
        longer.push(0);
        assert_eq!(principal_from_wire(longer.into()), None);
        let mut newer = good.to_vec();
        newer[1] = 1;
        assert_eq!(principal_from_wire(newer.into()), None);
        assert_eq!(principal_from_wire(vec![0xff; 100].into()), None);
        for length in [0, 3, 5, 15, 17] {
            assert_eq!(address_from_wire(&vec![1; length]), None);
        }
    }
}
