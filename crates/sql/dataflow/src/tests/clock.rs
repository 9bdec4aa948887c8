//! Tests conditions on `now()`. A view computes in advance when each row enters and leaves, so its rows are compared
//! with those of a query that has the time in a column. The times are around the ends of months and the changes of time
//! zones, where that computation is hardest.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch, TimestampMicrosecondArray};
use datafusion::arrow::datatypes::Int64Type;
use datafusion::catalog::TableProvider;
use datafusion::datasource::MemTable;
use datafusion::logical_expr::TableScan;
use datafusion::physical_plan::collect;
use daybook_kv::{Tables, TablesBatch, TablesOptions};
use daybook_query::{Finality, Named, Names, QueryContext, SqlError, finish_view_plan};
use daybook_value::calendar::{DAY_MICROS, MINUTE_MICROS};
use daybook_value::timestamp_of_text;

use crate::{Dataflow, Input, Source, SourceId, StateTables, ZBatch, compile, optimize_for_maintenance};

/// Zones, each with a time in UTC at which its offset changes or a month ends.
const CHANGES: [(&str, &str); 7] = [
    ("UTC", "2027-03-31 00:00"),
    ("Europe/Berlin", "2027-03-28 01:00"),
    ("Europe/Berlin", "2027-10-31 01:00"),
    // Midnight occurs twice, on the first day of a month.
    ("America/Havana", "2026-11-01 05:00"),
    // Midnight is skipped.
    ("America/Santiago", "2026-09-06 04:00"),
    // The offset changes by half an hour.
    ("Australia/Lord_Howe", "2027-04-03 15:00"),
    // A whole day is skipped.
    ("Pacific/Apia", "2011-12-30 10:00"),
];

const CONDITIONS: [&str; 22] = [
    "at::date = current_date",
    "at >= current_date",
    "at::date NOT BETWEEN current_date - 7 AND current_date - 1",
    "at::date IN (current_date, 1 + current_date, DATE '2027-03-01')",
    "date_trunc('month', at) = date_trunc('month', now())",
    "at >= date_trunc('month', now()) - INTERVAL '1 month' AND at < date_trunc('month', current_date)",
    "at > now() - INTERVAL '1 month'",
    "at <= now() + INTERVAL '1 month -1 day 30 minutes'",
    "at >= now() - INTERVAL '1 day'",
    "at < now() + 2 * INTERVAL '12 hours'",
    "at::timestamp < now()::timestamp",
    "at::timestamp <> now()",
    "at = date_trunc('hour', now())",
    "at >= date_trunc('week', now()) OR at < date_trunc('quarter', now())",
    "at >= date_trunc('day', now(), 'Asia/Tokyo')",
    "at < (now() AT TIME ZONE 'America/New_York') AT TIME ZONE 'Europe/London'",
    "at > date_bin(INTERVAL '45 minutes', now(), TIMESTAMPTZ '2020-01-01 00:10')",
    "id > 2 AND now() - at < INTERVAL '1 day'",
    "id > 2 AND at::date - current_date >= 1",
    "at IS NULL OR at > now()",
    "(NOT at > now()) IS NOT FALSE AND (id % 2 = 0 OR at > now() - '1 hour'::interval)",
    "at > current_date - 2 AND CASE WHEN id % 2 = 0 THEN at > now() ELSE at::date = current_date END",
];

