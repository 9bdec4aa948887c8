//! Notices that a PostgreSQL server has failed over or was restored, and no longer has the transactions that the source
//! has captured.
//!
//! The source runs this check at every connection. If the check fails, the source either copies its tables again to
//! correct them, or stops.
//!
//! After a failover or a restore, the same WAL position can have other contents. The replication slot shows the common
//! part: it was confirmed only for WAL that this source had read. The rest, up to the stored position, is decoded again
//! and must end with the transaction that the source captured last.
//!
//! The source's `progress` is the state from which it continues. A [`Loss`] says what is missing: `Changes` that the
//! source has not read, `Transactions` that it has captured and the server has lost, both, or the whole `Database`. An
//! *outbox* is a table whose rows become events. These may be deleted already, so only the slot can supply them.
//!
//! Invariant: no position is confirmed to a server before this check, because that would destroy its evidence.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use daybook_connector_statements::source::{DatabaseSource, SnapshotMode, quote_identifier};
use daybook_database::{Loss, LostPosition, Recovery, fingerprint};
use pg_walstream::{LogicalReplicationMessage, LogicalReplicationParser, format_lsn, parse_lsn};
use serde::{Deserialize, Serialize};

use crate::source::connection::{Connection, Purpose, literal};
use crate::source::dialect::lsn_text;
use crate::source::error::{ServerError, from_library};
use crate::source::outbox_gaps::PublishedOutbox;
use crate::source::progress::PostgresProgress;
use crate::source::{CaptureError, outbox_gaps, publication, slot};

const UNDEFINED_FILE: &str = "58P01";

/// What identifies the history of a position. For a new source, everything is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct History {
    /// The oid of the database; 0 if it is unknown.
    database: u32,
    /// 0 if it is unknown. That of a standby is not stored, because it can change during a connection.
    timeline: u32,
    /// How often the database has lost transactions, after which it can use oids and column numbers again.
    pub restores: u32,
    slot: String,
    /// The fingerprint of the name of the publication, which decides which transactions are streamed.
    publication: u32,
    /// The position from which the source has read this slot, if that is known.
    since: Option<u64>,
    last: Option<Fingerprint>,
    /// Whether `last` is from a stream with messages, which has more transactions. Under rules older than 10, only the stream of a
    /// source with the option `outbox_messages` had them.
    has_messages: bool,
    /// Events before this position can be read a second time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repeats_before: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery: Option<Recovery>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outbox: Option<PublishedOutbox>,
}

/// A transaction, or a message outside a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    /// A stream includes it if it starts at this position or before.
    lsn: u64,
    /// The time of the commit in microseconds, or a hash of the message.
    value: i64,
}

/// The server of one run of the source.
#[derive(Debug)]
struct Server {
    system: String,
    timeline: u32,
    database: u32,
}

/// Opens the connections for queries and for replication. Also returns the source, which now connects only to that server.
pub(crate) fn connect(
    source: &DatabaseSource,
    progress: &PostgresProgress,
) -> Result<(DatabaseSource, Connection, Connection), CaptureError> {
    // A former primary that was started again accepts writes too, but on an older timeline.
    let replication = Connection::open_preferring(source, Purpose::Replication, |connection| {
        let server = Server::of(connection)?;
        Ok(progress.system.is_empty()
            || (server.system == progress.system && server.timeline >= progress.history.timeline))
    })?;

    let mut source = source.clone();
    source.server = Some(replication.server.clone());
    let queries = Connection::open(&source, Purpose::Queries)?;
    Ok((source, queries, replication))
}

/// Makes `progress` valid for this server, or fails. If it then has no slot, the caller creates one.
pub(crate) fn resume(
    source: &DatabaseSource,
    progress: &mut PostgresProgress,
    queries: &mut Connection,
    replication: &mut Connection,
) -> Result<(), CaptureError> {
    let server = Server::of(replication)?;
    let history = &mut progress.history;
    let publication = fingerprint(&source.publication);
    if progress.has_slot && !history.slot.is_empty() && history.slot != source.slot {
        return Err(CaptureError::lost(
            format!("the option slot has changed from {} to {}", history.slot, source.slot),
            "Restore the option, or drop the source and create it again.",
        ));
    }
    if std::mem::replace(&mut history.publication, publication) != publication {
        history.since = None;
        history.last = None;
    }
    history.recovery.take_if(|recovery| recovery.warning().is_none());

    if progress.has_slot {
        let is_same_database = [0, server.database].contains(&progress.history.database);
        let lost = match progress.system == server.system && is_same_database {
            true => find_loss(source, progress, &server, queries, replication)?,
            false => Some(other_database(progress, &server)),
        };
        if let Some(lost) = lost {
            recover(source, progress, lost, queries)?;
        }
    } else if !progress.system.is_empty() && progress.system != server.system {
        // The source has stored only its intent to create a slot, and that was on another server.
        slot::check_absent(queries, source)?;
    }
    if progress.has_slot {
        slot::apply_options(replication, source)?;
    }
    if let Some(gap) = outbox_gaps::check(queries, source, &mut progress.history.outbox)?.filter(|_| progress.has_slot)
    {
        progress.history.recovery = Some(gap.accept_for_outbox(source, &lsn_text(progress.lsn))?);
        progress.history.outbox = None;
    }

    progress.system = server.system;
    progress.history.database = server.database;
    progress.history.timeline = if replication.is_standby { 0 } else { server.timeline };
    progress.history.slot.clone_from(&source.slot);
    Ok(())
}

