use proptest::prelude::*;

use super::{Reading, StreamedColumn, read};
use crate::source::catalog::{Attribute, AttributeKind};
use crate::source::column_changes::KnownColumn;

/// A table that is migrated, and a source that reads its changes afterwards. Each action has its own WAL position.
#[derive(Default)]
struct History {
    lsn: u32,
    attributes: Vec<Attribute>,
    known: Vec<KnownColumn>,
    writes: Vec<(u32, Vec<Attribute>)>,
}

impl History {
    /// Runs actions that are separated by commas, and ignores those that PostgreSQL would refuse.
    fn of(actions: &str) -> Self {
        let mut history = Self::default();
        let all = format!("add id, add a, add b, check, {actions}, check");
        all.split(", ").for_each(|action| history.run(&Vec::from_iter(action.split(' '))));
        history
    }

    fn run(&mut self, action: &[&str]) {
        self.lsn += 1;
        let find = |name: &str| self.attributes.iter().position(|attribute| attribute.name == name);
        match (action, action.get(1).and_then(|name| find(name))) {
            ([verb @ ("add" | "add_wide" | "generate"), name], None) => self.attributes.push(Attribute {
                number: self.attributes.len() as u32 + 1,
                name: (*name).to_owned(),
                kind: if *verb == "generate" { AttributeKind::Generated } else { AttributeKind::Plain },
                type_oid: if *verb == "add_wide" { 20 } else { 23 },
                length: if *verb == "add_wide" { 8 } else { 4 },
                altered_by: self.lsn,
            }),
            (["drop", _], Some(index)) => self.alter(index, "").kind = AttributeKind::Dropped,
            (["rename", _, name], Some(index)) if find(name).is_none() => {
                self.alter(index, name);
            }
            (["write"], _) => {
                let streamed = self.attributes.iter().filter(|attribute| attribute.kind == AttributeKind::Plain);
                self.writes.push((self.lsn, streamed.cloned().collect()));
            }
            (["check"], _) => self.known = KnownColumn::list(&self.attributes, &self.known, self.lsn.into()),
            _ => {}
        }
    }

    fn alter(&mut self, index: usize, name: &str) -> &mut Attribute {
        let attribute = &mut self.attributes[index];
        attribute.altered_by = self.lsn;
        attribute.name = name.to_owned();
        attribute
    }

    /// The numbers for each write; empty if they are unknown.
    fn numbers(&self) -> Vec<Vec<u32>> {
        let mut previous = Vec::new();
        let mut all = Vec::new();
        for (lsn, columns) in &self.writes {
            let streamed = Vec::from_iter(columns.iter().map(streamed));
            let reading = read(&self.known, |_| true, &previous, (*lsn).into(), &streamed);
            if let Some(Reading { numbers, is_only: true }) = &reading {
                previous.clone_from(numbers);
            }
            all.push(reading.map(|reading| reading.numbers).unwrap_or_default());
        }
        all
    }
}

fn streamed(column: &Attribute) -> StreamedColumn<'_> {
    StreamedColumn { name: &column.name, type_oid: column.type_oid, length: Some(column.length) }
}

#[test]
fn ordinary_migrations_have_one_reading() {
    let cases: [(&str, &[&[u32]]); 9] = [
        ("write, add c, write, add d", &[&[1, 2, 3], &[1, 2, 3, 4]]),
        ("write, drop a, write, drop b, write", &[&[1, 2, 3], &[1, 3], &[1]]),
        ("rename a x, write, rename x a", &[&[1, 2, 3]]),
        ("write, rename a x, rename b a, rename x b, write", &[&[1, 2, 3], &[1, 2, 3]]),
        ("add c, write, drop b, rename c b, write", &[&[1, 2, 3, 4], &[1, 2, 4]]),
        ("write, drop a, add a, write", &[&[1, 2, 3], &[1, 3, 4]]),
        ("write, drop b, add_wide b, write", &[&[1, 2, 3], &[1, 2, 4]]),
        ("drop b, add b, check, write", &[&[1, 2, 4]]),
        ("generate g, add c, write", &[&[1, 2, 3, 5]]),
    ];
    for (actions, expected) in cases {
        assert_eq!(History::of(actions).numbers(), expected, "{actions}");
    }
}

#[test]
fn a_replaced_last_column_is_not_guessed() {
    for actions in ["write, drop b, add b", "drop b, add b, write", "rename b c, write, drop c, add c"] {
        assert!(History::of(actions).numbers()[0].is_empty(), "{actions}");
    }
}

#[test]
fn a_publication_can_omit_columns() {
    let history = History::of("rename b c");
    let columns = [0, 2].map(|index| streamed(&history.attributes[index]));
    assert_eq!(read(&history.known, |number| number != 2, &[], 5, &columns).unwrap().numbers, [1, 3]);
    assert_eq!(read(&history.known, |_| true, &[], 5, &columns), None);
}

proptest! {
    #[test]
    fn no_value_reaches_another_column(
        actions in prop::collection::vec("(add|add_wide|generate) [a-d]|drop [a-d]|rename [a-d] [a-d]|write|check", 0..40),
    ) {
        let history = History::of(&format!("{}, check, write", actions.join(", ")));
        let existing = |number: u32| (history.attributes[number as usize - 1].kind == AttributeKind::Plain).then_some(number);
        let found = history.numbers();
        prop_assert!(!found.last().unwrap().is_empty(), "a source that has caught up knows the numbers");

        for (numbers, (_, columns)) in found.iter().zip(&history.writes) {
            for (number, column) in numbers.iter().zip(columns) {
                prop_assert_eq!(existing(*number), existing(column.number));
            }
        }
    }
}
