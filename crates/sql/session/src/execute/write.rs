//! Runs the statements that write rows, and repeats them after conflicts (`docs/reference/sql/writing.md`).
//!
//! A table is the records of a topic, and Kafka producers can write to that topic at any time. So SQL takes no locks. A
//! transaction reads at one position of the log, its *snapshot*, and collects its records in the session. The commit
//! proposes them in one entry. It fails with a serialization error if a conflicting change was committed after the
//! snapshot. Without `BEGIN`, the transaction is *implicit*, and ends with the request.
//!
//! A statement passes through these modules:
//!
//! 1. `target` finds the table and checks the rights. `plan` turns the expressions into ordinary queries.
//! 2. `rows` runs these queries. It checks each batch (`policies`, `constraints`, `unique`, `on_conflict`), and adds
//!    its records to the transaction (`buffer`).
//! 3. `commit` and `commit_rows` propose the records.
//!
//! If the statement is the first of an implicit transaction, the client has seen nothing of a failed attempt. So
//! [`execute_write`] runs it again after a random pause. For example, two sessions run `UPDATE t SET n = n + 1` while
//! `n` is 5. Both compute 6. The second commit fails, and that statement runs again and writes 7.
//!
//! A long statement could lose to short ones every time. After it has lost [`LOST_TIME_MAX`] of work, it *reserves* its
//! tables: other SQL transactions then wait with their commits until it has ended.
//!
//! `ALTER TABLE`, `CREATE TABLE … AS` and the refresh of a scheduled view also run here, because they read or write
//! rows.

mod add_primary_key;
mod alter_table;
mod append_only;
mod begin;
mod buffer;
mod change_keyless_rows;
mod column_default;
mod column_type;
pub(crate) mod commit;
pub(crate) mod commit_rows;
pub(crate) mod constraints;
pub(crate) mod copy_in;
pub(crate) mod create_table;
pub(crate) mod describe;
mod drop_column;
mod existing_rows;
mod like;
pub(crate) mod lock_rows;
mod merge;
mod on_conflict;
mod plan;
mod policies;
mod policy_plan;
pub(crate) mod reads;
mod refresh;
mod returning;
mod rows;
pub(crate) mod run;
mod skip_records;
mod table_change;
mod target;
mod unique;
pub(crate) mod unique_claims;
mod unique_index;

use std::time::{Duration, Instant};

use datafusion::scalar::ScalarValue;
use daybook_auth::Privilege;
use daybook_command::DefinitionId;
use daybook_query::{CreateView, SqlError};
use daybook_sql_catalog::SqlCatalog;
use daybook_statement::write::{Modification, TableName, Truncate, Write, WriteAction};
use daybook_statement::{NewTable, TableAction};
use daybook_table::write::Reservation;
use daybook_text::{is_temporary, sqlstate};

use self::alter_table::{alter_table, restart_all};
use self::begin::{begin_write, write_snapshot};
use self::buffer::with_writes;
use self::change_keyless_rows::{refuse_truncate_of_read_topic, refuse_unseen_truncate};
use self::commit_rows::own_topic;
use self::create_table::create_table_and_topic;
use self::merge::execute_merge;
use self::policies::refuse_restricted_truncate;
use self::reads::begin_reads;
use self::refresh::create::create_scheduled_view;
use self::refresh::refresh_view;
use self::returning::commit_before_answer;
use self::rows::write_rows;
use self::target::{require_on_table, target_table};
use super::pending::change_definition;
use crate::context::define_error::{propose, refusal};
use crate::execute::answer::{Answer, done};
use crate::execute::open_transaction::Transaction;
use crate::execute::open_transaction::definition_change::Change;
use crate::execute::session_state::SessionState;
use crate::execute::transaction::lifecycle::{begin_implicit, discard_work, refuse_serializable};

/// The longest pause before a statement runs again after a conflict.
const BACKOFF_MS_MAX: u64 = 32;
/// A statement has time for this many attempts, however long each one takes.
const ATTEMPTS_MIN: u32 = 4;
/// A statement that has lost this much work to conflicts reserves its tables.
const LOST_TIME_MAX: Duration = Duration::from_millis(250);
/// A reservation does not stop Kafka producers. If these cause the conflicts, it would only delay other sessions.
const RESERVATIONS_MAX: u32 = 2;

