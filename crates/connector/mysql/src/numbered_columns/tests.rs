//! Tests that the MySQL source follows each column through `ALTER TABLE`. A case has the statements, and the catalog
//! before and after them, and checks whether the table must be copied again.

use ComparisonReason::{Columns, Replaced};

use super::*;
use crate::statement::AlteredColumns;

/// `columns` is for example `id int, a text`. Those whose names begin with `id` are the key.
fn table(columns: &str) -> CatalogTable {
    let mut table = CatalogTable::new(TableName { schema: "d".to_owned(), table: "t".to_owned() });
    for (name, declared) in columns.split(", ").filter_map(|column| column.split_once(' ')) {
        let column = CatalogColumn::new(name.to_owned(), declared.to_owned(), String::new());
        table.columns.push(CatalogColumn { is_key: name.starts_with("id"), ..column });
    }
    table
}

fn clauses(text: &str) -> Vec<ColumnClause> {
    AlteredColumns::parse(&format!("ALTER TABLE t {text}"), "d").unwrap().clauses.unwrap()
}

/// Follows the statements as a source that was paused, whose catalog already shows `after`.
fn migrate(before: &str, statements: &str, after: &str) -> (NumberedColumns, Option<ComparisonReason>) {
    let mut columns = NumberedColumns::of(&table(before));
    let mut reason = None;
    for statement in statements.split(';') {
        reason = reason.max(columns.alter(&clauses(statement)).unwrap());
        reason = reason.max(columns.define(Some(&table(after))));
    }
    reason = reason.max(columns.confirm(&table(after)));
    (columns, reason)
}

#[test]
fn numbers_follow_the_statements_without_a_comparison() {
    for (statements, after, numbers) in [
        ("RENAME COLUMN A TO c", "id int, c int, b int", &[1, 2, 3][..]),
        ("RENAME COLUMN a TO c; RENAME COLUMN c TO a", "id int, a int, b int", &[1, 2, 3]),
        ("CHANGE a b INTEGER, CHANGE COLUMN `b` a BIGINT(20)", "id int, b int, a bigint", &[1, 2, 3]),
        ("ADD c TEXT; DROP b; RENAME COLUMN c TO b", "id int, a int, b text", &[1, 2, 4]),
        ("ADD b INT, DROP COLUMN b, DROP INDEX a", "id int, a int, b int", &[1, 2, 4]),
        ("ADD c INT FIRST, MODIFY b INT AFTER c", "c int, b int, id int, a int", &[4, 3, 1, 2]),
        ("DROP a, DROP b, ADD (c DECIMAL(4, 2), d INT), LOCK = NONE", "id int, c decimal(4,2), d int", &[1, 4, 5]),
        ("ADD IF NOT EXISTS a INT NOT NULL, DROP IF EXISTS c", "id int, a int, b int", &[1, 2, 3]),
        ("ADD c INT DEFAULT 5 NOT NULL; ALTER c DROP DEFAULT", "id int, a int, b int, c int", &[1, 2, 3, 4]),
    ] {
        let (columns, reason) = migrate("id int, a int, b int", statements, after);
        assert_eq!(Vec::from_iter(columns.columns.iter().map(|column| column.number)), numbers, "{statements}");
        assert_eq!(reason, None, "{statements}");
    }
}

#[test]
fn a_change_that_the_catalog_hides_causes_a_comparison() {
    const TABLE: &str = "id1 int, id2 int, a int";
    for (statements, reason) in [
        ("MODIFY a TINYINT; MODIFY a INT", Columns),
        ("MODIFY a INT UNSIGNED; MODIFY a INT", Columns),
        ("DROP a; ADD a INT DEFAULT (id1 + 1)", Columns),
        ("MODIFY id2 INT FIRST; MODIFY id1 INT FIRST", Replaced),
    ] {
        assert_eq!(migrate(TABLE, statements, TABLE).1, Some(reason), "{statements}");
    }
}

#[test]
fn a_statement_that_does_not_fit_changes_nothing() {
    let before = NumberedColumns::of(&table("id int, a int"));
    for statement in ["DROP a, DROP b", "ADD A INT", "ADD b INT AFTER c", "ADD b INT, ALTER b SET DEFAULT 1"] {
        let mut columns = before.clone();
        assert_eq!(columns.alter(&clauses(statement)), Err(Misfit), "{statement}");
        assert_eq!(columns, before);
    }
}

#[test]
fn keys_keep_their_field_through_a_rename_and_a_new_numbering() {
    let (mut columns, reason) = migrate("id int", "RENAME COLUMN id TO id_new", "id_new int");
    assert_eq!(reason, None);

    let numbering = columns.numbering;
    assert_eq!(columns.confirm(&table("a int, id_new int")), Some(Replaced));
    assert_ne!(columns.numbering, numbering);
    assert_eq!(columns.named("id_new").unwrap().key_field.as_deref(), Some("id"));
}

#[test]
fn only_a_default_that_the_server_stores_unchanged_is_known() {
    let filling = |definition: &str| clauses(&format!("ADD c {definition}")).remove(0).filling;
    for (definition, value) in [
        ("INT NOT NULL DEFAULT -07 FIRST", "-7"),
        ("bool DEFAULT b'1' NOT NULL", "1"),
        ("DECIMAL(6, 3) DEFAULT 1.5", "1.500"),
        ("VARCHAR(9) NOT NULL DEFAULT ''", ""),
        ("ENUM('new', 'paid') DEFAULT 'paid'", "paid"),
    ] {
        assert_eq!(filling(definition), Filling::Constant(value.to_owned()), "{definition}");
    }

    for definition in [
        "INT NOT NULL",
        "INT DEFAULT 1.5",
        "INT AS (id)",
        "DECIMAL(6, 1) DEFAULT 1.55",
        "VARCHAR(9) DEFAULT 'a' 'b'",
        "VARCHAR(9) DEFAULT other_column",
        "ENUM('new') DEFAULT 'NEW'",
        "TIMESTAMP",
    ] {
        assert_eq!(filling(definition), Filling::Unknown, "{definition}");
    }
}
