//! The first stage after parsing: replaces each name in a statement that defines or changes something by its *stored
//! name*. With the search path `sales`, `DROP VIEW totals` then names `sales.totals`.
//!
//! This happens once, before the statement is authorized, so that the rights are checked for the objects that it then
//! changes. The names in queries and writes are resolved later, when they are planned.
//!
//! The text of a view, a function, a sink or a default is stored as it was written. It gets a *scope* instead, which
//! has the schema in which each of its names was found. So it keeps its meaning with any other search path.
//!
//! This file also extends `SearchPath` (`resolve/search_path.rs`), which has the schemas of the setting `search_path`
//! and the `definitions` of the session. `schema_of` finds the schema in which a name exists, and `schema_for_new` the
//! one for a new object. A stored name has no schema if that is `public`. `QualifiedName::exact` wraps a name that is
//! already resolved.

pub(crate) mod search_path;

use std::sync::Arc;

use daybook_command::DefinitionKind;
use daybook_connector_statements::sink::{SinkAction, SinkDefinition, SinkInput, SinkStatement};
use daybook_query::{CreateFunction, CreateView, SchemaSearch, SqlError, StoredQuery};
use daybook_sql_catalog::scope_of_defaults;
use daybook_statement::{
    Alter, AlterAction, AlterTopic, Comment, CommentTarget, Drop, DropKind, Grant, GrantTarget, Kind, NewTable,
    ObjectClass, Objects, Rename, Statement, TableOfSource, TopicTarget,
};
use daybook_table::CreateTable;
use daybook_text::{PUBLIC, QualifiedName, SYSTEM_SCHEMAS, TEMPORARY, is_temporary, sqlstate, stored_name};

use crate::context::define_error::unknown_schema;
use crate::context::engine_context::{EngineContext, check_declaration};
use crate::context::read_at::ReadAt;
use crate::context::settings::Settings;
use crate::resolve::search_path::{SearchPath, schema_exists};

/// The parts of a session that decide what a name means.
pub(crate) struct Resolver<'a> {
    pub shared: &'a EngineContext,
    pub settings: &'a Settings,
    pub at: &'a ReadAt,
}

impl Resolver<'_> {
    pub fn search_path(&self) -> SearchPath {
        SearchPath::new(self.settings, self.at.definitions(self.shared))
    }
}

/// Returns the statement with stored names. `None` if it has no names, or if they are resolved when it is planned.
pub(crate) fn resolve_statement(resolver: &Resolver<'_>, statement: &Statement) -> Result<Option<Statement>, SqlError> {
    let kind = resolved_kind(resolver, &statement.kind, statement.text())?;
    Ok(kind.map(|kind| Statement { kind: Arc::new(kind), ..statement.clone() }))
}

/// Gives the statement of a new table its resolved `name`, and the scope of its defaults.
pub(crate) fn resolved_table(
    resolver: &Resolver<'_>,
    table: &CreateTable,
    name: &str,
) -> Result<CreateTable, SqlError> {
    if table.on_commit().is_some() && !is_temporary(name) {
        let message = "ON COMMIT can only be used on temporary tables";
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message).with_hint("use CREATE TEMPORARY TABLE"));
    }

    let path = resolver.search_path();
    let mut table = table.with_name(path.definitions.split_name(name))?.with_named_checks()?;
    check_declaration(resolver.shared, &table.definition)?;

    table.definition.scope = scope_of_defaults(&table.definition, &path);
    Ok(table)
}

