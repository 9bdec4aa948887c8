//! `CREATE TABLE name (LIKE other)`: the columns of another relation become part of the new statement.

use daybook_relation::{ColumnIdentity, CreateTable, Generation};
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
        for (at, field) in source.columns.fields().iter().enumerate() {
            let (oid, _, modifier) = pg_type(field);
            let mut parts = vec![quote_identifier(field.name()), type_name(oid, if is_table { modifier } else { -1 })];
            parts.extend((is_table && !field.is_nullable()).then(|| "NOT NULL".to_owned()));
            parts.extend(default_of(field).filter(|_| like.includes("DEFAULTS")).map(|text| format!("DEFAULT {text}")));
            parts.extend(source.identity(at).filter(|_| like.includes("IDENTITY")).map(identity_clause));
            list.push(parts.join(" "));
        }

        for check in source.checks().iter().filter(|_| like.includes("CONSTRAINTS")) {
            list.push(format!("CONSTRAINT {} CHECK ({})", quote_identifier(&check.name), check.expression));
        }

        if is_table && !source.key.is_empty() && like.includes("INDEXES") {
            let key = source.key.iter().map(|at| quote_identifier(source.columns.field(*at).name()));
            list.push(format!("PRIMARY KEY ({})", Vec::from_iter(key).join(", ")));
        }
        Ok(list)
    }
}

fn identity_clause(ColumnIdentity { generation, start, increment, min, max }: ColumnIdentity) -> String {
    let when = if generation == Generation::Always { "ALWAYS" } else { "BY DEFAULT" };
    // The lowest `bigint` is only possible as the default.
    let min = if min == i64::MIN { String::new() } else { format!(" MINVALUE {min}") };
    format!("GENERATED {when} AS IDENTITY (START {start} INCREMENT {increment}{min} MAXVALUE {max})")
}
