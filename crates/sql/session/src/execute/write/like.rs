//! `CREATE TABLE name (LIKE other)`: the columns of another relation become part of the new statement.

use daybook_relation::CreateTable;
use daybook_text::quote_identifier;

use super::plan::without_position;
use crate::SqlError;
use crate::catalog::pg::{pg_type, type_name};
use crate::catalog::{RelationKind, default_of, relation};
use crate::session::Session;
use crate::statement::{Like, TableElement, TableLike};

impl Session {
    pub(super) fn table_like(
        &self,
        TableLike { head, elements, clauses }: &TableLike,
    ) -> Result<CreateTable, SqlError> {
        let mut list = Vec::new();
        for element in elements {
            match element {
                TableElement::Written(text) => list.push(text.clone()),
                TableElement::Like(like) => list.extend(self.elements_like(like)?),
            }
        }
        CreateTable::parse(format!("{head} ({}) {clauses}", list.join(", ")).trim_end()).map_err(without_position)
    }

    /// It uses only what the catalogs show to the user.
    fn elements_like(&self, like: &Like) -> Result<Vec<String>, SqlError> {
        let source = relation(&self.names(), like.source.schema.as_deref(), &like.source.name)?;
        let is_table = source.kind == RelationKind::Table;

        let mut list = Vec::new();
        for field in source.columns.fields() {
            let (oid, _, modifier) = pg_type(field);
            let mut parts = vec![quote_identifier(field.name()), type_name(oid, if is_table { modifier } else { -1 })];
            parts.extend((is_table && !field.is_nullable()).then(|| "NOT NULL".to_owned()));
            parts.extend(default_of(field).filter(|_| like.includes("DEFAULTS")).map(|text| format!("DEFAULT {text}")));
            list.push(parts.join(" "));
        }

        if is_table && !source.key.is_empty() && like.includes("INDEXES") {
            let key = source.key.iter().map(|at| quote_identifier(source.columns.field(*at).name()));
            list.push(format!("PRIMARY KEY ({})", Vec::from_iter(key).join(", ")));
        }
        Ok(list)
    }
}
