//! The connection of `daybook sql`, which other commands that send SQL use too.
//!
//! It runs one query at a time in PostgreSQL's simple query protocol. Rows are passed to the printer as they arrive, so
//! a large result or an endless subscription needs little memory.

use std::io;

use anyhow::Context;
use bytes::BytesMut;
use daybook_client::addresses::Protocol;
use daybook_client::credentials::Credentials;
use daybook_client::session::Session;
use daybook_client::sql::{Canceller, Connection, ConnectionLost, server_error};
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;

use super::interrupt;
use super::print::{Printer, Shown};

const COPY_MESSAGE_BYTES: usize = 128 * 1024;

#[derive(Debug)]
pub struct Client {
    connection: Connection,
}

impl Client {
    /// A client of the server that the user has named.
    pub fn new(session: &Session) -> anyhow::Result<Self> {
        Self::connect(session.address(Protocol::Sql)?, &session.credentials)
    }

    pub fn connect(address: &str, credentials: &Credentials) -> anyhow::Result<Self> {
        Ok(Self { connection: Connection::connect(address, credentials)? })
    }

    pub fn canceller(&self) -> Canceller {
        self.connection.canceller()
    }

    /// Runs `text` and prints the results. Returns the last error, if any.
    pub fn query(&mut self, text: &str, printer: &mut Printer) -> anyhow::Result<()> {
        self.exchange(text, None, printer).map(drop)
    }

    /// Runs `text` and returns the tag of its last statement. `COPY FROM STDIN` reads `rows`.
    pub fn execute(&mut self, text: &str, rows: Option<&[u8]>) -> anyhow::Result<String> {
        self.exchange(text, rows, &mut Printer::silent())
    }

    fn exchange(&mut self, text: &str, rows: Option<&[u8]>, printer: &mut Printer) -> anyhow::Result<String> {
        let mut request = BytesMut::new();
        frontend::query(text, &mut request)?;
        self.connection.send(&request).context(ConnectionLost)?;
        let _running = interrupt::running();
        let mut result = Ok(String::new());
        loop {
            if !self.connection.has_input() {
                printer.pause()?;
            }
            match self.connection.message()? {
                Message::RowDescription(body) => {
                    let fields =
                        body.fields().map(|field| Ok((field.name().to_owned(), field.type_oid()))).collect()?;
                    let modifiers: Vec<_> = body.fields().map(|field| Ok(field.type_modifier())).collect()?;
                    printer.begin(fields, &modifiers)?;
                }
                Message::DataRow(body) => {
                    let buffer = body.buffer();
                    let cells = body.ranges().map(|range| Ok(range.map(|range| &buffer[range]))).collect::<Vec<_>>()?;
                    printer.row(&cells)?;
                }
                Message::CommandComplete(body) => {
                    printer.complete(body.tag()?)?;
                    result = result.and(Ok(body.tag()?.to_owned()));
                }
                Message::CopyData(body) => printer.raw(body.data())?,
                Message::CopyInResponse(_) => self.send_rows(rows).context(ConnectionLost)?,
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

    fn send_rows(&mut self, rows: Option<&[u8]>) -> io::Result<()> {
        let mut request = BytesMut::new();
        for part in rows.unwrap_or_default().chunks(COPY_MESSAGE_BYTES) {
            frontend::CopyData::new(part)?.write(&mut request);
            self.connection.send(&request)?;
            request.clear();
        }

        match rows {
            Some(_) => frontend::copy_done(&mut request),
            None => frontend::copy_fail("`daybook sql` does not send rows; use `daybook load`", &mut request)?,
        }
        self.connection.send(&request)
    }
}
