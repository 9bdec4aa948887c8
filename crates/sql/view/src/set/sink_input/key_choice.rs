//! Chooses the columns by which a sink identifies a row in its *target*, which is the system to which it sends the
//! rows.
//!
//! The option `key` decides if it is given. Otherwise a sink of upserts takes the key of its query (`natural_key`),
//! such as the columns of `GROUP BY`. Without one, the whole row is the key, except that a sink to a topic is refused.
//! A *changelog*, which is the sink behind the option `topic` of a view, accepts the whole row too. A sink that appends
//! needs no key, but its query must never retract a row.
//!
//! A sink looks up the current row of each changed key. If the relation is not stored by that key, it needs an index,
//! and `indexes_for_sinks` lists those.

use datafusion::arrow::datatypes::SchemaRef;
use daybook_connector_statements::sink::SinkDefinition;
use daybook_query::SqlError;
use daybook_sql_catalog::SqlCatalog;

use super::RowKeys;
use super::description::with_present_names;
use crate::plan::compiled::Shape;
use crate::relation::changelog::changelog_of;
use crate::relation::sink_relations::sinks_of;

/// The indexes through which the sinks and the changelog of the view `name` find the rows of a key.
pub(crate) fn indexes_for_sinks(name: &str, shape: &Shape, definitions: &SqlCatalog) -> Vec<Vec<usize>> {
    let changelog = definitions.get(name).and_then(|view| changelog_of(view));
    let sinks = sinks_of(name, definitions).map(|(_, sink)| sink.clone()).chain(changelog);
    let keys = sinks.filter_map(|sink| {
        let schema = with_present_names(&shape.schema, definitions.named_input(&sink));
        upsert_keys(&SinkDefinition { key: definitions.present_key(&sink), ..sink }, shape, &schema).ok()
    });
    keys.filter(|keys| !keys.include(shape.key.as_deref())).map(|keys| keys.columns().to_vec()).collect()
}

/// Fails unless the result only grows. `change_cause` says why a row could be retracted.
pub(super) fn append_keys(sink: &SinkDefinition, shape: &Shape) -> Result<RowKeys, SqlError> {
    if let Some(cause) = shape.change_cause().filter(|_| sink.appends_events()) {
        let message = format!("an event cannot be taken back, so its sink needs a result that only grows, but {cause}");
        let hint = "for a fold, read events('topic') with OVER (PARTITION BY stream ORDER BY version); for windows, \
                    lookups, outer joins and first rows, end the query with EMIT ON WINDOW CLOSE; for a timer, write \
                    time + INTERVAL '1 day' <= now(); for a decision that later events can cancel, set if_unchanged = 'true'";
        return Err(SqlError::unsupported(message).with_hint(hint));
    }
    if let Some(cause) = shape.change_cause() {
        let hint = "for windows, lookups, outer joins and first rows, end the query with EMIT ON WINDOW CLOSE; for a \
                    timer, write time + INTERVAL '1 day' <= now(); otherwise use upserts, or write a changelog topic and append FROM TOPIC";
        let message = format!("mode = 'append' needs a result that only grows, but {cause}");
        return Err(SqlError::unsupported(message).with_hint(hint));
    }
    RowKeys::named(&shape.schema, sink.key.as_deref().unwrap_or_default())
}

pub(super) fn upsert_keys(sink: &SinkDefinition, shape: &Shape, schema: &SchemaRef) -> Result<RowKeys, SqlError> {
    let keys = match (&sink.key, &shape.natural_key) {
        (Some(names), _) => RowKeys::named(schema, names),
        (None, Some(columns)) => RowKeys::new(schema, columns.clone()),
        (None, None) if sink.is_changelog() => RowKeys::new(schema, (0..schema.fields().len()).collect()),
        (None, None) if sink.written_topic().is_none() => return RowKeys::of_multiset(schema),
        (None, None) => Err(SqlError::invalid_parameter("no columns are known to identify a row of the sink")
            .with_hint("name them, as in key = 'shop, id'; or, if rows are only added, set mode = 'append'")),
    };
    keys.map(|keys| keys.for_changelog(sink.is_changelog()))
}
