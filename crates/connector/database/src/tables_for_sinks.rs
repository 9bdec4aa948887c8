//! Creates SQL tables for the tables that appear in a captured database, if a sink needs them.
//!
//! A source normally writes a new table only to its topic, because a SQL table takes a name and disk space. But a sink
//! `FROM SOURCE` must send all tables, and reads them from SQL tables. The source creates these, because it learns of a
//! new table first. It also records which of them the sink's options refer to, so that the options survive a rename.
//!
//! A stopped table gets none, because the sink would wait for it. The sink reports each table that has no SQL table.
//!
//! A *definition* is an object of Daybook's SQL catalog, such as a table, a source or a sink, stored in the log as the
//! text of its statement. `ChangeDefinitions` is refused if a definition in its `expected` has changed meanwhile. The
//! `first_name` of a source or a sink is its name before any rename. A table is *stopped* while a problem keeps the
//! source from reading it.

use std::collections::BTreeSet;

use daybook_command::{AlterDefinition, ChangeDefinitions, CreateDefinition, DefinitionChange};
use daybook_connector_api::source::{CaptureError, SourceContext, ensure_table_topic, register_tables};
use daybook_connector_statements::sink::SinkInput;
use daybook_connector_statements::source::{CapturedTable, DatabaseSource, OwnSinks, TableName, UpstreamTable};
use daybook_handle::{DefinitionKind, ShardClient};
use daybook_sql_catalog::{CatalogReader, SqlCatalog};
use daybook_table::TableDefinition;
use daybook_text::{PUBLIC, SYSTEM_SCHEMAS, quoted, stored_name};
use tracing::info;

/// The sinks of the cluster in which a source runs. The source does not capture the tables that they create.
pub fn own_sinks(context: &SourceContext) -> OwnSinks {
    let definitions = CatalogReader::new(context.shard().clone().into()).current();
    let names = definitions.sinks().map(|sink| sink.first_name().to_owned()).collect();
    OwnSinks { cluster: context.shard().timelines().first, names }
}

/// *Binds* the options of sinks to the tables that have appeared since: it stores in each sink's definition which
/// topics and columns the names in its options mean, so that they keep their meaning after a rename.
pub(crate) async fn bind_options(
    context: &SourceContext,
    source: &DatabaseSource,
    definitions: &SqlCatalog,
) -> Result<(), CaptureError> {
    for item in definitions.of_kind(DefinitionKind::Sink) {
        let Ok(sink) = item.sink() else { continue };
        if sink.excluded_tables.is_empty() && sink.partition_columns().next().is_none() {
            continue;
        }
        let bound = match &sink.input {
            SinkInput::Source(name) if *name == source.name => {
                // If an excluded table is replaced, its topic stays with the name, and its rows get another topic.
                let mut extended = sink.clone();
                for (topic, other) in source.related_topics() {
                    if let Some(exclusion) = sink.bound.excluded.get(&topic) {
                        extended.bound.excluded.entry(other).or_insert_with(|| exclusion.clone());
                    }
                }
                definitions.with_bound_options(&extended, &context.status.borrow().tables)
            }
            SinkInput::Schema(_) => definitions.with_bound_options(sink, &[]),
            _ => continue,
        };
        if bound == *sink {
            continue;
        }

        let text = item.text_with(&bound.text(), &sink.scope);
        let alter = AlterDefinition { kind: item.kind, name: item.name.clone(), text, uses: item.uses.clone() };
        let changes = vec![DefinitionChange::Alter(alter)];
        let expected = vec![(item.name.clone(), item.altered)];
        // If a statement has changed the sink meanwhile, it has also bound the options.
        let _ = context.shard().propose(ChangeDefinitions { expected, changes }).await?;
    }
    Ok(())
}

