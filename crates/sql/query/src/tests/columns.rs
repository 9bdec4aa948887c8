//! Functions and aggregates that compute whole columns give the answers of those that compute one row or one group.

use datafusion::physical_plan::aggregates::AggregateExec;

use super::{context, context_with, rows, rows_in};
use crate::QuerySettings;

/// 600 rows in 7 large and 200 small groups. Each column of values has NULLs and duplicates.
const VISITS: &str = "\
    WITH visits AS (SELECT i, i % 7 AS large, i % 200 AS small, i / 3 AS sorted, nullif(i * 37 % 101, 5) - 50 AS ms, \
    'a common beginning ' || nullif(i * 13 % 31, 3) || ' and a long middle ' || i % 3 AS page, \
    CASE i WHEN 8 THEN 'NaN'::numeric WHEN 9 THEN 1e50 ELSE nullif(i % 23, 0) / 4.0 END AS price \
    FROM generate_series(1, 600) i)";

#[test]
fn a_kernel_gives_the_answers_of_the_body() {
    let context = context("Europe/Berlin");
    let inputs = r#"(VALUES
        (timestamptz '2024-03-31 00:30+00', interval '1 year 2 mon 3 days 04:05:06.7', '{"a": {"b": [1, "x\ny"]}, "b": 1e1}'::jsonb),
        ('2024-10-27 01:30:00.25+00', interval '-1 day 1 s', '{"b": null, "c": "a"}'::jsonb),
        ('0044-03-15 12:00 BC', interval '0', '["a", "b"]'::jsonb),
        (NULL, NULL, NULL)) v(at, span, document)"#;
    let units =
        "epoch Year quarter month week day hour minute second milliseconds century isoyear dow doy timezone julian";
    let mut calls = Vec::new();
    for unit in units.split(' ') {
        for value in ["at", "at::timestamp", "at::date", "span"] {
            calls.push((format!("date_part(?, {value})"), unit));
            calls.push((format!("date_trunc(?, {value})"), unit));
        }
    }
    let others = [
        ("date_trunc('day', at, ?)", "America/New_York"),
        ("timezone(?, at), timezone(?, at::timestamp)", "Asia/Kathmandu"),
        ("at + ?::interval, at - ?::interval, at::timestamp + ?::interval", "1 mon 1 day 1 hour"),
        ("at + ?::interval", "300000 years"),
        ("document -> ?, document ->> ?, document::json -> ?, document::text ->> ?, jsonb_exists(document, ?)", "b"),
        ("document #> ?::text[], document #>> ?::text[]", "{a,b,-1}"),
    ];
    calls.extend(others.map(|(call, constant)| (call.to_owned(), constant)));

    for (call, constant) in calls {
        // A kernel needs a constant, so a column with the same value selects the body.
        let [of_kernel, of_body] = [format!("'{constant}'"), "given".to_owned()].map(|argument| {
            let given = format!("CASE WHEN at IS NULL THEN '{constant}' ELSE '{constant}' || left(at::text, 0) END");
            let query =
                format!("SELECT {} FROM (SELECT *, {given} AS given FROM {inputs}) s", call.replace('?', &argument));
            rows_in(&context, &query).map_err(|error| error.sqlstate)
        });
        assert_eq!(of_kernel, of_body, "{call} with {constant}");
        assert!(!of_body.is_err_and(|sqlstate| sqlstate.starts_with("42")), "{call}");
    }
}

#[test]
fn one_large_number_changes_no_other_result_of_its_batch() {
    let calls = "x + 0.125, x * x, 100 / x, x / 3, x % 0.7, div(x, 0.3), -x, abs(x), round(x, -1), trunc(x, 1), floor(x), \
                 x::float8, nullif(x, 'NaN')::int, nullif(x, 'NaN')::numeric(6, 1), x + NULL::numeric";
    let small = "(1.5::numeric), (-2.50), (1234.5678), (NULL), (0.001)";
    let with_large = rows(&format!("SELECT {calls} FROM (VALUES {small}, ('NaN')) v(x)"));
    assert_eq!(rows(&format!("SELECT {calls} FROM (VALUES {small}) v(x)")), with_large[..5]);
}

