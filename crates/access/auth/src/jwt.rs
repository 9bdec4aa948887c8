//! Verifies JSON Web Tokens (RFC 7519) with the public keys of one issuer (a JWKS, RFC 7517).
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
use reqwest::redirect::Policy;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::SignInError;
use crate::access::is_user_name;
use crate::identity::Proof;

const TOKEN_BYTES_MAX: usize = 32 * 1024;
const JWKS_BYTES_MAX: u64 = 1024 * 1024;
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
const KEYS_AGE_MAX: Duration = Duration::from_secs(300);
/// Limits the requests that clients can cause at the issuer.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How far the issuer's clock may be ahead. Expiry is exact.
const CLOCK_SKEW_SECONDS: u64 = 30;

/// Which tokens are accepted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JwtOptions {
    /// A path, or a URL that starts with `https://` or `http://`.
    pub jwks: String,
    pub issuer: String,
    pub audience: String,
    /// Must be among the values of the claim `scope` or `scp`.
    pub scope: Option<String>,
    /// The claim that contains the user name.
    pub user_claim: String,
    /// The claim that lists the user's groups. Periods separate the keys of nested objects.
    pub groups_claim: Option<String>,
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
    #[error("the keys in security.jwks could not be read")]
    NoKeys,
    #[error("the JWT is not signed with a key in security.jwks")]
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

    /// Returns the user name, and what else the token proves.
    pub async fn verify(self: &Arc<Self>, token: &str) -> Result<(String, Proof), JwtFault> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err(JwtFault::Malformed);
        }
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
        let user = claims[&options.user_claim].as_str().filter(|name| is_user_name(name));
        let user = user.ok_or_else(|| JwtFault::Claim(options.user_claim.clone()))?;

        let expires = TimestampMs((claims["exp"].as_f64().unwrap_or(0.0) * 1000.0) as i64);
        let groups = options.groups_claim.as_ref().map(|claim| groups_in(&claims, claim)).unwrap_or_default();
        Ok((user.to_owned(), Proof::Jwt { expires, groups: groups.into(), claims: claims.to_string().into() }))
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
                Err(error) => tracing::warn!(%error, "cannot read the keys in security.jwks"),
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

/// The request contains no secret, so it follows redirects, except from HTTPS to HTTP.
fn fetch(url: &str) -> Result<Vec<u8>, RequestError> {
    let client = http::client_builder(&ClientTls::of_system())
        .redirect(Policy::default())
        .https_only(url.starts_with("https://"))
        .timeout(FETCH_TIMEOUT)
        .build()?;
    blocking::wait(http::fetch(client.get(url), JWKS_BYTES_MAX as usize))
}

/// Skips encryption keys, and symmetric keys, with which every reader of the JWKS could sign.
fn public_key(json: &Value) -> Option<Arc<PublicKey>> {
    if !matches!(json["kty"].as_str()?, "RSA" | "EC" | "OKP") || json["use"] == "enc" {
        return None;
    }
    let jwk: Jwk = serde_json::from_value(json.clone()).ok()?;
    Some(Arc::new(PublicKey { key: DecodingKey::from_jwk(&jwk).ok()?, id: jwk.common.key_id }))
}

/// The name of a claim can itself contain periods, as a URL does.
fn groups_in(claims: &Value, claim: &str) -> Vec<String> {
    match claims.get(claim).unwrap_or_else(|| claim.split('.').fold(claims, |object, key| &object[key])) {
        Value::String(group) => vec![group.clone()],
        Value::Array(groups) => groups.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    }
}

fn has_scope(claim: &Value, scope: &str) -> bool {
    match claim {
        Value::String(scopes) => scopes.split(' ').any(|each| each == scope),
        Value::Array(scopes) => scopes.iter().any(|each| each == scope),
        _ => false,
    }
}