/// The tables that a sink includes, and that no SQL table follows.
pub(crate) fn wanted(
    context: &SourceContext,
    source: &DatabaseSource,
    definitions: &SqlCatalog,
) -> BTreeSet<TableName> {
    let sinks = Vec::from_iter(definitions.users(&source.name).filter_map(|user| user.sink().ok()));
    if sinks.is_empty() {
        return BTreeSet::new();
    }

    let followed = BTreeSet::from_iter(tables_of(source, definitions).map(|table| &table.upstream));
    let is_included = |name: &TableName| sinks.iter().any(|sink| !sink.excludes(&name.schema, &name.table));
    let status = context.status.borrow();
    let running = status.tables.iter().filter(|table| table.stop.is_none()).map(|table| &table.name);
    running.filter(|name| !followed.contains(name) && !source.is_outbox(name) && is_included(name)).cloned().collect()
}

/// Creates the SQL table of `upstream` for the owner of the source. Does nothing if its name is taken or reserved.
pub(crate) async fn create(
    context: &SourceContext,
    source: &DatabaseSource,
    definitions: &SqlCatalog,
    upstream: &UpstreamTable,
) -> Result<(), CaptureError> {
    let TableName { schema, table } = &upstream.name;
    let name = stored_name(Some(schema), table);
    let is_renamed = tables_of(source, definitions).any(|known| known.topic == upstream.topic);
    let Some(of_source) = definitions.get(&source.name) else { return Ok(()) };
    if is_renamed || definitions.get(&name).is_some() || !is_ordinary(&upstream.name) {
        return Ok(());
    }

    let topic = match ensure_table_topic(context.shard(), source, &upstream.topic, upstream.has_key()).await {
        // The writer meets the same error, and stops the table.
        Err(error) if error.concerns_table => return Ok(()),
        topic => topic?,
    };
    register_tables(context.shard(), source, std::slice::from_ref(upstream)).await?;
    let history = ShardClient::from(context.shard().clone()).schema_history(topic.id);
    let mut captured = CapturedTable::new(source.first_name(), upstream, &history, &[])?;
    captured.format = source.format;
    captured.subject.clone_from(&topic.settings.value_schema.subject);
    let text = captured.text(&name);
    if TableDefinition::parse(&text).is_err() {
        return Ok(());
    }

    let mut changes = Vec::new();
    let mut add = |kind, name: String, text| {
        changes.push(DefinitionChange::Create(CreateDefinition { kind, name: name.clone(), text, uses: vec![] }));
        if of_source.owner.is_some() {
            changes.push(DefinitionChange::SetOwner { name, owner: of_source.owner.clone(), must_exist: false });
        }
    };
    if schema != PUBLIC && !definitions.has_schema(schema) {
        let prefix = format!("{schema}.");
        if definitions.members(&prefix).next().is_some() {
            return Ok(());
        }
        add(DefinitionKind::Schema, prefix, format!("CREATE SCHEMA {}", quoted(schema)));
    }
    add(DefinitionKind::Table, name.clone(), text);

    let expected = vec![(source.name.clone(), of_source.altered)];
    if context.shard().propose(ChangeDefinitions { expected, changes }).await?.is_ok() {
        info!(source = source.name, table = name, "created a table for a sink of the source");
    }
    Ok(())
}

fn tables_of<'d>(source: &DatabaseSource, definitions: &'d SqlCatalog) -> impl Iterator<Item = &'d CapturedTable> {
    definitions.all().filter_map(|item| item.captured()).filter(|table| table.source == source.first_name())
}

/// Whether a SQL table can have this name. The system's names are reserved, and so are periods and parentheses, which
/// mark the stored names of other kinds of definitions.
pub(crate) fn is_ordinary(TableName { schema, table }: &TableName) -> bool {
    let is_reserved = |part: &str| part.contains(['.', '(']) || part.starts_with("pg_");
    let is_system_schema = schema.starts_with("daybook_") || SYSTEM_SCHEMAS.contains(&schema.as_str());
    !is_reserved(schema) && !is_reserved(table) && !is_system_schema
}
