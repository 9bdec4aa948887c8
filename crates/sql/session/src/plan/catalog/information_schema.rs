//! Builds the relations of `information_schema`, the SQL standard's description of tables, columns and constraints.
//! Drivers, ORMs and BI tools read it to discover what exists. It has the parts that they use, with PostgreSQL's column
//! names and values, and lists only what the user may see.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::scalar::ScalarValue;
use daybook_query::PG_TYPE_KEY;
use daybook_table::Generation;

use super::relations::{RelationInfo, default_of, modifier_of};
use super::system_table::{Row, SystemTable, integer, text, texts};
use super::{RelationKind, relations};
use crate::plan::names::SessionNames;

const DATABASE: &str = "daybook";
/// What PostgreSQL reports for a text without a declared length.
const TEXT_BYTES_MAX: i32 = 1 << 30;

/// Relations that are always empty.
const EMPTY: [(&str, &[&str]); 6] = [
    (
        "referential_constraints",
        &[
            "constraint_catalog",
            "constraint_schema",
            "constraint_name",
            "unique_constraint_catalog",
            "unique_constraint_schema",
            "unique_constraint_name",
            "match_option",
            "update_rule",
            "delete_rule",
        ],
    ),
    (
        "routines",
        &[
            "specific_catalog",
            "specific_schema",
            "specific_name",
            "routine_catalog",
            "routine_schema",
            "routine_name",
            "routine_type",
            "data_type",
        ],
    ),
    (
        "parameters",
        &[
            "specific_catalog",
            "specific_schema",
            "specific_name",
            "ordinal_position",
            "parameter_mode",
            "parameter_name",
            "data_type",
        ],
    ),
    (
        "triggers",
        &[
            "trigger_catalog",
            "trigger_schema",
            "trigger_name",
            "event_manipulation",
            "event_object_catalog",
            "event_object_schema",
            "event_object_table",
            "action_statement",
        ],
    ),
    ("domains", &["domain_catalog", "domain_schema", "domain_name", "data_type"]),
    (
        "element_types",
        &["object_catalog", "object_schema", "object_name", "object_type", "collection_type_identifier", "data_type"],
    ),
];

pub(super) fn table(names: &SessionNames, name: &str) -> Option<SystemTable> {
    Some(match name {
        "tables" => tables(names),
        "columns" => columns(names),
        "views" => views(names),
        "table_privileges" => super::grants::table_privileges(names, true),
        "role_table_grants" => super::grants::table_privileges(names, false),
        "sequences" => super::sequences::standard_sequences(names, DATABASE),
        "schemata" => schemata(names),
        "table_constraints" => table_constraints(names),
        "check_constraints" => check_constraints(names),
        "constraint_column_usage" => constraint_column_usage(names),
        "key_column_usage" => key_column_usage(names),
        _ => match EMPTY.iter().find(|(known, _)| *known == name) {
            Some((_, columns)) => SystemTable::empty(columns.iter().map(|name| text(name)).collect()),
            None => return None,
        },
    })
}

fn none() -> ScalarValue {
    ScalarValue::Utf8(None)
}

fn tables(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("table_catalog"),
        text("table_schema"),
        text("table_name"),
        text("table_type"),
        text("self_referencing_column_name"),
        text("reference_generation"),
        text("is_insertable_into"),
        text("is_typed"),
        text("commit_action"),
    ];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let rows = relations.iter().map(|relation| {
            let kind = match relation.kind {
                RelationKind::Table if relation.schema_name == daybook_text::TEMPORARY => "LOCAL TEMPORARY",
                RelationKind::Table => "BASE TABLE",
                // List materialized views too, because some tools only look here.
                RelationKind::View | RelationKind::MaterializedView | RelationKind::System => "VIEW",
            };
            vec![
                texts(DATABASE),
                texts(&relation.schema_name),
                texts(relation.name.clone()),
                texts(kind),
                none(),
                none(),
                texts(if relation.kind == RelationKind::Table { "YES" } else { "NO" }),
                texts("NO"),
                none(),
            ]
        });
        Ok(rows.collect())
    })
}

fn columns(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("table_catalog"),
        text("table_schema"),
        text("table_name"),
        text("column_name"),
        integer("ordinal_position"),
        text("column_default"),
        text("is_nullable"),
        text("data_type"),
        integer("character_maximum_length"),
        integer("character_octet_length"),
        integer("numeric_precision"),
        integer("numeric_precision_radix"),
        integer("numeric_scale"),
        integer("datetime_precision"),
        text("interval_type"),
        text("udt_catalog"),
        text("udt_schema"),
        text("udt_name"),
        text("collation_name"),
        text("domain_name"),
        text("is_identity"),
        text("identity_generation"),
        text("identity_start"),
        text("identity_increment"),
        text("identity_maximum"),
        text("identity_minimum"),
        text("identity_cycle"),
        text("is_generated"),
        text("generation_expression"),
        text("is_updatable"),
    ];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let rows = relations.iter().flat_map(|relation| {
            let fields = relation.columns.fields().iter().enumerate();
            fields.map(|(at, field)| column_row(relation, at, field)).collect::<Vec<_>>()
        });
        Ok(rows.collect())
    })
}

