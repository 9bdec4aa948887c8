//! Decodes the events in the binlog of MySQL and MariaDB into one form, with only what the source needs.
//!
//! A transaction consists of an event with its global id (GTID), descriptions of tables, events with changed rows or
//! with a statement, and a commit. The rows stay undecoded here. An unknown event is an error unless the server marks
//! it as ignorable, because it could contain rows.

use std::borrow::Cow;

use mysql_async::binlog::events::{Event, GtidEvent};
use uuid::Uuid;

use crate::binlog_bytes::{Input, Malformed, hex};
use crate::gtid::{Gtid, Origin};

const QUERY: u8 = 2;
pub(super) const ROTATE: u8 = 4;
pub(super) const FORMAT_DESCRIPTION: u8 = 15;
const XID: u8 = 16;
const EXECUTE_LOAD: u8 = 18;
const TABLE_MAP: u8 = 19;
const INCIDENT: u8 = 26;
pub(super) const HEARTBEAT: u8 = 27;
const GTID: u8 = 33;
const ANONYMOUS_GTID: u8 = 34;
const XA_PREPARE: u8 = 38;
const PARTIAL_UPDATE: u8 = 39;
const TAGGED_GTID: u8 = 42;
const MARIADB_GTID: u8 = 162;
const COMPRESSED_QUERY: u8 = 165;
/// File headers, heartbeats, comments, and the context of statements. Also MySQL's compressed transaction (40), whose
/// events the client library returns after it.
const WITHOUT_CHANGES: [u8; 20] = [3, 4, 5, 9, 11, 13, 14, 17, 27, 28, 29, 35, 36, 37, 40, 41, 160, 161, 163, 164];

const IGNORABLE_FLAG: u16 = 0x80;
const NO_FOREIGN_KEY_CHECKS_FLAG: u64 = 2;
const STANDALONE_FLAG: u8 = 1;
const XA_FLAG: u8 = 64;

#[derive(Debug)]
pub(crate) enum Content<'a> {
    /// The first event of a transaction. Without `has_begun`, one statement follows, which can be `BEGIN`.
    Gtid {
        gtid: Gtid,
        committed_us: i64,
        has_begun: bool,
        is_xa: bool,
    },
    WithoutGtid,
    Query(Query<'a>),
    TableMap {
        id: u64,
        definition: &'a [u8],
    },
    Rows(Rows<'a>),
    Commit,
    /// Ends the rows of an XA transaction. A later transaction in the binlog commits them or rolls them back.
    Prepare {
        xid: String,
    },
    /// The server reports that it could not log some changes.
    Incident,
    NewFile,
    Nothing,
}

#[derive(Debug)]
pub(crate) struct Query<'a> {
    pub database: Cow<'a, str>,
    pub text: Cow<'a, [u8]>,
    /// That of the client that sent the text.
    pub collation: Option<usize>,
}

#[derive(Debug)]
pub(crate) struct Rows<'a> {
    pub table_id: u64,
    pub change: Change,
    /// Whether each image has the whole value of every column.
    pub is_full: bool,
    /// With `foreign_key_checks = 0`, the keys change no rows either.
    pub checks_foreign_keys: bool,
    pub images: Cow<'a, [u8]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Insert,
    Update,
    Delete,
}

impl<'a> Content<'a> {
    pub fn of(event: &'a Event) -> Result<Self, Malformed> {
        let header = event.header();
        let mut input = Input(event.data());
        let logged_us = i64::from(header.timestamp()) * 1_000_000;

        match header.event_type_raw() {
            GTID | TAGGED_GTID => {
                let event: GtidEvent = event.read_event().map_err(|_| Malformed("its GTID is invalid"))?;
                let origin =
                    Origin(Uuid::from_bytes(event.sid()), event.tag().map(ToString::to_string).unwrap_or_default());
                let committed_us =
                    Some(event.original_commit_timestamp() as i64).filter(|us| *us > 0).unwrap_or(logged_us);
                Ok(Self::Gtid {
                    gtid: Gtid::MySql { origin, number: event.gno() },
                    committed_us,
                    has_begun: false,
                    is_xa: false,
                })
            }
            MARIADB_GTID => {
                let number = input.little_endian(8)?;
                let domain = input.little_endian(4)? as u32;
                let gtid = Gtid::MariaDb { domain, server: header.server_id(), number };
                let flags = input.byte()?;
                let has_begun = flags & STANDALONE_FLAG == 0;
                let is_xa = flags & XA_FLAG != 0;
                Ok(Self::Gtid { gtid, committed_us: logged_us, has_begun, is_xa })
            }
            _ if header.flags_raw() & IGNORABLE_FLAG != 0 => Ok(Self::Nothing),
            kind => Self::parse(kind, input),
        }
    }

