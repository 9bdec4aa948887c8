//! Tests the compiler with one query for each operator: which operators a query becomes, which key its result has, and
//! which queries are refused.

use std::collections::HashMap;

use datafusion::logical_expr::TableScan;

use super::harness::{APPEND_ONLY, Harness, TABLES, batch, context, row, schema};
use crate::{Source, SourceId, StateTables, compile, optimize_for_maintenance};

/// The operators of a query, without its sources.
fn operators(sql: &str) -> Vec<&'static str> {
    let harness = Harness::new(sql);
    let names = harness.dataflow().operators().into_iter().map(|operator| operator.name);
    names.filter(|name| *name != "Source").collect()
}

#[test]
fn common_queries_use_incremental_operators() {
    assert_eq!(operators("SELECT * FROM a"), [""; 0]);
    assert_eq!(operators("SELECT id + 1 AS i FROM a WHERE k = 1"), ["Project", "Filter"]);
    assert_eq!(
        operators("SELECT k, count(*), sum(d), avg(n), avg(d), min(g), max(t) FROM a GROUP BY k"),
        ["Aggregate"]
    );
    assert_eq!(operators("SELECT DISTINCT k, g FROM a"), ["Distinct"]);
    assert_eq!(operators("SELECT id FROM a UNION ALL SELECT id FROM b"), ["Union"]);
    assert!(operators("SELECT a.id, b.id FROM a JOIN b ON a.k = b.k").contains(&"Join"));
    assert!(operators("SELECT * FROM a ORDER BY n LIMIT 3").contains(&"TopN"));
    assert!(operators("SELECT k, count(DISTINCT n) FROM a GROUP BY k").contains(&"Aggregate"));
    assert_eq!(operators("SELECT k, count(DISTINCT n), count(DISTINCT g), max(f) FROM a GROUP BY k"), ["Aggregate"]);
    assert_eq!(
        operators("SELECT DISTINCT ON (k) id, n FROM a ORDER BY k, n DESC"),
        ["Project", "Filter", "Project", "TopN"]
    );
    assert!(operators("SELECT k, array_agg(n) FROM a GROUP BY k").contains(&"AggregateByGroup"));
}

#[test]
fn the_key_of_a_result_is_known_where_it_can_be() {
    let key = |sql: &str| Harness::new(sql).dataflow().key();
    assert_eq!(key("SELECT k, g, count(*) FROM a GROUP BY k, g"), Some(vec![0, 1]));
    assert_eq!(key("SELECT count(*) AS c, g FROM a GROUP BY g"), Some(vec![1]));
    assert_eq!(key("SELECT count(*) FROM a GROUP BY g"), None);
    assert_eq!(key("SELECT count(*) FROM a"), Some(vec![]));
    assert_eq!(key("SELECT id FROM a"), None);
}

#[test]
fn a_self_join_reads_its_table_once() {
    let mut harness = Harness::keyed("SELECT x.id, y.id FROM a AS x JOIN a AS y ON x.k = y.k AND x.id < y.id");
    for id in 0..4 {
        harness.put(0, id, Some(row(id.into(), Some(i32::from(id % 2)), None, None)), id.into()).check();
    }
    harness.put(0, 2, Some(row(2, Some(1), None, None)), 9).check();
    harness.put(0, 3, None, 10).check();
}

#[test]
fn constants_are_there_from_the_first_step_on() {
    let mut harness = Harness::new("SELECT 1 AS x UNION ALL SELECT 2 UNION ALL SELECT k FROM a");
    assert_eq!(harness.check().len(), 2);
    harness.insert(0, row(1, Some(2), None, None)).check();
    assert!(harness.check().is_empty());
}

#[test]
fn several_steps_of_many_rows() {
    let sql = "SELECT x.k, count(*), sum(x.n), max(y.g) FROM a AS x LEFT JOIN b AS y ON x.id = y.id GROUP BY x.k";
    let mut harness = Harness::build(sql, [schema(true), schema(true)], [false; 2], Some(10_000)).expect("compiles");
    for round in 0..4i64 {
        for id in 0..500 {
            harness.insert(0, row(id, Some((id % 50) as i32), None, Some(round)));
            if id % 3 == 0 {
                harness.insert(1, row(id + round, None, Some("x"), None));
            }
        }
        harness.check();
        harness.commit();
        for id in (0..500).step_by(2) {
            harness.delete(0, &row(id, Some((id % 50) as i32), None, Some(round)));
        }
        harness.check();
        harness.reopen();
    }
}

