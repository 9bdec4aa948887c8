//! The names of the physical optimizer rules of DataFusion that `physical.rs` does not run, because they can change a
//! result. Each has a query that it got wrong, followed by the correct rows. A test runs these queries.

/// Answers an aggregate from the statistics of constant rows, in which NULL counts as a distinct value.
///
/// ```sql
/// SELECT count(DISTINCT a), count(*) FROM (SELECT NULL::int AS a FROM (VALUES (0), (1)) v) s
/// -- 0|2
/// ```
pub(crate) const AGGREGATE_STATISTICS: &str = "aggregate_statistics";

/// Finds columns by their unqualified names, so it can take `x.b` for `y.b`. The logical rule has already moved the filters, and
/// [`crate::physical::scan_hints`] passes limits and join keys to the scans.
///
/// ```sql
/// SELECT y.k FROM (VALUES (1, 1), (2, 5)) x(k, b) RIGHT JOIN (VALUES (1, 5, 'a'), (2, 1, 'b')) y(k, b, s) ON x.k = y.k
/// WHERE length(y.s) > y.b OR length(y.s) = 1 AND x.b = 1
/// -- 1
/// ```
pub(crate) const FILTER_PUSHDOWN: &str = "FilterPushdown";

/// The second run of [`FILTER_PUSHDOWN`].
pub(crate) const LATE_FILTER_PUSHDOWN: &str = "FilterPushdown(Post)";

/// Omits rows that `lag` with a negative offset reads.
///
/// ```sql
/// SELECT lag(x, -2) OVER (ORDER BY x ROWS 1 PRECEDING) FROM (VALUES (2), (1), (3)) v(x) ORDER BY x LIMIT 1
/// -- 3
/// ```
pub(crate) const LIMIT_PAST_WINDOWS: &str = "LimitPushPastWindows";