fn column_row(relation: &RelationInfo, at: usize, field: &Field) -> Row {
    let (data_type, udt) = type_names(field);
    let identity = relation.identity(at);
    let number = |value: Option<i32>| ScalarValue::Int32(value);
    let (precision, radix, scale) = match field.data_type() {
        DataType::Int16 => (Some(16), Some(2), Some(0)),
        DataType::Int32 => (Some(32), Some(2), Some(0)),
        DataType::Int64 => (Some(64), Some(2), Some(0)),
        DataType::Float32 => (Some(24), Some(2), None),
        DataType::Float64 => (Some(53), Some(2), None),
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            (Some(i32::from(*precision)), Some(10), Some(i32::from(*scale)))
        }
        DataType::LargeBinary => (None, Some(10), None),
        _ => (None, None, None),
    };
    let (characters, bytes) = match (udt, modifier_of(field)) {
        ("varchar" | "bpchar", Some(length)) => (Some(length), Some(length.saturating_mul(4))),
        ("text", _) => (None, Some(TEXT_BYTES_MAX)),
        _ => (None, None),
    };
    let decimal_places = match field.data_type() {
        DataType::Date32 => Some(0),
        DataType::Timestamp(..) | DataType::Time64(_) | DataType::Interval(_) => {
            Some(modifier_of(field).unwrap_or(6).min(6))
        }
        _ => None,
    };

    vec![
        texts(DATABASE),
        texts(&relation.schema_name),
        texts(relation.name.clone()),
        texts(field.name().clone()),
        number(i32::try_from(at + 1).ok()),
        ScalarValue::Utf8(default_of(field).map(str::to_owned)),
        texts(if field.is_nullable() { "YES" } else { "NO" }),
        texts(data_type),
        number(characters),
        number(bytes),
        number(precision),
        number(radix),
        number(scale),
        number(decimal_places),
        none(),
        texts(DATABASE),
        texts("pg_catalog"),
        texts(udt),
        none(),
        none(),
        texts(if identity.is_some() { "YES" } else { "NO" }),
        identity
            .map_or_else(none, |own| texts(if own.generation == Generation::Always { "ALWAYS" } else { "BY DEFAULT" })),
        identity.map_or_else(none, |own| texts(own.start.to_string())),
        identity.map_or_else(none, |own| texts(own.increment.to_string())),
        identity.map_or_else(none, |own| texts(own.max.to_string())),
        identity.map_or_else(none, |own| texts(own.min.to_string())),
        texts("NO"),
        texts("NEVER"),
        none(),
        texts("NO"),
    ]
}

/// The SQL standard name and PostgreSQL's internal name of a column's type.
fn type_names(field: &Field) -> (&'static str, &'static str) {
    match field.metadata().get(PG_TYPE_KEY).map(String::as_str) {
        Some("jsonb") => return ("jsonb", "jsonb"),
        Some("json") => return ("json", "json"),
        Some("uuid") => return ("uuid", "uuid"),
        Some("bpchar") => return ("character", "bpchar"),
        _ => {}
    }
    match field.data_type() {
        DataType::Boolean => ("boolean", "bool"),
        DataType::Int16 => ("smallint", "int2"),
        DataType::Int32 => ("integer", "int4"),
        DataType::Int64 => ("bigint", "int8"),
        DataType::Float32 => ("real", "float4"),
        DataType::Float64 => ("double precision", "float8"),
        DataType::Decimal128(..) | DataType::Decimal256(..) | DataType::LargeBinary => ("numeric", "numeric"),
        DataType::Date32 => ("date", "date"),
        DataType::Time64(_) => ("time without time zone", "time"),
        DataType::Timestamp(_, None) => ("timestamp without time zone", "timestamp"),
        DataType::Timestamp(_, Some(_)) => ("timestamp with time zone", "timestamptz"),
        DataType::Interval(_) => ("interval", "interval"),
        DataType::Binary => ("bytea", "bytea"),
        DataType::Utf8 if modifier_of(field).is_some() => ("character varying", "varchar"),
        DataType::List(item) if *item.data_type() == DataType::Utf8 && modifier_of(field).is_some() => {
            ("ARRAY", "_varchar")
        }
        DataType::List(item) => ("ARRAY", array_name(type_names(item).1)),
        _ => ("text", "text"),
    }
}

fn array_name(element: &str) -> &'static str {
    match element {
        "bool" => "_bool",
        "int2" => "_int2",
        "int4" => "_int4",
        "int8" => "_int8",
        "float4" => "_float4",
        "float8" => "_float8",
        "numeric" => "_numeric",
        "date" => "_date",
        "time" => "_time",
        "timestamp" => "_timestamp",
        "timestamptz" => "_timestamptz",
        "interval" => "_interval",
        "bytea" => "_bytea",
        "uuid" => "_uuid",
        "jsonb" => "_jsonb",
        _ => "_text",
    }
}

