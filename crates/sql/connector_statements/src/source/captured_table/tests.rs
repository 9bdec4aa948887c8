//! How a captured table follows upstream changes.

use super::*;

fn upstream(columns: &[(u32, &str)]) -> UpstreamTable {
    let column = |&(number, name): &(u32, &str)| SourceColumn {
        number,
        name: name.to_owned(),
        sql_type: "INT".to_owned(),
        ..SourceColumn::default()
    };
    let name = TableName::parse("t").unwrap();
    let columns = columns.iter().map(column).collect();
    UpstreamTable { oid: 1, name, topic: "x".to_owned(), columns, warning: None }
}

/// The table after each of the layouts, with a view on the column `a` that was defined at LSN 7.
fn after(layouts: &[&[(u32, &str)]]) -> CapturedTable {
    let usage = TableUsage { altered: 5, latest: 7, views: vec!["CREATE VIEW v AS SELECT A FROM t"] };
    let mut table = CapturedTable::new("s", &upstream(&[(1, "a"), (2, "b")]), &[]).unwrap();
    for layout in layouts {
        table = table.follow(&upstream(layout), &usage).unwrap();
        assert_eq!(table.follow(&upstream(layout), &usage), None);
        assert_eq!(CapturedTable::parse(&table.text("t")).as_ref(), Some(&table));
    }
    table
}

fn columns(table: &CapturedTable) -> String {
    table.text("t").split(['(', ')']).nth(1).unwrap().replace('"', "")
}

#[test]
fn only_later_views_see_an_added_column() {
    let table = after(&[&[(1, "a"), (2, "b"), (3, "c")]]);
    assert_eq!(table.extends, Some(5));
    assert_eq!(columns(&table.clone().as_of(7)), "a INT, b INT");
    assert_eq!(columns(&table.as_of(8)), "a INT, b INT, c INT");
}

#[test]
fn facts_for_sinks_change_neither_views_nor_rows() {
    let usage = TableUsage { altered: 5, latest: 7, views: vec![] };
    let mut described = upstream(&[(1, "a"), (2, "b")]);
    described.columns[0].is_required = true;
    described.columns[0].upstream_type = Some("integer".to_owned());

    let table = after(&[]).follow(&described, &usage).unwrap();
    assert_eq!(table.extends, Some(5));
    assert_eq!(table.statement("t"), after(&[]).statement("t"));
    assert!(!table.lag.is_open());
    assert_eq!(table.column("a").unwrap().upstream_type(), Some("integer"));
}

#[test]
fn new_columns_lag_for_all_readers_and_held_changes_only_for_combined_ones() {
    let added = after(&[&[(1, "a"), (2, "b"), (3, "c")]]);
    assert!(added.lags_at(100, false));

    let caught_up = added.with_lag(added.lag.ended_at(20), 9).unwrap();
    assert!(caught_up.lags_at(19, false));
    assert!(!caught_up.lags_at(20, true));

    let held = caught_up.with_lag(caught_up.lag.lacking_changes(), 21).unwrap();
    assert!(held.lags_at(30, true));
    assert!(!held.lags_at(30, false));
    assert_eq!(held.extends, Some(5));
}

#[test]
fn a_former_name_remains_if_a_view_uses_it() {
    let table = after(&[&[(1, "c"), (2, "d")]]);
    assert_eq!(columns(&table), "c INT PATH '$.c' OR '$.a', d INT PATH '$.d' OR '$.b', a INT PATH '$.c' OR '$.a'");
    assert_eq!(columns(&after(&[&[(1, "b"), (2, "a")]])), "b INT, a INT");
}

#[test]
fn existing_views_see_the_replacement_of_a_dropped_column() {
    let table = after(&[&[(2, "b")], &[(2, "b"), (3, "a")]]);
    assert_eq!(table.extends, None);
    assert_eq!(columns(&table.as_of(7)), "b INT, a INT");
}

#[test]
fn new_labels_do_not_change_the_table_of_a_view() {
    let typed = |sql_type: &str| {
        let mut table = upstream(&[(1, "a")]);
        table.columns[0].sql_type = sql_type.to_owned();
        table
    };
    let usage = TableUsage { altered: 5, latest: 7, views: vec![] };
    let plain = CapturedTable::new("s", &typed("TEXT"), &[]).unwrap();
    assert_eq!(plain.follow(&typed("TEXT COMPARED AS CITEXT"), &usage).unwrap().extends, None);

    let more_labels = "TEXT COMPARED AS ENUM ('w', 'x')";
    let table = CapturedTable::new("s", &typed("TEXT COMPARED AS ENUM ('x')"), &[]).unwrap();
    let table = table.follow(&typed(more_labels), &usage).unwrap();
    assert_eq!((table.extends, table.columns[0].upstream.sql_type.as_str()), (Some(5), more_labels));
    assert_eq!(columns(&table.as_of(7)), "a TEXT COMPARED AS UNORDERED 'enum'");
}

#[test]
fn a_table_keeps_the_subject_of_its_topic_until_it_gets_another_topic() {
    let usage = TableUsage { altered: 5, latest: 7, views: vec![] };
    let table = CapturedTable { format: Some(SchemaType::Avro), subject: Some("shop's".to_owned()), ..after(&[]) };

    let altered = table.follow(&upstream(&[(1, "a")]), &usage).unwrap();
    assert!(altered.statement("t").ends_with(" USING REGISTRY SUBJECT 'shop''s' ENVELOPE DEBEZIUM"));

    let moved = table.follow(&UpstreamTable { topic: "y".to_owned(), ..upstream(&[(1, "a")]) }, &usage).unwrap();
    assert!(moved.statement("t").ends_with(" USING REGISTRY ENVELOPE DEBEZIUM"));
}
