//! Tests the main property of a dataflow with random queries and random changes. After every step, the sum of its
//! output must equal the result of an ordinary query over all input so far.

use std::{env, fmt};

use datafusion::common::ScalarValue;
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use super::harness::{Harness, Row, TABLES, batch, schema};
use super::query;
use crate::{AffectedRows, CompileError, SourceId};

/// Cases of a run in CI; `DAYBOOK_DATAFLOW_CASES` sets another number.
const CASES: u32 = 48;

#[derive(Clone)]
enum Action {
    Insert(usize, Row),
    /// Deletes an existing row.
    Delete(usize, prop::sample::Index),
    /// Inserts a row that existed before.
    InsertAgain(usize, prop::sample::Index),
    /// Changes a key. A late change has an offset below the key's last one.
    Put {
        table: usize,
        key: u8,
        row: Option<Row>,
        late: bool,
    },
    DeleteAll(usize),
    Step,
    Commit,
    Reopen,
}

#[derive(Clone, Debug)]
struct Case {
    query: String,
    nullable: [bool; 2],
    keyed: [bool; 2],
    /// If set, state is stored, with at most this many bytes in memory.
    memory: Option<usize>,
    defers: bool,
    actions: Vec<Action>,
}

impl fmt::Debug for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |row: &Row| row.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        match self {
            Self::Insert(table, row) => write!(f, "{}+ {}", TABLES[*table], text(row)),
            Self::Delete(table, index) => write!(f, "{}- {index:?}", TABLES[*table]),
            Self::InsertAgain(table, index) => write!(f, "{}+ again {index:?}", TABLES[*table]),
            Self::Put { table, key, row, late } => {
                let row = row.as_ref().map_or("gone".to_owned(), text);
                write!(f, "{}[{key}] = {row}{}", TABLES[*table], if *late { " (late)" } else { "" })
            }
            Self::DeleteAll(table) => write!(f, "{}- all", TABLES[*table]),
            Self::Step => f.write_str("step"),
            Self::Commit => f.write_str("commit"),
            Self::Reopen => f.write_str("reopen"),
        }
    }
}

fn row(nullable: bool) -> impl Strategy<Value = Row> {
    let null = if nullable { 0.25 } else { 0.0 };
    let maybe = move |of: BoxedStrategy<ScalarValue>, none: ScalarValue| {
        (prop::bool::weighted(null), of).prop_map(move |(null, value)| if null { none.clone() } else { value }).boxed()
    };
    let id = 0i64..6;
    let k = 0i32..4;
    let n = -2i64..6;
    (
        id.prop_map(|id| ScalarValue::Int64(Some(id))),
        maybe(k.prop_map(|k| ScalarValue::Int32(Some(k))).boxed(), ScalarValue::Int32(None)),
        maybe(
            prop::sample::select(vec!["a", "b", "ab", ""]).prop_map(|g| ScalarValue::Utf8(Some(g.to_owned()))).boxed(),
            ScalarValue::Utf8(None),
        ),
        maybe(n.prop_map(|n| ScalarValue::Int64(Some(n))).boxed(), ScalarValue::Int64(None)),
        maybe(
            (-300i128..300).prop_map(|d| ScalarValue::Decimal128(Some(d), 10, 2)).boxed(),
            ScalarValue::Decimal128(None, 10, 2),
        ),
        maybe(
            (-8i8..9).prop_map(|f| ScalarValue::Float64(Some(f64::from(f) / 4.0))).boxed(),
            ScalarValue::Float64(None),
        ),
        maybe(any::<bool>().prop_map(|b| ScalarValue::Boolean(Some(b))).boxed(), ScalarValue::Boolean(None)),
        maybe(
            (0i64..120).prop_map(|t| ScalarValue::TimestampMicrosecond(Some(t * 500_000), None)).boxed(),
            ScalarValue::TimestampMicrosecond(None, None),
        ),
    )
        .prop_map(|(id, k, g, n, d, f, b, t)| vec![id, k, g, n, d, f, b, t])
}

fn action(nullable: [bool; 2], keyed: [bool; 2]) -> impl Strategy<Value = Action> {
    let change = move |table: usize| {
        let row = row(nullable[table]);
        if keyed[table] {
            (0u8..5, prop::option::weighted(0.75, row), prop::bool::weighted(0.1))
                .prop_map(move |(key, row, late)| Action::Put { table, key, row, late })
                .boxed()
        } else {
            let index = any::<prop::sample::Index>;
            prop_oneof![
                6 => row.prop_map(move |row| Action::Insert(table, row)),
                3 => index().prop_map(move |index| Action::Delete(table, index)),
                1 => index().prop_map(move |index| Action::InsertAgain(table, index)),
            ]
            .boxed()
        }
    };
    prop_oneof![
        10 => change(0),
        10 => change(1),
        1 => (0usize..2).prop_map(Action::DeleteAll),
        6 => Just(Action::Step),
        1 => Just(Action::Commit),
        1 => Just(Action::Reopen),
    ]
}

