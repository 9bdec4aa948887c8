//! An SQL connection. Runs one query at a time and passes results to the printer as they arrive.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, bail};
use bytes::{BufMut, BytesMut};
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::{ErrorFields, Message};
use postgres_protocol::message::frontend;
use thiserror::Error;

use super::interrupt;
use super::print::{Printer, Shown};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const READ_BYTES: usize = 64 * 1024;
const DATABASE: &str = "daybook";

/// The server's SQL listener is unreachable.
#[derive(Debug, Error)]
#[error("can't connect to {address}")]
pub struct Unreachable {
    address: String,
    source: io::Error,
}

/// An error reported by the server.
#[derive(Clone, Debug, Default, Error)]
#[error("{message}")]
pub struct ServerError {
    pub severity: String,
    pub sqlstate: String,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
    /// 1-based character position of the error in the text.
    pub position: Option<usize>,
    /// The text that caused the error.
    pub text: String,
}

#[derive(Debug)]
pub struct Client {
    socket: TcpStream,
    input: BytesMut,
    canceller: Canceller,
}

/// Asks the server to cancel the running statement of a connection.
#[derive(Clone, Debug)]
pub struct Canceller {
    address: String,
    process: i32,
    secret: i32,
}

impl Canceller {
    pub fn cancel(&self) -> io::Result<()> {
        let mut request = BytesMut::new();
        frontend::cancel_request(self.process, self.secret, &mut request);
        TcpStream::connect(&self.address)?.write_all(&request)
    }
}

impl Client {
    pub fn connect(address: &str, user: &str) -> anyhow::Result<Self> {
        let socket = open(address).map_err(|source| Unreachable { address: address.to_owned(), source })?;
        // Queries are written whole.
        socket.set_nodelay(true)?;
        let canceller = Canceller { address: address.to_owned(), process: 0, secret: 0 };
        let mut client = Self { socket, input: BytesMut::new(), canceller };
        let parameters =
            [("user", user), ("database", DATABASE), ("application_name", "daybook sql"), ("client_encoding", "UTF8")];
        let mut request = BytesMut::new();
        frontend::startup_message(parameters, &mut request)?;
        client.socket.write_all(&request)?;
        // The peer may use another protocol and wait for more input.
        client.socket.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        loop {
            match client.message().with_context(|| format!("{address} does not respond as an SQL listener"))? {
                Message::BackendKeyData(key) => {
                    client.canceller.process = key.process_id();
                    client.canceller.secret = key.secret_key();
                }
                Message::ReadyForQuery(_) => {
                    client.socket.set_read_timeout(None)?;
                    return Ok(client);
                }
                Message::ErrorResponse(body) => return Err(server_error(body.fields(), "")?.into()),
                Message::AuthenticationOk | Message::ParameterStatus(_) | Message::NoticeResponse(_) => {}
                _ => bail!("{address} requires an authentication method that this client does not support"),
            }
        }
    }

    pub fn canceller(&self) -> Canceller {
        self.canceller.clone()
    }

    /// Runs `text` and prints the results. Returns the last error, if any.
    pub fn query(&mut self, text: &str, printer: &mut Printer) -> anyhow::Result<()> {
        let mut request = BytesMut::new();
        frontend::query(text, &mut request)?;
        self.socket.write_all(&request).context("the connection was lost")?;
        let _running = interrupt::running();
        let mut result = Ok(());
        loop {
            if self.input.is_empty() {
                printer.pause()?;
            }
            match self.message()? {
                Message::RowDescription(body) => {
                    let fields =
                        body.fields().map(|field| Ok((field.name().to_owned(), field.type_oid()))).collect()?;
                    printer.begin(fields);
                }
                Message::DataRow(body) => {
                    let buffer = body.buffer();
                    let cells = body.ranges().map(|range| Ok(range.map(|range| &buffer[range]))).collect::<Vec<_>>()?;
                    printer.row(&cells)?;
                }
                Message::CommandComplete(body) => printer.complete(body.tag()?)?,
                Message::CopyData(body) => printer.raw(body.data())?,
                Message::CopyInResponse(_) => {
                    let mut refusal = BytesMut::new();
                    frontend::copy_fail("this client does not support sending rows", &mut refusal)?;
                    self.socket.write_all(&refusal)?;
                }
                Message::NoticeResponse(body) => printer.notice(&server_error(body.fields(), text)?),
                Message::ErrorResponse(body) => {
                    printer.abandon()?;
                    result = Err(server_error(body.fields(), text)?.into());
                }
                Message::ReadyForQuery(_) => return result,
                _ => {}
            }
        }
    }

    /// The rows of a query, for our own use.
    pub fn rows(&mut self, text: &str) -> anyhow::Result<Vec<Vec<Option<String>>>> {
        let mut printer = Printer::collecting();
        self.query(text, &mut printer)?;
        match printer.into_shown() {
            Shown::Rows(rows) => Ok(rows),
            Shown::Nothing => Ok(Vec::new()),
        }
    }

    fn message(&mut self) -> anyhow::Result<Message> {
        loop {
            if let Some(message) = Message::parse(&mut self.input).context("the server uses a different protocol")? {
                return Ok(message);
            }
            let start = self.input.len();
            self.input.put_bytes(0, READ_BYTES);
            let read = self.socket.read(&mut self.input[start..]);
            self.input.truncate(start + read.as_ref().map_or(0, |read| *read));
            if read.context("the connection was lost")? == 0 {
                bail!("the server closed the connection");
            }
        }
    }
}

fn open(address: &str) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::InvalidInput, "expected HOST:PORT");
    for address in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn server_error(mut fields: ErrorFields<'_>, text: &str) -> io::Result<ServerError> {
    let mut error = ServerError { text: text.to_owned(), ..ServerError::default() };
    while let Some(field) = fields.next()? {
        let value = String::from_utf8_lossy(field.value_bytes()).into_owned();
        match field.type_() {
            b'S' => error.severity = value,
            b'C' => error.sqlstate = value,
            b'M' => error.message = value,
            b'D' => error.detail = Some(value),
            b'H' => error.hint = Some(value),
            b'P' => error.position = value.parse().ok(),
            _ => {}
        }
    }
    Ok(error)
}
