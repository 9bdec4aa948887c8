//! `VERIFY SOURCE`: checks that the copies of captured tables have the same rows as their database. The comparison has
//! two parts.
//!
//! The source compares the database with the topic of each table. This member then compares that topic with the rows
//! that a scan of each SQL table returns. Each part reads both of its sides at one position, so load causes no differences.
//!
//! Both parts read the topic by the columns that the database has shown to the source, and not by the definition of the SQL
//! table. So a column that returns the values of another one is a difference.
//!
//! A *captured* table is a table of PostgreSQL or MySQL whose changes the source writes to a topic. With `REPAIR`, the
//! source *publishes* the differing rows to that topic, and a SQL table that differs from its topic is built again. A
//! `TableVersion` identifies the list of columns that the database had at the comparison.
//!
//! The source runs on the leader, and `control.verify` is polled until it has the result. `Patience` is the start and
//! the limit of a wait, and an `Obstacle` says what is still awaited (`wait.rs`). To *replay* a topic is to compute the
//! rows of a table from all its records. A *stored* table keeps its rows on disk, so it can have rows whose records
//! retention has removed since `stored_since()`. A rebuild would lose these, and is then refused.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::physical_plan::execute_stream;
use daybook_auth::Resource;
use daybook_command::DefinitionKind;
use daybook_connector_statements::sink::SinkDefinition;
use daybook_connector_statements::source::{
    Polled, RowDifference, SourceState, SourceTable, TableName, Verified, VerifiedTable, VerifyRequest,
};
use daybook_handle::ShardClient;
use daybook_query::{Named, SqlError, check_interruption, to_sql_error};
use daybook_sql_catalog::CatalogItem;
use daybook_table::range_checksums::{RangeChecksums, RowDifferences, Side};
use daybook_table::{ColumnOrigin, TableDefinition};
use daybook_text::sqlstate;
use daybook_types::TableVersion;
use futures::TryStreamExt;
use tokio::time::{Instant, sleep};

use super::lookup::{defined_source, refuse_mirror, source_control};
use super::wait::{Obstacle, Patience, RETRY_PAUSE, blocked_error, catch_up_source, require_in_queries};
use crate::authorize::privileges::Privileges;
use crate::context::read_at::ReadRules;
use crate::context::settings::Settings;
use crate::execute::answer::Answer;
use crate::execute::placement::refuse_absent_table;
use crate::execute::session_state::SessionState;
use crate::execute::source::results::{TableReport, verified};
use crate::read::interruptible_plan::interruptible;
use crate::scan::as_of_removed_records::last_loss;
use crate::scan::relations::TopicScan;

/// How often the rows of a table are read, if compaction or an erasure changes its topic meanwhile.
const ATTEMPTS_MAX: usize = 3;

/// Executes `VERIFY SOURCE`. If `tables` is empty, it verifies all tables of the source.
pub(super) async fn verify_source(
    session: &mut SessionState,
    name: &str,
    tables: &[TableName],
    repairs: bool,
) -> Result<Answer, SqlError> {
    session.transaction.refuse_in_transaction("VERIFY SOURCE")?;
    refuse_mirror(&session.shared, name, "VERIFY SOURCE")?;
    let action = if repairs { "repair_source" } else { "verify_source" };
    session.privileges.identity.audit_change(action, Resource::view(name), None);

    let id = uuid::Uuid::new_v4().as_u64_pair().1;
    let request = VerifyRequest { id, source: name.to_owned(), tables: tables.to_vec(), repairs };
    let compared = compare_topics(&session.privileges, &session.settings, &request).await?;
    session.saw(compared.lsn).await;
    require_in_queries(&session.shared, name, compared.lsn, Instant::now() + session.settings.wait()).await;

    let mut reports = Vec::new();
    for table in compared.tables {
        reports.push(report_table(session, table, repairs).await?);
    }
    verified(reports)
}

/// Fails if one of the tables of `sink` differs from its database, because the source does not get all its changes.
/// Only tables for which the source has a warning are compared.
pub(crate) async fn refuse_missed_changes(session: &mut SessionState, sink: &SinkDefinition) -> Result<(), SqlError> {
    let definitions = session.definitions();
    let mut captured = definitions.captured_inputs(&sink.name);
    captured.extend(definitions.tables_of_sink(sink).iter().flat_map(|table| definitions.captured_inputs(&table.name)));
    let topics = BTreeSet::from_iter(captured.iter().map(|table| &table.topic));
    let sources = BTreeSet::from_iter(captured.iter().filter_map(|table| Some(&definitions.source_of(table)?.name)));

    for source in sources {
        let control = source_control(&session.shared)?;
        let known = control.status(source).map(|status| status.differences).unwrap_or_default();
        let mut tables = control.tables(&defined_source(&session.shared, source)?.0).await?;
        tables.retain(|table| topics.contains(&table.topic));
        tables.retain(|table| table.warning.is_some() || known.iter().any(|(topic, _)| *topic == table.topic));
        if tables.is_empty() {
            continue;
        }

        let id = uuid::Uuid::new_v4().as_u64_pair().1;
        let tables = tables.into_iter().map(|table| table.name).collect();
        let request = VerifyRequest { id, source: source.clone(), tables, repairs: false };
        let is_equal = |table: &VerifiedTable| table.difference.as_ref().is_ok_and(|found| found.count() == 0);
        if !compare_topics(&session.privileges, &session.settings, &request).await?.tables.iter().all(is_equal) {
            let message = format!("a table of sink \"{}\" differs from its captured database", sink.name);
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                .with_detail("its source does not get all its changes, for example without a replica identity")
                .with_hint("run VERIFY SOURCE … REPAIR, and then repeat this statement"));
        }
    }
    Ok(())
}

