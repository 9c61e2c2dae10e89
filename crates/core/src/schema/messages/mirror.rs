//! The private RPCs of mirroring. Their bodies are the types of [`crate::schema::mirror`], in JSON.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::schema::mirror::{from_json, to_json};
use crate::types::ErrorCode;

/// The request guard does not count the memory of the parsed JSON, so each request also has a limit on its values, and one on its
/// containers: a map takes about 500 bytes, however short its text is.
const REQUEST_BYTES_MAX: usize = 16 << 20;
const MESSAGE_BYTES_MAX: usize = 4000;

/// Counts the array elements and object members in `json`, and its arrays and objects. An empty one also counts as a value.
fn count_values(json: &[u8]) -> (usize, usize) {
    let (mut bytes, mut is_in_string, mut commas, mut containers) = (json.iter(), false, 0, 0);
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b',' if !is_in_string => commas += 1,
            b'[' | b'{' if !is_in_string => containers += 1,
            _ => {}
        }
    }
    (commas + containers, containers)
}

pub(super) fn parse_bounded<T: DeserializeOwned>(
    json: &[u8],
    values_max: usize,
    containers_max: usize,
) -> Result<T, String> {
    if json.len() > REQUEST_BYTES_MAX {
        return Err(format!("the request is larger than {REQUEST_BYTES_MAX} bytes"));
    }
    let (values, containers) = count_values(json);
    if values > values_max {
        return Err(format!("the request has more than {values_max} JSON values"));
    }
    if containers > containers_max {
        return Err(format!("the request has more than {containers_max} JSON arrays and objects"));
    }
    from_json(json)
}

macro_rules! json_request {
    ($(#[$meta:meta])* $name:ident, key $key:literal, values $values_max:literal, containers $containers_max:literal) => {
        message! {
            $(#[$meta])*
            $name [0] flexible [0+] {
                json: Bytes, [0+];
                timeout_ms: i32, [0+];
            }
        }

        wire_message! { request $name, key $key, response MirrorResponse }

        impl $name {
            pub fn new(body: &impl serde::Serialize, timeout_ms: i32) -> $name {
                $name { json: $crate::schema::mirror::to_json(body).into(), timeout_ms }
            }

            pub fn body<T: serde::de::DeserializeOwned>(&self) -> Result<T, String> {
                $crate::schema::messages::mirror::parse_bounded(&self.json, $values_max, $containers_max)
            }
        }
    };
}
pub(super) use json_request;

json_request! {
    /// Takes a `MirrorCommand` and returns a `MirrorCommandResult`.
    AlterMirrorRequest, key 10040, values 1_250_000, containers 1_250_000
}

json_request! {
    /// Takes a `MirrorQuery` and returns a `BrokerMirrorReport`.
    DescribeMirrorsRequest, key 10041, values 500_000, containers 500_000
}

json_request! {
    /// Takes a `SourceCheck` and returns a `SourceCheckResult`.
    CheckMirrorSourceRequest, key 10042, values 100_000, containers 100_000
}

json_request! {
    /// Passes the source's group offsets to a group coordinator.
    MirrorGroupsRequest, key 10043, values 2_500_000, containers 400_000
}

message! {
    /// Has a broker send a read-only request to the source of a mirror, with the stored credentials. `broker` is -1 for any source broker.
    /// `body` is the request without its header, and the response returns likewise in [`MirrorResponse::json`].
    ReadMirrorSourceRequest [0] flexible [0+] {
        mirror: String, [0+];
        broker: i32, [0+];
        api_key: i16, [0+];
        api_version: i16, [0+];
        body: Bytes, [0+];
    }
}

wire_message! { request ReadMirrorSourceRequest, key 10044, response MirrorResponse }

json_request! {
    /// Takes a list of `GapQuery`, and returns a `GapScan` for each.
    DescribeLogGapsRequest, key 10045, values 500_000, containers 500_000
}

message! {
    /// `json` is empty after an error.
    MirrorResponse [0] flexible [0+] {
        error_code: i16, [0+];
        error_message: String, [0+];
        json: Bytes, [0+];
    }
}

wire_message! { response MirrorResponse }

impl MirrorResponse {
    pub fn ok(body: &impl Serialize) -> MirrorResponse {
        MirrorResponse { json: to_json(body).into(), ..MirrorResponse::default() }
    }

    pub fn error(code: ErrorCode, message: &str) -> MirrorResponse {
        let error_message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].to_owned();
        MirrorResponse { error_code: code.code(), error_message, json: Bytes::new() }
    }

    pub fn result<T: DeserializeOwned>(&self) -> Result<T, (ErrorCode, String)> {
        match ErrorCode::from_code(self.error_code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => from_json(&self.json).map_err(|why| (ErrorCode::UnknownServerError, why)),
            code if self.error_message.is_empty() => Err((code, code.name().to_owned())),
            code => Err((code, self.error_message.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::mirror::MirrorQuery;

    #[test]
    fn the_values_of_a_request_are_counted_before_it_is_parsed() {
        let parse = |count: usize| {
            let json = format!(r#"{{"topics":[{}"a"]}}"#, r#""a","#.repeat(count)).into();
            DescribeMirrorsRequest { json, timeout_ms: 0 }.body::<MirrorQuery>().map(drop)
        };
        assert_eq!(parse(200_000), Ok(()));
        assert_eq!(parse(500_000), Err("the request has more than 500000 JSON values".to_owned()));
        assert_eq!(count_values(br#"["a,\"[{\\",{"b":1}]"#), (3, 2));
    }
}
