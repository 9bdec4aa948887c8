//! SHOW TABLES, SHOW VIEWS, SHOW CREATE and DESCRIBE. What the user may not describe does not exist for them.

use daybook_query::SqlError;
use daybook_shards::{DefinitionKind, connection_name};
use daybook_sql_catalog::CatalogItem;
use daybook_text::{is_temporary, sqlstate, stored_name};

use crate::catalog::pg::{pg_type, type_name};
use crate::internal_relations::is_internal;
use crate::privileges::Readable;
use crate::search_path::{schema_exists, unknown_schema};
use crate::session::Session;
use crate::statement::{Show, Shown};
use crate::{Answer, RowsTag, catalog, output};

type Rows = Vec<Vec<String>>;

impl Session {
    pub(super) async fn show(&mut self, show: &Show) -> Result<Answer, SqlError> {
        let rows = match show {
            Show::Tables { schema } => self.listed(schema.as_deref(), |table| match self.privileges.readable(table) {
                Readable::Table { name, .. } if is_temporary(&name) => Some(String::new()),
                Readable::Table { topic, .. } => Some(topic),
                _ => None,
            }),
            Show::Views { schema, only_materialized } => self.listed(schema.as_deref(), |view| {
                let is_plain = view.kind == DefinitionKind::View && !only_materialized;
                (is_plain || view.kind == DefinitionKind::MaterializedView).then(|| view.kind.to_string())
            }),
            Show::Create { object, schema, name } => self.show_create(*object, schema.as_deref(), name),
            Show::Dump { with_secrets } => {
                Ok(self.dump(*with_secrets).await?.into_iter().map(|line| vec![line]).collect())
            }
            Show::SourcePosition { source, position } => {
                Ok(vec![vec![self.map_position(source, position).await?.to_string()]])
            }
            Show::Columns { schema, name } => self.show_columns(schema.as_deref(), name),
        }?;

        let column =
            |(at, name): (usize, &&'static str)| (*name, rows.iter().map(|row| Some(row[at].clone())).collect());
        let (schema, rows) = output::one(output::texts(&Vec::from_iter(show.columns().iter().enumerate().map(column))));
        Ok(Answer::Rows { schema, rows, tag: RowsTag::Show })
    }

    /// The definitions for which `detail` returns the last column.
    fn listed(&self, only: Option<&str>, detail: impl Fn(&CatalogItem) -> Option<String>) -> Result<Rows, SqlError> {
        let definitions = self.definitions();
        if let Some(schema) = only.filter(|schema| !schema_exists(&definitions, schema)) {
            return Err(unknown_schema(schema));
        }

        let mut rows = Vec::new();
        for found in definitions.all().filter(|found| self.privileges.sees(found)) {
            let (schema, name) = definitions.split_name(&found.name);
            if only.is_none_or(|only| only == schema) && !is_internal(found) {
                rows.extend(detail(found).map(|detail| vec![schema.to_owned(), name.to_owned(), detail]));
            }
        }
        rows.sort();
        Ok(rows)
    }

    fn show_create(&self, object: Shown, schema: Option<&str>, name: &str) -> Result<Rows, SqlError> {
        let (stored, code) = match object {
            Shown::Relation => (self.search_path().resolve(schema, name), sqlstate::UNDEFINED_TABLE),
            Shown::Function => (self.search_path().resolve_function(schema, name), sqlstate::UNDEFINED_FUNCTION),
            Shown::Connector => (stored_name(schema, name), sqlstate::UNDEFINED_OBJECT),
            Shown::Connection => (connection_name(&stored_name(schema, name)), sqlstate::UNDEFINED_OBJECT),
        };

        match self.named_definition(&stored).filter(|found| self.privileges.sees(found)) {
            Some(found) => {
                Ok(vec![vec![found.shown_name().to_owned(), found.shown(&self.shared.options.source_kinds)]])
            }
            None => Err(SqlError::new(code, format!("\"{}\" does not exist", stored_name(schema, name)))
                .with_hint("daybook.definitions lists the definitions")),
        }
    }

    fn show_columns(&self, schema: Option<&str>, name: &str) -> Result<Rows, SqlError> {
        let relation = catalog::relation(&self.names(), schema, name)?;
        let yes_or_no = |flag: bool| if flag { "yes" } else { "no" }.to_owned();

        let rows = relation.columns.fields().iter().enumerate().map(|(at, field)| {
            let (oid, _, modifier) = pg_type(field);
            let is_nullable = yes_or_no(field.is_nullable());
            let is_key = yes_or_no(relation.key.contains(&at));
            vec![field.name().clone(), type_name(oid, modifier), is_nullable, is_key]
        });
        Ok(rows.collect())
    }
}
