//! How a captured table follows upstream changes.

use super::*;

/// A table that begins with the columns `a` and `b`, and the schema versions of its topic.
struct Followed {
    table: CapturedTable,
    history: SchemaHistory,
}

fn upstream(columns: &[(u32, &str)]) -> UpstreamTable {
    let column = |&(number, name): &(u32, &str)| SourceColumn {
        number,
        name: name.to_owned(),
        sql_type: "INT".to_owned(),
        ..SourceColumn::default()
    };
    let name = TableName::parse("t").unwrap();
    let columns = columns.iter().map(column).collect();
    UpstreamTable {
        oid: 1,
        name,
        topic: "x".to_owned(),
        columns,
        numbering: 1,
        missing_values: Vec::new(),
        is_ahead: false,
        lacks_columns: false,
        warning: None,
        lacks_identity: false,
        default_collation: None,
    }
}

fn after(layouts: &[&[(u32, &str)]]) -> Followed {
    let first = upstream(&[(1, "a"), (2, "b")]);
    let mut history = SchemaHistory::default();
    history.register(&first.numbered_columns(), true);

    let mut followed = Followed { table: CapturedTable::new("s", &first, &history, &[]).unwrap(), history };
    layouts.iter().for_each(|layout| followed.follow(&upstream(layout)));
    followed
}

impl Followed {
    fn follow(&mut self, upstream: &UpstreamTable) {
        self.history.register(&upstream.numbered_columns(), true);
        self.table = self.table.follow(upstream, &self.history).unwrap();
        assert_eq!(self.table.follow(upstream, &self.history), None);
        assert_eq!(CapturedTable::parse(&self.table.text("t")).as_ref(), Some(&self.table));
    }

    fn catch_up(&mut self, lsn: u64) {
        self.table = self.table.with_lag(self.table.lag.ended_at(lsn)).unwrap();
    }

    fn columns(&self) -> String {
        let columns = Vec::from_iter(self.table.columns.iter().map(CapturedColumn::sql));
        columns.join(", ").replace('"', "").replace(" INT FROM COLUMN", "")
    }
}

#[test]
fn renamed_columns_keep_their_ids_and_their_values() {
    let swapped = after(&[&[(1, "b"), (2, "a")]]);
    assert_eq!(swapped.columns(), "b 1, a 2");
    assert!(!swapped.table.lag.is_open());
}

#[test]
fn a_column_that_takes_the_name_of_a_dropped_one_is_its_successor() {
    assert_eq!(after(&[&[(2, "a")]]).columns(), "a 2 REPLACES (1)");
    assert_eq!(after(&[&[(2, "b")], &[(2, "a")]]).columns(), "a 2 REPLACES (1)");
    assert_eq!(after(&[&[(1, "old"), (2, "a")], &[(2, "a")]]).columns(), "a 2 REPLACES (1)");
    assert_eq!(after(&[&[(2, "a")], &[(3, "a")]]).columns(), "a 3 REPLACES (1, 2)");
}

#[test]
fn an_exchange_of_names_that_was_reversed_makes_no_successor() {
    assert_eq!(after(&[&[(1, "b"), (2, "a")], &[(1, "a"), (2, "b")], &[(2, "b")]]).columns(), "b 2");
}

#[test]
fn a_temporary_name_that_is_used_again_makes_no_successor() {
    assert_eq!(after(&[&[(2, "a")], &[(2, "a"), (3, "b")], &[(3, "b")]]).columns(), "b 3");
}

#[test]
fn facts_for_sinks_change_neither_views_nor_rows() {
    let mut described = upstream(&[(1, "a"), (2, "b")]);
    described.columns[0].is_required = true;
    described.columns[0].upstream_type = Some("integer".to_owned());

    let mut followed = after(&[]);
    followed.follow(&described);
    assert_eq!(followed.table.statement("t"), after(&[]).table.statement("t"));
    assert!(!followed.table.lag.is_open());
    assert_eq!(followed.table.column("a").unwrap().upstream_type(), Some("integer"));
}

#[test]
fn new_columns_lag_for_all_readers_and_held_changes_only_for_combined_ones() {
    let mut added = after(&[&[(1, "a"), (2, "b"), (3, "c")]]);
    assert!(added.table.lags_at(100, false));
    assert_eq!([2, 3].map(|id| added.table.values_from(ColumnId(id))), [Some(Lsn(0)), None]);

    added.catch_up(20);
    assert!(added.table.lags_at(19, false));
    assert!(!added.table.lags_at(20, true));
    assert_eq!(added.table.values_from(ColumnId(3)), Some(Lsn(20)));

    let held = added.table.with_lag(added.table.lag.lacking_changes()).unwrap();
    assert!(held.lags_at(30, true));
    assert!(!held.lags_at(30, false));
}

#[test]
fn a_column_awaits_its_values_after_a_new_type_but_not_after_a_new_label() {
    let typed = |sql_type: &str| {
        let mut table = upstream(&[(1, "a"), (2, "b")]);
        table.columns[0].sql_type = sql_type.to_owned();
        table
    };
    let mut followed = after(&[]);
    followed.follow(&typed("TEXT COMPARED AS ENUM ('x')"));
    assert_eq!(followed.table.values_from(ColumnId(1)), None);

    followed.catch_up(20);
    followed.follow(&typed("TEXT COMPARED AS ENUM ('w', 'x')"));
    assert_eq!(followed.table.values_from(ColumnId(1)), Some(Lsn(20)));
}

#[test]
fn all_columns_await_their_values_when_the_table_gets_another_key() {
    let mut keyed = upstream(&[(1, "a"), (2, "b")]);
    keyed.columns[1].is_key = true;

    let mut followed = after(&[]);
    followed.follow(&keyed);
    assert_eq!(followed.table.values_from(ColumnId(1)), None);
}

#[test]
fn with_another_topic_a_table_keeps_its_ids_and_loses_its_subject() {
    let mut followed = after(&[]);
    followed.table.format = Some(SchemaType::Avro);
    followed.table.subject = Some("shop's".to_owned());
    followed.follow(&upstream(&[(2, "b")]));
    assert!(followed.table.statement("t").ends_with(" USING REGISTRY SUBJECT 'shop''s' ENVELOPE DEBEZIUM"));

    followed.history = SchemaHistory::new(TopicId::from_bytes([1; 16]));
    followed.follow(&UpstreamTable { topic: "y".to_owned(), ..upstream(&[(2, "b")]) });
    assert_eq!(followed.columns(), "b 1 ID 2");
    assert!(followed.table.statement("t").ends_with(" USING REGISTRY ENVELOPE DEBEZIUM"));
}
