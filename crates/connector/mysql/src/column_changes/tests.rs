//! Statements, and the catalog before and after them.

use std::sync::Arc;

use daybook_connector_statements::source::TableName;

use super::{ColumnAttributes, HarmlessChanges};
use crate::statement::Statement;
use crate::table_definitions::{Catalog, CatalogColumn, CatalogTable};

fn name() -> TableName {
    TableName { schema: "d".to_owned(), table: "t".to_owned() }
}

/// The table has the column `c` if `definition` is not empty. Its type can be followed by `/` and attributes.
fn catalog(definition: &str) -> Catalog {
    let (declared, more) = definition.split_once('/').unwrap_or((definition, ""));
    let attributes = ColumnAttributes {
        is_nullable: !more.contains("required"),
        has_default: more.contains("default"),
        ..ColumnAttributes::default()
    };
    let charset = if more.contains("latin1") { "latin1" } else { "utf8mb4" };
    let column = CatalogColumn { attributes, ..CatalogColumn::new("c".to_owned(), declared.into(), charset.into()) };

    let mut table = CatalogTable::new(name());
    table.columns.extend((!declared.is_empty()).then_some(column));
    let mut catalog = Catalog::default();
    catalog.tables.insert(name(), Arc::new(table));
    catalog
}

/// The catalog is read before the first statement and after the last.
fn keep_values(old: &str, new: &str, statements: &[&str]) -> bool {
    let mut changes = HarmlessChanges::default();
    changes.note(&catalog(old), &catalog(new));
    statements.iter().all(|clauses| match Statement::parse(&format!("ALTER TABLE t {clauses}"), "d") {
        Statement::Columns(table, clauses) => changes.account_for(&table, &clauses),
        other => panic!("{clauses} is {other:?}"),
    })
}

#[test]
fn a_wider_column_keeps_its_values() {
    for (old, new) in [
        ("varchar(10)", "varchar(20)"),
        ("varchar(10)", "text"),
        ("text", "longtext"),
        ("int unsigned", "bigint"),
        ("decimal(4,2)", "decimal(9,2)"),
        ("datetime", "datetime(6)"),
        ("enum('new','paid')", "enum('it''s','new','paid')"),
        ("int/required", "int"),
    ] {
        assert!(keep_values(old, new, &["MODIFY `C` x"]), "{old} to {new}");
        assert!(!keep_values(new, old, &["CHANGE COLUMN c c x"]), "{new} to {old}");
    }

    for (old, new) in [
        ("int", "bigint unsigned"),
        ("decimal(4,2)", "decimal(9,3)"),
        ("varchar(9)", "char(9)"),
        ("varchar(100)", "tinytext"),
        ("binary(2)", "binary(4)"),
        ("set('a','b')", "set('b','a')"),
        ("text", "text/latin1"),
    ] {
        assert!(!keep_values(old, new, &["MODIFY c x"]), "{old} to {new}");
    }
}

#[test]
fn a_new_column_must_be_empty() {
    assert!(keep_values("", "int", &["ADD c INT DEFAULT NULL"]));
    assert!(keep_values("", "int", &["ADD (c INT DEFAULT NULL, d DECIMAL(4, 2)), LOCK = NONE"]));
    assert!(keep_values("int", "int", &["ADD COLUMN IF NOT EXISTS c INT"]));
    assert!(!keep_values("", "int/default", &["ADD c INT DEFAULT 5"]));
    assert!(!keep_values("", "int/required", &["ADD c INT NOT NULL"]));
}

#[test]
fn a_change_that_the_catalog_hides_is_doubted() {
    assert!(!keep_values("bigint", "bigint", &["MODIFY c TINYINT", "MODIFY c BIGINT"]));
    assert!(!keep_values("int", "bigint", &["MODIFY c TINYINT", "MODIFY c BIGINT"]));
    assert!(!keep_values("", "int", &["ADD c INT DEFAULT 5", "ALTER c DROP DEFAULT"]));
}

#[test]
fn text_is_compared_by_its_collation() {
    let column = |declared: &str, collation: &str| CatalogColumn {
        collation: collation.to_owned(),
        ..CatalogColumn::new("c".to_owned(), declared.to_owned(), "utf8mb4".to_owned())
    };
    for (declared, collation, comparison, is_exact) in [
        ("text", "utf8mb3_general_ci", " COMPARED AS COLLATION 'utf8mb4_general_ci'", true),
        ("text", "utf8mb4_0900_bin", "", true),
        ("text", "utf8mb4_sv_0900_ai_ci", " COMPARED AS COLLATION 'utf8mb4_0900_ai_ci'", false),
        (r"enum('it''s','a\\b,')", "ascii_bin", r" COMPARED AS COLLATION 'utf8mb4_bin' ENUM ('it''s', 'a\b,')", true),
        ("set('a')", "latin1_swedish_ci", " COMPARED AS COLLATION 'latin1_swedish_ci' UNORDERED", true),
    ] {
        let column = column(declared, collation);
        assert_eq!((column.sql_type(), column.is_compared_exactly()), (format!("TEXT{comparison}"), is_exact));
    }
}