fn case(queries: impl Strategy<Value = String>) -> impl Strategy<Value = Case> {
    let nullable = prop::array::uniform2(prop::bool::weighted(0.8));
    let keyed = prop::array::uniform2(prop::bool::weighted(0.4));
    let memory = prop::option::weighted(0.5, prop::sample::select(vec![0usize, 2048, usize::MAX]));
    (queries, nullable, keyed, memory, any::<bool>()).prop_flat_map(|(query, nullable, keyed, memory, defers)| {
        prop::collection::vec(action(nullable, keyed), 1..40).prop_map(move |actions| Case {
            query: query.clone(),
            nullable,
            keyed,
            memory,
            defers,
            actions,
        })
    })
}

fn run(case: &Case) -> Result<(), TestCaseError> {
    let schemas = case.nullable.map(schema);
    let mut harness = match Harness::build(&case.query, schemas, case.keyed, case.memory) {
        Ok(harness) => harness,
        // Queries that DataFusion cannot plan are out of scope.
        Err(CompileError::Plan(_)) => return Err(TestCaseError::reject("the query can't be planned")),
        Err(error) => return Err(TestCaseError::fail(format!("{}: {error}", case.query))),
    };
    harness.defers = case.defers;
    let mut once: [Vec<Row>; 2] = Default::default();
    let mut offset = 0;
    for action in case.actions.iter().chain([&Action::Step, &Action::Reopen, &Action::Step]) {
        match action {
            Action::Insert(table, row) => {
                once[*table].push(row.clone());
                harness.insert(*table, row.clone());
            }
            Action::Delete(table, index) => {
                let rows = &harness.tables[*table].rows;
                if !rows.is_empty() {
                    let row = rows[index.index(rows.len())].clone();
                    harness.delete(*table, &row);
                }
            }
            Action::InsertAgain(table, index) => {
                if !once[*table].is_empty() {
                    let row = once[*table][index.index(once[*table].len())].clone();
                    harness.insert(*table, row);
                }
            }
            Action::Put { table, key, row, late } => {
                offset += 10;
                let at = if *late { offset - 35 } else { offset };
                harness.put(*table, *key, row.clone(), at);
            }
            Action::DeleteAll(table) => {
                for row in harness.tables[*table].rows.clone() {
                    harness.delete(*table, &row);
                }
                if case.keyed[*table] {
                    for key in harness.tables[*table].keyed.keys().copied().collect::<Vec<_>>() {
                        offset += 10;
                        harness.put(*table, key, None, offset);
                    }
                }
            }
            Action::Step => {
                harness.step();
                match harness.difference() {
                    Ok(None) => {}
                    Ok(Some(difference)) => return Err(TestCaseError::fail(difference)),
                    Err(error) => return Err(TestCaseError::reject(error)),
                }
            }
            Action::Commit => harness.commit(),
            Action::Reopen => harness.reopen(),
        }
    }
    check_affected_rows(&mut harness, case)
}

/// Deletes one row after another. Only rows that the dataflow reports as affected by that row may change.
fn check_affected_rows(harness: &mut Harness, case: &Case) -> Result<(), TestCaseError> {
    for table in 0..TABLES.len() {
        for row in harness.tables[table].rows.clone() {
            let values = AffectedRows::equal_to(&batch(&schema(true), std::slice::from_ref(&row)));
            let affected = harness.dataflow().affected_by_input(SourceId(table), &values).unwrap();

            let change = harness.delete(table, &row).step();
            for index in 0..change.len() {
                let changed = AffectedRows::equal_to(&change.rows.slice(index, 1));
                let includes =
                    |rows: &AffectedRows| rows.values().all(|(column, value)| changed.value(column) == Some(value));
                prop_assert!(affected.iter().any(includes), "{}: {:?} has changed {:?}", case.query, row, changed);
            }
        }
    }
    Ok(())
}

/// Runs a random history for each of some random `queries`. `test_name` identifies the failures that proptest stores.
pub(super) fn check_histories(test_name: &'static str, queries: impl Strategy<Value = String>) {
    let cases = env::var("DAYBOOK_DATAFLOW_CASES").ok().and_then(|cases| cases.parse().ok()).unwrap_or(CASES);
    let mut config = ProptestConfig::with_cases(cases);
    config.max_shrink_time = 60_000;
    config.source_file = Some(file!());
    config.test_name = Some(test_name);
    proptest!(config, |(case in case(queries))| run(&case)?);
}

#[test]
fn a_kept_answer_is_the_batch_answer_after_every_step() {
    check_histories(concat!(module_path!(), "::a_kept_answer_is_the_batch_answer_after_every_step"), query::query());
}
