//! Refuses requests that a browser sends for a web page of another site, other than those in `http.allowed_origins`.
//!
//! A browser names the page in `Origin` (RFC 6454), which must be this server. A site can pass that check by resolving its
//! own name to the server's address (DNS rebinding), so `Host` is checked too. That is needed only for anonymous requests in
//! plain text: the site has no credentials, and the server has no certificate for the site's name.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::uri::Authority;
use axum::http::{HeaderName, Version, header};

use crate::refusal::HttpRefusal;

/// Top-level domains that are not part of the public DNS. Kubernetes uses `svc` and `local`, Docker uses `internal`.
const PRIVATE_DOMAINS: [&str; 5] = ["localhost", "localdomain", "local", "internal", "svc"];

/// The configured names of the server, without ports. `*` matches any name.
pub(crate) struct HostPolicy(pub Vec<String>);

pub(crate) fn check_origin(request: &Request) -> Result<(), HttpRefusal> {
    let Some(origin) = text(request, header::ORIGIN) else { return Ok(()) };
    // Only the browser can set this header. It is also correct behind a proxy that replaces `Host`.
    if request.headers().get("sec-fetch-site").is_some_and(|site| site == "same-origin") {
        return Ok(());
    }

    // Without TLS here, the scheme is still https behind a proxy that terminates TLS.
    let page = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
    let is_own = page.zip(authority(request)).is_some_and(|(page, authority)| page.eq_ignore_ascii_case(authority));
    if is_own { Ok(()) } else { Err(HttpRefusal::ForeignOrigin) }
}

impl HostPolicy {
    pub fn check(&self, request: &Request) -> Result<(), HttpRefusal> {
        // Browsers use HTTP/2 only over TLS, so gRPC clients may use any name.
        let is_safe = request.version() == Version::HTTP_2 || authority(request).is_none_or(|name| self.is_known(name));
        if is_safe { Ok(()) } else { Err(HttpRefusal::ForeignHost) }
    }

    /// Whether the host is an address, or a name that the DNS server of a web site cannot control.
    fn is_known(&self, authority: &str) -> bool {
        let Ok(authority) = authority.parse::<Authority>() else { return false };
        let host = authority.host().trim_end_matches('.').to_ascii_lowercase();
        host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || host.rsplit_once('.').is_none_or(|(_, domain)| PRIVATE_DOMAINS.contains(&domain))
            || self.0.iter().any(|name| name == "*" || name.eq_ignore_ascii_case(&host))
    }
}

fn authority(request: &Request) -> Option<&str> {
    request.uri().authority().map(Authority::as_str).or_else(|| text(request, header::HOST))
}

/// A value that is not ASCII becomes empty, which neither check accepts.
fn text(request: &Request, name: HeaderName) -> Option<&str> {
    request.headers().get(name).map(|value| value.to_str().unwrap_or_default())
}
