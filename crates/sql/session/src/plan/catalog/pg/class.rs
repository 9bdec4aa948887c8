//! `pg_catalog.pg_class`, `pg_tables`, `pg_views` and `pg_matviews`, from which psql and drivers read the list of
//! relations. As in PostgreSQL, `pg_class` also has rows for indexes and sequences. Columns that describe PostgreSQL's
//! own storage have constant values.

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_sql_catalog::{has_forced_row_security, has_row_security};
use daybook_text::stored_name;

use super::oids::{Oids, int, name, oid, schema_oid};
use super::roles::Roles;
use crate::plan::catalog::relations::IndexInfo;
use crate::plan::catalog::sequences::{SequenceInfo, sequences};
use crate::plan::catalog::system_table::{Row, SystemTable, boolean, float, integer, list, text, texts};
use crate::plan::catalog::{RelationInfo, RelationKind, relations};
use crate::plan::names::SessionNames;

/// The OID of the B-tree access method.
pub(super) const BTREE: i32 = 403;

/// The rows of `pg_am` for search indexes.
pub(super) const SEARCH_METHODS: [(i32, &str); 4] = [(2742, "gin"), (783, "gist"), (8002, "hnsw"), (8003, "ivfflat")];

pub(super) fn smallint(name: &str) -> Field {
    Field::new(name, DataType::Int16, true)
}

pub(super) fn flag(value: bool) -> ScalarValue {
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
    let relations = relations(names);
    let sequences = sequences(names);
    let roles = Roles::of(names);
    SystemTable::new(fields, move || {
        let oids = relations.oids();
        let sequences = sequences.iter().filter_map(|sequence| sequence_class_row(sequence, &relations, oids, &roles));
        let indexes = oids.indexes(&relations).into_iter();
        let indexes = indexes.map(|(relation, index, oid)| index_class_row(relation, index, oid, oids, &roles));
        Ok(relations.iter().map(|relation| class_row(relation, oids, &roles)).chain(indexes).chain(sequences).collect())
    })
}

/// The row of an index is that of its relation, with other values at these positions of the columns of `pg_class`.
fn index_class_row(relation: &RelationInfo, index: &IndexInfo, oid: i32, oids: &Oids, roles: &Roles) -> Row {
    let mut row = class_row(relation, oids, roles);
    let method = SEARCH_METHODS.into_iter().find(|(_, name)| Some(*name) == index.definition.search_method());
    let columns = i16::try_from(index.definition.parts.len()).unwrap_or(i16::MAX);
    let different = [
        (0, int(oid)),
        (1, texts(&index.name)),
        (3, int(0)),
        (6, int(method.map_or(BTREE, |(oid, _)| oid))),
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

/// A sequence has the schema and the owner of its table.
fn sequence_class_row(sequence: &SequenceInfo, relations: &[RelationInfo], oids: &Oids, roles: &Roles) -> Option<Row> {
    let table = relations.iter().find(|own| stored_name(Some(&own.schema_name), &own.name) == sequence.table)?;
    let mut row = class_row(table, oids, roles);
    let different = [
        (0, int(sequence.oid)),
        (1, texts(&sequence.name)),
        (3, int(0)),
        (6, int(0)),
        (13, flag(false)),
        (16, texts("S")),
        (17, ScalarValue::Int16(Some(0))),
        (18, ScalarValue::Int16(Some(0))),
        (22, flag(false)),
        (23, flag(false)),
        (30, roles.acl(None)),
    ];
    different.into_iter().for_each(|(column, value)| row[column] = value);
    Some(row)
}

fn class_row(relation: &RelationInfo, oids: &Oids, roles: &Roles) -> Row {
    let columns = i16::try_from(relation.columns.fields().len()).unwrap_or(i16::MAX);
    vec![
        int(oids.get(relation)),
        texts(relation.name.clone()),
        int(schema_oid(&relation.schema_name)),
        // Prisma reads the columns only of relations that have a row type. `pg_type` does not list these types.
        int(oids.get(relation)),
        int(0),
        int(roles.oid(roles.owner(roles.definition_of(relation)))),
        int(if matches!(relation.kind, RelationKind::Table | RelationKind::MaterializedView) { 2 } else { 0 }),
        int(0),
        int(0),
        int(0),
        ScalarValue::Float64(Some(-1.0)),
        int(0),
        int(0),
        flag(!relation.indexes.is_empty()),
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
                flag(!table.indexes.is_empty()),
                flag(false),
                flag(false),
                flag(roles.definition_of(table).is_some_and(has_row_security)),
            ]
        });
        Ok(rows.collect())
    })
}

fn of_kind(names: &SessionNames, kind: RelationKind) -> Vec<RelationInfo> {
    relations(names).iter().filter(|relation| relation.kind == kind).cloned().collect()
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
                flag(!view.indexes.is_empty()),
                flag(true),
                ScalarValue::Utf8(view.select.clone()),
            ]
        });
        Ok(rows.collect())
    })
}
