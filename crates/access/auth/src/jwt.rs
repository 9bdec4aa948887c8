//! Verifies JSON Web Tokens (RFC 7519) with the public keys of their issuer (a JWKS, RFC 7517).
//!
//! The keys are read again when they are old or a token names an unknown one. If that fails, the previous keys stay in use.

use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

use daybook_net::http::{self, RequestError};
use daybook_net::{ClientTls, blocking};
use daybook_types::TimestampMs;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{DecodingKey, Header, Validation};
use parking_lot::RwLock;
use reqwest::redirect::{Action, Attempt, Policy};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::identity::Proof;
use crate::{SignInError, TokenUsers};

const TOKEN_BYTES_MAX: usize = 32 * 1024;
const JWKS_BYTES_MAX: u64 = 1024 * 1024;
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const REDIRECTS_MAX: usize = 10;
const KEYS_AGE_MAX: Duration = Duration::from_secs(300);
/// Limits the requests that clients can cause at the issuer.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How far the issuer's clock may be ahead. Expiry is exact.
const CLOCK_SKEW_SECONDS: u64 = 30;

/// Which tokens of one issuer are accepted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JwtOptions {
    /// A path, or a URL that starts with `https://`. On loopback, it can also start with `http://`.
    pub jwks: String,
    pub issuer: String,
    pub audience: String,
    /// Must be among the values of the claim `scope` or `scp`.
    pub scope: Option<String>,
    pub users: TokenUsers,
}

/// Why the keys could not be read.
#[derive(Debug, Error)]
pub enum JwksError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error(transparent)]
    Fetch(#[from] RequestError),
    #[error("it is not a JSON object with a list `keys` that contains an RSA, EC or Ed25519 signature key")]
    NoKeys,
}

/// Why a token was refused, for the audit record.
#[derive(Debug, Error)]
pub(crate) enum JwtFault {
    #[error("the token is not a signed JWT")]
    Malformed,
    #[error("the keys of the issuer could not be read")]
    NoKeys,
    #[error("the JWT is not signed with a key of its issuer")]
    Signature,
    #[error("the JWT has expired")]
    Expired,
    #[error("the claim {0} of the JWT is missing or not accepted")]
    Claim(String),
}

pub(crate) struct JwtVerifier {
    options: JwtOptions,
    keys: RwLock<Vec<Arc<PublicKey>>>,
    /// The end of the last attempt to read the keys. Locked during an attempt.
    read_at: Arc<Mutex<Option<Instant>>>,
}

struct PublicKey {
    id: Option<String>,
    key: DecodingKey,
}

/// Returns the user name, and what else the token proves. Only the keys of the issuer that the token names are used. One
/// issuer can be configured several times, with different audiences.
pub(crate) async fn verify(issuers: &[Arc<JwtVerifier>], token: &str) -> Result<(String, Proof), JwtFault> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(JwtFault::Malformed);
    }
    let unverified = jsonwebtoken::dangerous::insecure_decode::<Value>(token).map_err(|_| JwtFault::Malformed)?;

    let mut wrong_claim = "iss";
    for issuer in issuers {
        if !has_value(&unverified.claims["iss"], &issuer.options.issuer) {
            continue;
        }
        if has_value(&unverified.claims["aud"], &issuer.options.audience) {
            return issuer.verify(token).await;
        }
        wrong_claim = "aud";
    }
    Err(JwtFault::Claim(wrong_claim.to_owned()))
}

impl JwtOptions {
    pub fn is_remote(&self) -> bool {
        self.jwks.starts_with("https://") || self.jwks.starts_with("http://")
    }

    /// Reads the keys once, to report a mistake early. Blocks.
    pub fn check_keys(&self) -> Result<(), JwksError> {
        self.read_keys().map(drop)
    }

    fn read_keys(&self) -> Result<Vec<Arc<PublicKey>>, JwksError> {
        let mut text = Vec::new();
        if self.is_remote() {
            text = fetch(&self.jwks)?;
        } else {
            std::fs::File::open(&self.jwks)?.take(JWKS_BYTES_MAX).read_to_end(&mut text)?;
        }

        let set: Value = serde_json::from_slice(&text).map_err(|_| JwksError::NoKeys)?;
        let keys: Vec<_> = set["keys"].as_array().into_iter().flatten().filter_map(public_key).collect();
        if keys.is_empty() { Err(JwksError::NoKeys) } else { Ok(keys) }
    }
}

impl JwtVerifier {
    pub fn new(options: JwtOptions) -> Arc<Self> {
        Arc::new(Self { options, keys: RwLock::default(), read_at: Arc::default() })
    }

