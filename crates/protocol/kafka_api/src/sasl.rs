//! The identity of one connection, and the SASL exchange that establishes or renews it (KIP-43, KIP-368).
//!
//! The identity changes only when an exchange completes. A renewal must keep the user and the mechanism. After any
//! error the caller must close the connection, so each connection has one attempt to guess a password.

use std::time::{Duration, Instant};

use daybook_auth::{ChannelBinding, Identity, ScramExchange, ScramMechanism, SignInError};
use thiserror::Error;

use crate::clock::now;

/// The mechanisms by their registered names.
pub const MECHANISMS: [(&str, Mechanism); 4] = [
    ("SCRAM-SHA-256", Mechanism::Scram(ScramMechanism::Sha256)),
    ("SCRAM-SHA-512", Mechanism::Scram(ScramMechanism::Sha512)),
    ("PLAIN", Mechanism::Plain),
    ("OAUTHBEARER", Mechanism::OAuthBearer),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    Plain,
    Scram(ScramMechanism),
    OAuthBearer,
}

/// Why a client is not signed in. The text never contains what the client sent.
#[derive(Debug, Error)]
pub enum SaslError {
    #[error("the SASL mechanism is not supported; use SCRAM-SHA-256, SCRAM-SHA-512, PLAIN or OAUTHBEARER")]
    UnsupportedMechanism,
    #[error("the request is not allowed at this step of the SASL exchange")]
    IllegalState,
    #[error("a connection cannot change its user or SASL mechanism; open a new connection")]
    Changed,
    #[error("the session has expired, and the client did not sign in again")]
    SessionExpired,
    #[error(transparent)]
    SignIn(#[from] SignInError),
}

#[derive(Debug)]
pub struct Sasl {
    identity: Identity,
    /// The mechanism that established the identity.
    mechanism: Option<Mechanism>,
    session_end: Option<Instant>,
    pending: Option<PendingExchange>,
}

#[derive(Debug)]
struct PendingExchange {
    mechanism: Mechanism,
    is_bare: bool,
    /// Set after the first message of SCRAM.
    scram: Option<ScramExchange>,
}

impl Sasl {
    /// Starts with the identity of the client's certificate, or with the anonymous one.
    pub fn new(identity: Identity) -> Self {
        Self { identity, mechanism: None, session_end: None, pending: None }
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether the connection may send ordinary requests now.
    pub fn is_signed_in(&self) -> bool {
        self.check_session().is_ok() && self.identity.check().is_ok()
    }

    /// Like [`Self::is_signed_in`], but audits a refused identity.
    pub(crate) fn admit(&self) -> Result<(), SaslError> {
        self.identity.admit()?;
        self.check_session()
    }

    fn check_session(&self) -> Result<(), SaslError> {
        match self.session_end {
            _ if self.pending.is_some() => Err(SaslError::IllegalState),
            Some(end) if end <= Instant::now() => Err(SaslError::SessionExpired),
            _ => Ok(()),
        }
    }

    /// Whether the next frame is a SASL message without a request header.
    pub(crate) fn expects_bare_message(&self) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.is_bare)
    }

    /// The time within which the client must sign in again. 0 if there is no limit, or the exchange is not complete.
    pub(crate) fn lifetime_ms(&self) -> i64 {
        let Some(end) = self.session_end.filter(|_| self.pending.is_none()) else { return 0 };
        // Clients convert the value to nanoseconds, and some use timers of 31 bits.
        end.saturating_duration_since(Instant::now()).as_millis().clamp(1, i32::MAX as u128) as i64
    }

    /// Starts an exchange with the mechanism of this name. With `is_bare`, its messages have no request header. That
    /// is the case if the SaslHandshake request had version 0.
    pub fn begin(&mut self, name: &str, is_bare: bool) -> Result<(), SaslError> {
        if self.pending.is_some() {
            return Err(SaslError::IllegalState);
        }
        let (_, mechanism) =
            MECHANISMS.into_iter().find(|(known, _)| *known == name).ok_or(SaslError::UnsupportedMechanism)?;
        self.pending = Some(PendingExchange { mechanism, is_bare, scram: None });
        Ok(())
    }

