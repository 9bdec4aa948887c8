//! The system tables `daybook.views` (the state, lag and size of each view), `daybook.indexes`, and `daybook.errors`
//! (the input that a view could not process).
//!
//! The rows come from the status of the running views. Sizes and error messages can reveal rows, so they are omitted
//! for a user who may not read all inputs.
//!
//! A table *rejects* a record that does not fit its columns. A *failing row* is one for which the query of a view
//! raises an error. A view is *stalled* if it cannot continue, *stopped* while its owner lacks a right on an input, and
//! *elsewhere* if only other members keep it. It is *rebuildable* while the log still has all its input.
//!
//! `names` (`plan/names.rs`) has the user's rights and the catalog, and `unchecked()` copies it without the checks of a
//! query, so each function here applies `privileges.sees` itself. `is_restricted` means that row policies hide rows
//! from the user. `with_slow_columns` fills its columns only if the query uses them. A *scheduled* view has the option
//! `refresh`, and runs its whole query periodically. `count(None)`, `rounded(None)` and `moment(-1)` are NULL.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_distance::ReaderKind;
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, REFRESH_OPTION, RefreshStatus};
use daybook_view::{FailingRow, RejectedRecord, ViewHandle, ViewState, ViewStatus};

use super::distances::{count, rounded, sample};
use super::system_table::{Row, SystemTable, bigint, boolean, float, integer, moment, number, text, texts, time};
use super::view_operators::{processor_columns, sees_figures};
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::is_restricted;
use crate::context::engine_context::EngineContext;
use crate::plan::names::SessionNames;
use crate::scan::scan_error::snapshot_error;

const LAG_COLUMNS: Range<usize> = 5..7;
/// The columns of `daybook.views` from `rows` to `failing_rows`.
const RESULT_COLUMNS: Range<usize> = 7..13;
const INDEX_BYTES_COLUMN: usize = 6;

pub(super) fn views(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("name"),
        text("state"),
        text("reason"),
        bigint("lsn"),
        bigint("oldest_lsn"),
        bigint("lag_records"),
        float("lag_seconds"),
        bigint("rows"),
        bigint("state_bytes"),
        bigint("memory_bytes"),
        float("backfill_progress"),
        bigint("rejected"),
        bigint("failing_rows"),
        bigint("checkpoint_lsn"),
        time("checkpoint_at"),
        text("topic"),
        boolean("rebuildable"),
        text("owner"),
        text("refresh"),
        time("refreshed_at"),
        float("cpu_seconds"),
        float("cpu_share"),
    ];
    let privileges = names.privileges.clone();
    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let definitions = names.listed_definitions();
        let views = definitions.all().filter(|view| view.shown_kind() == DefinitionKind::MaterializedView);
        let views = views.filter(|view| names.privileges.sees(view));
        let with_owner = |view: &Arc<CatalogItem>| {
            let refreshes = view.is_scheduled().then(|| RefreshStatus::of(view, &names.shared.shard));
            let mut row = match &refreshes {
                Some(refreshes) => scheduled_row(&names, view, refreshes),
                None => row(&names, &view.name),
            };
            if let Some(reason) = names.privileges.stop_reason(view, &definitions) {
                show_stopped(&mut row, reason);
            }

            let interval = view.view().ok().and_then(|view| view.options.get(REFRESH_OPTION).cloned());
            let refreshed_ms = refreshes.and_then(|status| status.refreshed).map_or(-1, |(_, time)| time.0);
            row.extend([ScalarValue::Utf8(view.owner.clone()), ScalarValue::Utf8(interval), moment(refreshed_ms)]);

            // The refreshes of a scheduled view are statements, and their time is not measured here.
            let running = names.shared.views.view(&view.name).filter(|running| !running.is_elsewhere());
            let running = running.filter(|_| sees_figures(&names.privileges, view, &definitions));
            row.extend(processor_columns(running.map(|running| running.processor_use())));
            row
        };
        Ok(views.map(with_owner).collect())
    })
    .with_slow_columns(LAG_COLUMNS, move |rows, _| add_lag(&privileges, rows))
}

