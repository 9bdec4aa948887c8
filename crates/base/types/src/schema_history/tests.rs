//! Which columns keep their ids.

use proptest::prelude::*;

use super::*;

fn upstream(numbering: u64, columns: &[(u32, &str)]) -> UpstreamColumns {
    let column = |&(number, name): &(u32, &str)| UpstreamColumn { number, name: name.into(), ..Default::default() };
    UpstreamColumns { numbering, columns: columns.iter().map(column).collect() }
}

fn ids(history: &mut SchemaHistory, numbering: u64, columns: &[(u32, &str)]) -> Vec<u32> {
    history.register(&upstream(numbering, columns), true);
    history.current_columns().iter().map(|column| column.id.0).collect()
}

#[test]
fn an_id_follows_the_number_and_not_the_name() {
    let history = &mut SchemaHistory::default();
    assert_eq!(ids(history, 1, &[(1, "a"), (5, "b")]), [1, 2]);
    assert_eq!(ids(history, 1, &[(1, "b"), (5, "a")]), [1, 2]);
    assert_eq!(ids(history, 1, &[(1, "b"), (6, "a")]), [1, 3]);

    assert_eq!(history.registered(&upstream(1, &[(1, "a"), (5, "b")]), false), Some(TableVersion::FIRST));
    assert_eq!(history.current(), TableVersion(3));
}

#[test]
fn a_replacement_continues_the_columns_that_still_exist() {
    let history = &mut SchemaHistory::default();
    ids(history, 1, &[(1, "id"), (2, "dropped"), (3, "mail")]);
    ids(history, 1, &[(1, "id"), (3, "email")]);
    assert_eq!(ids(history, 2, &[(1, "mail"), (2, "dropped"), (3, "id")]), [3, 4, 1]);
}

#[test]
fn a_column_without_a_number_keeps_its_id_when_it_gets_one() {
    let history = &mut SchemaHistory::default();
    ids(history, 1, &[(1, "a")]);
    assert_eq!(ids(history, 1, &[(0, "a"), (0, "b")]), [1, 2]);
    assert_eq!(ids(history, 1, &[(1, "a"), (2, "b")]), [1, 2]);
    assert_eq!(ids(history, 1, &[(1, "a"), (3, "b")]), [1, 3]);
}

#[test]
fn only_the_table_that_has_added_a_column_gives_older_rows_a_value() {
    let history = &mut SchemaHistory::default();
    ids(history, 1, &[(1, "a")]);

    let mut replacement = upstream(2, &[(1, "a"), (2, "b")]);
    replacement.columns.iter_mut().for_each(|column| column.missing_value = Some("7".to_owned()));
    history.register(&replacement, true);
    assert_eq!([1, 2].map(|id| history.missing_value(ColumnId(id))), [None, Some("7")]);
}

proptest! {
    #[test]
    fn any_columns_are_accepted_and_survive_their_encoding(
        tables in prop::collection::vec((0..12_u64, prop::collection::vec((0..5_u32, "[a-d]"), 0..5)), 0..20),
    ) {
        let history = &mut SchemaHistory::default();
        for (numbering, columns) in &tables {
            let columns = Vec::from_iter(columns.iter().map(|(number, name)| (*number, name.as_str())));
            prop_assert_eq!(ids(history, *numbering, &columns).len(), columns.len());
        }
        prop_assert_eq!(&SchemaHistory::decode(history.encode()).unwrap(), &*history);
    }
}

#[test]
fn records_without_a_version_can_have_earlier_names() {
    let history = &mut SchemaHistory::default();
    ids(history, 1, &[(1, "id"), (2, "amount")]);
    history.add_earlier_names(vec![VersionColumn { id: ColumnId(2), name: "cents".into() }]);

    assert_eq!(Vec::from_iter(history.names_in(TableVersion::FIRST, ColumnId(2))), ["amount", "cents"]);
    let listed =
        [ListedColumn::Name("cents".into()), ListedColumn::Name("other".into()), ListedColumn::Id(ColumnId(1))];
    assert_eq!(history.ids_of(TableVersion::FIRST, &listed), [ColumnId(2), ColumnId(1)]);

    // New records have only the present names, and a new column can take an earlier one.
    assert_eq!(history.registered(&upstream(1, &[(1, "id"), (2, "amount")]), true), Some(TableVersion(2)));
    assert_eq!(ids(history, 1, &[(1, "id"), (2, "amount"), (3, "cents")]), [1, 2, 3]);
}