/// The attempts of one statement so far.
#[derive(Default)]
struct Attempts {
    /// The time that counts against `daybook.wait_ms`.
    counted: Duration,
    /// The time without commits and pauses.
    computing: Duration,
    reservations: u32,
}

#[derive(Clone, Copy)]
pub(crate) enum Work<'a> {
    Rows(&'a Write, &'a [ScalarValue]),
    /// A `MERGE`, with one write for each of its `WHEN` clauses.
    Merge(&'a [Write], &'a [ScalarValue]),
    Truncate(&'a Truncate),
    /// The name of the table, and the actions of `ALTER TABLE`.
    AlterTable(&'a str, &'a [TableAction]),
    /// The text of a `CREATE TABLE` statement, and its parsed form.
    CreateTable(&'a str, &'a NewTable),
    /// A materialized view with the option `refresh`.
    CreateView(&'a CreateView),
    Refresh {
        view: DefinitionId,
        writes_all_rows: bool,
    },
}

/// A statement that is a transaction by itself runs again after a conflict, because the client has seen none of it.
pub(crate) async fn execute_write(session: &mut SessionState, work: Work<'_>) -> Result<Answer, SqlError> {
    let Transaction { has_added, has_changed, snapshot, modes, .. } = &session.transaction;
    // `has_added` and `has_changed` say that an earlier statement of the request has had an effect, and `snapshot` that
    // one has read. A new attempt discards the transaction, and could repeat neither.
    let is_first = !session.transaction.is_in_block() && !has_added && !has_changed && snapshot.is_none();
    let modes = *modes;

    let mut attempts = Attempts::default();
    let mut backoff_ms = 1;
    loop {
        let started = Instant::now();
        let written = write_once(session, work).await;
        attempts.computing += started.elapsed();
        // `is_pipelined` means that more statements of the request can follow, so the transaction must stay open.
        let result = match written {
            Ok(answer) if !session.request.is_pipelined => commit_before_answer(session, answer).await,
            other => other,
        };

        // A long attempt, or one that has waited for a reservation, must leave time for further ones.
        let wait = session.settings.wait();
        attempts.counted += started.elapsed().min(wait / ATTEMPTS_MIN);
        match result {
            Err(error) if is_first && error.sqlstate == sqlstate::SERIALIZATION_FAILURE && attempts.counted < wait => {}
            result => return result,
        }

        discard_work(session);
        begin_implicit(&session.settings, &mut session.transaction, modes);
        let pause = Duration::from_millis(uuid::Uuid::new_v4().as_u64_pair().1 % backoff_ms);
        tokio::time::sleep(pause).await;
        attempts.counted += pause;
        backoff_ms = BACKOFF_MS_MAX.min(backoff_ms * 2);

        // If more statements can follow, the client would decide when the reservation ends.
        let may_reserve = attempts.reservations < RESERVATIONS_MAX && !session.request.is_pipelined;
        if may_reserve && attempts.computing >= LOST_TIME_MAX {
            attempts.reservations += 1;
            reserve_tables(session, work).await?;
        }
    }
}

/// Makes other SQL transactions wait with their changes of the tables of `work`, until this transaction has ended.
async fn reserve_tables(session: &mut SessionState, work: Work<'_>) -> Result<(), SqlError> {
    let mut topic_names = Vec::new();
    let names: &[TableName] = match work {
        Work::Rows(write, _) | Work::Merge([write, ..], _) => std::slice::from_ref(&write.table),
        Work::Truncate(truncate) => &truncate.tables[..],
        Work::Merge([], _) | Work::AlterTable(..) | Work::CreateTable(..) => return Ok(()),
        Work::CreateView(view) => {
            topic_names.extend(session.definitions().get(&view.name).and_then(own_topic));
            &[]
        }
        Work::Refresh { view, .. } => {
            let definitions = session.definitions();
            topic_names.extend(definitions.by_id(view).and_then(|view| own_topic(definitions.get(&view.name)?)));
            &[]
        }
    };
    for name in names {
        topic_names.push(target_table(session, name, None)?.definition.topic.clone());
    }

    let catalog = session.shared.shard.catalog();
    let topics = Vec::from_iter(topic_names.iter().filter_map(|name| Some(catalog.topic(name)?.id)));
    let shard = session.shared.shard.clone();
    let (reservation, lsn) = Reservation::take(&shard, topics).await.map_err(|error| propose(&error))?;
    session.transaction.reservation = Some(reservation);
    session.saw(lsn).await;
    Ok(())
}

async fn write_once(session: &mut SessionState, work: Work<'_>) -> Result<Answer, SqlError> {
    if !matches!(work, Work::AlterTable(..)) {
        refuse_serializable(&session.settings, &session.transaction)?;
    }
    begin_write(&session.shared, &session.settings, &mut session.transaction);
    begin_reads(&session.shared, &mut session.transaction);
    let before = session.definitions();
    Ok(match work {
        Work::Rows(write, parameters) => {
            let written = write_rows(session, write, parameters).await;
            written.map_err(|error| conflict_if_altered(session, &before, &write.table, error))?.into_answer()
        }
        Work::Merge(clauses, parameters) => {
            let merged = Box::pin(execute_merge(session, clauses, parameters)).await;
            merged.map_err(|error| conflict_if_altered(session, &before, &clauses[0].table, error))?
        }
        Work::Truncate(Truncate { tables, restarts_identity }) => {
            let answer = execute_truncate(session, tables).await?;
            if *restarts_identity {
                restart_all(session, tables).await?;
            }
            answer
        }
        Work::AlterTable(name, actions) => Box::pin(alter_table(session, name, actions)).await?,
        Work::CreateTable(text, table) => create_table_and_topic(session, text, table).await?,
        Work::CreateView(view) => Box::pin(create_scheduled_view(session, view)).await?,
        Work::Refresh { view, writes_all_rows } => Box::pin(refresh_view(session, view, writes_all_rows)).await?,
    })
}

/// The queries of a write name all columns of its table, and are planned after the write itself. If another session has
/// dropped or renamed a column in between, their `error` is therefore a conflict. A new attempt reports a real mistake.
fn conflict_if_altered(
    session: &SessionState,
    before: &SqlCatalog,
    (schema, name): &TableName,
    error: SqlError,
) -> SqlError {
    let name = session.search_path().resolve(schema.as_deref(), name);
    let altered = |definitions: &SqlCatalog| definitions.get(&name).map(|table| table.altered);
    if error.sqlstate != sqlstate::UNDEFINED_COLUMN || altered(before) == altered(&session.definitions()) {
        return error;
    }
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, format!("table \"{name}\" was altered while the statement began"))
        .with_hint("run the transaction again")
}

