//! Reads the first packet of a PostgreSQL connection.
//!
//! It is either a request to cancel the statement of another connection, or a startup packet with the protocol version,
//! the user name and the initial settings. This file parses both. The sign-in follows in `sign_in.rs`.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, BytesMut};
use daybook_session::SqlError;
use daybook_text::sqlstate;
use daybook_types::is_space;
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::startup::NegotiateProtocolVersion;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::frame::Input;
use crate::output::Output;
use crate::termination::{End, Failure};

/// PostgreSQL's limit on the size of a startup packet.
const PACKET_BYTES_MAX: usize = 10_000;
/// Requests for encryption before the startup packet; a client asks once for each kind.
pub const NEGOTIATIONS_MAX: usize = 3;
pub const CANCEL_REQUEST: u32 = 80_877_102;
pub const SSL_REQUEST: u32 = 80_877_103;
pub const GSSENC_REQUEST: u32 = 80_877_104;
const MAJOR: u32 = 3;
/// Protocol version 3.0, in its integer encoding.
const NEWEST: i32 = 3 << 16;
/// The prefix of protocol options. None are supported.
const PROTOCOL_OPTION: &str = "_pq_.";

/// The kind of a new connection.
#[derive(Debug)]
pub enum Arrival {
    Cancel { process: i32, secret: i32 },
    Client(Client),
}

/// The client's identity and requested settings.
#[derive(Debug, Default)]
pub struct Client {
    pub user: String,
    pub database: String,
    pub application: String,
    /// Settings, in the order of their names.
    pub settings: Vec<(String, String)>,
}

pub async fn arrive<R, W>(input: &mut Input<R>, output: &mut Output<W>) -> Result<Arrival, Failure>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    for _ in 0..=NEGOTIATIONS_MAX {
        let mut packet = loop {
            match input.take_packet(PACKET_BYTES_MAX)? {
                Some(packet) => break packet,
                None => input.fill().await?,
            }
        };
        let code = packet.try_get_u32().map_err(|_| End::protocol("the startup packet has no protocol version"))?;
        match code {
            // A server with a certificate has already answered these in `encryption`.
            SSL_REQUEST | GSSENC_REQUEST => {
                output.buffer().put_u8(b'N');
                output.flush().await?;
            }
            CANCEL_REQUEST => {
                let short = |_| End::protocol("the cancel request has no key");
                let process = packet.try_get_i32().map_err(short)?;
                let secret = packet.try_get_i32().map_err(short)?;
                return Ok(Arrival::Cancel { process, secret });
            }
            version if version >> 16 == MAJOR => {
                let parameters = parameters(&packet)?;
                negotiate(version & 0xFFFF, &parameters, output)?;
                return Ok(Arrival::Client(client(parameters)?));
            }
            version => {
                let major = version >> 16;
                let minor = version & 0xFFFF;
                return Err(End::protocol(format!(
                    "unsupported frontend protocol {major}.{minor}: server supports 3.0"
                ))
                .into());
            }
        }
    }
    Err(End::protocol("too many requests for encryption").into())
}

/// Names and values, each ended by a zero byte, and one more at the end.
fn parameters(packet: &BytesMut) -> Result<BTreeMap<String, String>, End> {
    let invalid = || End::protocol("invalid startup packet layout: expected terminator as last byte");
    let texts = packet.strip_suffix(b"\0").ok_or_else(invalid)?;
    let texts = std::str::from_utf8(texts).map_err(|_| End::protocol("the startup packet is not valid UTF-8"))?;
    let mut parts = texts.split('\0');
    let mut parameters = BTreeMap::new();
    while let Some(name) = parts.next() {
        if name.is_empty() {
            break;
        }
        parameters.insert(name.to_owned(), parts.next().ok_or_else(invalid)?.to_owned());
    }
    Ok(parameters)
}

/// If the client requests a newer version or protocol options, reports what is supported and continues with 3.0.
fn negotiate<W: AsyncWrite + Unpin>(
    minor: u32,
    parameters: &BTreeMap<String, String>,
    output: &mut Output<W>,
) -> Result<(), Failure> {
    let unknown: Vec<String> = parameters.keys().filter(|name| name.starts_with(PROTOCOL_OPTION)).cloned().collect();
    if minor == 0 && unknown.is_empty() {
        return Ok(());
    }
    output.push(&PgWireBackendMessage::NegotiateProtocolVersion(NegotiateProtocolVersion::new(NEWEST, unknown)))
}

fn client(mut parameters: BTreeMap<String, String>) -> Result<Client, Failure> {
    let refuse = |sqlstate, message: String| Failure::End(End::Refused { error: SqlError::new(sqlstate, message) });
    let Some(user) = parameters.remove("user").filter(|user| !user.is_empty()) else {
        return Err(refuse(
            sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
            "no PostgreSQL user name specified in startup packet".to_owned(),
        ));
    };
    let database = parameters.remove("database").filter(|name| !name.is_empty()).unwrap_or_else(|| user.clone());
    if parameters
        .remove("replication")
        .is_some_and(|value| !matches!(value.as_str(), "" | "false" | "off" | "0" | "no"))
    {
        return Err(refuse(sqlstate::FEATURE_NOT_SUPPORTED, "replication connections are not supported".to_owned()));
    }
    let application = parameters.get("application_name").cloned().unwrap_or_default();
    let options = parameters.remove("options").unwrap_or_default();
    let mut settings: Vec<(String, String)> =
        parameters.into_iter().filter(|(name, _)| !name.starts_with(PROTOCOL_OPTION)).collect();
    settings.extend(command_line_settings(&options));
    Ok(Client { user, database, application, settings })
}

/// Parses `-c name=value` and `--name=value` from libpq's `options`. A backslash escapes a space.
fn command_line_settings(options: &str) -> Vec<(String, String)> {
    let mut words = vec![String::new()];
    let mut chars = options.chars();
    while let Some(c) = chars.next() {
        let last = words.len() - 1;
        match c {
            '\\' => words[last].extend(chars.next()),
            c if is_space(c) => words.push(String::new()),
            c => words[last].push(c),
        }
    }
    let mut settings = Vec::new();
    let mut words = words.into_iter().filter(|word| !word.is_empty());
    while let Some(word) = words.next() {
        let setting = match word.as_str() {
            "-c" => words.next().unwrap_or_default(),
            word => word.strip_prefix("-c").or_else(|| word.strip_prefix("--")).unwrap_or_default().to_owned(),
        };
        if let Some((name, value)) = setting.split_once('=') {
            settings.push((name.replace('-', "_"), value.to_owned()));
        }
    }
    settings
}
