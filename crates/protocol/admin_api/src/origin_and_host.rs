//! Refuses requests that a browser sends for a web page of another site.
//!
//! A browser names the page in `Origin` (RFC 6454), which must be this server. A site can pass that check by resolving its
//! own name to a loopback address (DNS rebinding), so a loopback listener also checks `Host`. Other listeners cannot,
//! because they do not know by which names they are reached.

use std::net::IpAddr;

use axum::http::uri::Authority;
use axum::http::{Request, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};

use crate::not_found::PROBLEM;

const FOREIGN_ORIGIN: &str = r#"{"type":"urn:daybook:problem:foreign-origin","title":"the Origin header does not match this server; requests from other web sites are not allowed","status":403}"#;
const FOREIGN_HOST: &str = r#"{"type":"urn:daybook:problem:foreign-host","title":"the Host header is not a local name; use localhost, an IP address or the name in http.listen","status":403}"#;

pub(crate) struct HostPolicy {
    is_loopback: bool,
    host_name: Option<String>,
}

impl HostPolicy {
    /// The checks for a listener that is bound to `address` and was configured as `host_name`.
    pub fn new(address: IpAddr, host_name: Option<String>) -> Self {
        Self { is_loopback: address.to_canonical().is_loopback(), host_name }
    }

    /// The response to a request that must not be served.
    pub fn refusal<B>(&self, request: &Request<B>) -> Option<Response> {
        Some((StatusCode::FORBIDDEN, [(header::CONTENT_TYPE, PROBLEM)], self.problem(request)?).into_response())
    }

    fn problem<B>(&self, request: &Request<B>) -> Option<&'static str> {
        // A value that is not ASCII becomes empty, which neither check accepts.
        let text =
            |name: header::HeaderName| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
        let authority = request.uri().authority().map(Authority::as_str).or_else(|| text(header::HOST));
        if let Some(origin) = text(header::ORIGIN) {
            // The scheme is https behind a proxy that terminates TLS.
            let page = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
            if !page.zip(authority).is_some_and(|(page, authority)| page.eq_ignore_ascii_case(authority)) {
                return Some(FOREIGN_ORIGIN);
            }
        }
        // Browsers use HTTP/2 only over TLS, where the certificate prevents rebinding. So gRPC clients may use any name.
        let checks_host = self.is_loopback && request.version() != Version::HTTP_2;
        (checks_host && authority.is_some_and(|authority| !self.is_local(authority))).then_some(FOREIGN_HOST)
    }

    /// Whether the host is an address, or a name that the DNS server of a web site cannot control.
    fn is_local(&self, authority: &str) -> bool {
        let Ok(authority) = authority.parse::<Authority>() else { return false };
        let host = authority.host().to_ascii_lowercase();
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || matches!(host.as_str(), "localhost" | "host.docker.internal")
            || host.ends_with(".localhost")
            || self.host_name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(&host))
    }
}
