//! One HTTP request.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// How long an answer may take.
const HTTP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpAnswer {
    pub status: u16,
    pub body: String,
}

/// GET; the server closes after its answer.
pub fn http_get(address: &str, path: &str) -> io::Result<HttpAnswer> {
    request(address, &format!("GET {path} HTTP/1.1"), "")
}

/// POST with a JSON body.
pub fn http_post(address: &str, path: &str, body: &str) -> io::Result<HttpAnswer> {
    // MCP requires that a client accepts both types.
    let types = "content-type: application/json\r\naccept: application/json, text/event-stream";
    let head = format!("POST {path} HTTP/1.1\r\n{types}\r\ncontent-length: {}", body.len());
    request(address, &head, body)
}

fn request(address: &str, head: &str, body: &str) -> io::Result<HttpAnswer> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(HTTP_TIMEOUT))?;
    write!(stream, "{head}\r\nhost: {address}\r\nconnection: close\r\n\r\n{body}")?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, format!("no HTTP answer: {answer:?}"));
    let (head, body) = answer.split_once("\r\n\r\n").ok_or_else(malformed)?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(malformed)?;
    Ok(HttpAnswer { status, body: body.to_owned() })
}
