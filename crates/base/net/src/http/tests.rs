use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpListener;

use super::*;
use crate::blocking::{BodyReader, wait};
use crate::tls_failure;

/// A request to a server that gives this answer once.
fn answered(head: &'static str, body: &'static str) -> RequestBuilder {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/path?key=sesame", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        BufReader::new(&socket).lines().map(Result::unwrap).find(String::is_empty).unwrap();
        let answer = format!("HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        socket.write_all(answer.as_bytes()).unwrap();
    });
    client_builder(&ClientTls::without_roots()).no_proxy().build().unwrap().get(url)
}

#[test]
fn answers_are_limited_and_redirects_are_not_followed() {
    assert_eq!(wait(fetch_json::<u32>(answered("200 OK", "123"), 3)).unwrap(), 123);
    assert!(matches!(wait(fetch(answered("200 OK", "123"), 2)), Err(RequestError::Invalid(_))));
    assert_eq!(found(wait(fetch(answered("404 Not Found", ""), 0))).unwrap(), None);

    let redirect = wait(fetch(answered("302 Found\r\nlocation: /other", ""), 0)).unwrap_err();
    assert_eq!(redirect.to_string(), "the server answered 302 Found for /path");
}

#[tokio::test]
async fn a_thread_of_a_runtime_can_wait() {
    let response = wait(open(answered("200 OK", "text"))).unwrap();
    assert_eq!(io::read_to_string(BodyReader::new(response)).unwrap(), "text");
}

#[test]
fn a_tls_error_is_found_inside_other_errors() {
    let nested = io::Error::other(io::Error::other(rustls::Error::DecryptError));
    assert!(tls_failure(&nested).is_some());

    let failed = RequestError::Failed { cause: String::new(), tls: Some(rustls::Error::DecryptError) };
    assert!(tls_failure(&failed).is_some());
    assert!(tls_failure(&io::Error::other("refused")).is_none());
}