    pub fn parse(kind: u8, mut input: Input<'a>) -> Result<Self, Malformed> {
        Ok(match kind {
            QUERY | COMPRESSED_QUERY | EXECUTE_LOAD => Self::Query(Query::parse(kind, input)?),
            TABLE_MAP => Self::TableMap { id: table_id(&mut input)?, definition: input.0 },
            // Versions 1 and 2, and MariaDB's compressed forms of both.
            23 | 30 | 166 | 169 => Self::Rows(Rows::parse(kind, Change::Insert, input)?),
            24 | 31 | 167 | 170 | PARTIAL_UPDATE => Self::Rows(Rows::parse(kind, Change::Update, input)?),
            25 | 32 | 168 | 171 => Self::Rows(Rows::parse(kind, Change::Delete, input)?),
            XID => Self::Commit,
            XA_PREPARE => {
                let is_one_phase = input.byte()? != 0;
                let _format = input.take(4)?;
                let global = input.little_endian(4)? as usize;
                let branch = input.little_endian(4)? as usize;
                let xid = xid(input.take(global)?, input.take(branch)?);
                if is_one_phase { Self::Commit } else { Self::Prepare { xid } }
            }
            ANONYMOUS_GTID => Self::WithoutGtid,
            FORMAT_DESCRIPTION => Self::NewFile,
            INCIDENT => Self::Incident,
            _ if WITHOUT_CHANGES.contains(&kind) => Self::Nothing,
            _ => return Err(Malformed("its type is unknown")),
        })
    }
}

impl<'a> Query<'a> {
    fn parse(kind: u8, mut input: Input<'a>) -> Result<Self, Malformed> {
        let _thread_and_duration = input.take(8)?;
        let database_bytes = input.byte()?;
        let _error = input.take(2)?;
        let session_bytes = input.little_endian(2)? as usize;
        if kind == EXECUTE_LOAD {
            input.take(13)?;
        }

        let collation = client_collation(Input(input.take(session_bytes)?));
        let database = String::from_utf8_lossy(input.take(database_bytes.into())?);
        input.byte()?;
        let text = if kind == COMPRESSED_QUERY { input.inflate()?.into() } else { input.0.into() };
        Ok(Self { database, text, collation })
    }
}

impl<'a> Rows<'a> {
    fn parse(kind: u8, change: Change, mut input: Input<'a>) -> Result<Self, Malformed> {
        let table_id = input.little_endian(6)?;
        let flags = input.little_endian(2)?;
        let checks_foreign_keys = flags & NO_FOREIGN_KEY_CHECKS_FLAG == 0;
        if matches!(kind, 30..=PARTIAL_UPDATE | 169..) {
            let extra_bytes = input.little_endian(2)?.saturating_sub(2);
            input.take(extra_bytes as usize)?;
        }

        let columns = input.packed()?;
        let mut is_full = kind != PARTIAL_UPDATE;
        for _ in 0..if change == Change::Update { 2 } else { 1 } {
            let present = input.take(columns.div_ceil(8))?;
            is_full &= (0..columns).all(|column| present[column / 8] >> (column % 8) & 1 == 1);
        }

        let images = if kind > COMPRESSED_QUERY { input.inflate()?.into() } else { input.0.into() };
        Ok(Self { table_id, change, is_full, checks_foreign_keys, images })
    }
}

/// Identifies an XA transaction by the two parts of its name.
pub(crate) fn xid(global: &[u8], branch: &[u8]) -> String {
    format!("{},{}", hex(global), hex(branch))
}

/// Also reads the flags that follow the id.
fn table_id(input: &mut Input<'_>) -> Result<u64, Malformed> {
    Input(input.take(8)?).little_endian(6)
}

/// Session variables have no lengths. Only flags, SQL mode, auto-increment and catalog can precede the collation.
fn client_collation(mut variables: Input<'_>) -> Option<usize> {
    loop {
        match variables.byte().ok()? {
            0 | 3 => variables.take(4).ok()?,
            1 => variables.take(8).ok()?,
            6 => variables.string(1).ok()?,
            4 => return Some(variables.little_endian(2).ok()? as usize),
            _ => return None,
        };
    }
}