fn resolved_kind(resolver: &Resolver<'_>, kind: &Kind, text: &str) -> Result<Option<Kind>, SqlError> {
    let path = || resolver.search_path();
    Ok(Some(match kind {
        Kind::CreateView(view) => Kind::CreateView(resolved_view(resolver, view, text)?),
        Kind::CreateFunction(function) => Kind::CreateFunction(Box::new(resolved_function(resolver, function, text)?)),
        Kind::CreateTable(table) => {
            let name = path().new_name(&table.written_name, text)?;
            Kind::CreateTable(Box::new(NewTable { name, ..NewTable::clone(table) }))
        }
        Kind::TableOfSource(table) => {
            Kind::TableOfSource(TableOfSource { name: path().new_name(&table.written_name, text)?, ..table.clone() })
        }
        Kind::Sink(SinkStatement {
            name,
            action: SinkAction::Create { definition, if_not_exists, or_replace, relations },
        }) => {
            let definition = Box::new(resolved_sink(resolver, definition, relations));
            refuse_temporary_input(&definition)?;
            let action = SinkAction::Create {
                definition,
                if_not_exists: *if_not_exists,
                or_replace: *or_replace,
                relations: Vec::new(),
            };
            Kind::Sink(SinkStatement { name: name.clone(), action })
        }
        Kind::Explain { analyze, verbose, statement } => {
            let Kind::CreateView(view) = &**statement else { return Ok(None) };
            // The position would be counted from CREATE.
            let view = resolved_view(resolver, view, text).map_err(|error| SqlError { position: None, ..error })?;
            Kind::Explain { analyze: *analyze, verbose: *verbose, statement: Box::new(Kind::CreateView(view)) }
        }
        Kind::ExplainView(name) => Kind::ExplainView(QualifiedName::exact(path().existing(name, false))),
        Kind::Refresh(name) => Kind::Refresh(QualifiedName::exact(path().existing(name, false))),
        Kind::Rename(rename) if rename.kind == DefinitionKind::Function => {
            Kind::Rename(path().function_rename(rename, text)?)
        }
        Kind::Alter(alter) => Kind::Alter(path().alter(alter, text)?),
        Kind::AlterTopic(AlterTopic { target: TopicTarget::OfTable(name), options }) => {
            let target = TopicTarget::OfTable(QualifiedName::exact(path().existing(name, false)));
            Kind::AlterTopic(AlterTopic { target, options: options.clone() })
        }
        Kind::PlaceIndex { if_exists, name, label } => Kind::PlaceIndex {
            if_exists: *if_exists,
            name: QualifiedName::exact(path().index(name)),
            label: label.clone(),
        },
        Kind::DropIndex { if_exists, name } => {
            Kind::DropIndex { if_exists: *if_exists, name: QualifiedName::exact(path().index(name)) }
        }
        Kind::Comment(comment) => {
            let name = match comment.target {
                CommentTarget::Index => path().index(&comment.name),
                ref other => {
                    path().existing(&comment.name, *other == CommentTarget::Definition(DefinitionKind::Function))
                }
            };
            Kind::Comment(Comment { name: QualifiedName::exact(name), ..comment.clone() })
        }
        Kind::Drop(drop) => {
            let are_functions = matches!(drop.kind, DropKind::Function | DropKind::Aggregate);
            Kind::Drop(Drop { names: path().all_existing(&drop.written_names, are_functions), ..drop.clone() })
        }
        Kind::Grant(grant @ Grant { target: GrantTarget::Objects(objects), .. })
            if !objects.written_names.is_empty() =>
        {
            let names = path().all_existing(&objects.written_names, objects.class == ObjectClass::Function);
            Kind::Grant(Grant { target: GrantTarget::Objects(Objects { names, ..objects.clone() }), ..grant.clone() })
        }
        _ => return Ok(None),
    }))
}

fn resolved_view(resolver: &Resolver<'_>, view: &CreateView, text: &str) -> Result<CreateView, SqlError> {
    let path = resolver.search_path();
    let name = path.new_name(&view.written_name, text)?;
    Ok(view.with_name(path.definitions.split_name(&name))?.with_scope(view.select.scope_in(&path)))
}

fn resolved_function(
    resolver: &Resolver<'_>,
    function: &CreateFunction,
    text: &str,
) -> Result<CreateFunction, SqlError> {
    let path = resolver.search_path();
    let name = path.new_name(&function.written_name, text)?;
    Ok(function.with_name(path.definitions.split_name(&name))?.with_scope(function.scope_in(&path)))
}

fn resolved_sink(resolver: &Resolver<'_>, sink: &SinkDefinition, relations: &[QualifiedName]) -> SinkDefinition {
    let path = resolver.search_path();
    let mut sink = sink.clone();
    match (&mut sink.input, relations) {
        (SinkInput::Relation(name), [written]) => *name = path.existing(written, false),
        (SinkInput::Tables(names), [_, ..]) => *names = path.all_existing(relations, false).into_iter().collect(),
        (SinkInput::Query(select), _) => sink.scope = StoredQuery::new(select).scope_in(&path),
        _ => {}
    }
    sink
}