/// Handles the error that has ended a run. PostgreSQL cannot skip a transaction that it cannot send, so that slot is
/// dropped. The next run then finds a lost slot, and compares the tables.
pub(crate) fn after_error(source: &DatabaseSource, error: CaptureError) -> CaptureError {
    if !error.is_unreadable_change() {
        return error;
    }

    let what = error.what;
    if let Some(risk) = Loss::Changes.risk(source) {
        let remedy = format!("To continue, SELECT pg_drop_replication_slot('{}'), and RESUME the source.", source.slot);
        return CaptureError::lost(format!("{what}; {risk}"), remedy);
    }
    let dropped =
        Connection::open(source, Purpose::Queries).and_then(|mut queries| slot::drop(&mut queries, &source.slot));
    dropped.err().unwrap_or_else(|| CaptureError::new(what))
}

/// Makes `progress` name the database of this connection, which no capture may have seen yet.
pub(crate) fn identify(
    source: &DatabaseSource,
    progress: &mut PostgresProgress,
    queries: &mut Connection,
) -> Result<(), CaptureError> {
    let found = queries.query(
        "SELECT system_identifier, d.oid FROM pg_control_system(), pg_database d WHERE datname = current_database()",
    );
    let found = found.ok().and_then(|row| {
        let system = row.text(0, 0)?.parse::<i64>().ok()?.cast_unsigned().to_string();
        Some(Server { system, timeline: 0, database: row.text(0, 1)?.parse().ok()? })
    });
    // A managed service can withhold that function.
    let server = found.map_or_else(|| Server::of(&mut Connection::open(source, Purpose::Replication)?), Ok)?;
    progress.system = server.system;
    progress.history.database = server.database;
    Ok(())
}

impl History {
    /// Differs between databases, and changes when one has lost transactions.
    pub fn id(&self, system: &str) -> u32 {
        fingerprint(&format!("{system} {} {}", self.database, self.restores))
    }

    /// Notes that the source reads its slot from `lsn` on, and has no use for anything before.
    pub fn begin(&mut self, lsn: u64) {
        self.since = Some(lsn);
        self.last = None;
    }

    /// Notes a message of the stream. If that ends a transaction or is outside one, returns the position after it.
    pub fn note(&mut self, message: &LogicalReplicationMessage) -> Option<u64> {
        let (last, end) = Fingerprint::of(message)?;
        self.last = Some(last);
        self.has_messages = true;
        Some(end)
    }

    pub fn warning(&self) -> Option<String> {
        self.recovery.as_ref()?.warning()
    }

    fn is_unknown(&self) -> bool {
        self.since.is_none() && self.last.is_none()
    }

    /// Whether everything that the source has captured is known to be before `lsn`.
    fn ends_before(&self, lsn: u64) -> bool {
        self.last.map_or(self.since.is_some_and(|since| since <= lsn), |last| last.lsn < lsn)
    }

    /// Whether `found` can be the last transaction between the slot's position and that of the source. A slot that is
    /// before the position at which the source began is an older copy of it. If nothing was found, the last captured
    /// transaction must be before the position of the slot.
    fn agrees(&self, confirmed_lsn: u64, found: Option<Fingerprint>) -> bool {
        match found {
            _ if self.since.is_some_and(|since| confirmed_lsn < since) => false,
            _ if self.is_unknown() => true,
            Some(_) => found == self.last,
            None => self.ends_before(confirmed_lsn),
        }
    }
}

impl Fingerprint {
    /// Also returns the position after it.
    fn of(message: &LogicalReplicationMessage) -> Option<(Self, u64)> {
        match message {
            LogicalReplicationMessage::Commit { commit_lsn, end_lsn, timestamp, .. } => {
                Some((Self { lsn: *commit_lsn, value: *timestamp }, *end_lsn))
            }
            // A message has the position of its end.
            LogicalReplicationMessage::Message { flags: 0, lsn, content, .. } => {
                let value = fingerprint(&String::from_utf8_lossy(content)).into();
                Some((Self { lsn: lsn.saturating_sub(1), value }, *lsn))
            }
            _ => None,
        }
    }
}

