//! Generates random SQL queries for the property tests of dataflows. All relations have the same columns, so the
//! queries can be nested freely.

use proptest::prelude::*;

#[derive(Clone, Debug)]
pub(super) enum Relation {
    Table(usize),
    Filter(Box<Relation>, &'static str),
    /// A select list over one relation.
    Map(Box<Relation>, &'static str),
    /// UNION, EXCEPT and so on.
    Set(Box<Relation>, &'static str, Box<Relation>),
    /// The rows of the first relation, filtered by a subquery over the second.
    Subquery(Box<Relation>, &'static str, Box<Relation>),
    Join(Box<Relation>, &'static str, Box<Relation>, &'static str),
    Group(Box<Relation>, &'static str),
    /// A select list with window functions.
    Window(Box<Relation>, &'static str),
    Top(Box<Relation>, &'static str),
}

const COLUMNS: &str = "id, k, g, n, d, f, b, t";

const FILTERS: &[&str] = &[
    "k = 1",
    "n > 2",
    "g IS NULL OR k IS NOT NULL",
    "b",
    "g LIKE 'a%' OR n IS NULL",
    "d >= 1.5 AND f < 2.0",
    "t > TIMESTAMP '1970-01-01 00:00:02'",
    "k IN (1, 2) AND NOT b",
    "CASE WHEN k = 1 THEN n > 1 ELSE g = 'a' END",
];

const MAPS: &[&str] = &[
    "id, k, g, n, d, f, b, t",
    "id + 1 AS id, k, upper(g) AS g, n * 2 AS n, d, f / 2 AS f, NOT b AS b, t",
    "id, coalesce(k, 7) AS k, g || 'x' AS g, n, CAST(d + 1 AS DECIMAL(10, 2)) AS d, f, n > 1 AS b, t",
    "id, CAST(n % 3 AS INT) AS k, CASE WHEN b THEN 'a' ELSE g END AS g, n, d, f, b, date_trunc('minute', t) AS t",
    "DISTINCT 0 AS id, k, g, n, d, f, b, t",
    "DISTINCT 0 AS id, k, g, 1 AS n, CAST(1 AS DECIMAL(10, 2)) AS d, f, b, t",
];

const SETS: &[&str] = &["UNION ALL", "UNION", "EXCEPT", "INTERSECT"];

/// `x` and `y` are the outer and the inner relation.
const SUBQUERIES: &[&str] = &[
    "EXISTS (SELECT 1 FROM {y} WHERE y.k = x.k)",
    "NOT EXISTS (SELECT 1 FROM {y} WHERE y.k = x.k AND y.n > x.n)",
    "x.k IN (SELECT y.k FROM {y})",
    "x.k NOT IN (SELECT y.k FROM {y})",
    "x.g NOT IN (SELECT y.g FROM {y} WHERE y.g IS NOT NULL)",
    "x.b OR EXISTS (SELECT 1 FROM {y} WHERE y.g = x.g)",
    "x.n > (SELECT min(y.n) FROM {y})",
    "x.n >= (SELECT avg(y.n) FROM {y} WHERE y.k = x.k)",
    "x.n = (SELECT count(*) FROM {y} WHERE y.k = x.k)",
    "x.n < 2 OR x.g IN (SELECT y.g FROM {y} WHERE y.n = x.n)",
];

const JOINS: &[&str] = &["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"];

const CONDITIONS: &[&str] = &[
    "x.k = y.k",
    "x.g = y.g AND x.k = y.k",
    "x.k = y.k AND x.n < y.n",
    "x.k = y.k AND (x.g = y.g OR y.b)",
    "x.n + 1 = y.n",
    "x.k IS NOT DISTINCT FROM y.k",
    "x.n < y.n",
    "x.t < y.t AND x.t + INTERVAL '2 seconds' > y.t AND x.k = y.k",
    "x.id = y.id AND x.b",
];

const JOINED: &str = "x.id, coalesce(x.k, y.k) AS k, y.g, x.n, y.d, x.f, y.b, x.t";

const GROUPS: &[&str] = &[
    "min(id) AS id, k, max(g) AS g, sum(n) AS n, CAST(sum(d) AS DECIMAL(10, 2)) AS d, sum(f) AS f, bool_and(b) AS b, max(t) AS t \
     FROM {x} GROUP BY k",
    "count(*) AS id, k, g, count(n) AS n, CAST(avg(d) AS DECIMAL(10, 2)) AS d, avg(n) AS f, bool_or(b) AS b, min(t) AS t \
     FROM {x} GROUP BY k, g",
    "count(*) AS id, CAST(count(DISTINCT k) AS INT) AS k, max(g) AS g, sum(n) AS n, CAST(sum(d) AS DECIMAL(10, 2)) AS d, avg(f) AS f, \
     bool_and(b) AS b, max(t) AS t FROM {x}",
    "sum(n) FILTER (WHERE b) AS id, k, string_agg(g, ',' ORDER BY g) AS g, count(DISTINCT n) AS n, \
     CAST(min(d) AS DECIMAL(10, 2)) AS d, sum(DISTINCT f) AS f, bool_or(b) AS b, max(t) AS t FROM {x} GROUP BY k",
    "count(*) AS id, k, g, sum(n) AS n, CAST(sum(d) AS DECIMAL(10, 2)) AS d, max(f) AS f, bool_or(b) AS b, max(t) AS t \
     FROM {x} GROUP BY k, g HAVING count(*) > 1 OR sum(n) > 3",
    "count(*) AS id, k, g, sum(n) AS n, CAST(sum(d) AS DECIMAL(10, 2)) AS d, min(f) AS f, bool_or(b) AS b, min(t) AS t \
     FROM {x} GROUP BY GROUPING SETS ((k, g), (g), ())",
    "count(*) AS id, k, g, CAST(grouping(k) + 2 * grouping(g) AS BIGINT) AS n, CAST(sum(d) AS DECIMAL(10, 2)) AS d, max(f) AS f, \
     bool_or(b) AS b, min(t) AS t FROM {x} GROUP BY ROLLUP (k, g)",
    "count(*) AS id, CAST(NULL AS INT) AS k, array_to_string(array_agg(n ORDER BY n, id), ',') AS g, sum(n) AS n, \
     CAST(max(d) AS DECIMAL(10, 2)) AS d, stddev_pop(n) AS f, b, date_trunc('minute', t) AS t FROM {x} GROUP BY b, date_trunc('minute', t)",
];

const WINDOWS: &[&str] = &[
    "id, k, g, CAST(row_number() OVER (PARTITION BY k ORDER BY n, id, g, d, f, b, t) AS BIGINT) AS n, d, f, b, t",
    "id, k, g, sum(n) OVER (PARTITION BY g ORDER BY id, k, n, d, f, b, t ROWS BETWEEN 1 PRECEDING AND CURRENT ROW) AS n, d, f, b, t",
    "id, k, lag(g) OVER (PARTITION BY k ORDER BY id, g, n, d, f, b, t) AS g, CAST(rank() OVER (PARTITION BY k ORDER BY n) AS BIGINT) AS n, d, f, b, t",
    "id, k, g, count(*) OVER () AS n, d, max(f) OVER (PARTITION BY b) AS f, b, t",
];

const TOPS: &[&str] = &[
    "SELECT * FROM {x} ORDER BY n DESC, id, k, g, d, f, b, t LIMIT 3",
    "SELECT * FROM {x} ORDER BY k NULLS FIRST, id DESC, g, n, d, f, b, t LIMIT 2 OFFSET 1",
    "SELECT * FROM {x} ORDER BY t, g DESC NULLS LAST, id, k, n, d, f, b LIMIT 100 OFFSET 2",
    "SELECT id, k, g, n, d, f, b, t FROM (SELECT *, row_number() OVER (PARTITION BY k ORDER BY n, id, g, d, f, b, t) AS rn FROM {x}) \
     WHERE rn <= 2",
    "SELECT rn + 0 AS id, k, g, n, d, f, b, t FROM (SELECT *, CAST(row_number() OVER (PARTITION BY g ORDER BY d DESC, id, k, n, f, b, t) \
     AS BIGINT) AS rn FROM {x}) WHERE rn < 3",
    "SELECT DISTINCT ON (k) * FROM {x} ORDER BY k, n DESC, id, g, d, f, b, t",
];

/// Top-level queries, which may have any columns.
const FINALS: &[&str] = &[
    "SELECT * FROM {x}",
    "SELECT count(*), count(k), sum(n), sum(d), avg(d), avg(n), min(g), max(t), bool_and(b), sum(f) FROM {x}",
    "SELECT k, count(*) AS c, sum(d) AS s, avg(d) AS a, min(n) AS lo, max(n) AS hi FROM {x} GROUP BY k",
    "SELECT x.k, count(*), (SELECT max(n) FROM b) FROM {x} GROUP BY x.k",
    "WITH c AS (SELECT * FROM {x}) SELECT l.id, r.id, l.g FROM c AS l JOIN c AS r ON l.k = r.k",
    "SELECT g, array_agg(k ORDER BY k), array_agg(DISTINCT n ORDER BY n) FROM {x} GROUP BY g",
    "SELECT k, unnest(make_array(n, n + 1, id)) FROM {x}",
    "SELECT v.column1, x.n FROM {x} RIGHT JOIN (VALUES (1, 'one'), (2, 'two'), (9, 'nine')) AS v ON v.column1 = x.k",
    "SELECT median(n), approx_distinct(k), corr(f, f) IS NULL FROM {x}",
    "SELECT date_trunc('second', t) AS w, count(*), count(DISTINCT g) FROM {x} GROUP BY 1",
    "SELECT 1 AS one",
];

pub(super) fn relation() -> impl Strategy<Value = Relation> {
    let table = (0usize..2).prop_map(Relation::Table);
    table.prop_recursive(3, 6, 2, |inner| {
        let inner = inner.prop_map(Box::new).boxed();
        let one = |list: &'static [&'static str]| (inner.clone(), prop::sample::select(list));
        prop_oneof![
            2 => one(FILTERS).prop_map(|(x, what)| Relation::Filter(x, what)),
            1 => one(MAPS).prop_map(|(x, what)| Relation::Map(x, what)),
            2 => (one(SETS), inner.clone()).prop_map(|((x, what), y)| Relation::Set(x, what, y)),
            3 => (one(SUBQUERIES), inner.clone()).prop_map(|((x, what), y)| Relation::Subquery(x, what, y)),
            4 => (one(JOINS), inner.clone(), prop::sample::select(CONDITIONS))
                .prop_map(|((x, what), y, on)| Relation::Join(x, what, y, on)),
            4 => one(GROUPS).prop_map(|(x, what)| Relation::Group(x, what)),
            1 => one(WINDOWS).prop_map(|(x, what)| Relation::Window(x, what)),
            2 => one(TOPS).prop_map(|(x, what)| Relation::Top(x, what)),
        ]
    })
}

pub(super) fn query() -> impl Strategy<Value = String> {
    (relation(), prop::sample::select(FINALS))
        .prop_map(|(relation, last)| last.replace("{x}", &format!("({}) AS x", relation.sql())))
}

impl Relation {
    pub fn sql(&self) -> String {
        let of = |relation: &Relation, name: &str| format!("({}) AS {name}", relation.sql());
        match self {
            Self::Table(at) => format!("SELECT * FROM {}", super::harness::TABLES[*at]),
            Self::Filter(x, what) => format!("SELECT * FROM {} WHERE {what}", of(x, "x")),
            Self::Map(x, what) | Self::Window(x, what) => format!("SELECT {what} FROM {}", of(x, "x")),
            Self::Set(x, what, y) => {
                format!("SELECT {COLUMNS} FROM {} {what} SELECT {COLUMNS} FROM {}", of(x, "x"), of(y, "y"))
            }
            Self::Subquery(x, what, y) => {
                format!("SELECT * FROM {} WHERE {}", of(x, "x"), what.replace("{y}", &of(y, "y")))
            }
            Self::Join(x, what, y, on) => {
                format!("SELECT {JOINED} FROM {} {what} {} ON {on}", of(x, "x"), of(y, "y"))
            }
            Self::Group(x, what) => format!("SELECT {}", what.replace("{x}", &of(x, "x"))),
            Self::Top(x, what) => what.replace("{x}", &of(x, "x")),
        }
    }
}