/// A sink is planned without the temporary objects, so this only gives a clearer error.
fn refuse_temporary_input(sink: &SinkDefinition) -> Result<(), SqlError> {
    let is_named = match &sink.input {
        SinkInput::Relation(name) => is_temporary(name),
        SinkInput::Tables(names) => names.iter().any(|name| is_temporary(name)),
        _ => false,
    };
    if is_named || sink.scope.relations.values().any(|schema| schema == TEMPORARY) {
        return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, "a sink cannot read a temporary table or view")
            .with_hint("copy the rows into a permanent table"));
    }
    Ok(())
}

impl SearchPath {
    /// The stored name of a new object.
    fn new_name(&self, written: &QualifiedName, text: &str) -> Result<String, SqlError> {
        match &written.schema {
            None => Ok(stored_name(Some(self.schema_for_new()?), &written.name)),
            Some(schema) => self.check_target(schema, text, written.byte).map(|()| written.stored()),
        }
    }

    /// Fails unless objects can be created in `schema`, which `text` names at `byte`.
    fn check_target(&self, schema: &str, text: &str, byte: usize) -> Result<(), SqlError> {
        let error = if SYSTEM_SCHEMAS.contains(&schema) {
            SqlError::new(sqlstate::INVALID_SCHEMA_NAME, format!("cannot create objects in schema \"{schema}\""))
                .with_hint("use the schema public, or CREATE SCHEMA")
        } else if schema_exists(&self.definitions, schema) {
            return Ok(());
        } else {
            unknown_schema(schema)
        };
        Err(error.at_byte(text, byte))
    }

    /// The stored name of a relation, or of a function whose name ends with `()`.
    fn existing(&self, written: &QualifiedName, is_function: bool) -> String {
        let schema = match (written.schema.as_deref(), written.name.strip_suffix("()").filter(|_| is_function)) {
            (Some(schema), _) => schema,
            (None, Some(function)) => self.schema_of_function(function).unwrap_or(PUBLIC),
            (None, None) => self.schema_of(&written.name),
        };
        stored_name(Some(schema), &written.name)
    }

    fn all_existing(&self, written: &[QualifiedName], are_functions: bool) -> Vec<String> {
        written.iter().map(|name| self.existing(name, are_functions)).collect()
    }

    fn index(&self, written: &QualifiedName) -> String {
        let exists = |index: &str| self.definitions.all().any(|view| view.indexes().contains_key(index));
        let found = || self.first_with(&written.name, exists).unwrap_or_else(|| self.schema_of_missing());
        stored_name(Some(written.schema.as_deref().unwrap_or_else(found)), &written.name)
    }

    fn function_rename(&self, rename: &Rename, text: &str) -> Result<Rename, SqlError> {
        let name = self.existing(&rename.name, true);
        let (schema, name_in_schema) = self.definitions.split_name(&name);
        let to = match &rename.to.schema {
            Some(new) => {
                self.check_target(new, text, rename.to.byte).map(|()| stored_name(Some(new), name_in_schema))?
            }
            None => stored_name(Some(schema), &rename.to.name),
        };
        Ok(Rename { name: QualifiedName::exact(name), to: QualifiedName::exact(to), ..rename.clone() })
    }

    /// A new name is in the schema of the relation.
    fn alter(&self, alter: &Alter, text: &str) -> Result<Alter, SqlError> {
        let mut alter = Alter { name: self.existing(&alter.written_name, false), ..alter.clone() };
        let (schema, name) = self.definitions.split_name(&alter.name);

        match (&mut alter.action, &alter.new_schema) {
            (AlterAction::Rename { to }, Some((new_schema, byte))) => {
                self.check_target(new_schema, text, *byte)?;
                *to = stored_name(Some(new_schema), name);
            }
            (AlterAction::Rename { to: new }, _) => {
                *new = stored_name(Some(schema), new);
            }
            _ => {}
        }
        Ok(alter)
    }
}