fn add_lag(privileges: &Privileges, rows: &mut [Row]) -> Result<(), SqlError> {
    let sample = sample(&privileges.shared)?;
    let definitions = privileges.shared.definitions();
    let is_hidden = |name: &str| definitions.get(name).is_some_and(|view| is_restricted(&privileges.identity, view));
    let views = sample.readers.iter().filter(|reader| reader.kind == ReaderKind::View && !is_hidden(&reader.name));
    let distances: HashMap<_, _> = views.map(|view| (view.name.as_str(), view.distance)).collect();

    for row in rows {
        if let Some(distance) = row[0].try_as_str().flatten().and_then(|name| distances.get(name).copied()) {
            row[LAG_COLUMNS].clone_from_slice(&[count(distance.lag_records), rounded(distance.lag_seconds)]);
        }
    }
    Ok(())
}

fn row(names: &SessionNames, name: &str) -> Row {
    let view = names.shared.views.view(name);
    let Some(view) = view.clone().filter(|view| !view.is_elsewhere()) else {
        let mut row =
            vec![texts(name), texts(if view.is_some() { "elsewhere" } else { "starting" }), ScalarValue::Utf8(None)];
        row.extend([(); 3].map(|()| ScalarValue::Int64(None)));
        row.push(ScalarValue::Float64(None));
        row.extend([(); 3].map(|()| ScalarValue::Int64(None)));
        row.push(ScalarValue::Float64(None));
        row.extend([(); 3].map(|()| ScalarValue::Int64(None)));
        let is_rebuildable = view.as_ref().and_then(|_| names.shared.views.is_rebuildable(name));
        row.extend([
            moment(-1),
            ScalarValue::Utf8(view.and_then(|view| view.status().topic)),
            ScalarValue::Boolean(is_rebuildable),
        ]);
        return row;
    };

    // The sizes would count the rows that a policy hides, and a failing row can be one of them.
    let is_hidden = names.definitions.get(name).is_some_and(|view| is_restricted(&names.privileges.identity, view));
    let mut status = view.status();
    if is_hidden {
        status.failure = None;
    }

    let (state, progress, reason) = shown_state(&status);
    let reason = reason.filter(|_| names.sees_stall_reason(&view));
    let size = |value: ScalarValue| if is_hidden { ScalarValue::Int64(None) } else { value };
    vec![
        texts(name),
        texts(state),
        ScalarValue::Utf8(reason),
        number(status.lsn.0),
        number(status.oldest.0),
        count(None),
        rounded(None),
        size(number(status.rows)),
        size(number(status.state_bytes)),
        size(number(status.memory_bytes)),
        ScalarValue::Float64(progress),
        size(number(status.rejected)),
        size(number(view.failing_count())),
        status.checkpoint.map_or(ScalarValue::Int64(None), |(lsn, _)| number(lsn.0)),
        moment(status.checkpoint.map_or(-1, |(_, time)| time.0)),
        ScalarValue::Utf8(status.topic.clone()),
        ScalarValue::Boolean(names.shared.views.is_rebuildable(name)),
    ]
}