/// Waits as long as the source works, and for `daybook.wait_ms` while it does not.
async fn compare_topics(
    privileges: &Privileges,
    settings: &Settings,
    request: &VerifyRequest,
) -> Result<Verified, SqlError> {
    let what = format!("source \"{}\" cannot be verified", request.source);
    let mut patience = Patience { since: Instant::now(), limit: settings.wait() };

    // This also finds new and altered tables.
    let is_needed = |table: &SourceTable| {
        !table.is_stopped() && (request.tables.is_empty() || request.tables.contains(&table.name))
    };
    let caught_up = catch_up_source(&privileges.shared, &request.source, patience, is_needed).await?;
    caught_up.map_err(|obstacle| blocked_error(privileges, &what, &obstacle, patience))?;

    let control = source_control(&privileges.shared)?;
    loop {
        let obstacle = match control.verify(request).await {
            Ok(Polled::Reached(verified)) => return Ok(verified),
            Ok(Polled::NotYet(SourceState::Copying | SourceState::Streaming)) => {
                patience.since = Instant::now();
                continue;
            }
            Ok(Polled::NotYet(state)) => Obstacle::Source(state),
            Err(error) if error.sqlstate == sqlstate::CANNOT_CONNECT_NOW => Obstacle::Leader(error),
            Err(error) => return Err(error),
        };
        if obstacle.needs_operator() || patience.since.elapsed() > patience.limit {
            return Err(blocked_error(privileges, &what, &obstacle, patience));
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Adds the differences of the SQL tables to those of their topic.
async fn report_table(
    session: &mut SessionState,
    table: VerifiedTable,
    repairs: bool,
) -> Result<TableReport, SqlError> {
    let mut report = TableReport { table: table.name.to_string(), ..TableReport::default() };
    let topic = match table.difference {
        Ok(topic) => topic,
        Err(problem) => return Ok(TableReport { problems: vec![problem], ..report }),
    };

    report.rows = Some(topic.rows);
    if let Some(cause) = topic.uncertainty.as_ref().filter(|_| !topic.is_published) {
        let problem = format!("the rows cannot be compared: {cause}. REPAIR writes all rows again.");
        return Ok(TableReport { problems: vec![problem], ..report });
    }

    report.is_compared = true;
    report.repaired = if topic.is_published { topic.count() } else { 0 };
    let missing = topic.missing;
    let different = topic.different;
    let extra = topic.extra;
    add(&mut report, RowDifferences { missing, different, extra, examples: topic.examples }, "");

    let definitions = session.definitions();
    let has_topic = |item: &&Arc<CatalogItem>| item.captured().is_some_and(|own| own.topic == table.topic);
    for item in Vec::from_iter(definitions.of_kind(DefinitionKind::Table).filter(has_topic).cloned()) {
        if let Err(error) = verify_rows(session, &item, topic.version, repairs, &mut report).await {
            check_interruption()?;
            report.problems.push(format!("table \"{}\": {}", item.name, error.message));
        }
    }
    Ok(report)
}

async fn verify_rows(
    session: &mut SessionState,
    item: &Arc<CatalogItem>,
    version: TableVersion,
    repairs: bool,
    report: &mut TableReport,
) -> Result<(), SqlError> {
    refuse_absent_table(&session.shared, item, "verify")?;
    let expected = as_in_database(&session.shared.shard, item.table()?, version)?;
    let found = compare_rows(session, item, &expected).await?;
    let count = found.count();
    let stored = session.shared.views.table(item);
    add(report, found, &format!(" in table \"{}\"", item.name));

    let Some(stored) = stored else { return Ok(()) };
    report.rejected = report.rejected.max(stored.counts().0.rejected);
    if count == 0 || !repairs {
        return Ok(());
    }

    let table = item.table()?;
    let topic = session.shared.shard.catalog().topic(&table.topic).map(|topic| topic.id);
    if topic.is_none_or(|topic| last_loss(table, &session.shared.shard.topic_history(topic)) > table.stored_since()) {
        let message = "its rows differ from its topic, which has lost records; drop the table and create it again";
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
    }

    stored.rebuild().await;
    report.repaired += count.saturating_sub(compare_rows(session, item, &expected).await?.count());
    Ok(())
}

/// `table` with each column read from the one that has its name in `version`. Fails if either has a further column.
fn as_in_database(
    shard: &ShardClient,
    table: &TableDefinition,
    version: TableVersion,
) -> Result<TableDefinition, SqlError> {
    let history = shard.catalog().topic(&table.topic).map(|topic| shard.schema_history(topic.id)).unwrap_or_default();
    let only_in = |place: &str, column: &str| {
        let message =
            format!("only {place} has the column \"{column}\"; if a migration is running, verify again after it");
        SqlError::new(sqlstate::UNDEFINED_COLUMN, message)
    };
    let in_database = history.columns(version).unwrap_or_default();
    if let Some(further) = in_database.iter().find(|column| table.column(&column.name).is_none()) {
        return Err(only_in("the database", &further.name));
    }

    let mut expected = table.clone();
    for column in &mut expected.columns {
        let id = history.id_in(version, &column.name).ok_or_else(|| only_in("Daybook", &column.name))?;
        column.origin = ColumnOrigin::Captured(id);
        column.missing_value = history.missing_value(id).map(str::to_owned);
    }
    Ok(expected)
}

/// Compares the rows of `item` with its topic, read as `table`. The first pass computes checksums for ranges of keys.
/// Only if some differ, a second pass compares the rows of those ranges.
async fn compare_rows(
    session: &mut SessionState,
    item: &Arc<CatalogItem>,
    table: &TableDefinition,
) -> Result<RowDifferences, SqlError> {
    let shard = session.shared.shard.clone();
    let removals = || {
        let topic = shard.catalog().topic(&table.topic).map(|topic| topic.id);
        topic.map(|topic| (shard.topic_history(topic), shard.erasures().last_of(topic)))
    };

    for _ in 0..ATTEMPTS_MAX {
        let first = read_both_sides(session, item, table, RangeChecksums::new(table.primary_key.clone())).await?;
        let Some(second) = first.next_pass() else { return Ok(RowDifferences::default()) };

        // Compaction or an erasure during the pass can make the replay differ from a correct table. So differences
        // count only if nothing was removed meanwhile.
        let before = removals();
        let found = read_both_sides(session, item, table, second).await?.differences();
        if found.count() == 0 || removals() == before {
            return Ok(found);
        }
    }
    let message = "records were removed from its topic during each comparison; try again";
    Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message))
}

/// Adds the rows that a query reads now, and those that the topic has at the same LSN.
async fn read_both_sides(
    session: &mut SessionState,
    item: &Arc<CatalogItem>,
    expected: &TableDefinition,
    mut checksums: RangeChecksums,
) -> Result<RangeChecksums, SqlError> {
    let Named::Table(provider) = session.names().defined(item)? else {
        return Err(SqlError::unknown_relation(&item.name));
    };
    let context = session.context();
    let cut = session.shared.shard.cut();
    session.at.set(
        cut.clone(),
        ReadRules { allows_partial_history: session.settings.partial_history(), ..ReadRules::default() },
    );

    // A value that does not fit its column becomes a placeholder, instead of failing the scan. The replay of the topic
    // has the same placeholders, and the report counts their rows as rejected.
    let provider = TopicScan::with_placeholders(provider);
    let scan = provider.scan(context.state(), None, &[], None).await.map_err(to_sql_error)?;
    let mut batches = execute_stream(interruptible(scan)?, context.task()).map_err(to_sql_error)?;
    while let Some(rows) = batches.try_next().await.map_err(to_sql_error)? {
        checksums.add(Side::Actual, &rows)?;
    }

    let views = session.shared.views.clone();
    let expected = expected.clone();
    let replay = move || -> Result<RangeChecksums, SqlError> {
        daybook_view::replay_table(&views, &expected, &cut, check_interruption, |rows| {
            checksums.add(Side::Expected, rows)
        })?;
        Ok(checksums)
    };
    let replayed = tokio::task::spawn_blocking(daybook_account::inherit(replay)).await;
    replayed.map_err(|error| SqlError::internal(error.to_string()))?
}

/// `location` follows each example.
fn add(report: &mut TableReport, found: RowDifferences, location: &str) {
    report.missing += found.missing;
    report.different += found.different;
    report.extra += found.extra;

    report.examples.extend(found.examples.into_iter().map(|(kind, key)| {
        let kind = match kind {
            RowDifference::Missing => "missing",
            RowDifference::Different => "different",
            RowDifference::Extra => "extra",
        };
        format!("{kind}: {key}{location}")
    }));
}
