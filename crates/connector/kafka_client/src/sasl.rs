//! Signs the Kafka client in to a broker, with the SASL mechanisms PLAIN (RFC 4616), SCRAM (RFC 5802) and OAUTHBEARER
//! (RFC 7628).
//!
//! A connection calls this before its first request, and again before its session expires.

use std::fmt;
use std::num::NonZeroU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::connection::Wire;
use crate::connection::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use crate::connection::protocol::StrBytes;
use crate::error::{KafkaCode, WireError};

/// Kafka's range. Fewer iterations would help a false server to guess the password from the proof.
const ITERATIONS: std::ops::RangeInclusive<u32> = 4096..=16384;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaslMechanism {
    Plain,
    ScramSha256,
    ScramSha512,
    OAuthBearer,
}

impl SaslMechanism {
    /// The registered name, such as `SCRAM-SHA-256`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }
}

/// How connections sign in. Clones share the result of hashing the password.
#[derive(Clone)]
pub struct SaslCredentials {
    mechanism: SaslMechanism,
    user: String,
    secret: String,
    salted: Arc<OnceLock<(Salt, Vec<u8>)>>,
}

#[derive(PartialEq)]
struct Salt {
    bytes: Vec<u8>,
    iterations: NonZeroU32,
}

impl SaslCredentials {
    /// Creates the credentials for SASL. `secret` is the password, or for OAUTHBEARER the token. That mechanism ignores
    /// `user`.
    pub fn new(mechanism: SaslMechanism, user: &str, secret: &str) -> Self {
        Self { mechanism, user: user.to_owned(), secret: secret.to_owned(), salted: Arc::default() }
    }

    /// Returns the lifetime of the session, if the server limits it. Nothing may be in flight.
    pub(crate) async fn sign_in(&self, wire: &mut Wire) -> Result<Option<Duration>, WireError> {
        let name = self.mechanism.name();
        let offer =
            wire.exchange(&SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(name))).await?;
        if let Err(code) = KafkaCode::check(offer.error_code) {
            let offered: Vec<&str> = offer.mechanisms.iter().map(StrBytes::as_str).collect();
            return Err(refused(wire, format!("{code} for {name}; the server offers [{}]", offered.join(", "))));
        }
        let Self { user, secret, .. } = self;
        let last = match self.mechanism {
            SaslMechanism::Plain => send(wire, format!("\0{user}\0{secret}")).await?,
            SaslMechanism::ScramSha256 => self.scram(wire, hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256).await?,
            SaslMechanism::ScramSha512 => self.scram(wire, hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512).await?,
            SaslMechanism::OAuthBearer => match send(wire, format!("n,,\x01auth=Bearer {secret}\x01\x01")).await? {
                reply if reply.auth_bytes.is_empty() => reply,
                // Apache Kafka sends the reason as a challenge.
                reply => return Err(refused(wire, String::from_utf8_lossy(&reply.auth_bytes))),
            },
        };
        Ok(u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis))
    }

    async fn scram(
        &self,
        wire: &mut Wire,
        mac: hmac::Algorithm,
        derivation: pbkdf2::Algorithm,
    ) -> Result<SaslAuthenticateResponse, WireError> {
        let mut random = [0; 18];
        aws_lc_rs::rand::fill(&mut random).map_err(|_| refused(wire, "random numbers are not available"))?;
        let own_nonce = BASE64_STANDARD.encode(random);
        let first = format!("n={},r={own_nonce}", self.user.replace('=', "=3D").replace(',', "=2C"));
        let challenge = send(wire, format!("n,,{first}")).await?.auth_bytes;
        let challenge = String::from_utf8_lossy(&challenge);
        let (nonce, salt) = parse_challenge(&challenge, &own_nonce)
            .ok_or_else(|| refused(wire, "the server's SCRAM challenge is not valid"))?;

        let salted = self.salted_password(salt, derivation, mac.digest_algorithm().output_len());
        let sign = |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(mac, key), text.as_bytes()).as_ref().to_vec();
        let unsigned = format!("c=biws,r={nonce}");
        let transcript = format!("{first},{challenge},{unsigned}");
        let client_key = sign(&salted, "Client Key");
        let signature = sign(digest::digest(mac.digest_algorithm(), &client_key).as_ref(), &transcript);
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, signature)| key ^ signature).collect();
        let expected = format!("v={}", BASE64_STANDARD.encode(sign(&sign(&salted, "Server Key"), &transcript)));

        let last = send(wire, format!("{unsigned},p={}", BASE64_STANDARD.encode(proof))).await?;
        if last.auth_bytes != expected {
            return Err(refused(wire, "the server did not prove that it knows the user"));
        }
        Ok(last)
    }

    /// Like Kafka's clients, this does not normalize the password.
    fn salted_password(&self, salt: Salt, derivation: pbkdf2::Algorithm, bytes: usize) -> Vec<u8> {
        if let Some((_, salted)) = self.salted.get().filter(|(known, _)| *known == salt) {
            return salted.clone();
        }
        let mut salted = vec![0; bytes];
        pbkdf2::derive(derivation, salt.iterations, &salt.bytes, self.secret.as_bytes(), &mut salted);
        self.salted.get_or_init(|| (salt, salted.clone()));
        salted
    }
}

impl fmt::Debug for SaslCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} as {:?}", self.mechanism.name(), self.user)
    }
}

/// Returns the combined nonce and the salt of `r=…,s=…,i=…`.
fn parse_challenge<'a>(challenge: &'a str, own_nonce: &str) -> Option<(&'a str, Salt)> {
    let mut fields = challenge.split(',');
    let nonce = fields.next()?.strip_prefix("r=").filter(|nonce| nonce.starts_with(own_nonce))?;
    let bytes = BASE64_STANDARD.decode(fields.next()?.strip_prefix("s=")?).ok()?;
    let iterations: NonZeroU32 = fields.next()?.strip_prefix("i=")?.parse().ok()?;
    ITERATIONS.contains(&iterations.get()).then_some((nonce, Salt { bytes, iterations }))
}

async fn send(wire: &mut Wire, message: String) -> Result<SaslAuthenticateResponse, WireError> {
    let reply = wire.exchange(&SaslAuthenticateRequest::default().with_auth_bytes(message.into())).await?;
    match KafkaCode::check(reply.error_code) {
        Ok(()) => Ok(reply),
        Err(code) => Err(refused(wire, reply.error_message.map_or_else(|| code.to_string(), |text| text.to_string()))),
    }
}

fn refused(wire: &Wire, reason: impl Into<String>) -> WireError {
    WireError::SignIn { address: wire.address().into(), reason: reason.into() }
}
