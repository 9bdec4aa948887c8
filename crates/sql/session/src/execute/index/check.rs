//! Checks that a relation can have a new index, and chooses the name of that index.
//!
//! An index needs stored rows, so only a materialized view or a table with a key can have one. Other tables are read
//! from the records of their topic. A unique index also needs a table that only SQL writes, because the records of a
//! source or a sink are not checked against it.

use daybook_command::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, IndexDefinition, IndexKind, SqlCatalog};
use daybook_text::{is_temporary, sqlstate, stored_name};
use daybook_types::RulesVersion;
use daybook_view::changelog_of;

use crate::context::engine_context::EngineContext;
use crate::execute::index::{PARTS_MAX, label, refuse_placed_unique};
use crate::execute::pending::draft::current_draft;
use crate::execute::session_state::SessionState;

/// The stored name of a new index. Without `written`, it is the one that PostgreSQL would choose. Fails if `relation`
/// cannot have the index.
pub(crate) fn name_of_new_index(
    session: &SessionState,
    relation: &CatalogItem,
    written: Option<&str>,
    index: &IndexDefinition,
) -> Result<String, SqlError> {
    check_indexable(&session.shared, &session.definitions(), relation, index)?;
    let draft = current_draft(session);
    let definitions = session.definitions();
    let (schema, relation_name) = definitions.split_name(&relation.name);

    let checks = relation.table().ok().filter(|_| index.kind == IndexKind::Constraint).map(|table| &table.checks);
    let is_taken = |name: &str| {
        let stored = stored_name(Some(schema), name);
        let is_of_key = stored.strip_suffix("_pkey").is_some_and(|keyed| keyed == relation.name);
        is_of_key
            || draft.view_of_index(&stored).is_some()
            || checks.into_iter().flatten().any(|check| check.name == name)
    };

    let suffix = if index.kind == IndexKind::Constraint { "key" } else { "idx" };
    let base = format!("{relation_name}_{}_{suffix}", Vec::from_iter(index.parts.iter().map(label)).join("_"));
    let mut defaults = [base.clone()].into_iter().chain((1_usize..).map(|number| format!("{base}{number}")));
    let name = written.map(str::to_owned).or_else(|| defaults.find(|name| !is_taken(name))).unwrap_or_default();

    if name.matches('.').count() > relation_name.matches('.').count() {
        return Err(SqlError::unsupported("the name of an index cannot contain a period")
            .with_hint("omit the schema; an index is always in the schema of its view"));
    }
    let stored = stored_name(Some(schema), &name);
    if is_taken(&name) {
        return Err(SqlError::new(sqlstate::DUPLICATE_TABLE, format!("index \"{stored}\" already exists")));
    }
    Ok(stored)
}

fn check_indexable(
    shared: &EngineContext,
    definitions: &SqlCatalog,
    relation: &CatalogItem,
    index: &IndexDefinition,
) -> Result<(), SqlError> {
    let kind = relation.kind;
    let name = &relation.name;
    refuse_placed_unique(index)?;
    if index.parts.len() > PARTS_MAX {
        let message = format!("an index can have at most {PARTS_MAX} columns");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    if index.search_method().is_some() && shared.shard.rules() < RulesVersion::SAFE_DEFAULTS {
        return Err(SqlError::unsupported("members of release 0.3 cannot read a search index")
            .with_hint("run daybook cluster upgrade"));
    }
    if !index.is_unique() && (kind == DefinitionKind::MaterializedView || relation.is_stored_table()) {
        return Ok(());
    } else if !index.is_unique() {
        return Err(SqlError::unsupported(format!("the {kind} \"{name}\" cannot have an index"))
            .with_hint("a table with a key and a materialized view can have one; create such a view of its rows"));
    }

    let (cause, hint) = if is_temporary(name) {
        ("it is temporary", "use a PRIMARY KEY, or a permanent table")
    } else if !shared.has_own_topic(relation)
        || relation.own_topic().is_some_and(|topic| has_connector(shared, definitions, topic))
    {
        (
            "SQL is not its only writer",
            "use a table that was created without FROM, and that no source, sink or view writes",
        )
    } else if !relation.table().is_ok_and(|table| table.replaces_by_key()) {
        ("it has no primary key", "create the table with a PRIMARY KEY")
    } else {
        return Ok(());
    };
    Err(SqlError::unsupported(format!("the {kind} \"{name}\" cannot have a unique index, because {cause}"))
        .with_hint(hint))
}

/// Whether a source, a sink or the changelog of a view writes to `topic`.
fn has_connector(shared: &EngineContext, definitions: &SqlCatalog, topic: &str) -> bool {
    let changelogs = definitions.all().filter_map(|view| changelog_of(view));
    changelogs.chain(definitions.sinks().cloned()).any(|sink| sink.written_topic() == Some(topic))
        || shared.shard.capturing_source(topic.to_owned()).is_some()
}