impl Server {
    fn of(replication: &mut Connection) -> Result<Self, CaptureError> {
        let identified = replication.query("IDENTIFY_SYSTEM")?;
        let database = replication.value("SELECT oid FROM pg_database WHERE datname = current_database()")?;
        let number = |text: Option<String>| text.and_then(|text| text.parse().ok()).unwrap_or_default();
        Ok(Self {
            system: identified.text(0, 0).unwrap_or_default(),
            timeline: number(identified.text(0, 1)),
            database: number(database),
        })
    }
}

fn other_database(progress: &PostgresProgress, server: &Server) -> LostPosition {
    let difference = match progress.system == server.system {
        true => format!("its oid is {} instead of {}", server.database, progress.history.database),
        false => format!("its system identifier is {} instead of {}", server.system, progress.system),
    };
    LostPosition::new(Loss::Database, format!("the connection leads to another database than before: {difference}"))
}

/// Checks whether the server can continue after the stored position, and returns the loss if not. If the server has
/// left the timeline after the last captured transaction, this moves the position back to that point.
fn find_loss(
    source: &DatabaseSource,
    progress: &mut PostgresProgress,
    server: &Server,
    queries: &mut Connection,
    replication: &mut Connection,
) -> Result<Option<LostPosition>, CaptureError> {
    let (slot, server_lsn) = slot::look(queries, &source.slot)?;
    let history = &progress.history;
    let name = &source.slot;
    let stored = format_lsn(progress.lsn);
    let may_catch_up = queries.is_standby && (server_lsn < progress.lsn || history.timeline != 0);
    let lost = |loss, cause: String| Ok(Some(LostPosition { cause, loss, may_catch_up }));

    // The *fork* is where the server has left the source's timeline. It does no harm if everything that the source has
    // captured or copied is before it.
    let fork = end_of_timeline(replication, history.timeline, server.timeline)?;
    let lsn = fork.map_or(progress.lsn, |fork| fork.min(progress.lsn));
    let is_before = |fork: u64| (fork >= progress.lsn || history.ends_before(fork)) && copied_upto(progress) <= fork;
    let other_history = if fork.is_some_and(|fork| !is_before(fork)) {
        let old = history.timeline;
        let new = server.timeline;
        Some(format!("its timeline {new} lacks transactions that the source has captured from timeline {old}"))
    } else {
        (server_lsn < lsn).then(|| format!("its WAL ends at {}, before {stored}", format_lsn(server_lsn)))
    };
    let other_history = other_history.map(|detail| format!("the database has failed over or was restored ({detail})"));

    let read_upto = if other_history.is_some() { progress.lsn.min(server_lsn) } else { lsn };
    let unusable = match &slot {
        None => Some("no longer exists".to_owned()),
        Some(slot::Slot { invalidated: Some(reason), .. }) => {
            Some(format!("was invalidated, because {}", slot::explain_invalidation(reason)))
        }
        Some(slot) => (slot.confirmed_lsn > read_upto)
            .then(|| format!("was read by another client up to {}", format_lsn(slot.confirmed_lsn))),
    };
    match (other_history, unusable.map(|state| format!("the replication slot {name} {state}"))) {
        (Some(history), Some(slot)) => return lost(Loss::TransactionsAndChanges, format!("{history}, and {slot}")),
        (Some(history), None) => return lost(Loss::Transactions, history),
        (None, Some(slot)) => return lost(Loss::Changes, format!("{slot}, so the changes after {stored} are lost")),
        (None, None) => {}
    }

    let is_confirmed = slot.is_some_and(|slot| slot.confirmed_lsn == lsn);
    let found = if is_confirmed || history.is_unknown() { None } else { last_before(queries, source, history, lsn)? };
    // The previous reader can have confirmed more before it released the slot.
    let confirmed_lsn = slot::look(queries, name)?.0.unwrap_or_default().confirmed_lsn;
    if !history.agrees(confirmed_lsn, found) {
        let cause =
            format!("the database was restored (its WAL before {stored} differs from what the source has read)");
        return lost(Loss::Transactions, cause);
    }

    progress.lsn = lsn;
    Ok(None)
}

