//! Lets the pages of web applications on other origins call the HTTP port (CORS). The operator lists these origins in
//! `http.allowed_origins`.
//!
//! Their pages sign in only with a bearer token. A browser adds cookies, certificates and remembered passwords by itself,
//! so accepting those would give a page the rights of an operator who visits it.

use std::str::FromStr;
use std::time::Duration;

use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, header};
use thiserror::Error;
use tower_http::cors::{AllowHeaders, AllowMethods, AllowOrigin, Any, CorsLayer};

/// How long a browser may omit further preflight requests. The origin of each request is still checked.
const PREFLIGHT_AGE_MAX: Duration = Duration::from_secs(2 * 3600);

/// The origins whose pages may call the HTTP port. In the settings, this is a list such as `https://shop.example.com`,
/// separated by commas.
#[derive(Clone, Debug, Default)]
pub struct AllowedOrigins(Vec<HeaderValue>);

#[derive(Debug, Error)]
#[error(
    "{0:?} is not an origin; write the scheme, the host and any port, as in https://shop.example.com, without a path or *"
)]
pub struct InvalidOrigin(String);

impl AllowedOrigins {
    /// Whether a request comes from a page of one of these origins.
    pub(crate) fn include(&self, request: &HeaderMap) -> bool {
        request.get(header::ORIGIN).is_some_and(|origin| self.0.contains(origin))
    }

    /// Answers preflight requests, and lets the pages read all other responses.
    pub(crate) fn layer(&self) -> CorsLayer {
        CorsLayer::new()
            .allow_origin(AllowOrigin::list(self.0.clone()))
            .allow_methods(AllowMethods::mirror_request())
            .allow_headers(AllowHeaders::mirror_request())
            .expose_headers(Any)
            .max_age(PREFLIGHT_AGE_MAX)
    }
}

impl FromStr for AllowedOrigins {
    type Err = InvalidOrigin;

    fn from_str(list: &str) -> Result<Self, InvalidOrigin> {
        let entries = list.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        let origins = entries.map(|entry| normalize(entry).ok_or_else(|| InvalidOrigin(entry.to_owned())));
        origins.collect::<Result<_, _>>().map(Self)
    }
}

/// Returns an origin as browsers send it: in lower case, and without a default port.
fn normalize(origin: &str) -> Option<HeaderValue> {
    let origin = origin.trim_end_matches('/').to_ascii_lowercase();
    let (scheme, authority) = origin.split_once("://").filter(|_| !origin.contains(['*', '@']))?;
    let authority: Authority = authority.parse().ok()?;

    let has_default_port = matches!((scheme, authority.port_u16()), ("http", Some(80)) | ("https", Some(443)));
    let address = if has_default_port { authority.host() } else { authority.as_str() };
    format!("{scheme}://{address}").parse().ok()
}