#[test]
fn rows_that_are_equal_in_an_order_stay_in_theirs() {
    // A batch query may order ties freely, but the dataflow must retract exactly the rows that it produced.
    let sql = "SELECT k, id, row_number() OVER (PARTITION BY k ORDER BY n) AS rn FROM a";
    let mut harness = Harness::new(sql);
    for id in 0..300 {
        harness.insert(0, row(id, Some((id % 3) as i32), None, Some(id % 2)));
        if id % 7 == 0 {
            harness.step();
        }
    }
    for id in (0..300).step_by(5) {
        harness.delete(0, &row(id, Some((id % 3) as i32), None, Some(id % 2))).step();
    }
    // lines() fails if a row has a negative multiplicity.
    assert_eq!(harness.lines().len(), 240);
}

#[test]
fn rows_without_columns_are_counted() {
    let mut harness = Harness::new("SELECT count(*) FROM a");
    harness.insert(0, row(1, None, None, None)).insert(0, row(1, None, None, None)).check();
    harness.delete(0, &row(1, None, None, None)).check();
    let mut harness = Harness::keyed("SELECT count(*) FROM a CROSS JOIN b");
    harness.put(0, 1, Some(row(1, None, None, None)), 1).put(1, 1, Some(row(2, None, None, None)), 1).check();
    harness.put(0, 1, Some(row(3, None, None, None)), 2).put(1, 2, Some(row(4, None, None, None)), 2).check();
    harness.put(1, 1, None, 3).check();
    assert_eq!(harness.lines(), ["1"]);
}

fn refusal(sql: &str) -> String {
    let tables = [batch(&schema(true), &[]), batch(&schema(true), &[])];
    let context = context(&tables);
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let plan = runtime.block_on(context.state().create_logical_plan(sql)).expect("a plan");
    let source = |scan: &TableScan| {
        let at = TABLES.iter().position(|name| *name == scan.table_name.table())?;
        Some(Source {
            id: SourceId(at),
            keyed: false,
            finality: daybook_query::Finality::changing("a test"),
            key: None,
            is_event_topic: false,
        })
    };
    let compiled = optimize_for_maintenance(plan, &context.state())
        .and_then(|plan| compile(&plan, &context.state(), &source, StateTables::in_memory()));
    match compiled {
        Ok(_) => panic!("{sql} can be maintained"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn unmaintainable_expressions_are_named() {
    assert!(refusal("SELECT id, now() FROM a").starts_with("now() can't be maintained"));
    assert!(refusal("SELECT id FROM a WHERE random() < 0.5").starts_with("random() can't be maintained"));
    assert!(refusal("SELECT id FROM a WHERE t < now() - INTERVAL '1 day'").contains("now()"));
}

fn append_only(sql: &str) -> Harness {
    let marked = (*schema(true)).clone().with_metadata(HashMap::from([(APPEND_ONLY.to_owned(), String::new())]));
    Harness::build(sql, [marked.clone().into(), marked.into()], [false; 2], Some(usize::MAX)).unwrap()
}

#[test]
fn min_and_max_keep_one_value_if_none_can_be_retracted() {
    // The group, and one value for each call.
    for (from, has_three_rows) in [
        ("a WHERE id >= 0", true),
        ("(SELECT a.n FROM a JOIN b ON a.id = b.id UNION ALL SELECT n FROM b)", true),
        ("(SELECT coalesce(b.n, a.id + 100) AS n FROM a LEFT JOIN b ON a.id = b.id)", false),
        ("(SELECT sum(n) AS n FROM a GROUP BY k)", false),
    ] {
        let mut harness = append_only(&format!("SELECT min(n), max(n) FROM {from}"));
        for (id, n) in [None, Some(5), Some(9), Some(9), Some(-7), Some(2)].into_iter().enumerate() {
            for table in 0..2 {
                harness.insert(table, row(id as i64, Some(id as i32 % 2), None, n)).step();
            }
            if id == 2 {
                harness.reopen();
            }
        }
        harness.check();
        let aggregate = harness.dataflow().operators().into_iter().find(|operator| operator.name == "Aggregate");
        assert_eq!(aggregate.unwrap().state_rows == 3, has_three_rows, "{from}");
    }
}
