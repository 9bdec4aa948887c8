//! The server side of SCRAM (RFC 5802, RFC 7677) with the channel binding `tls-server-end-point` (RFC 5929).
//!
//! The client does the expensive hashing, so an exchange runs on the caller's thread.
//!
//! The exchange uses these methods of `Access` (`access.rs`), which signs clients in. `verifier_or_decoy` returns the
//! stored salt and keys of a user, or made-up ones. `limit_failures` refuses a client that has sent too many wrong
//! passwords, and with `false` it counts no further one. `conclude` counts and audits the attempt, and returns the
//! signed-in client. `catch_up` waits until this member has the leader's latest changes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use daybook_command::{ScramMechanism, ScramVerifier};

use crate::access::{random, secrets_match};
use crate::identity::Proof;
use crate::password::{hash, sign};
use crate::{Access, Identity, Origin, SignInError};

const MESSAGE_BYTES_MAX: usize = 4096;

/// What the negotiation of the mechanism has established about channel binding.
#[derive(Clone, Copy, Debug)]
pub enum ChannelBinding<'a> {
    /// The server did not offer a `-PLUS` mechanism.
    Unavailable,
    /// The server offered one, and the client chose another.
    Declined,
    /// The client chose it. The value is the hash of the server's certificate.
    ServerEndPoint(&'a [u8]),
}

/// An exchange that waits for the client's final message.
#[derive(Debug)]
pub struct ScramExchange {
    access: Access,
    from: Origin,
    user: String,
    mechanism: ScramMechanism,
    verifier: ScramVerifier,
    /// The required value of the attribute `c`.
    binding: String,
    client_nonce: String,
    nonce: String,
    /// The first two messages, which the proof signs.
    transcript: String,
}

struct ClientFirst<'a> {
    header: &'a str,
    bare: &'a str,
    user: String,
    nonce: &'a str,
}

impl Access {
    /// Returns the exchange and the server's first message, also for an unknown user. `user` replaces the name in the
    /// message, which PostgreSQL's clients leave empty.
    pub fn scram_start(
        &self,
        from: Origin,
        mechanism: ScramMechanism,
        user: Option<&str>,
        binding: ChannelBinding<'_>,
        client_first: &[u8],
    ) -> Result<(ScramExchange, String), SignInError> {
        let first = parse_first(client_first, binding).map_err(|reason| self.malformed(from, reason))?;
        let user = user.map_or(first.user, str::to_owned);
        self.limit_failures(from, &user, false)?;
        // An unknown user gets a made-up salt and keys, so that the exchange does not show which users exist.
        let verifier = self.verifier_or_decoy(&user, mechanism);
        let nonce = format!("{}{:032x}", first.nonce, u128::from_be_bytes(random()));
        let server_first = format!("r={nonce},s={},i={}", STANDARD.encode(&verifier.salt), verifier.iterations);
        let certificate = if let ChannelBinding::ServerEndPoint(hash) = binding { hash } else { &[] };
        let exchange = ScramExchange {
            access: self.clone(),
            from,
            user,
            mechanism,
            verifier,
            binding: STANDARD.encode([first.header.as_bytes(), certificate].concat()),
            client_nonce: first.nonce.to_owned(),
            nonce,
            transcript: format!("{},{server_first}", first.bare),
        };
        Ok((exchange, server_first))
    }
}

impl ScramExchange {
    /// Checks the client's proof. Returns the client and the server's final message.
    pub async fn finish(self, client_final: &[u8]) -> Result<(Identity, String), SignInError> {
        let (unsigned, proof) =
            self.parse_final(client_final).map_err(|reason| self.access.malformed(self.from, reason))?;
        let Self { access, from, user, mechanism, verifier, transcript, .. } = self;
        let message = format!("{transcript},{unsigned}");
        let signature = sign(mechanism, &verifier.stored_key, message.as_bytes());
        let client_key: Vec<u8> = proof.iter().zip(signature.iter()).map(|(a, b)| a ^ b).collect();
        let is_correct =
            proof.len() == signature.len() && secrets_match(&hash(mechanism, &client_key), &verifier.stored_key);
        let server_final = format!("v={}", STANDARD.encode(sign(mechanism, &verifier.server_key, message.as_bytes())));

        let proof = is_correct.then(|| Proof::Password { mechanism, verifier: verifier.clone() });
        let concluded = access.conclude(from, &user, proof);
        if matches!(concluded, Err(SignInError::Invalid)) {
            // This member can be behind, and may not know a new user or password yet. Clients take a refusal as final.
            access.catch_up().await?;
            // The client has computed its proof with the salt of the earlier verifier, so it must begin again.
            if access.verifier_or_decoy(&user, mechanism) != verifier {
                return Err(SignInError::Unavailable);
            }
        }
        Ok((concluded?, server_final))
    }

    /// The message without its proof, and the proof.
    fn parse_final<'m>(&self, message: &'m [u8]) -> Result<(&'m str, Vec<u8>), &'static str> {
        let (unsigned, proof) = text(message)?.rsplit_once(",p=").ok_or("the proof is missing")?;
        let mut attributes = unsigned.split(',');
        if value(attributes.next(), "c=") != Some(self.binding.as_str()) {
            return Err("the channel binding does not match; a proxy may be terminating TLS");
        }
        // librdkafka before 2.6.1 repeats its own nonce in front of the combined one.
        let before = value(attributes.next(), "r=").and_then(|nonce| nonce.strip_suffix(&self.nonce));
        if !before.is_some_and(|before| before.is_empty() || before == self.client_nonce) {
            return Err("the nonce does not match");
        }
        Ok((unsigned, STANDARD.decode(proof).map_err(|_| "the proof is not base64")?))
    }
}

fn parse_first<'m>(message: &'m [u8], binding: ChannelBinding<'_>) -> Result<ClientFirst<'m>, &'static str> {
    let message = text(message)?;
    let mut parts = message.splitn(3, ',');
    let (Some(flag), Some(acts_as), Some(bare)) = (parts.next(), parts.next(), parts.next()) else {
        return Err("the header is incomplete");
    };
    match (flag, binding) {
        ("n" | "y", ChannelBinding::Unavailable)
        | ("n", ChannelBinding::Declined)
        | ("p=tls-server-end-point", ChannelBinding::ServerEndPoint(_)) => {}
        ("y", ChannelBinding::Declined) => return Err("the client did not receive the offer of channel binding"),
        _ => return Err("the channel binding flag does not fit the mechanism"),
    }
    let mut attributes = bare.split(',');
    let user = value(attributes.next(), "n=").ok_or("the user name is missing")?;
    if !acts_as.is_empty() && acts_as.strip_prefix("a=") != Some(user) {
        return Err("a client cannot act as another user");
    }
    let nonce = value(attributes.next(), "r=").filter(|nonce| !nonce.is_empty()).ok_or("the nonce is missing")?;
    let user = user.replace("=2C", ",").replace("=3D", "=");
    Ok(ClientFirst { header: &message[..message.len() - bare.len()], bare, user, nonce })
}

fn text(message: &[u8]) -> Result<&str, &'static str> {
    if message.len() > MESSAGE_BYTES_MAX {
        return Err("it is too long");
    }
    std::str::from_utf8(message).ok().filter(|text| !text.contains('\0')).ok_or("it is not text")
}

fn value<'m>(attribute: Option<&'m str>, name: &str) -> Option<&'m str> {
    attribute?.strip_prefix(name)
}
