//! The HTTP/1.1 that the REST loads need: requests as bytes, and responses parsed in place without allocation.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use super::client::{Client, until};

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid HTTP response: {what}"))
}

/// Returns the position of the first `needle` in `bytes`.
pub(crate) fn find(bytes: &[u8], needle: &[u8]) -> Option<usize> {
    bytes.windows(needle.len()).position(|window| window == needle)
}

pub(crate) fn get(address: SocketAddr, target: &str, accept: &str) -> Vec<u8> {
    format!("GET {target} HTTP/1.1\r\nHost: {address}\r\nAccept: {accept}\r\n\r\n").into_bytes()
}

pub(crate) fn post(address: SocketAddr, target: &str, content_type: &str, body: &str) -> Vec<u8> {
    let headers =
        format!("Host: {address}\r\nContent-Type: {content_type}\r\nContent-Length: {}", body.len());
    format!("POST {target} HTTP/1.1\r\n{headers}\r\n\r\n{body}").into_bytes()
}

/// Returns the length of the head at the start of `bytes` and its `Content-Length`, or `None` if the head is incomplete.
/// Any status but 200 is an error.
pub(crate) fn head(bytes: &[u8]) -> io::Result<Option<(usize, Option<usize>)>> {
    const CONTENT_LENGTH: &[u8] = b"content-length:";
    let (mut length, mut content_length) = (0, None);
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        length += line.len();
        if line == b"\r\n" {
            if !bytes.starts_with(b"HTTP/1.1 200 ") {
                let start = String::from_utf8_lossy(&bytes[..bytes.len().min(1000)]);
                return Err(io::Error::other(format!("a request failed: {start}")));
            }
            return Ok(Some((length, content_length)));
        }
        if let Some((name, value)) = line.split_at_checked(CONTENT_LENGTH.len())
            && name.eq_ignore_ascii_case(CONTENT_LENGTH)
        {
            content_length = str::from_utf8(value.trim_ascii()).ok().and_then(|value| value.parse().ok());
        }
    }
    Ok(None)
}

/// Returns the length and the body of the response at the start of `bytes`, or `None` if it is incomplete.
pub(crate) fn response(bytes: &[u8]) -> io::Result<Option<(usize, &[u8])>> {
    let Some((start, content_length)) = head(bytes)? else { return Ok(None) };
    let end = start + content_length.ok_or_else(|| invalid("no Content-Length"))?;
    Ok(bytes.get(start..end).map(|body| (end, body)))
}

/// Returns the length and the data of the chunk at the start of `bytes`, or `None` if it is incomplete.
pub(crate) fn chunk(bytes: &[u8]) -> io::Result<Option<(usize, &[u8])>> {
    let Some(digits) = find(bytes, b"\r\n") else { return Ok(None) };
    let size = str::from_utf8(&bytes[..digits]).ok().and_then(|size| usize::from_str_radix(size, 16).ok());
    let end = digits + 2 + size.ok_or_else(|| invalid("a chunk without a size"))?;
    Ok((bytes.len() >= end + 2).then(|| (end + 2, &bytes[digits + 2..end])))
}

/// Waits until the REST API at `address` serves requests.
pub(crate) fn wait_until_ready(address: SocketAddr) -> io::Result<()> {
    let ready = until(Duration::from_secs(30), Duration::from_millis(20), || {
        let mut stream = Client::connect(address)?.into_stream();
        stream.write_all(&get(address, "/ready", "*/*"))?;
        let mut status = [0; 12];
        stream.read_exact(&mut status)?;
        if status.ends_with(b" 200") {
            Ok(())
        } else {
            Err(io::Error::other(status.escape_ascii().to_string()))
        }
    });
    ready.map_err(|error| io::Error::other(format!("the REST API at {address} is not ready: {error}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_returned_only_when_it_is_complete() {
        let bytes = b"HTTP/1.1 200 OK\r\nContent-Length: 12\r\n\r\n{\"offset\":7}HTTP";
        let length = bytes.len() - 4;
        assert!((0..length).all(|end| response(&bytes[..end]).unwrap().is_none()));
        assert_eq!(response(bytes).unwrap(), Some((length, &b"{\"offset\":7}"[..])));
    }

    #[test]
    fn a_failing_status_is_an_error_that_shows_the_body() {
        let error =
            response(b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 4\r\n\r\nbusy").unwrap_err();
        assert!(error.to_string().ends_with("busy"), "{error}");
    }

    #[test]
    fn a_chunk_is_returned_only_when_it_is_complete() {
        let bytes = b"A\r\n01234\r\n789\r\n";
        assert!((0..bytes.len()).all(|end| chunk(&bytes[..end]).unwrap().is_none()));
        assert_eq!(chunk(bytes).unwrap(), Some((bytes.len(), &b"01234\r\n789"[..])));
    }
}