#[derive(Debug)]
struct Fixed(BTreeMap<&'static str, RecordBatch>);

impl Names for Fixed {
    fn relation(&self, _schema: Option<&str>, name: &str) -> Result<Option<Named>, SqlError> {
        let table = self.0.get(name).map(|rows| MemTable::try_new(rows.schema(), vec![vec![rows.clone()]]).unwrap());
        Ok(table.map(|table| Named::Table(Arc::new(table))))
    }

    fn events(&self, _topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Err(SqlError::unknown_relation("events"))
    }

    fn known(&self) -> Vec<String> {
        Vec::new()
    }
}

/// The view `SELECT id FROM t WHERE …`, whose filters release three rows in a step.
struct View {
    dataflow: Dataflow,
    weights: BTreeMap<i64, i64>,
}

impl View {
    fn new(context: &QueryContext, condition: &str, state: StateTables) -> Self {
        let plan = context.maintainable(&format!("SELECT id FROM t WHERE {condition}")).expect(condition);
        let plan = finish_view_plan(optimize_for_maintenance(plan, context.state()).unwrap()).unwrap();
        let source = |_: &TableScan| {
            let finality = Finality::changing("any row can change");
            Some(Source { id: SourceId(0), keyed: false, finality, key: None, is_event_topic: false })
        };
        let dataflow = compile(&plan, context.state(), &source, state.with_due_rows_max(3)).expect(condition);
        Self { dataflow, weights: BTreeMap::new() }
    }

    /// Returns the number of changed rows.
    fn step(&mut self, input: Option<(&RecordBatch, i64)>) -> usize {
        let input = input.map(|(rows, weight)| ZBatch { rows: rows.clone(), weights: vec![weight; rows.num_rows()] });
        let change = self.dataflow.step(Vec::from_iter(input.map(|rows| (SourceId(0), Input::Changes(rows))))).unwrap();
        for (id, weight) in integers(&change.rows, 0).iter().zip(&change.weights) {
            *self.weights.entry(*id).or_default() += weight;
        }

        self.weights.retain(|_, weight| *weight != 0);
        assert!(self.weights.values().all(|weight| *weight == 1), "{:?}", self.weights);
        change.len()
    }

    /// Takes only the steps that the dataflow asks for.
    fn rows_at(&mut self, clock_us: i64) -> Vec<i64> {
        self.dataflow.times_mut().clock_us = clock_us;
        while self.dataflow.due_us().unwrap() <= clock_us {
            assert!(self.step(None) <= 3);
        }
        self.weights.keys().copied().collect()
    }
}

/// State with another fingerprint is computed again after an upgrade, and its view stalls if the input has expired.
#[test]
fn the_fingerprints_of_conditions_on_the_clock_do_not_change_between_releases() {
    let mut combined = 0_u128;
    for zone in ["UTC", "Europe/Berlin"] {
        let tables = Fixed(BTreeMap::from([("t", numbered(["id", "at"], vec![None]))]));
        let context = QueryContext::in_time_zone(Arc::new(tables), zone);
        for condition in CONDITIONS {
            let view = View::new(&context, condition, StateTables::in_memory());
            combined = combined.wrapping_add(view.dataflow.fingerprint());
        }
    }
    assert_eq!(
        combined, 221000828994105145079796600474433972390,
        "existing views would be rebuilt or stall; see docs/formats/view-state.md"
    );
}

#[test]
fn a_view_equals_its_query_at_each_value_of_the_clock() {
    for (zone, change) in CHANGES {
        let change_us = timestamp_of_text(change, None).unwrap();
        let special = [None, Some(i64::MIN), Some(i64::MAX)];
        let finite = times_around(change_us, &[-31, -28, -7, -1, 0, 1, 29]).map(Some);
        let rows = numbered(["id", "at"], special.into_iter().chain(finite).collect());
        let clocks = Vec::from_iter(times_around(change_us, &[-1, 0, 1, 31]).flat_map(|at| [at - 1, at, at + 1]));

        let clock_rows = numbered(["step", "clock"], clocks.iter().copied().map(Some).collect());
        let tables = Fixed(BTreeMap::from([("t", rows.clone()), ("clocks", clock_rows)]));
        let context = QueryContext::in_time_zone(Arc::new(tables), zone);

        for condition in CONDITIONS {
            let mut view = View::new(&context, condition, StateTables::in_memory());
            view.dataflow.times_mut().clock_us = clocks[0];
            view.step(Some((&rows, 1)));
            for (clock_us, expected) in clocks.iter().zip(batch_rows(&context, condition, clocks.len())) {
                let after_us = clock_us - change_us;
                assert_eq!(view.rows_at(*clock_us), expected, "{condition} in {zone}, {after_us} µs after {change}");
            }

            view.rows_at(change_us + 400 * DAY_MICROS);
            assert_eq!(view.dataflow.state_bytes(), 0, "{condition} in {zone}");
        }
    }
}

#[test]
fn rows_can_change_after_a_restart_in_the_middle_of_a_midnight() {
    let rows = numbered(["id", "at"], vec![Some(0); 20]);
    let context = QueryContext::new(Arc::new(Fixed(BTreeMap::from([("t", rows.clone())]))));
    let cases = [
        ("at::date = current_date", 0),
        ("at::date < current_date", 20),
        ("id % 2 = 0 OR at::date = current_date", 10),
    ];

    for (condition, remaining) in cases {
        let dir = tempfile::tempdir().unwrap();
        let tables = Tables::open(dir.path(), TablesOptions::default()).unwrap();
        let mut view = View::new(&context, condition, StateTables::stored(tables.clone()));
        view.step(Some((&rows, 1)));
        view.dataflow.times_mut().clock_us = DAY_MICROS;
        view.step(None);

        let mut batch = TablesBatch::default();
        view.dataflow.commit_into(&mut batch).unwrap();
        tables.commit(batch, false).unwrap();
        view.dataflow = View::new(&context, condition, StateTables::stored(tables)).dataflow;
        view.dataflow.times_mut().clock_us = DAY_MICROS + 1;

        view.step(Some((&rows.slice(0, 12), -1)));
        assert!(view.weights.keys().all(|id| *id >= 12), "{condition}");
        view.step(Some((&rows.slice(0, 12), 1)));
        assert!(view.dataflow.has_backlog(), "{condition}");
        assert_eq!(view.rows_at(DAY_MICROS + 1).len(), remaining, "{condition}");
    }
}

/// For each value of the clock, the ids for which `condition` holds if it reads that value from a column.
fn batch_rows(context: &QueryContext, condition: &str, clocks: usize) -> Vec<Vec<i64>> {
    let condition = condition.replace("now()", "clock").replace("current_date", "clock::date");
    let plan = context.optimized(&format!("SELECT step, id FROM clocks, t WHERE {condition} ORDER BY id")).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let batches = runtime.block_on(async { collect(context.physical(&plan).await.unwrap(), context.task()).await });

    let mut ids = vec![Vec::new(); clocks];
    for batch in batches.expect(&condition) {
        for (step, id) in integers(&batch, 0).iter().zip(integers(&batch, 1)) {
            ids[*step as usize].push(*id);
        }
    }
    ids
}

/// Ascending times within a few hours of `time_us`, on each of the days at the given distances.
fn times_around(time_us: i64, days: &[i64]) -> impl Iterator<Item = i64> {
    let minutes = [-180, -120, -60, -30, 0, 30, 60, 90];
    days.iter().flat_map(move |days| minutes.map(|minutes| time_us + days * DAY_MICROS + minutes * MINUTE_MICROS))
}

fn numbered(names: [&str; 2], times_us: Vec<Option<i64>>) -> RecordBatch {
    let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..times_us.len() as i64));
    let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(times_us).with_timezone("UTC"));
    RecordBatch::try_from_iter(names.into_iter().zip([numbers, times])).unwrap()
}

fn integers(rows: &RecordBatch, column: usize) -> &[i64] {
    rows.column(column).as_primitive::<Int64Type>().values()
}
