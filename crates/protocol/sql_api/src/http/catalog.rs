//! The HTTP routes that list sources, sinks, tables and views, and the range of the log that can be queried.
//!
//! Each list is a query of the system tables in the client's own session. So it shows only what the client may see, and
//! hides secrets, without any checks of its own.

use std::collections::BTreeMap;

use axum::Extension;
use daybook_handle::{Cut, NearestCut, PastPosition, ShardClient};
use daybook_listen::route::{Client, Json, Page, Paging, Problem, blocking};
use daybook_types::{Lsn, TimestampMs};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::Api;
use super::query::SqlColumn;

/// A row of `daybook.sources` or `daybook.sinks`.
#[derive(Deserialize, Serialize, ToSchema)]
pub(super) struct Connector {
    name: String,
    /// Its CREATE statement.
    definition: Option<String>,
    #[serde(flatten)]
    other_columns: BTreeMap<String, Value>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct Relation {
    schema: String,
    name: String,
    kind: String,
    columns: Vec<SqlColumn>,
}

#[derive(Deserialize)]
struct ColumnRow {
    table_schema: String,
    table_name: String,
    table_type: String,
    column_name: String,
    data_type: String,
}

/// The oldest and the newest position of the log. Retention can shorten the range for a table or view.
#[derive(Serialize, ToSchema)]
pub(super) struct LogRange {
    first_lsn: u64,
    first_time_ms: i64,
    lsn: u64,
    time_ms: i64,
}

type Listed<T> = Result<Json<Page<T>>, Problem>;

pub(super) async fn sources(Extension(api): Extension<Api>, client: Client, paging: Paging) -> Listed<Connector> {
    connectors(api, client, paging, "source").await
}

pub(super) async fn sinks(Extension(api): Extension<Api>, client: Client, paging: Paging) -> Listed<Connector> {
    connectors(api, client, paging, "sink").await
}

async fn connectors(api: Api, client: Client, paging: Paging, kind: &str) -> Listed<Connector> {
    let statement = format!(
        "SELECT c.*, d.definition FROM daybook.{kind}s c \
         LEFT JOIN daybook.definitions d ON d.name = c.name AND d.kind = '{kind}' ORDER BY c.name"
    );
    let all: Vec<Connector> = api.rows(&client, statement).await?;
    Ok(Json(paging.page(all.into_iter().filter(|each| paging.matches(&each.name)), |each| each)))
}

pub(super) async fn relations(Extension(api): Extension<Api>, client: Client, paging: Paging) -> Listed<Relation> {
    let statement = "SELECT table_schema, table_name, table_type, column_name, data_type \
         FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name) \
         ORDER BY table_schema, table_name, ordinal_position";
    let all: Vec<ColumnRow> = api.rows(&client, statement.to_owned()).await?;

    let relations = all.chunk_by(|a, b| a.table_schema == b.table_schema && a.table_name == b.table_name);
    let column = |row: &ColumnRow| SqlColumn { name: row.column_name.clone(), r#type: row.data_type.clone() };
    Ok(Json(paging.page(relations.filter(|rows| paging.matches(&rows[0].table_name)), |rows| Relation {
        schema: rows[0].table_schema.clone(),
        name: rows[0].table_name.clone(),
        kind: rows[0].table_type.trim_start_matches("BASE ").to_lowercase(),
        columns: rows.iter().map(column).collect(),
    })))
}

pub(super) async fn history(Extension(api): Extension<Api>) -> Result<Json<LogRange>, Problem> {
    blocking(move || {
        let last = api.shard.cut_of(&[]);
        let first = first_cut(&api.shard, last.lsn).unwrap_or_else(|| last.clone());
        Json(LogRange { first_lsn: first.lsn.0, first_time_ms: first.time.0, lsn: last.lsn.0, time_ms: last.time.0 })
    })
    .await
}

/// Finds an early cut that has a time. A *cut* is the state of the data at one position of the log. The very first cuts
/// have no time, so this tries positions at doubling distances from the oldest one.
fn first_cut(shard: &ShardClient, last: Lsn) -> Option<Cut> {
    let NearestCut::BeforeHistory { oldest } = shard.nearest_cut(PastPosition::Time(TimestampMs(0))) else {
        return None;
    };

    let candidates = (0..u64::BITS).map(|bits| Lsn(oldest.0.saturating_add((1 << bits) - 1)));
    candidates.take_while(|lsn| *lsn < last).find_map(|lsn| match shard.nearest_cut(PastPosition::Lsn(lsn)) {
        NearestCut::Exact(cut) | NearestCut::Earlier(cut) if cut.time.0 > 0 => Some(cut),
        _ => None,
    })
}
