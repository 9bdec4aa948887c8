//! Shows primary keys, indexes and constraints as PostgreSQL's catalogs do, so that psql and ORMs can discover them:
//! `pg_index`, `pg_indexes`, `pg_constraint`, and the functions that print their definitions.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Int16Builder, ListBuilder};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::IndexPart;
use daybook_text::quoted;

use super::checks::check_row;
use super::class::{flag, smallint};
use super::oids::{int, letter, name, oid, schema_oid};
use super::operator_classes::class_of;
use crate::plan::catalog::relations::IndexInfo;
use crate::plan::catalog::system_table::{Row, SystemTable, bigint, boolean, integer, text, texts};
use crate::plan::catalog::{RelationInfo, relations};
use crate::plan::names::SessionNames;

/// `pg_get_indexdef`. `column` starts at 1; 0 requests the whole definition.
pub(crate) fn index_definition(relation: &RelationInfo, index: &IndexInfo, column: usize) -> String {
    let IndexInfo { name, definition, .. } = index;
    if let Some(column) = column.checked_sub(1) {
        return definition.parts.get(column).map(|part| part.value().to_string()).unwrap_or_default();
    }

    let [name, schema, relation] = [name, &relation.schema_name, &relation.name].map(|name| quoted(name));
    let unique = if definition.is_unique() { "UNIQUE " } else { "" };
    format!(
        "CREATE {unique}INDEX {name} ON {schema}.{relation} USING {} ({}){}",
        definition.search_method().unwrap_or("btree"),
        definition.list(),
        definition.options_clause()
    )
}

pub(super) fn pg_indexes(names: &SessionNames) -> SystemTable {
    let fields = vec![name("schemaname"), name("tablename"), name("indexname"), name("tablespace"), text("indexdef")];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let mut rows = Vec::new();
        for relation in relations.iter() {
            for index in &relation.indexes {
                let mut row = [&relation.schema_name, &relation.name, &index.name].map(texts).to_vec();
                row.extend([ScalarValue::Utf8(None), texts(index_definition(relation, index, 0))]);
                rows.push(row);
            }
        }
        Ok(rows)
    })
}

/// Tools find the indexes of a table here. Daybook does not count their use, so the statistics are NULL.
pub(super) fn pg_stat_user_indexes(names: &SessionNames) -> SystemTable {
    let statistics = ["idx_scan", "idx_tup_read", "idx_tup_fetch"];
    let mut fields = vec![oid("relid"), oid("indexrelid"), name("schemaname"), name("relname"), name("indexrelname")];
    fields.extend(statistics.map(bigint));

    let relations = relations(names);
    SystemTable::new(fields, move || {
        let oids = relations.oids();
        let mut rows = Vec::new();
        for (relation, index, oid) in oids.indexes(&relations) {
            let mut row = vec![int(oids.get(relation)), int(oid)];
            row.extend([&relation.schema_name, &relation.name, &index.name].map(texts));
            row.extend(statistics.map(|_| ScalarValue::Int64(None)));
            rows.push(row);
        }
        Ok(rows)
    })
}

pub(super) fn pg_index(names: &SessionNames) -> SystemTable {
    let vector = |name: &str| Field::new_list(name, Field::new_list_field(DataType::Int16, true), true);
    let fields = vec![
        oid("indexrelid"),
        oid("indrelid"),
        smallint("indnatts"),
        smallint("indnkeyatts"),
        boolean("indisunique"),
        boolean("indnullsnotdistinct"),
        boolean("indisprimary"),
        boolean("indisexclusion"),
        boolean("indimmediate"),
        boolean("indisclustered"),
        boolean("indisvalid"),
        boolean("indcheckxmin"),
        boolean("indisready"),
        boolean("indislive"),
        boolean("indisreplident"),
        vector("indkey"),
        vector("indcollation"),
        vector("indclass"),
        vector("indoption"),
        text("indexprs"),
        text("indpred"),
    ];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let oids = relations.oids();
        let indexes = oids.indexes(&relations).into_iter();
        indexes.map(|(relation, index, oid)| index_row(relation, index, oid, oids.get(relation))).collect()
    })
}