    /// Takes the client's next message and returns the server's.
    pub async fn exchange(&mut self, message: &[u8]) -> Result<String, SaslError> {
        let pending = self.pending.as_mut().ok_or(SaslError::IllegalState)?;
        let access = self.identity.access();
        let origin = self.identity.origin();
        let mechanism = pending.mechanism;
        let malformed = |reason| access.malformed(origin, reason);
        let (identity, reply) = match (mechanism, pending.scram.take()) {
            (Mechanism::Plain, _) => {
                let (user, password) = parse_plain(message).map_err(malformed)?;
                (access.sign_in_password(origin, user, password).await?, String::new())
            }
            (Mechanism::OAuthBearer, _) => {
                let (acts_as, token) = parse_bearer(message).ok_or_else(|| malformed(MALFORMED_BEARER))?;
                let identity = access.sign_in_bearer(origin, token).await?;
                if !acts_as.is_empty()
                    && acts_as != daybook_auth::name_in_sql(identity.name())
                    && !identity.is_anonymous()
                {
                    return Err(malformed(OTHER_USER).into());
                }
                (identity, String::new())
            }
            (Mechanism::Scram(hash), None) => {
                let (scram, reply) = access.scram_start(origin, hash, None, ChannelBinding::Unavailable, message)?;
                pending.scram = Some(scram);
                return Ok(reply);
            }
            (Mechanism::Scram(_), Some(scram)) => scram.finish(message).await?,
        };
        self.complete(mechanism, identity)?;
        Ok(reply)
    }

    fn complete(&mut self, mechanism: Mechanism, identity: Identity) -> Result<(), SaslError> {
        let is_same_user = self.identity.is_anonymous() || self.identity.name() == identity.name();
        if self.mechanism.is_some_and(|before| before != mechanism || !is_same_user) {
            return Err(SaslError::Changed);
        }
        let of_token = identity.expires().map(|at| at.0.saturating_sub(now().0).max(0).cast_unsigned());
        let lifetime = of_token.map(Duration::from_millis).into_iter().chain(identity.access().session_max()).min();
        let session_end = lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime));
        *self = Self { identity, mechanism: Some(mechanism), session_end, pending: None };
        Ok(())
    }
}

const OTHER_USER: &str = "the authorization id differs from the user";
const MALFORMED_BEARER: &str = "an OAUTHBEARER message needs auth=Bearer TOKEN";

/// Returns the user and password of `[authzid] NUL user NUL password` (RFC 4616).
fn parse_plain(message: &[u8]) -> Result<(&str, &str), &'static str> {
    let fields: Vec<&str> = str::from_utf8(message).unwrap_or_default().splitn(4, '\0').collect();
    match fields[..] {
        [acts_as, user, password] if acts_as.is_empty() || acts_as == user => Ok((user, password)),
        [_, _, _] => Err(OTHER_USER),
        _ => Err("a PLAIN message needs three fields of UTF-8"),
    }
}

/// Returns the authorization id and the token of `n,[a=authzid],^Aauth=Bearer token^A^A` (RFC 7628). Other pairs, such
/// as the extensions of KIP-342, are ignored.
fn parse_bearer(message: &[u8]) -> Option<(String, &str)> {
    let mut fields = str::from_utf8(message).ok()?.strip_suffix("\x01\x01")?.split('\x01');
    let acts_as = match fields.next()?.strip_prefix("n,")?.strip_suffix(',')? {
        "" => "",
        field => field.strip_prefix("a=")?,
    };
    let (scheme, token) = fields.find_map(|field| field.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| (acts_as.replace("=2C", ",").replace("=3D", "="), token.trim()))
}
