//! `pg_catalog.pg_attribute` and `pg_attrdef`, from which psql and drivers read the columns of each relation and their
//! defaults. The rows are built from the relations that the user may see, with PostgreSQL's columns and type OIDs.

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_table::{ColumnIdentity, Generation};

use super::oids::{hashed, int, name, oid, pg_type};
use crate::plan::catalog::relations::{default_of, relations};
use crate::plan::catalog::system_table::{Row, SystemTable, boolean, integer, list, text, texts};
use crate::plan::names::SessionNames;

pub(super) fn pg_attribute(names: &SessionNames) -> SystemTable {
    let smallint = |name: &str| Field::new(name, DataType::Int16, true);
    let fields = vec![
        oid("attrelid"),
        name("attname"),
        oid("atttypid"),
        smallint("attlen"),
        smallint("attnum"),
        integer("attcacheoff"),
        integer("atttypmod"),
        smallint("attndims"),
        boolean("attbyval"),
        text("attalign"),
        text("attstorage"),
        text("attcompression"),
        boolean("attnotnull"),
        boolean("atthasdef"),
        boolean("atthasmissing"),
        text("attidentity"),
        text("attgenerated"),
        boolean("attisdropped"),
        boolean("attislocal"),
        smallint("attinhcount"),
        oid("attcollation"),
        smallint("attstattarget"),
        list("attacl"),
        list("attoptions"),
        list("attfdwoptions"),
        text("attmissingval"),
    ];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let oids = relations.oids();
        let rows = relations.iter().flat_map(|relation| {
            let oid = oids.get(relation);
            let columns = relation.columns.fields().iter().enumerate();
            columns.map(move |(at, field)| row(oid, at, field, relation.identity(at))).collect::<Vec<_>>()
        });
        Ok(rows.collect())
    })
}

/// `adbin` is the text of the expression, which `pg_get_expr` returns unchanged.
pub(super) fn pg_attrdef(names: &SessionNames) -> SystemTable {
    let fields = vec![oid("oid"), oid("adrelid"), Field::new("adnum", DataType::Int16, true), text("adbin")];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let oids = relations.oids();
        let mut rows = Vec::new();
        for relation in relations.iter() {
            let table = oids.get(relation);
            for (at, field) in relation.columns.fields().iter().enumerate() {
                let Some(default) = default_of(field) else { continue };
                let own = default_oid(table, field.name());
                rows.push(vec![int(own), int(table), ScalarValue::Int16(i16::try_from(at + 1).ok()), texts(default)]);
            }
        }
        Ok(rows)
    })
}

/// The OID of the default of `column` in the table with the OID `table`.
pub(super) fn default_oid(table: i32, column: &str) -> i32 {
    hashed(&table.to_string(), column).cast_signed()
}

fn row(relation: i32, at: usize, field: &Field, identity: Option<ColumnIdentity>) -> Row {
    let (type_oid, length, modifier) = pg_type(field);
    let number = i16::try_from(at + 1).unwrap_or(i16::MAX);
    let is_array = matches!(field.data_type(), DataType::List(_));
    let is_text = matches!(type_oid, 25 | 1043);
    let flag = |value| ScalarValue::Boolean(Some(value));
    let small = |value| ScalarValue::Int16(Some(value));
    vec![
        int(relation),
        texts(field.name().clone()),
        int(type_oid),
        small(length),
        small(number),
        int(-1),
        int(modifier),
        small(is_array.into()),
        flag(length > 0 && length <= 8),
        texts("i"),
        texts(if length < 0 { "x" } else { "p" }),
        texts(""),
        flag(!field.is_nullable()),
        flag(default_of(field).is_some()),
        flag(false),
        texts(identity.map_or("", |identity| if identity.generation == Generation::Always { "a" } else { "d" })),
        texts(""),
        flag(false),
        flag(true),
        small(0),
        // The OID of the collation "default".
        int(if is_text { 100 } else { 0 }),
        small(-1),
        ScalarValue::Utf8(None),
        ScalarValue::Utf8(None),
        ScalarValue::Utf8(None),
        ScalarValue::Utf8(None),
    ]
}