/// The same columns for a view that is computed on a schedule. Its `lsn` and its lag are those of the last refresh.
fn scheduled_row(names: &SessionNames, view: &CatalogItem, refreshes: &RefreshStatus) -> Row {
    let stored = names.shared.views.table_rows(view).filter(|rows| !rows.is_elsewhere()).map(|rows| rows.status());
    let is_stalled = stored.as_ref().is_some_and(|status| matches!(status.state, ViewState::Stalled { .. }));
    let (state, reason) = match (&refreshes.failure, refreshes.refreshed) {
        _ if is_stalled => ("stalled", Some("its rows do not advance; REFRESH MATERIALIZED VIEW shows why".to_owned())),
        (Some(sqlstate), _) => {
            let cause = format!("its last refresh has failed with SQLSTATE {sqlstate}");
            ("stale", Some(format!("{cause}; REFRESH MATERIALIZED VIEW shows the error")))
        }
        (None, Some(_)) => ("live", None),
        (None, None) => ("starting", None),
    };

    let now_ms = names.shared.shard.record_time().0;
    let age = refreshes.refreshed.map(|(_, time)| now_ms.saturating_sub(time.0).max(0) as f64 / 1000.0);
    let sizes = stored.as_ref().filter(|_| !is_restricted(&names.privileges.identity, view));
    let unknown = || ScalarValue::Int64(None);
    vec![
        texts(&view.name),
        texts(state),
        ScalarValue::Utf8(reason),
        refreshes.refreshed.map_or_else(unknown, |(lsn, _)| number(lsn.0)),
        stored.as_ref().map_or_else(unknown, |status| number(status.oldest.0)),
        unknown(),
        rounded(age),
        sizes.map_or_else(unknown, |status| number(status.rows)),
        sizes.map_or_else(unknown, |status| number(status.state_bytes)),
        sizes.map_or_else(unknown, |status| number(status.memory_bytes)),
        ScalarValue::Float64(None),
        unknown(),
        unknown(),
        unknown(),
        moment(-1),
        ScalarValue::Utf8(view.own_topic().map(str::to_owned)),
        ScalarValue::Boolean(None),
    ]
}

/// The state of a view or a table, the part of its input that it has read, and why it fails. The reason can quote values.
pub(super) fn shown_state(status: &ViewStatus) -> (&'static str, Option<f64>, Option<String>) {
    match &status.state {
        ViewState::Live | ViewState::Opening if status.awaits_source => {
            ("catching up", None, Some("its source has not delivered the values of a changed column yet".to_owned()))
        }
        ViewState::Opening => ("opening", Some(0.0), None),
        ViewState::Backfilling { done, of } => ("backfilling", Some(share(*done, *of)), None),
        ViewState::Copying { .. } => ("copying", None, None),
        ViewState::CatchingUp { done, of } => ("catching up", Some(share(*done, *of)), None),
        ViewState::Live if status.failure.is_some() => ("failing", Some(1.0), status.failure.clone()),
        ViewState::Live if status.changelog_failure.is_some() => {
            let reason = |cause: &String| format!("its changelog topic can't be written: {cause}");
            ("stalled", Some(1.0), status.changelog_failure.as_ref().map(reason))
        }
        ViewState::Live => ("live", Some(1.0), None),
        ViewState::Stalled { reason } => ("stalled", None, Some(reason.clone())),
        ViewState::Elsewhere => ("elsewhere", None, None),
        ViewState::Closed => ("closed", None, None),
        ViewState::Dropped => ("dropped", None, None),
    }
}

/// The view is still maintained, so its figures would reveal records that its owner may not read.
fn show_stopped(row: &mut Row, reason: String) {
    row[1..3].clone_from_slice(&[texts("stopped"), texts(reason)]);
    for figure in &mut row[RESULT_COLUMNS] {
        *figure = ScalarValue::try_from(&figure.data_type()).unwrap_or(ScalarValue::Null);
    }
}

fn share(done: u64, of: u64) -> f64 {
    if of == 0 { 1.0 } else { (done as f64 / of as f64).min(1.0) }
}

pub(super) fn indexes(names: &SessionNames) -> SystemTable {
    let mut fields = vec![text("name"), text("view"), text("columns"), boolean("ready"), text("comment")];
    fields.extend([boolean("is_unique"), bigint("bytes"), text("error")]);
    fields.push(Field::new("coverage", DataType::Float64, true));

    let of_sizes = names.unchecked();
    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let mut rows = Vec::new();
        for view in names.shared.definitions().all().filter(|view| names.privileges.sees(view)) {
            for (name, index) in view.indexes() {
                let error = daybook_view::index_error(view, &index);
                let stored = stored_rows(&names.shared, view).filter(|_| error.is_none());
                let coverage = stored.map_or(0.0, |stored| stored.index_status(&index.parts).coverage);
                let is_ready = coverage == 1.0;
                let comment =
                    daybook_sql_catalog::Commented::Index(names.definitions.split_name(&name).1).comment_in(view);
                let comment = ScalarValue::Utf8(comment.map(str::to_owned));

                let mut row = vec![texts(name), texts(&view.name), texts(index.list()), is_ready.into(), comment];
                row.extend([index.is_unique().into(), count(None), ScalarValue::Utf8(error), coverage.into()]);
                rows.push(row);
            }
        }
        Ok(rows)
    })
    .with_slow_columns(INDEX_BYTES_COLUMN..INDEX_BYTES_COLUMN + 1, move |rows, _| {
        for row in rows {
            row[INDEX_BYTES_COLUMN] = count(index_bytes(&of_sizes, row));
        }
        Ok(())
    })
}

