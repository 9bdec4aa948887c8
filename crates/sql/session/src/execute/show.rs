//! Executes `SHOW TABLES`, `SHOW VIEWS`, `SHOW CREATE` and `DESCRIBE`, which list and print definitions from the
//! catalog. An object that the user may not describe is treated as if it did not exist.

use daybook_handle::{DefinitionKind, connection_name};
use daybook_query::SqlError;
use daybook_sql_catalog::{CatalogItem, SqlCatalog};
use daybook_statement::{Show, Shown};
use daybook_text::{is_temporary, sqlstate, stored_name};

use super::source::map_position;
use crate::authorize::privileges::Privileges;
use crate::authorize::privileges::readable::Readable;
use crate::context::define_error::unknown_schema;
use crate::context::internal_relations::is_internal;
use crate::context::output;
use crate::execute::answer::{Answer, RowsTag};
use crate::execute::dump;
use crate::execute::session_state::SessionState;
use crate::plan::catalog;
use crate::plan::catalog::pg::{pg_type, type_name};
use crate::resolve::search_path::schema_exists;

type Rows = Vec<Vec<String>>;

pub(crate) async fn execute_show(session: &mut SessionState, show: &Show) -> Result<Answer, SqlError> {
    let rows = match show {
        Show::Tables { schema } => listed(&session.privileges, &session.definitions(), schema.as_deref(), |table| {
            match session.privileges.readable(table) {
                _ if table.is_scheduled() => None,
                Readable::Table { name, .. } if is_temporary(&name) => Some(String::new()),
                Readable::Table { topic, .. } => Some(topic),
                _ => None,
            }
        }),
        Show::Views { schema, only_materialized } => {
            listed(&session.privileges, &session.definitions(), schema.as_deref(), |view| {
                let is_plain = view.kind == DefinitionKind::View && !only_materialized;
                let kind = view.shown_kind();
                (is_plain || kind == DefinitionKind::MaterializedView).then(|| kind.to_string())
            })
        }
        Show::Create { object, schema, name } => show_create(session, *object, schema.as_deref(), name),
        Show::Dump { with_secrets } => {
            Ok(dump::dump(session, *with_secrets).await?.into_iter().map(|line| vec![line]).collect())
        }
        Show::Project => Ok(dump::dump_project(session).await?.into_iter().map(|line| vec![line]).collect()),
        Show::SourcePosition { source, position } => {
            Ok(vec![vec![map_position(&session.privileges, source, position).await?.to_string()]])
        }
        Show::Columns { schema, name } => show_columns(session, schema.as_deref(), name),
    }?;
    text_rows(show.columns(), rows)
}

/// An answer whose columns are all texts.
pub(crate) fn text_rows(names: &[&'static str], rows: Rows) -> Result<Answer, SqlError> {
    let column = |(at, name): (usize, &&'static str)| (*name, rows.iter().map(|row| Some(row[at].clone())).collect());
    let (schema, rows) = output::one(output::texts(&Vec::from_iter(names.iter().enumerate().map(column))));
    Ok(Answer::Rows { schema, rows, tag: RowsTag::Show })
}

/// The definitions for which `detail` returns the last column.
fn listed(
    privileges: &Privileges,
    definitions: &SqlCatalog,
    only: Option<&str>,
    detail: impl Fn(&CatalogItem) -> Option<String>,
) -> Result<Rows, SqlError> {
    if let Some(schema) = only.filter(|schema| !schema_exists(definitions, schema)) {
        return Err(unknown_schema(schema));
    }

    let mut rows = Vec::new();
    for found in definitions.all().filter(|found| privileges.sees(found)) {
        let (schema, name) = definitions.split_name(&found.name);
        if only.is_none_or(|only| only == schema) && !is_internal(found) {
            rows.extend(detail(found).map(|detail| vec![schema.to_owned(), name.to_owned(), detail]));
        }
    }
    rows.sort();
    Ok(rows)
}

fn show_create(session: &SessionState, object: Shown, schema: Option<&str>, name: &str) -> Result<Rows, SqlError> {
    let (stored, code) = match object {
        Shown::Relation => (session.search_path().resolve(schema, name), sqlstate::UNDEFINED_TABLE),
        Shown::Function => (session.search_path().resolve_function(schema, name), sqlstate::UNDEFINED_FUNCTION),
        Shown::Connector => (stored_name(schema, name), sqlstate::UNDEFINED_OBJECT),
        Shown::Connection => (connection_name(&stored_name(schema, name)), sqlstate::UNDEFINED_OBJECT),
    };

    match session.named_definition(&stored).filter(|found| session.privileges.sees(found)) {
        Some(found) => Ok(vec![vec![
            found.shown_name().to_owned(),
            session.definitions().shown(&found, &session.shared.options.source_kinds),
        ]]),
        None => Err(SqlError::new(code, format!("\"{}\" does not exist", stored_name(schema, name)))
            .with_hint("daybook.definitions lists the definitions")),
    }
}

fn show_columns(session: &SessionState, schema: Option<&str>, name: &str) -> Result<Rows, SqlError> {
    let relation = catalog::relation(&session.names(), schema, name)?;
    let yes_or_no = |flag: bool| if flag { "yes" } else { "no" }.to_owned();

    let rows = relation.columns.fields().iter().enumerate().map(|(at, field)| {
        let (oid, _, modifier) = pg_type(field);
        let is_nullable = yes_or_no(field.is_nullable());
        let is_key = yes_or_no(relation.key.contains(&at));
        vec![field.name().clone(), type_name(oid, modifier), is_nullable, is_key]
    });
    Ok(rows.collect())
}