async fn execute_truncate(session: &mut SessionState, names: &[TableName]) -> Result<Answer, SqlError> {
    for name in names {
        let table = target_table(session, name, None)?;
        refuse_restricted_truncate(&session.privileges, &session.definitions(), &table)?;
        if is_temporary(&table.definition.name) {
            session.at.temporary.rows.lock().truncate(&table.definition.topic)?;
            continue;
        }
        // In a table with keys, `TRUNCATE` is a `DELETE` of all rows. In an append-only table, no record can remove a
        // row, so the commit trims the topic instead. That affects all tables of this topic.
        if table.definition.is_keyed() {
            let deletion = Write::new(name.clone(), WriteAction::Modify(Modification::default()));
            write_rows(session, &Write { is_truncate: true, ..deletion }, &[]).await?;
            continue;
        }

        require_on_table(session, Privilege::Truncate, &table.definition.name)?;
        if !session.transaction.is_implicit {
            write_snapshot(session).await?;
        }
        with_writes(&session.shared, &session.at, |writes| {
            writes.truncate(&table, session.transaction.snapshot.is_some())
        })?;

        let tables = tables_of_topic(&session.definitions(), &table.definition.topic);
        for name in &tables {
            refuse_unseen_truncate(&session.privileges, &session.definitions(), name)?;
        }
        refuse_truncate_of_read_topic(&session.privileges, &session.definitions(), &table.definition, &tables)?;
        for name in tables {
            change_definition(session, Change::Truncate { name }).await?.map_err(|error| refusal(&error))?;
        }
    }
    Ok(done("TRUNCATE TABLE"))
}

fn tables_of_topic(definitions: &SqlCatalog, topic: &str) -> Vec<String> {
    definitions.tables().filter(|table| table.topic == topic).map(|table| table.name.clone()).collect()
}
