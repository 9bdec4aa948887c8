//! Relations: `pg_class`, `pg_tables`, `pg_views`, `pg_matviews`, and the keys they have: `pg_index`, `pg_constraint`.

use datafusion::arrow::array::{ArrayRef, Int16Builder, ListBuilder};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_query::{SqlError, to_sql_error};
use daybook_sql_catalog::{has_forced_row_security, has_row_security};
use std::sync::Arc;

use super::checks::check_row;
use super::oids::{Oids, int, key_name, name, oid, schema_oid};
use super::roles::Roles;
use crate::catalog::system_table::{Row, SystemTable, boolean, float, integer, list, text, texts};
use crate::catalog::{RelationInfo, RelationKind, relations};
use crate::names::SessionNames;

/// The OID of the B-tree access method.
const BTREE: i32 = 403;

fn smallint(name: &str) -> Field {
    Field::new(name, DataType::Int16, true)
}

fn flag(value: bool) -> ScalarValue {
    ScalarValue::Boolean(Some(value))
}

fn kind(relation: &RelationInfo) -> &'static str {
    match relation.kind {
        RelationKind::Table => "r",
        RelationKind::View | RelationKind::System => "v",
        RelationKind::MaterializedView => "m",
    }
}

pub(super) fn pg_class(names: &SessionNames) -> SystemTable {
    let fields = vec![
        oid("oid"),
        name("relname"),
        oid("relnamespace"),
        oid("reltype"),
        oid("reloftype"),
        oid("relowner"),
        oid("relam"),
        oid("relfilenode"),
        oid("reltablespace"),
        integer("relpages"),
        float("reltuples"),
        integer("relallvisible"),
        oid("reltoastrelid"),
        boolean("relhasindex"),
        boolean("relisshared"),
        text("relpersistence"),
        text("relkind"),
        smallint("relnatts"),
        smallint("relchecks"),
        boolean("relhasrules"),
        boolean("relhastriggers"),
        boolean("relhassubclass"),
        boolean("relrowsecurity"),
        boolean("relforcerowsecurity"),
        boolean("relispopulated"),
        text("relreplident"),
        boolean("relispartition"),
        oid("relrewrite"),
        integer("relfrozenxid"),
        integer("relminmxid"),
        list("relacl"),
        list("reloptions"),
        text("relpartbound"),
    ];
    let (relations, roles) = (relations(names), Roles::of(names));
    SystemTable::new(fields, move || {
        let oids = Oids::of(&relations);
        let keys = relations.iter().filter_map(|relation| Some((relation, oids.key_of(relation)?)));
        let keys = keys.map(|(relation, oid)| key_class_row(relation, oid, &oids, &roles));
        Ok(relations.iter().map(|relation| class_row(relation, &oids, &roles)).chain(keys).collect())
    })
}

/// The row for the index that PostgreSQL would create for a primary key.
fn key_class_row(relation: &RelationInfo, oid: i32, oids: &Oids, roles: &Roles) -> Row {
    let mut row = class_row(relation, oids, roles);
    let columns = i16::try_from(relation.key.len()).unwrap_or(i16::MAX);
    let different = [
        (0, int(oid)),
        (1, texts(key_name(relation))),
        (6, int(BTREE)),
        (13, flag(false)),
        (16, texts("i")),
        (17, ScalarValue::Int16(Some(columns))),
        (18, ScalarValue::Int16(Some(0))),
        (22, flag(false)),
        (23, flag(false)),
        (30, roles.acl(None)),
    ];
    different.into_iter().for_each(|(column, value)| row[column] = value);
    row
}

fn class_row(relation: &RelationInfo, oids: &Oids, roles: &Roles) -> Row {
    let columns = i16::try_from(relation.columns.fields().len()).unwrap_or(i16::MAX);
    vec![
        int(oids.get(relation)),
        texts(relation.name.clone()),
        int(schema_oid(&relation.schema_name)),
        int(0),
        int(0),
        int(roles.oid(roles.owner(roles.definition_of(relation)))),
        int(if matches!(relation.kind, RelationKind::Table | RelationKind::MaterializedView) { 2 } else { 0 }),
        int(0),
        int(0),
        int(0),
        ScalarValue::Float64(Some(-1.0)),
        int(0),
        int(0),
        flag(!relation.key.is_empty()),
        flag(false),
        texts(if relation.schema_name == daybook_text::TEMPORARY { "t" } else { "p" }),
        texts(kind(relation)),
        ScalarValue::Int16(Some(columns)),
        ScalarValue::Int16(i16::try_from(relation.checks().len()).ok()),
        flag(false),
        flag(false),
        flag(false),
        flag(roles.definition_of(relation).is_some_and(has_row_security)),
        flag(roles.definition_of(relation).is_some_and(has_forced_row_security)),
        flag(true),
        texts("d"),
        flag(false),
        int(0),
        int(0),
        int(0),
        roles.acl(roles.definition_of(relation)),
        ScalarValue::Utf8(None),
        ScalarValue::Utf8(None),
    ]
}

pub(super) fn pg_tables(names: &SessionNames) -> SystemTable {
    let fields = vec![
        name("schemaname"),
        name("tablename"),
        name("tableowner"),
        name("tablespace"),
        boolean("hasindexes"),
        boolean("hasrules"),
        boolean("hastriggers"),
        boolean("rowsecurity"),
    ];
    let relations = of_kind(names, RelationKind::Table);
    let roles = Roles::of(names);
    SystemTable::new(fields, move || {
        let rows = relations.iter().map(|table| {
            vec![
                texts(&table.schema_name),
                texts(table.name.clone()),
                texts(roles.owner(roles.definition_of(table))),
                ScalarValue::Utf8(None),
                flag(false),
                flag(false),
                flag(false),
                flag(roles.definition_of(table).is_some_and(has_row_security)),
            ]
        });
        Ok(rows.collect())
    })
}

