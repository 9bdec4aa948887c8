//! Tests which changes of a MySQL column keep its values, so that the source need not copy the table again, and which
//! collation a column gets.

use super::ColumnAttributes;
use crate::table_definitions::CatalogColumn;

/// The type in `definition` can be followed by `/` and an attribute.
fn defined(definition: &str) -> CatalogColumn {
    let (declared, more) = definition.split_once('/').unwrap_or((definition, ""));
    let attributes = ColumnAttributes { is_nullable: more != "required", ..ColumnAttributes::default() };
    let charset = if more == "latin1" { "latin1" } else { "utf8mb4" };
    CatalogColumn { attributes, ..CatalogColumn::new("c".to_owned(), declared.into(), charset.into()) }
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
        assert!(defined(new).keeps_values_of(&defined(old)), "{old} to {new}");
        assert!(!defined(old).keeps_values_of(&defined(new)), "{new} to {old}");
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
        assert!(!defined(new).keeps_values_of(&defined(old)), "{old} to {new}");
    }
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