/// Prepares `progress` to continue after a loss, and schedules a second copy of the tables. Fails if an operator must
/// decide.
fn recover(
    source: &DatabaseSource,
    progress: &mut PostgresProgress,
    lost: LostPosition,
    queries: &mut Connection,
) -> Result<(), CaptureError> {
    progress.history.recovery = Some(lost.accept(source, &lsn_text(progress.lsn))?);
    // This is the snapshot of the last check for attached partitions. Its transaction ids have another meaning now.
    progress.partitions = None;
    if matches!(lost.loss, Loss::Transactions | Loss::TransactionsAndChanges) {
        progress.history.restores += 1;
        progress.tables.values_mut().for_each(|table| table.known = None);
    }

    if lost.loss.skips_changes() {
        progress.has_slot = false;
        progress.history.outbox = None;
    } else {
        // The slot is before the point where the histories differ, so it has every event that the source lacks.
        let (slot, server_lsn) = slot::look(queries, &source.slot)?;
        progress.history.repeats_before = Some(progress.lsn.min(server_lsn));
        progress.lsn = slot.unwrap_or_default().confirmed_lsn;
        progress.history.begin(progress.lsn);
    }

    if lost.loss == Loss::Database {
        // The same oid can belong to another table. Each table counts as one that was dropped and created again.
        progress.tables.clear();
        progress.lineage.forget_ids();
        progress.limited.clear();
        progress.departed.clear();
    } else if source.snapshot == SnapshotMode::Initial {
        let outbox = if lost.loss.skips_changes() { None } else { outbox_oid(queries, source)? };
        for oid in Vec::from_iter(progress.tables.keys().copied().filter(|oid| Some(*oid) != outbox)) {
            progress.compare(oid, lost.loss.reason());
        }
    }
    Ok(())
}

/// Where the server's history leaves the timeline `old`; 0 if it never had it. `None` if it continues or is unknown.
fn end_of_timeline(replication: &mut Connection, old: u32, current: u32) -> Result<Option<u64>, CaptureError> {
    if old == 0 || old == current {
        return Ok(None);
    }
    if current < old {
        return Ok(Some(0));
    }

    match replication.query(&format!("TIMELINE_HISTORY {current}")) {
        Ok(file) => Ok(Some(switch_point(&file.text(0, 1).unwrap_or_default(), old).unwrap_or_default())),
        Err(error) if error.is(UNDEFINED_FILE) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Each line of a history file has a timeline, the position of its end, and a comment.
fn switch_point(file: &str, timeline: u32) -> Option<u64> {
    file.lines().find_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        fields.next().filter(|first| first.parse() == Ok(timeline))?;
        parse_lsn(fields.next()?).ok()
    })
}

/// Copied rows can include transactions that the stream has not reached. All of them are before the result.
fn copied_upto(progress: &PostgresProgress) -> u64 {
    let pieces = progress.tables.values().filter_map(|table| table.phase.copy()).flat_map(|copy| &copy.pieces);
    pieces.filter_map(|piece| Some(piece.seen.as_ref()?.lsn)).max().unwrap_or_default()
}

/// The last transaction that the slot has before `lsn`. The slot is not advanced.
fn last_before(
    queries: &mut Connection,
    source: &DatabaseSource,
    history: &History,
    lsn: u64,
) -> Result<Option<Fingerprint>, CaptureError> {
    let names = Vec::from_iter(publication::names(source).iter().map(|name| quote_identifier(name))).join(",");
    // Decoding can include one record after the limit. The second byte of a message says whether it is transactional.
    let query = format!(
        "SELECT translate(encode(data, 'base64'), chr(10), '')
         FROM pg_logical_slot_peek_binary_changes({}, '{}', NULL, 'proto_version', '1', 'publication_names', {},
                                                  'messages', '{}') WITH ORDINALITY
         WHERE substr(data, 1, 1) = 'C' OR substr(data, 1, 2) = decode('4d00', 'hex')
         ORDER BY ordinality DESC LIMIT 2",
        literal(&source.slot),
        format_lsn(lsn),
        literal(&names),
        history.has_messages || source.outbox_messages.is_some()
    );

    queries.accept_unchecked_text(true)?;
    let rows = slot::once_free(|| queries.rows(&query)).map_err(ServerError::of_decoding)?;
    queries.accept_unchecked_text(false)?;

    let mut parser = LogicalReplicationParser::with_protocol_version(1);
    for encoded in rows.into_iter().flatten().flatten() {
        let data = BASE64_STANDARD.decode(encoded).map_err(|error| CaptureError::new(error.to_string()))?;
        let message = parser.parse_wal_message_bytes(data.into()).map_err(from_library)?.message;
        if let Some((found, _)) = Fingerprint::of(&message).filter(|(found, _)| found.lsn < lsn) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

fn outbox_oid(queries: &mut Connection, source: &DatabaseSource) -> Result<Option<u32>, CaptureError> {
    let Some(outbox) = &source.outbox else { return Ok(None) };
    let name = format!("{}.{}", quote_identifier(&outbox.table.schema), quote_identifier(&outbox.table.table));
    Ok(queries.value(&format!("SELECT to_regclass({})::oid", literal(&name)))?.and_then(|oid| oid.parse().ok()))
}

#[cfg(test)]
mod tests;