fn of_kind(names: &SessionNames, kind: RelationKind) -> Vec<RelationInfo> {
    relations(names).into_iter().filter(|relation| relation.kind == kind).collect()
}

pub(super) fn pg_views(names: &SessionNames) -> SystemTable {
    let fields = vec![name("schemaname"), name("viewname"), name("viewowner"), text("definition")];
    let views = of_kind(names, RelationKind::View);
    let roles = Roles::of(names);
    SystemTable::new(fields, move || {
        let rows = views.iter().map(|view| {
            vec![
                texts(&view.schema_name),
                texts(view.name.clone()),
                texts(roles.owner(roles.definition_of(view))),
                ScalarValue::Utf8(view.select.clone()),
            ]
        });
        Ok(rows.collect())
    })
}

pub(super) fn pg_matviews(names: &SessionNames) -> SystemTable {
    let fields = vec![
        name("schemaname"),
        name("matviewname"),
        name("matviewowner"),
        name("tablespace"),
        boolean("hasindexes"),
        boolean("ispopulated"),
        text("definition"),
    ];
    let views = of_kind(names, RelationKind::MaterializedView);
    let roles = Roles::of(names);
    SystemTable::new(fields, move || {
        let rows = views.iter().map(|view| {
            vec![
                texts(&view.schema_name),
                texts(view.name.clone()),
                texts(roles.owner(roles.definition_of(view))),
                ScalarValue::Utf8(None),
                flag(false),
                flag(true),
                ScalarValue::Utf8(view.select.clone()),
            ]
        });
        Ok(rows.collect())
    })
}

/// Primary keys as the indexes that PostgreSQL would have for them.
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
        let oids = Oids::of(&relations);
        let keyed = relations.iter().filter_map(|relation| Some((relation, oids.key_of(relation)?)));
        keyed.map(|(relation, oid)| index_row(relation, oid, oids.get(relation))).collect()
    })
}

fn index_row(relation: &RelationInfo, oid: i32, of: i32) -> Result<Row, SqlError> {
    let count = ScalarValue::Int16(i16::try_from(relation.key.len()).ok());
    let zeros = numbers(relation.key.iter().map(|_| 0))?;
    let mut row = vec![int(oid), int(of), count.clone(), count];
    // Unique, NULLs not, primary, exclusion, immediate, clustered, valid, checks xmin, ready, live, replica identity.
    row.extend([true, false, true, false, true, false, true, false, true, true, false].map(flag));
    row.extend([key_columns(relation)?, zeros.clone(), zeros.clone(), zeros]);
    row.extend([ScalarValue::Utf8(None), ScalarValue::Utf8(None)]);
    Ok(row)
}

/// Numbers of the key's columns, from 1.
fn key_columns(relation: &RelationInfo) -> Result<ScalarValue, SqlError> {
    numbers(relation.key.iter().map(|column| i16::try_from(column + 1).unwrap_or(i16::MAX)))
}

/// An array.
pub(super) fn numbers(values: impl Iterator<Item = i16>) -> Result<ScalarValue, SqlError> {
    let mut list = ListBuilder::new(Int16Builder::new());
    values.for_each(|value| list.values().append_value(value));
    list.append(true);
    let list: ArrayRef = Arc::new(list.finish());
    ScalarValue::try_from_array(&list, 0).map_err(to_sql_error)
}

/// The primary keys of tables and materialized views, and the `CHECK` constraints of tables.
pub(super) fn pg_constraint(names: &SessionNames) -> SystemTable {
    let numbers = |name: &str| Field::new_list(name, Field::new_list_field(DataType::Int16, true), true);
    let fields = vec![
        oid("oid"),
        name("conname"),
        oid("connamespace"),
        text("contype"),
        boolean("condeferrable"),
        boolean("condeferred"),
        boolean("convalidated"),
        oid("conrelid"),
        oid("contypid"),
        oid("conindid"),
        oid("conparentid"),
        oid("confrelid"),
        text("confupdtype"),
        text("confdeltype"),
        text("confmatchtype"),
        boolean("conislocal"),
        integer("coninhcount"),
        boolean("connoinherit"),
        numbers("conkey"),
        numbers("confkey"),
        text("conbin"),
    ];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let oids = Oids::of(&relations);
        let keyed = relations.iter().filter_map(|relation| Some((relation, oids.key_of(relation)?)));
        let checks = relations.iter().flat_map(|relation| relation.checks().iter().map(move |check| (relation, check)));
        let checks = checks.map(|(relation, check)| check_row(relation, oids.get(relation), check));
        keyed.map(|(relation, oid)| constraint_row(relation, oid, oids.get(relation))).chain(checks).collect()
    })
}

pub(super) fn constraint_row(relation: &RelationInfo, oid: i32, of: i32) -> Result<Row, SqlError> {
    let key = key_columns(relation)?;
    let none = ScalarValue::try_new_null(&key.data_type()).map_err(to_sql_error)?;
    Ok(vec![
        int(oid),
        texts(key_name(relation)),
        int(schema_oid(&relation.schema_name)),
        texts("p"),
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