#[test]
fn an_aggregate_of_many_groups_equals_a_window_over_each_group() {
    let calls = [
        ("array_agg(ms ORDER BY ms)", "array_agg(ms)", "ms"),
        ("array_agg(ms::float8 ORDER BY ms::float8 DESC)", "array_agg(ms::float8)", "ms DESC"),
        ("array_agg(i ORDER BY page DESC NULLS LAST, i)", "array_agg(i)", "page DESC NULLS LAST, i"),
        ("array_agg(price ORDER BY price)", "array_agg(price)", "price"),
        ("string_agg(page, ', ' ORDER BY ms, i)", "string_agg(page, ', ')", "ms, i"),
        ("sum(price)", "sum(price)", "i"),
    ];
    // With several threads, the partial results are merged. Sorted groups leave the accumulator before the input ends.
    for (partitions, key) in [(1, "large"), (3, "large"), (3, "small"), (1, "sorted"), (3, "0 * 1")] {
        let context = context_with(QuerySettings { partitions, batch_rows: 50, ..QuerySettings::default() });
        let answer = |query: String| rows_in(&context, &format!("{VISITS} {query}")).unwrap();
        let grouping = if key == "0 * 1" { "" } else { "GROUP BY 1" };
        let input = if key == "sorted" { "(SELECT * FROM visits ORDER BY sorted LIMIT 600) s" } else { "visits" };

        for filter in ["", "FILTER (WHERE ms > 10)"] {
            for (call, of_window, order) in calls {
                let frame = "ROWS BETWEEN UNBOUNDED PRECEDING AND UNBOUNDED FOLLOWING";
                let window = format!("{of_window} {filter} OVER (PARTITION BY {key} ORDER BY {order} {frame})");
                assert_eq!(
                    answer(format!("SELECT {key}, ({call} {filter})::text FROM {input} {grouping} ORDER BY 1")),
                    answer(format!("SELECT DISTINCT {key}, ({window})::text FROM visits ORDER BY 1")),
                    "{call} {filter} by {key}"
                );
            }

            let counts = format!("count(DISTINCT page) {filter}, count(DISTINCT price) {filter}");
            let numbered = "(SELECT *, CASE WHEN page <> '' THEN dense_rank() OVER (ORDER BY page) END::int AS page_id, \
                            CASE WHEN price > 0 THEN dense_rank() OVER (ORDER BY price) END::int AS price_id FROM visits) s";
            let of_integers = counts.replace("page", "page_id").replace("price", "price_id");
            assert_eq!(
                answer(format!("SELECT {key}, {counts} FROM {input} {grouping} ORDER BY 1")),
                answer(format!("SELECT {key}, {of_integers} FROM {numbered} {grouping} ORDER BY 1")),
                "{counts} by {key}"
            );
        }
    }
}

#[test]
fn a_group_has_no_accumulator_of_its_own_and_the_input_is_not_sorted() {
    let calls = "percentile_cont(0.5) WITHIN GROUP (ORDER BY ms), mode() WITHIN GROUP (ORDER BY page), sum(price), \
                 string_agg(page, ',' ORDER BY i), jsonb_agg(ms ORDER BY i), count(DISTINCT md5(page)::uuid)";
    let context = context("UTC");
    let plan = context.optimized(&format!("{VISITS} SELECT {calls} FROM visits GROUP BY small")).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();

    let mut pending = vec![runtime.block_on(context.physical(&plan)).unwrap()];
    let mut grouped = Vec::new();
    while let Some(node) = pending.pop() {
        assert_ne!(node.name(), "SortExec");
        if let Some(aggregate) = node.downcast_ref::<AggregateExec>() {
            grouped.extend(aggregate.aggr_expr().iter().map(|call| call.groups_accumulator_supported()));
        }
        pending.extend(node.children().into_iter().cloned());
    }
    assert_eq!(grouped, [true; 6]);
}
