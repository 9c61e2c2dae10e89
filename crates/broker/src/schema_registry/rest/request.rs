//! Decodes the path, the parameters and the body of a request, within limits.

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use super::routes::{self, Route};
use crate::schema_format::PrintStyle;
use crate::schema_format::limits::REGISTRY_BODY_BYTES_MAX;
use crate::schema_registry::state::{DEFAULT_CONTEXT, Deleted, RegistryError, qualify};
use crate::telemetry::text::{escaped, shortened};

pub const BODY_BYTES_MAX: usize = REGISTRY_BODY_BYTES_MAX;
/// The path with its query.
const TARGET_BYTES_MAX: usize = 16 << 10;
const PARAMETERS_MAX: usize = 128;
const ALL_CONTEXTS: &str = ":*:";

pub fn body_too_large(bytes_max: usize) -> RegistryError {
    RegistryError::new(
        RegistryError::TOO_LARGE,
        format!("The request body exceeds the limit of {bytes_max} bytes"),
    )
}

fn bad_request(why: &str) -> RegistryError {
    RegistryError::new(400, escaped(&shortened(why, 500)))
}

pub(super) struct RestRequest {
    pub(super) route: &'static Route,
    /// From the prefix `/contexts/{context}`.
    context: Option<String>,
    /// The decoded segments after that prefix.
    segments: Vec<String>,
    parameters: Vec<(String, String)>,
    body: Bytes,
}

impl RestRequest {
    pub(super) fn parse(method: &str, target: &str, body: Bytes) -> Result<RestRequest, RegistryError> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        if target.len() > TARGET_BYTES_MAX || query.split('&').count() > PARAMETERS_MAX {
            let why =
                format!("A URL may have at most {TARGET_BYTES_MAX} bytes and {PARAMETERS_MAX} parameters");
            return Err(RegistryError::new(414, why));
        }
        let decode = |segment| percent_decode_str(segment).decode_utf8().map(String::from);
        let segments: Result<Vec<_>, _> = path.trim_matches('/').split('/').map(decode).collect();
        let mut segments = segments.map_err(|_| bad_request("The path is not valid UTF-8"))?;
        let mut context = None;
        if segments.len() > 2 && segments[0] == "contexts" {
            context = Some(context_name(&segments[1])?.to_owned());
            segments.drain(..2);
        }
        let route = routes::find(method, &segments)?;
        let parameters = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
        Ok(RestRequest { route, context, segments, parameters, body })
    }

    /// The segment at a placeholder of the route, such as `{version}`.
    pub(super) fn segment(&self, placeholder: &str) -> Option<&str> {
        Some(&self.segments[self.route.path.split('/').position(|it| it == placeholder)?])
    }

    pub(super) fn parameters(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(super) fn parameter(&self, name: &'static str) -> Option<&str> {
        self.parameters(name).next()
    }

    pub(super) fn flag(&self, name: &'static str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Without a subject, the result is the scope of the request's context.
    pub(super) fn qualified(&self, subject: Option<&str>) -> String {
        qualify(self.context.as_deref().unwrap_or(DEFAULT_CONTEXT), subject.unwrap_or_default())
    }

    pub(super) fn subject_prefix(&self) -> String {
        let prefix = self.parameter("subjectPrefix").unwrap_or(ALL_CONTEXTS);
        match prefix.strip_prefix(ALL_CONTEXTS) {
            Some(_) if self.context.is_none() => prefix.to_owned(),
            name => self.qualified(name.or(Some(prefix))),
        }
    }

    pub(super) fn deleted(&self) -> Deleted {
        // The Python client sends the second spelling.
        if self.flag("deletedOnly") || self.flag("deleted_only") {
            Deleted::Only
        } else {
            Deleted::included_if(self.flag("deleted"))
        }
    }

    pub(super) fn print_style(&self) -> Option<PrintStyle> {
        match self.parameter("format")?.to_ascii_lowercase().as_str() {
            "serialized" => Some(PrintStyle::Serialized),
            "resolved" => Some(PrintStyle::Resolved),
            _ => None,
        }
    }

    /// The `offset` and the `limit`. A value that is not positive selects everything.
    pub(super) fn page(&self) -> Result<(usize, usize), RegistryError> {
        let positive =
            |name| match self.parameter(name).filter(|it| !it.is_empty()).map_or(Ok(0), str::parse::<i64>) {
                Ok(number) => Ok(usize::try_from(number).ok().filter(|it| *it > 0)),
                Err(_) => Err(bad_request(&format!("The parameter {name} is not an integer"))),
            };
        Ok((positive("offset")?.unwrap_or(0), positive("limit")?.unwrap_or(usize::MAX)))
    }

    pub(super) fn json_body<T: DeserializeOwned>(&self, bytes_max: usize) -> Result<T, RegistryError> {
        if self.body.len() > bytes_max {
            return Err(body_too_large(bytes_max));
        }
        let body = self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&self.body);
        serde_json::from_slice(body)
            .map_err(|error| bad_request(&format!("The request body is not valid: {error}")))
    }
}

/// Clients write `name`, `.name` or `:.name:`. Another colon would move a part of the name into the subject.
pub(super) fn context_name(segment: &str) -> Result<&str, RegistryError> {
    let name = Some(segment.trim_matches(':')).filter(|name| !name.contains(':'));
    name.ok_or_else(|| {
        RegistryError::new(RegistryError::INVALID_SUBJECT, "A context name cannot contain a colon")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(target: &str) -> Result<String, i32> {
        let request = RestRequest::parse("GET", target, Bytes::new()).map_err(|error| error.code)?;
        Ok(request.qualified(request.segment("{subject}")))
    }

    #[test]
    fn a_path_is_split_before_it_is_decoded_and_is_decoded_once() {
        assert_eq!(scope("/config/a%2Fb+c%252F?x=/").as_deref(), Ok("a/b+c%2F"));
        assert_eq!(scope("/config/%7Bsubject%7D").as_deref(), Ok("{subject}"));
        assert_eq!(scope("/config%2Fa"), Err(404));
    }

    #[test]
    fn a_context_prefix_qualifies_the_subject_and_cannot_extend_it() {
        for context in ["eu", ".eu", ":.eu:"] {
            assert_eq!(scope(&format!("/contexts/{context}/config/a")).as_deref(), Ok(":.eu:a"));
        }
        assert_eq!(scope("/contexts/.eu/config/:.us:a").as_deref(), Ok(":.us:a"));
        assert_eq!(scope("/contexts/:.:/config/").as_deref(), Ok(""));
        assert_eq!(scope("/contexts/.eu:a/config"), Err(RegistryError::INVALID_SUBJECT));
    }
}
