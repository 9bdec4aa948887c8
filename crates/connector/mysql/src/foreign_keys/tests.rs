//! Tests how the MySQL source parses cascading foreign keys, and which tables are affected if it cannot follow one of
//! them.

use std::sync::Arc;

use daybook_connector_statements::source::{DatabaseSource, TableName};

use super::{Action, Cascades};
use crate::KIND;
use crate::statement::foreign_keys;
use crate::table_definitions::{Catalog, CatalogColumn, CatalogTable};

fn name(table: &str) -> TableName {
    TableName { schema: "d".to_owned(), table: table.to_owned() }
}

fn source(options: &[(&str, &str)]) -> DatabaseSource {
    let options = [("from", "mysql"), ("connection", "mysql://db/d")].into_iter().chain(options.iter().copied());
    let options = options.map(|(name, value)| (name, value.to_owned()));
    DatabaseSource::from_options("my", options, &[KIND.source]).unwrap()
}

/// Each table has the columns `id` and `parent`, and is given with what follows `REFERENCES`.
fn cascades(tables: &[(&str, &str)], options: &[(&str, &str)]) -> Cascades {
    let source = source(options);
    let mut catalog = Catalog::default();
    for (own, reference) in tables {
        let mut table = CatalogTable::new(name(own));
        table.columns =
            ["id", "parent"].map(|name| CatalogColumn::new(name.into(), "int".into(), String::new())).into();
        table.foreign_keys = foreign_keys(&name(own), &format!("FOREIGN KEY (`Parent`) REFERENCES {reference}"));
        catalog.tables.insert(name(own), Arc::new(table));
    }
    Cascades::new(&source, &catalog, |_| true)
}

fn missing(cascades: &Cascades) -> String {
    cascades.warnings().map(|(name, _)| name.table.clone()).collect()
}

const CHAIN: [(&str, &str); 5] = [
    ("a", ""),
    ("b", "a (id) ON DELETE CASCADE ON UPDATE CASCADE"),
    ("c", "b (id) ON DELETE SET NULL"),
    ("e", "c (id) ON DELETE CASCADE ON UPDATE CASCADE"),
    ("f", "c (parent) ON UPDATE CASCADE"),
];

#[test]
fn keys_are_read_from_a_definition() {
    let text = "CREATE TABLE `t` (`foreign` int COMMENT 'FOREIGN KEY (a) REFERENCES b (c) ON DELETE CASCADE',
        CONSTRAINT `x` FOREIGN KEY (`a`) REFERENCES `p` (`id`) ON DELETE NO ACTION ON UPDATE RESTRICT,
        CONSTRAINT `y` FOREIGN KEY (`a``b`, `c`) REFERENCES `e`.`p` (`f`, `g`) ON DELETE RESTRICT ON UPDATE SET NULL)";
    let [key] = &foreign_keys(&name("t"), text)[..] else { panic!("one key changes rows") };

    assert_eq!((key.columns.join(" "), key.parent_columns.join(" ")), ("a`b c".to_owned(), "f g".to_owned()));
    assert_eq!((key.parent.to_string(), key.on_delete, key.on_update), ("e.p".to_owned(), None, Some(Action::SetNull)));
}

#[test]
fn an_obstacle_reaches_only_the_tables_that_its_cascade_reaches() {
    assert_eq!(missing(&cascades(&CHAIN, &[])), "");
    assert_eq!(missing(&cascades(&CHAIN[1..], &[])), "bcf");
    assert_eq!(missing(&cascades(&CHAIN, &[("mask", "d.c.parent")])), "cf");
    assert_eq!(missing(&cascades(&CHAIN, &[("skip", "update, delete")])), "");
    assert_eq!(missing(&cascades(&CHAIN, &[("snapshot", "never")])), "bcef");

    let cycle =
        [("a", "b (id) ON DELETE CASCADE"), ("b", "a (id) ON DELETE CASCADE"), ("c", "c (id) ON DELETE CASCADE")];
    assert_eq!(missing(&cascades(&cycle, &[])), "ab");
}

#[test]
fn a_fingerprint_covers_the_keys_before_a_table() {
    let mut changed = CHAIN;
    changed[1].1 = "a (id) ON UPDATE CASCADE";
    let old = cascades(&CHAIN, &[]);
    let new = cascades(&changed, &[]);

    let tables = CHAIN.iter().map(|(table, _)| *table);
    let source = source(&[]);
    let differing =
        tables.filter(|table| old.fingerprint(&source, &name(table)) != new.fingerprint(&source, &name(table)));
    assert_eq!(String::from_iter(differing), "bcf");
}