/// The size reveals the number of rows, so it is hidden like that number.
fn index_bytes(names: &SessionNames, row: &Row) -> Option<u64> {
    let privileges = &names.privileges;
    let definitions = names.shared.definitions();
    let relation = definitions.get(row[1].try_as_str()??).filter(|relation| privileges.sees(relation))?;
    if is_restricted(&privileges.identity, relation) || privileges.stop_reason(relation, &definitions).is_some() {
        return None;
    }

    let index = relation.indexes().remove(row[0].try_as_str()??).filter(|index| index.dropped_column.is_none())?;
    let stored = stored_rows(&names.shared, relation)?;
    stored.index_bytes(&index.parts).or_else(|| stored.index_status(&index.parts).cache_bytes)
}

fn stored_rows(shared: &EngineContext, relation: &CatalogItem) -> Option<ViewHandle> {
    shared.views.table(relation).map(|table| table.rows).or_else(|| shared.views.view(&relation.name))
}

/// The most recent records that each view rejected because they did not match their table, and its failing rows.
pub(super) fn errors(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("view"),
        text("relation"),
        text("topic"),
        integer("partition"),
        bigint("offset"),
        time("time"),
        text("reason"),
        Field::new("value", DataType::Binary, true),
    ];
    let names = names.unchecked();
    SystemTable::new(fields, move || {
        let SessionNames { shared, privileges, .. } = &names;
        let definitions = shared.definitions();
        let mut rows = Vec::new();
        for definition in definitions.of_kind(DefinitionKind::MaterializedView).filter(|view| privileges.sees(view)) {
            let Some(view) = shared.views.view(&definition.name) else { continue };
            rows.extend(
                view.rejected()
                    .iter()
                    .filter(|record| privileges.reads_rejections(record.partition))
                    .map(|record| [vec![texts(&definition.name)], error_row(shared, &record.table, record)].concat()),
            );

            // A failing row can have values from any input.
            if view.failing_count() > 0 && names.sees_stall_reason(&view) {
                let failing = view.failing_rows().map_err(|error| snapshot_error(&error))?;
                rows.extend(failing.into_iter().map(|row| failing_row(shared, &definition.name, row)));
            }
        }
        Ok(rows)
    })
}

fn failing_row(shared: &EngineContext, view: &str, row: FailingRow) -> Row {
    let catalog = shared.shard.catalog();
    let record = row.record.as_ref();
    let topic = record.and_then(|record| catalog.topic_by_id(record.partition.topic));
    vec![
        texts(view),
        ScalarValue::Utf8(record.map(|record| record.table.clone())),
        ScalarValue::Utf8(topic.map(|topic| topic.name.to_string())),
        ScalarValue::Int32(record.map(|record| record.partition.index.0)),
        ScalarValue::Int64(record.map(|record| record.offset.0)),
        moment(record.map_or(-1, |record| record.time.0)),
        texts(row.reason),
        ScalarValue::Binary(Some(row.values.into_bytes())),
    ]
}

pub(super) fn error_row(shared: &EngineContext, table: &str, record: &RejectedRecord) -> Row {
    let topic = shared.shard.catalog().topic_by_id(record.partition.topic).map(|topic| topic.name.as_str().to_owned());
    vec![
        texts(table),
        ScalarValue::Utf8(topic),
        ScalarValue::Int32(Some(record.partition.index.0)),
        number(record.offset.0),
        moment(record.time.0),
        texts(record.reason.clone()),
        ScalarValue::Binary(record.value.as_ref().map(|value| value.to_vec())),
    ]
}
