//! Tests that each write of a source stores the progress of only those tables that have changed, and that a restart
//! still reads the progress of all tables.

use super::*;
use crate::table_phase::tests::Position;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Progress {
    lsn: u32,
    tables: TrackedTables<u32, Phase<Position>>,
}

fn with_tables(count: u32) -> Progress {
    Progress {
        lsn: 0,
        tables: BTreeMap::from_iter((0..count).map(|table| (table, Phase::Copying(Position::Half)))).into(),
    }
}

/// Stores a step as the log does, checks that it can be read, and returns its size.
fn store(progress: &Progress, stored: &mut Vec<u8>) -> usize {
    let written = progress.tables.write_for_step(progress, &Lineage::default());
    if written[0] != b'\n' {
        stored.clear();
    }
    stored.extend_from_slice(&written);
    assert_eq!(&read_progress(stored, |read: &mut Progress| &mut read.tables).unwrap(), progress);
    written.len()
}

#[test]
fn a_step_stores_only_the_tables_that_have_changed() {
    let mut progress = with_tables(200);
    let mut stored = Vec::new();
    let whole = store(&progress, &mut stored);

    let mut total = 0;
    for step in 0..200 {
        progress.lsn = step;
        progress.tables.move_copy(&step, |copy| *copy = Position::Settled);
        total += store(&progress, &mut stored);
        assert!(stored.len() < 3 * whole);
    }
    assert!(total < 200 * 90, "{total}");

    progress.tables.retain(|table, _| *table != 7);
    store(&progress, &mut stored);
    assert_eq!(stored, serde_json::to_vec(&progress).unwrap());
}

#[test]
fn only_the_completion_of_a_table_can_be_announced_late() {
    let mut tables = with_tables(1000).tables;
    assert!(tables.check() && !tables.check());

    let mut announced = Vec::new();
    for table in 0..1000 {
        assert_eq!(tables.busy().next().map(|(first, _)| *first), Some(table));
        tables.move_copy(&table, |copy| *copy = Position::Settled);
        announced.extend(tables.check().then_some(table));
    }
    assert_eq!((announced.len(), announced.last()), (FEW_TABLES + 1, Some(&999)));

    tables.apply(&5, TableEvent::NoRecords);
    assert!(tables.check() && tables.busy().count() == 1);
}

#[test]
fn a_step_stores_the_lineage_only_if_it_has_changed() {
    let progress = with_tables(200);
    store(&progress, &mut Vec::new());

    let lineage = Lineage::of_progress(br#"{"lineage":{"has_begun":true}}"#);
    let steps = [(); 2].map(|()| progress.tables.write_for_step(&progress, &lineage));
    assert!(Lineage::of_progress(&steps.concat()).has_begun());
    assert!(Lineage::of_progress(&steps[1]).is_empty());
}