fn index_row(relation: &RelationInfo, index: &IndexInfo, oid: i32, of: i32) -> Result<Row, SqlError> {
    let parts = &index.definition.parts;
    let is_unique = index.definition.is_unique();
    let count = ScalarValue::Int16(i16::try_from(parts.len()).ok());
    let zeros = numbers(parts.iter().map(|_| 0))?;
    let expressions =
        Vec::from_iter(parts.iter().filter(|part| part.column().is_none()).map(|part| part.value().to_string()));

    let mut row = vec![int(oid), int(of), count.clone(), count];
    // Unique, NULLs not, primary, exclusion, immediate, clustered, valid, checks xmin, ready, live, replica identity.
    row.extend([is_unique, false, index.is_primary, false, true, false, true, false, true, true, false].map(flag));
    let classes =
        parts.iter().map(|part| class_of(part.column().and_then(|own| relation.columns.field_with_name(own).ok())));
    row.extend([index_columns(relation, index)?, zeros.clone(), numbers(classes)?, zeros]);
    row.extend([ScalarValue::Utf8((!expressions.is_empty()).then(|| expressions.join(", "))), ScalarValue::Utf8(None)]);
    Ok(row)
}

/// The numbers of the columns, from 1. An expression has 0.
fn index_columns(relation: &RelationInfo, index: &IndexInfo) -> Result<ScalarValue, SqlError> {
    let number = |part: &IndexPart| i16::try_from(relation.columns.index_of(part.column()?).ok()? + 1).ok();
    numbers(index.definition.parts.iter().map(|part| number(part).unwrap_or(0)))
}

/// An array.
pub(super) fn numbers(values: impl Iterator<Item = i16>) -> Result<ScalarValue, SqlError> {
    let mut list = ListBuilder::new(Int16Builder::new());
    values.for_each(|value| list.values().append_value(value));
    list.append(true);
    let list: ArrayRef = Arc::new(list.finish());
    ScalarValue::try_from_array(&list, 0).map_err(to_sql_error)
}

/// The primary keys of tables and materialized views, and the `UNIQUE` and `CHECK` constraints of tables.
pub(super) fn pg_constraint(names: &SessionNames) -> SystemTable {
    let numbers = |name: &str| Field::new_list(name, Field::new_list_field(DataType::Int16, true), true);
    let fields = vec![
        oid("oid"),
        name("conname"),
        oid("connamespace"),
        letter("contype"),
        boolean("condeferrable"),
        boolean("condeferred"),
        boolean("convalidated"),
        oid("conrelid"),
        oid("contypid"),
        oid("conindid"),
        oid("conparentid"),
        oid("confrelid"),
        letter("confupdtype"),
        letter("confdeltype"),
        letter("confmatchtype"),
        boolean("conislocal"),
        integer("coninhcount"),
        boolean("connoinherit"),
        numbers("conkey"),
        numbers("confkey"),
        text("conbin"),
    ];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let oids = relations.oids();
        let mut rows = Vec::new();
        for (relation, index, oid) in oids.indexes(&relations) {
            if index.constraint_type().is_some() {
                let mut row =
                    constraint_row(relation, &index.name, oid, oids.get(relation), index_columns(relation, index)?)?;
                if index.is_primary {
                    row[3] = texts("p");
                }
                rows.push(row);
            }
        }

        for relation in relations.iter() {
            for check in relation.checks() {
                rows.push(check_row(relation, oids.get(relation), check)?);
            }
        }
        Ok(rows)
    })
}

/// The row for a `UNIQUE` constraint on the columns `key` of the relation with the OID `of`.
pub(super) fn constraint_row(
    relation: &RelationInfo,
    name: &str,
    oid: i32,
    of: i32,
    key: ScalarValue,
) -> Result<Row, SqlError> {
    let none = ScalarValue::try_new_null(&key.data_type()).map_err(to_sql_error)?;
    Ok(vec![
        int(oid),
        texts(name),
        int(schema_oid(&relation.schema_name)),
        texts("u"),
        flag(false),
        flag(false),
        flag(true),
        int(of),
        int(0),
        int(oid),
        int(0),
        int(0),
        texts(" "),
        texts(" "),
        texts(" "),
        flag(true),
        int(0),
        flag(true),
        key,
        none,
        ScalarValue::Utf8(None),
    ])
}
