//! Authenticates a client of the PostgreSQL port. The user name in its startup packet selects the method, and the first
//! one that applies is used:
//!
//! 1. A client certificate for that user is enough.
//! 2. The client is anonymous if it gives the name of the anonymous user, or if the server is *open*: it has no users
//!    yet, and lets every client do everything.
//! 3. The user `token` sends a secret in clear text: a JWT, an API token of this server (`dbk_…`), or a password. This
//!    is offered only with TLS or on loopback.
//! 4. All others use SCRAM-SHA-256 (PostgreSQL's documentation, "SASL Authentication").

use bytes::BytesMut;
use daybook_auth::{Access, ChannelBinding, Identity, Origin, ScramMechanism, SignInError};
use daybook_listen::Remote;
use daybook_session::SqlError;
use daybook_text::sqlstate;
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::startup::Authentication;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::frame::Input;
use crate::listed_statements;
use crate::output::Output;
use crate::termination::{End, Failure};

const MECHANISM: ScramMechanism = ScramMechanism::Sha256;
const MECHANISM_WITH_BINDING: &str = "SCRAM-SHA-256-PLUS";
/// Enough for a JWT with many groups.
const RESPONSE_BYTES_MAX: usize = 32 * 1024;
/// The server chooses the method before the client sends its secret, and the choice must not reveal which users exist.
/// So a client asks for a token by this user name.
const TOKEN_USER: &str = "token";

/// Authenticates a new connection, and returns its identity. `user` is the name in the startup packet. The caller sends
/// AuthenticationOk, and limits the time.
pub async fn sign_in<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    access: &Access,
    remote: &Remote,
    user: &str,
    input: &mut Input<R>,
    output: &mut Output<W>,
) -> Result<Identity, Failure> {
    let from = Origin { protocol: "sql", address: remote.address.ip() };
    let refused = |error| refusal(user, &error);
    if remote.certificate_user.as_deref() == Some(user) {
        return Ok(access.sign_in_certificate(from, user).map_err(refused)?);
    }
    // The protocol always has a user name. Admitting every unknown name instead would reveal which users exist.
    let anonymous = access.anonymous(from);
    if access.is_open() || user == anonymous.name() {
        // This fails, and records the refusal, if anonymous clients are not allowed.
        anonymous.admit().map_err(refused)?;
        return Ok(anonymous);
    }
    if user == TOKEN_USER && (remote.is_encrypted || from.address.to_canonical().is_loopback()) {
        let response = ask(Authentication::CleartextPassword, input, output).await?;
        let secret = response.strip_suffix(b"\0").and_then(|secret| std::str::from_utf8(secret).ok());
        let secret = secret.ok_or_else(|| End::protocol("malformed password message"))?;
        let identity = sign_in_token(access, from, secret).await.map_err(refused)?;
        // A JWT can limit its holder to a list of SQL texts. Only the HTTP routes enforce that, so such a JWT is
        // refused here.
        listed_statements::authorize_connection(&identity)?;
        return Ok(identity);
    }

    let certificate = remote.channel_binding.as_deref();
    let offered = certificate.map(|_| MECHANISM_WITH_BINDING).into_iter().chain([MECHANISM.name()]);
    let response = ask(Authentication::SASL(offered.map(str::to_owned).collect()), input, output).await?;
    let (chosen, client_first) =
        initial_response(&response).ok_or_else(|| End::protocol("malformed SASL initial response"))?;
    let binding = match certificate {
        Some(hash) if chosen == MECHANISM_WITH_BINDING => ChannelBinding::ServerEndPoint(hash),
        _ if chosen != MECHANISM.name() => {
            return Err(End::protocol("the client chose a SASL mechanism that was not offered").into());
        }
        Some(_) => ChannelBinding::Declined,
        None => ChannelBinding::Unavailable,
    };
    let (exchange, server_first) =
        access.scram_start(from, MECHANISM, Some(user), binding, client_first).map_err(refused)?;
    let client_final = ask(Authentication::SASLContinue(server_first.into()), input, output).await?;
    let (identity, server_final) = exchange.finish(&client_final).await.map_err(refused)?;
    output.push(&PgWireBackendMessage::Authentication(Authentication::SASLFinal(server_final.into())))?;
    Ok(identity)
}

/// A user can also be named like [`TOKEN_USER`]. A secret that does not have the form of a token is its password.
async fn sign_in_token(access: &Access, from: Origin, secret: &str) -> Result<Identity, SignInError> {
    let is_jwt = secret.starts_with("ey") && secret.split('.').count() == 3;
    if is_jwt || secret.starts_with("dbk_") {
        return access.sign_in_bearer(from, secret).await;
    }
    access.sign_in_password(from, TOKEN_USER, secret).await
}

async fn ask<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    request: Authentication,
    input: &mut Input<R>,
    output: &mut Output<W>,
) -> Result<BytesMut, Failure> {
    output.push(&PgWireBackendMessage::Authentication(request))?;
    output.flush().await?;
    loop {
        match input.take_sasl_response(RESPONSE_BYTES_MAX)? {
            Some(response) => return Ok(response),
            None => input.fill().await?,
        }
    }
}

/// The name of the mechanism, and its first message.
fn initial_response(body: &[u8]) -> Option<(&str, &[u8])> {
    let name = std::ffi::CStr::from_bytes_until_nul(body).ok()?.to_str().ok()?;
    let (length, message) = body[name.len() + 1..].split_first_chunk()?;
    (u32::from_be_bytes(*length) as usize == message.len()).then_some((name, message))
}

fn refusal(user: &str, error: &SignInError) -> SqlError {
    match error {
        SignInError::Invalid => {
            SqlError::new(sqlstate::INVALID_PASSWORD, format!("password authentication failed for user {user:?}"))
        }
        SignInError::Unavailable => SqlError::new(sqlstate::CANNOT_CONNECT_NOW, error.to_string()),
        SignInError::Malformed { .. } => SqlError::new(sqlstate::PROTOCOL_VIOLATION, error.to_string()),
        _ => SqlError::new(sqlstate::INVALID_AUTHORIZATION_SPECIFICATION, error.to_string()),
    }
}
