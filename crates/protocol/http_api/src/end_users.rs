//! The rules of the listener for end users, which an application can open to the internet. An *end user* is a customer
//! of that application. It has no account in Daybook, and signs in with a JSON Web Token (JWT).
//!
//! It shares the router of the HTTP port, but serves only the routes that are declared for end users, and accepts only
//! their JWTs. So a stolen password, API token or cookie is useless there, and passwords cannot be guessed there.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::response::Response;
use daybook_auth::{Access, Identity, Origin, SignInError};
use daybook_listen::network_of;
use http_body_util::BodyExt;
use parking_lot::Mutex;

use crate::refusal::HttpRefusal;

/// Limits the open requests of each client address. The limits of each user do not stop a client with many accounts.
pub(crate) struct AddressLimit {
    requests_max: usize,
    open: Mutex<HashMap<IpAddr, usize>>,
}

/// Counts one request, until it is dropped.
pub(crate) struct AddressPermit {
    limit: Arc<AddressLimit>,
    network: IpAddr,
}

pub(crate) async fn sign_in(
    access: &Access,
    from: Origin,
    authorization: Option<HeaderValue>,
) -> Result<Identity, SignInError> {
    let refusal = || access.malformed(from, "this port is for end users, who must send Bearer with their JWT");
    let text = authorization.as_ref().and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (scheme, token) = text.split_once(' ').unwrap_or_default();

    // Other tokens are not looked up, so the answer does not reveal whether they are valid.
    let is_jwt = token.split('.').count() == 3;
    if !scheme.eq_ignore_ascii_case("Bearer") || !is_jwt {
        return Err(refusal());
    }

    let identity = access.sign_in_bearer(from, token.trim()).await?;
    if identity.is_end_user() && !identity.is_administrator() { Ok(identity) } else { Err(refusal()) }
}

impl AddressLimit {
    pub fn new(requests_max: usize) -> Arc<Self> {
        assert!(requests_max > 0, "a refusal must not leave an entry with the count 0");
        Arc::new(Self { requests_max, open: Mutex::default() })
    }

    pub fn acquire(self: &Arc<Self>, address: IpAddr) -> Result<AddressPermit, HttpRefusal> {
        let network = network_of(address);
        let mut open = self.open.lock();
        let count = open.entry(network).or_default();
        if *count >= self.requests_max {
            return Err(HttpRefusal::AddressRequests);
        }

        *count += 1;
        Ok(AddressPermit { limit: Arc::clone(self), network })
    }
}

impl AddressPermit {
    /// Counts the request until its response has been sent or dropped.
    pub fn hold_during(self, response: Response) -> Response {
        // The closure changes nothing. It only makes the body own the permit, so that both are dropped together.
        let owner = move |error: axum::Error| {
            let _permit = &self;
            error
        };
        response.map(|body| Body::new(body.map_err(owner)))
    }
}

impl Drop for AddressPermit {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.limit.open.lock().entry(self.network) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
