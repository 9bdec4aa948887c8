//! Signing in to the console by OpenID Connect, with an authorization code and PKCE.
//!
//! 1. The console sends `POST /oidc`. It gets the address of the provider's page, and a cookie with an [`Attempt`].
//! 2. The person signs in at the provider, which sends the browser back to the console with a code and the state.
//! 3. The console sends both to `PUT /oidc`. If the cookie has that state, the member exchanges the code for the claims
//!    of the person, and begins a browser session. `oidc/staff_session.rs` keeps these claims current.
//!
//! Only the browser keeps the attempt. So clients that have not signed in occupy no memory, and any member can do step 3.
//! The cookie needs no signature: a code is useless without the PKCE verifier for which the provider has issued it.

mod provider;
mod staff_session;

use std::sync::Arc;

use axum::Extension;
use axum::http::{HeaderMap, StatusCode};
use daybook_listen::route::{Client, Done, Json, Permission, Problem, Query, Route, Routes};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use self::provider::{Attempt, OidcError};
pub use self::provider::{InvalidOidcOptions, OidcOptions, OidcProvider};
pub(crate) use self::staff_session::StaffSession;
use crate::browser_session::{SessionRequest, WithCookie, cookies};

/// The path of the routes. It has one segment, so that a browser gives the cookies of this path and of `/session` the
/// same scope.
pub(crate) const PATH: &str = "/oidc";
const ATTEMPT_COOKIE: &str = "daybook_oidc";
const ATTEMPT_SECONDS_MAX: u32 = 900;

#[derive(Serialize, ToSchema)]
struct OidcStatus {
    enabled: bool,
}

#[derive(Deserialize, ToSchema)]
struct OidcStart {
    /// The address of the console. It must be in `oidc.console_urls`.
    console_url: String,
    /// Whether the provider must ask for credentials even if the person is still signed in there.
    #[serde(default)]
    ask_again: bool,
}

#[derive(Serialize, ToSchema)]
struct OidcRedirect {
    /// The page of the provider.
    url: String,
    /// The provider returns it together with the code.
    state: String,
}

/// A code can be larger than the body of a public route, so these are parameters.
#[derive(Deserialize, IntoParams)]
struct OidcReturn {
    /// The authorization code from the provider.
    code: String,
    /// The state that the provider has returned.
    state: String,
    /// The same address as at the beginning.
    console_url: String,
}

pub(crate) fn routes() -> Routes {
    Routes::group("Access", ())
        .add(Route::get(PATH, "Check whether OpenID Connect is configured", Permission::Public), show)
        .add(Route::post(PATH, "Begin a sign-in by OpenID Connect", Permission::Public), begin)
        .add(Route::put(PATH, "Exchange the provider's code for a cookie", Permission::Public), finish)
        .finish()
}

async fn show(Extension(request): Extension<SessionRequest>) -> Json<OidcStatus> {
    Json(OidcStatus { enabled: request.oidc.is_some() })
}

async fn begin(
    Extension(request): Extension<SessionRequest>,
    headers: HeaderMap,
    Json(start): Json<OidcStart>,
) -> Result<WithCookie<OidcRedirect>, Problem> {
    let provider = request.oidc.as_ref().ok_or(OidcError::NotConfigured)?;
    let (url, Attempt { state, nonce, verifier }) = provider.begin(&start.console_url, start.ask_again).await?;

    let value = format!("{state}.{nonce}.{verifier}; Max-Age={ATTEMPT_SECONDS_MAX}");
    Ok((request.cookie(ATTEMPT_COOKIE, &value, &headers), Json(OidcRedirect { url, state })))
}

async fn finish(
    Extension(request): Extension<SessionRequest>,
    client: Client,
    headers: HeaderMap,
    Query(returned): Query<OidcReturn>,
) -> Result<WithCookie<Done>, Problem> {
    let access = client.access();
    // `staff` has the settings by which the claims of a person become a user with roles.
    let (provider, staff) = request.oidc.as_ref().zip(access.staff()).ok_or(OidcError::NotConfigured)?;

    let attempt = cookies(&headers, ATTEMPT_COOKIE).filter_map(attempt_in).find(|each| each.state == returned.state);
    let finished = match attempt {
        Some(attempt) => provider.finish(&returned.console_url, attempt, returned.code, staff).await,
        None => Err(OidcError::OtherBrowser),
    };
    let (person, grant) =
        finished.inspect_err(|error| access.record_failed_sign_in(client.origin(), &error.to_string()))?;

    let begun = StaffSession::begin(Arc::clone(provider), access, client.origin(), &person, grant);
    let (identity, session) = begun.map_err(|error| refused(error.to_string()))?;
    Ok((request.begin(&identity, Some(session), &headers)?, Json(Done {})))
}

fn attempt_in(cookie: &str) -> Option<Attempt> {
    let mut parts = cookie.split('.').map(str::to_owned);
    Some(Attempt { state: parts.next()?, nonce: parts.next()?, verifier: parts.next()? })
}

fn refused(detail: String) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, "unauthenticated", "the sign-in has failed", detail)
}

impl From<OidcError> for Problem {
    fn from(error: OidcError) -> Self {
        let detail = error.to_string();
        match error {
            OidcError::NotConfigured | OidcError::UnknownConsole(_) => Self::malformed(detail),
            OidcError::Unavailable(_) => Self::unavailable(detail),
            OidcError::OtherBrowser
            | OidcError::CodeRefused(_)
            | OidcError::RefreshRefused(_)
            | OidcError::InvalidAnswer(_) => refused(detail),
        }
    }
}