    async fn verify(self: &Arc<Self>, token: &str) -> Result<(String, Proof), JwtFault> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| JwtFault::Malformed)?;
        if self.keys_for(&header).is_empty() {
            self.reload(Arc::clone(&self.read_at).lock_owned().await, RELOAD_INTERVAL_MIN).await;
        } else if let Ok(read_at) = Arc::clone(&self.read_at).try_lock_owned() {
            self.reload(read_at, KEYS_AGE_MAX).await;
        }
        let claims = self.claims(token, &header)?;
        let options = &self.options;
        if options
            .scope
            .as_ref()
            .is_some_and(|scope| !has_scope(&claims["scope"], scope) && !has_scope(&claims["scp"], scope))
        {
            return Err(JwtFault::Claim("scope".to_owned()));
        }

        let expires = TimestampMs((claims["exp"].as_f64().unwrap_or(0.0) * 1000.0) as i64);
        options.users.user_of(&claims, expires)
    }

    fn claims(&self, token: &str, header: &Header) -> Result<Value, JwtFault> {
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.options.issuer]);
        validation.set_audience(&[&self.options.audience]);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.validate_nbf = true;
        validation.leeway = CLOCK_SKEW_SECONDS;
        for public in self.keys_for(header) {
            let claim = match jsonwebtoken::decode(token, &public.key, &validation).map_err(|error| error.into_kind()) {
                Ok(decoded) => return Ok(decoded.claims),
                Err(ErrorKind::ExpiredSignature) => return Err(JwtFault::Expired),
                Err(ErrorKind::InvalidIssuer) => "iss".to_owned(),
                Err(ErrorKind::InvalidAudience) => "aud".to_owned(),
                Err(ErrorKind::ImmatureSignature) => "nbf".to_owned(),
                Err(ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim)) => claim,
                Err(_) => continue,
            };
            return Err(JwtFault::Claim(claim));
        }
        Err(if self.keys.read().is_empty() { JwtFault::NoKeys } else { JwtFault::Signature })
    }

    /// The client chooses the algorithm, so it must be one for the type of the key.
    fn keys_for(&self, header: &Header) -> Vec<Arc<PublicKey>> {
        let fits = |public: &&Arc<PublicKey>| {
            (header.kid.is_none() || header.kid == public.id) && public.key.family().algorithms().contains(&header.alg)
        };
        self.keys.read().iter().filter(fits).cloned().collect()
    }

    async fn reload(self: &Arc<Self>, mut read_at: OwnedMutexGuard<Option<Instant>>, age_min: Duration) {
        if read_at.is_some_and(|at| at.elapsed() < age_min) {
            return;
        }
        let verifier = Arc::clone(self);
        let read = move || {
            match verifier.options.read_keys() {
                Ok(keys) => *verifier.keys.write() = keys,
                Err(error) => {
                    tracing::warn!(%error, issuer = verifier.options.issuer, "cannot read the keys of an issuer")
                }
            }
            *read_at = Some(Instant::now());
        };
        // It fails only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(read).await;
    }
}

impl JwtFault {
    pub fn for_client(&self) -> SignInError {
        match self {
            Self::Expired => SignInError::Expired,
            Self::NoKeys => SignInError::Unavailable,
            Self::Malformed | Self::Signature | Self::Claim(_) => SignInError::Invalid,
        }
    }
}

/// The request contains no secret, so it follows redirects. But the keys must not cross the network without TLS.
fn fetch(url: &str) -> Result<Vec<u8>, RequestError> {
    let builder = http::client_builder(&ClientTls::of_system()).timeout(FETCH_TIMEOUT);
    let builder = if url.starts_with("https://") {
        builder.redirect(Policy::limited(REDIRECTS_MAX)).https_only(true)
    } else {
        builder.redirect(Policy::custom(redirect_from_loopback)).no_proxy()
    };
    blocking::wait(http::fetch(builder.build()?.get(url), JWKS_BYTES_MAX as usize))
}

fn redirect_from_loopback(attempt: Attempt<'_>) -> Action {
    let has_same_host = attempt.previous().first().is_some_and(|first| first.host_str() == attempt.url().host_str());
    let is_protected = has_same_host || attempt.url().scheme() == "https";
    if is_protected && attempt.previous().len() <= REDIRECTS_MAX { attempt.follow() } else { attempt.stop() }
}

/// Skips encryption keys, and symmetric keys, with which every reader of the JWKS could sign.
fn public_key(json: &Value) -> Option<Arc<PublicKey>> {
    if !matches!(json["kty"].as_str()?, "RSA" | "EC" | "OKP") || json["use"] == "enc" {
        return None;
    }
    let jwk: Jwk = serde_json::from_value(json.clone()).ok()?;
    Some(Arc::new(PublicKey { key: DecodingKey::from_jwk(&jwk).ok()?, id: jwk.common.key_id }))
}

/// A claim can be one value or a list.
fn has_value(claim: &Value, value: &str) -> bool {
    claim == value || claim.as_array().is_some_and(|values| values.iter().any(|each| each == value))
}

fn has_scope(claim: &Value, scope: &str) -> bool {
    match claim {
        Value::String(scopes) => scopes.split(' ').any(|each| each == scope),
        Value::Array(scopes) => scopes.iter().any(|each| each == scope),
        _ => false,
    }
}