fn views(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("table_catalog"),
        text("table_schema"),
        text("table_name"),
        text("view_definition"),
        text("check_option"),
        text("is_updatable"),
        text("is_insertable_into"),
    ];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let views = relations.iter().filter(|relation| relation.kind != RelationKind::Table);
        let rows = views.map(|view| {
            vec![
                texts(DATABASE),
                texts(&view.schema_name),
                texts(view.name.clone()),
                ScalarValue::Utf8(view.select.clone()),
                texts("NONE"),
                texts("NO"),
                texts("NO"),
            ]
        });
        Ok(rows.collect())
    })
}

fn schemata(names: &SessionNames) -> SystemTable {
    let fields = ["catalog_name", "schema_name", "schema_owner", "default_character_set_name", "sql_path"];
    let schemas = super::schemas(names);
    let roles = super::pg::Roles::of(names);
    let definitions = Arc::clone(&names.definitions);
    SystemTable::new(fields.iter().map(|name| text(name)).collect(), move || {
        let owner = |name: &str| texts(roles.owner(definitions.schema(name).map(|found| &**found)));
        let row = |name: &String| vec![texts(DATABASE), texts(name), owner(name), none(), none()];
        Ok(schemas.iter().map(row).collect())
    })
}

fn table_constraints(names: &SessionNames) -> SystemTable {
    let fields = [
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
        "table_catalog",
        "table_schema",
        "table_name",
        "constraint_type",
        "is_deferrable",
        "initially_deferred",
        "enforced",
    ];
    let relations = relations(names);
    SystemTable::new(fields.iter().map(|name| text(name)).collect(), move || {
        let rows = relations.iter().flat_map(constraints).map(|Constraint { relation, name, kind, .. }| {
            vec![
                texts(DATABASE),
                texts(&relation.schema_name),
                texts(name),
                texts(DATABASE),
                texts(&relation.schema_name),
                texts(relation.name.clone()),
                texts(kind),
                texts("NO"),
                texts("NO"),
                texts("YES"),
            ]
        });
        Ok(rows.collect())
    })
}

fn check_constraints(names: &SessionNames) -> SystemTable {
    let fields = ["constraint_catalog", "constraint_schema", "constraint_name", "check_clause"];
    let relations = relations(names);
    SystemTable::new(fields.iter().map(|name| text(name)).collect(), move || {
        let mut rows = Vec::new();
        for relation in relations.iter() {
            for check in relation.checks() {
                let clause = format!("({})", check.expression);
                rows.push(vec![texts(DATABASE), texts(&relation.schema_name), texts(&check.name), texts(clause)]);
            }
        }
        Ok(rows)
    })
}

fn constraint_column_usage(names: &SessionNames) -> SystemTable {
    let fields = [
        "table_catalog",
        "table_schema",
        "table_name",
        "column_name",
        "constraint_catalog",
        "constraint_schema",
        "constraint_name",
    ];
    let relations = relations(names);
    SystemTable::new(fields.iter().map(|name| text(name)).collect(), move || {
        let mut rows = Vec::new();
        for Constraint { relation, name, columns, .. } in relations.iter().flat_map(constraints) {
            for column in &columns {
                let schema = relation.schema_name.as_str();
                rows.push([DATABASE, schema, &relation.name, column, DATABASE, schema, &name].map(texts).to_vec());
            }
        }
        Ok(rows)
    })
}

struct Constraint<'a> {
    relation: &'a RelationInfo,
    name: String,
    kind: &'static str,
    columns: Vec<String>,
}

fn constraints(relation: &RelationInfo) -> Vec<Constraint<'_>> {
    let keys = relation.indexes.iter().filter_map(|index| {
        let columns = index.definition.parts.iter().filter_map(|part| part.column().map(str::to_owned)).collect();
        Some(Constraint { relation, name: index.name.clone(), kind: index.constraint_type()?, columns })
    });
    let checks = relation.checks().iter().map(|check| {
        let columns = daybook_query::columns_of(&check.expression).into_iter().collect();
        Constraint { relation, name: check.name.clone(), kind: "CHECK", columns }
    });
    keys.chain(checks).collect()
}

fn key_column_usage(names: &SessionNames) -> SystemTable {
    let fields = vec![
        text("constraint_catalog"),
        text("constraint_schema"),
        text("constraint_name"),
        text("table_catalog"),
        text("table_schema"),
        text("table_name"),
        text("column_name"),
        integer("ordinal_position"),
        integer("position_in_unique_constraint"),
    ];
    let relations = relations(names);
    SystemTable::new(fields, move || {
        let mut rows = Vec::new();
        let keys = relations.iter().flat_map(constraints).filter(|constraint| constraint.kind != "CHECK");
        for Constraint { relation, name, columns, .. } in keys {
            for (at, column) in columns.iter().enumerate() {
                rows.push(vec![
                    texts(DATABASE),
                    texts(&relation.schema_name),
                    texts(&name),
                    texts(DATABASE),
                    texts(&relation.schema_name),
                    texts(relation.name.clone()),
                    texts(column),
                    ScalarValue::Int32(i32::try_from(at + 1).ok()),
                    ScalarValue::Int32(None),
                ]);
            }
        }
        Ok(rows)
    })
}
