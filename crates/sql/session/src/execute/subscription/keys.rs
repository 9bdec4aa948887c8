//! Finds the keys of the rows that a subscription needs from each of its scans, so that it does not receive every
//! change of a large table.
//!
//! A key comes from a comparison with a constant, or from a join with a scan whose keys are already known. For example, with
//! `team IN (SELECT team FROM members WHERE name = 'ann')`, the query needs the members with that name, and the rows of their
//! teams.
//!
//! Invariant: omitting the other rows does not change the result. The query still applies all its conditions and policies
//! to the selected rows, so a selection that is too large only costs time.
//!
//! The keys of a scan are a list of [`Term`]s, which are combined with OR. For example, `a = 1 AND b IN (2, 3)` gives
//! the terms `a = 1, b = 2` and `a = 1, b = 3`. The columns need not be a primary key. `plan.rs` calls `input_plans` to
//! find the terms once, when it plans the subscription.
//!
//! The keys from a join change while the subscription runs. So a `RowSelection` has a count for each wanted key. When
//! `ann` joins team 7, the scan of `members` returns that row with the weight +1, and `Keys::changed_by` adds 1 to the
//! count of the key `team = 7`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, UInt32Array};
use datafusion::arrow::compute::{cast, take};
use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::error::ArrowError;
use datafusion::common::{JoinType, NullEquality};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Join, LogicalPlan, Operator, TableScan, TableSource};
use daybook_dataflow::ZBatch;
use daybook_query::is_barrier;
use daybook_view::{RowSelection, ViewHandle};

use super::inputs::InputPlan;
use crate::scan::index_scan::{is_ordered, keeps_order};

/// Two conditions are not combined if that would make more terms.
const TERMS_MAX: usize = 1024;
/// The most different sets of columns in the terms of one scan. To find the subscriptions that need a changed row, its
/// relation encodes that row once for each such set.
const COLUMN_SETS_MAX: usize = 8;

/// The source of each scan in a plan, and the relation and the columns that it reads. Their index is the number of the
/// scan.
pub(super) struct Scans(pub Vec<(Arc<dyn TableSource>, ViewHandle, Vec<usize>)>);

/// The keys of one scan.
pub(super) struct Keys {
    pub constant: RowSelection,
    /// The terms that depend on the rows of other scans.
    joined: Vec<Term>,
    /// Columns of the keys that no index serves.
    pub unindexed: Option<Vec<usize>>,
}

/// The values that a row has in some columns.
#[derive(Clone, Default)]
struct Term {
    /// The value that each column must have, by the number of the column. Each array has one element.
    constants: BTreeMap<usize, ArrayRef>,
    /// A further column, which equals a column of a selected row of another scan.
    joined: Option<(usize, ScanColumn)>,
}

#[derive(Clone, Copy)]
struct ScanColumn {
    scan: usize,
    column: usize,
}

/// Where all values of an expression come from, apart from NULL.
enum ValueSource<'p> {
    Constant(ArrayRef),
    /// A scan, and a column index in its output.
    Column(&'p TableScan, usize),
}

/// Each needed row satisfies one of the terms. `None` if any row can be needed.
type Terms = Option<Vec<Term>>;

/// The search for the terms of one scan.
struct Search<'a> {
    scans: &'a Scans,
    scan: usize,
    /// The scans whose keys are known.
    known: &'a [InputPlan],
    /// Whether all joins count, or only those of subqueries.
    uses_all_joins: bool,
}

/// Describes each scan: the stored rows of its table or materialized view (`view`), and its `keys`, which are `None` if
/// it needs all rows. A scan follows those from which it takes keys. `None` if a key cannot be encoded.
pub(super) fn input_plans(plan: &LogicalPlan, scans: &Scans) -> Option<Vec<InputPlan>> {
    let mut inputs = Vec::new();
    // The scans of a subquery have higher numbers than those that it restricts, and must come first.
    let mut without_keys = Vec::from_iter((0..scans.0.len()).rev());
    loop {
        // Each pass finds the keys of one more scan, which can then give keys to others. Keys from constants and
        // subqueries (`false`) are preferred, because those from ordinary joins change often.
        let found = [false, true].into_iter().find_map(|uses_all_joins| {
            without_keys.iter().find_map(|&scan| {
                let terms = Search { scans, scan, known: &inputs, uses_all_joins }.in_plan(plan)?;
                (BTreeSet::from_iter(terms.iter().map(Term::columns)).len() <= COLUMN_SETS_MAX).then_some((scan, terms))
            })
        });
        let Some((scan, terms)) = found else { break };

        let mut view = scans.0[scan].1.clone();
        let search = Search { scans, scan, known: &inputs, uses_all_joins: true };
        // A *barrier* is the node above a row policy. If the relation has a row that cannot be computed, a subscription
        // fails if its keys match that row. With a policy, only the policy's own columns may decide that. Otherwise a
        // subscriber could guess the values of a hidden row, and see which guess fails.
        if let Some(policy) = search.path_in(plan).into_iter().flatten().find(|node| is_barrier(node)) {
            let columns = BTreeSet::from_iter(search.in_plan(policy).iter().flatten().flat_map(Term::columns));
            view = view.comparing_only(Vec::from_iter(columns));
        }
        inputs.push(InputPlan {
            scan,
            columns: scans.0[scan].2.clone(),
            keys: Some(Keys::new(terms, &view).ok()?),
            view,
        });
        without_keys.retain(|other| *other != scan);
    }

    for scan in without_keys {
        let (_, view, columns) = scans.0[scan].clone();
        inputs.push(InputPlan { scan, view, columns, keys: None });
    }
    inputs.shrink_to_fit();
    Some(inputs)
}

impl Scans {
    pub fn number_of(&self, scan: &TableScan) -> Option<usize> {
        self.0.iter().position(|(source, ..)| Arc::ptr_eq(source, &scan.source))
    }
}

impl Keys {
    fn new(terms: Vec<Term>, view: &ViewHandle) -> Result<Self, ArrowError> {
        let unindexed = terms.iter().map(Term::columns).find(|columns| !view.can_look_up(columns));
        let (joined, others): (Vec<_>, Vec<_>) = terms.into_iter().partition(|term| term.joined.is_some());

        let mut constant = RowSelection::default();
        for term in others {
            // A constant key has the count 1, which never changes.
            add_keys(&mut constant, &term.constants, &[1], &view.schema())?;
        }
        Ok(Self { constant, joined, unindexed })
    }

    /// How the counts of the keys change with the `changes` of each scan. `schema` is that of this scan's relation.
    pub fn changed_by(&self, changes: &[Vec<ZBatch>], schema: &Schema) -> Result<RowSelection, ArrowError> {
        let mut keys = RowSelection::default();
        for term in &self.joined {
            let Some((column, source)) = term.joined else { continue };
            for change in &changes[source.scan] {
                let first_row = UInt32Array::from(vec![0; change.len()]);
                let mut values = BTreeMap::from([(column, Arc::clone(change.rows.column(source.column)))]);
                for (column, constant) in &term.constants {
                    values.insert(*column, take(constant, &first_row, None)?);
                }
                add_keys(&mut keys, &values, &change.weights, schema)?;
            }
        }
        Ok(keys)
    }
}

/// A value outside the range of its column becomes NULL, and so selects no row.
fn add_keys(
    keys: &mut RowSelection,
    values: &BTreeMap<usize, ArrayRef>,
    counts: &[i64],
    schema: &Schema,
) -> Result<(), ArrowError> {
    let typed = values.iter().map(|(column, values)| cast(values, schema.field(*column).data_type()));
    keys.add(&Vec::from_iter(values.keys().copied()), &typed.collect::<Result<Vec<_>, _>>()?, counts)
}

impl Term {
    fn columns(&self) -> Vec<usize> {
        let all = self.constants.keys().copied().chain(self.joined.map(|(column, _)| column));
        BTreeSet::from_iter(all).into_iter().collect()
    }

    /// A term that each row satisfies which satisfies both.
    fn and(&self, other: &Self) -> Self {
        let mut constants = other.constants.clone();
        constants.extend(self.constants.clone());
        let joined = self.joined.or(other.joined).filter(|(column, _)| !constants.contains_key(column));
        Self { constants, joined }
    }
}

/// The terms for `left AND right`. If they would be too many, only `left` is used, which selects more rows.
fn both(left: Terms, right: Terms) -> Terms {
    match (left, right) {
        (Some(left), Some(right)) if left.len() * right.len() <= TERMS_MAX => {
            Some(left.iter().flat_map(|left| right.iter().map(move |right| left.and(right))).collect())
        }
        (left, right) => left.or(right),
    }
}

impl Search<'_> {
    /// The terms that all filters and joins in `plan` together give for this scan.
    fn in_plan(&self, plan: &LogicalPlan) -> Terms {
        let own = match plan {
            LogicalPlan::Filter(filter) => self.in_condition(&filter.predicate, &filter.input),
            LogicalPlan::Join(join) => self.in_join(join),
            _ => None,
        };
        plan.inputs().into_iter().map(|input| self.in_plan(input)).chain([own]).fold(None, both)
    }

    /// The nodes from this scan up to `plan`, if that has the scan.
    fn path_in<'p>(&self, plan: &'p LogicalPlan) -> Option<Vec<&'p LogicalPlan>> {
        if self.is_only_scan_of(plan) {
            return Some(vec![plan]);
        }
        let mut path = plan.inputs().into_iter().find_map(|input| self.path_in(input))?;
        path.push(plan);
        Some(path)
    }

    /// The terms for a condition that must be true for the rows of `input`.
    fn in_condition(&self, condition: &Expr, input: &LogicalPlan) -> Terms {
        match condition {
            Expr::Alias(alias) => self.in_condition(&alias.expr, input),
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op {
                Operator::And => both(self.in_condition(left, input), self.in_condition(right, input)),
                Operator::Or => {
                    let mut terms = self.in_condition(left, input)?;
                    terms.extend(self.in_condition(right, input)?);
                    Some(terms)
                }
                Operator::Eq => self
                    .equal_to((left, input), (right, input))
                    .or_else(|| self.equal_to((right, input), (left, input))),
                _ => None,
            },
            Expr::InList(list) if !list.negated => {
                self.one_of(&list.expr, list.list.iter().map(constant).collect::<Option<_>>()?, input)
            }
            Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
                ("array_has", [array, value]) => {
                    let elements = constant(array)?.as_list_opt::<i32>()?.value(0);
                    self.one_of(value, (0..elements.len()).map(|at| elements.slice(at, 1)).collect(), input)
                }
                // This internal function returns its argument. The planner uses it to hide a list with a parameter or
                // NULL from the optimizer.
                ("daybook_optional", [hidden]) => self.in_condition(hidden, input),
                _ => None,
            },
            // A policy that compares a column with a missing claim of a JWT is simplified to NULL. No row passes it.
            Expr::Literal(value, _) if value.is_null() && self.is_only_scan_of(input) => Some(Vec::new()),
            // Within OR, a subquery is a join that adds a column.
            Expr::Column(_) => match origin(condition, input)? {
                (LogicalPlan::Join(join), _) => self.with_partner(join, false),
                _ => None,
            },
            _ => None,
        }
    }

    /// The terms that `join` gives for this scan. Only a side whose rows have no effect without a partner can be
    /// restricted. `IN (SELECT …)` is a `LeftSemi` join, whose right side is the subquery.
    fn in_join(&self, join: &Join) -> Terms {
        use JoinType::{Inner, Left, LeftAnti, LeftMark, LeftSemi, Right};
        let of_subquery = if join.join_type == LeftSemi { self.with_partner(join, false) } else { None };
        if of_subquery.is_some() || !self.uses_all_joins {
            return of_subquery;
        }

        let terms = match join.join_type {
            Inner => self.with_partner(join, false).or_else(|| self.with_partner(join, true)),
            Left | LeftSemi | LeftAnti | LeftMark => self.with_partner(join, true),
            Right => self.with_partner(join, false),
            _ => None,
        };
        // The keys of an ordinary join change often, and without an index each change would need a scan.
        terms.filter(|terms| self.can_look_up(terms))
    }

    /// The terms for the rows of one side of a join that have a partner on the other side. `is_right` says that the
    /// restricted side is the right one.
    fn with_partner(&self, join: &Join, is_right: bool) -> Terms {
        if join.null_aware || join.null_equality != NullEquality::NullEqualsNothing {
            return None;
        }

        let candidates = join.on.iter().filter_map(|(left, right)| {
            let left = (left, &*join.left);
            let right = (right, &*join.right);
            if is_right { self.equal_to(right, left) } else { self.equal_to(left, right) }
        });
        candidates.max_by_key(|terms| self.can_look_up(terms))
    }

    /// The terms for the rows whose `own` value equals the `other` one. Each value comes with the plan of its rows.
    fn equal_to(&self, own: (&Expr, &LogicalPlan), other: (&Expr, &LogicalPlan)) -> Terms {
        match value_source(other.0, other.1)? {
            ValueSource::Constant(value) => self.one_of(own.0, vec![value], own.1),
            ValueSource::Column(scan, column_index) => {
                let source = self.scan_column(scan, column_index)?;
                let joined = Some((self.own_column(own.0, own.1)?, source));
                let is_known = self.known.iter().any(|input| input.scan == source.scan);
                is_known.then(|| vec![Term { joined, ..Term::default() }])
            }
        }
    }

    /// Whether the relation of this scan has a key or an index for the columns of each term.
    fn can_look_up(&self, terms: &[Term]) -> bool {
        terms.iter().all(|term| self.scans.0[self.scan].1.can_look_up(&term.columns()))
    }

    /// The terms for `value IN (constants)`. `None` unless `value` is a column of this scan.
    fn one_of(&self, value: &Expr, constants: Vec<ArrayRef>, input: &LogicalPlan) -> Terms {
        let column = self.own_column(value, input)?;
        let term = |constant| Term { constants: BTreeMap::from([(column, constant)]), joined: None };
        Some(constants.into_iter().map(term).collect())
    }

    fn is_only_scan_of(&self, plan: &LogicalPlan) -> bool {
        matches!(plan, LogicalPlan::TableScan(scan) if self.scans.number_of(scan) == Some(self.scan))
    }

    /// The column of this scan that `value` is.
    fn own_column(&self, value: &Expr, input: &LogicalPlan) -> Option<usize> {
        let (LogicalPlan::TableScan(scan), column_index) = origin(value, input)? else { return None };
        self.scan_column(scan, column_index).filter(|found| found.scan == self.scan).map(|found| found.column)
    }

    /// The column at `column_index` in the output of a scan, if equal values of its type have equal bytes.
    fn scan_column(&self, scan: &TableScan, column_index: usize) -> Option<ScanColumn> {
        let kind = scan.projected_schema.field(column_index).data_type();
        let column = scan.projection.as_ref().map_or(column_index, |columns| columns[column_index]);
        let found = ScanColumn { scan: self.scans.number_of(scan)?, column };
        (is_ordered(kind) && !kind.is_floating()).then_some(found)
    }
}

fn constant(value: &Expr) -> Option<ArrayRef> {
    value.as_literal()?.to_array().ok()
}

/// Follows `value` down through `plan` to the constant or the scanned column that supplies it. This is for the side of
/// a comparison that gives the keys, whereas [`origin`] is for the side that they restrict.
fn value_source<'p>(value: &Expr, plan: &'p LogicalPlan) -> Option<ValueSource<'p>> {
    match value {
        Expr::Alias(alias) => value_source(&alias.expr, plan),
        Expr::Cast(cast) if keeps_order(&cast.expr.get_type(plan.schema()).ok()?, cast.field.data_type()) => {
            value_source(&cast.expr, plan)
        }
        // These functions return the value of a scalar subquery.
        Expr::ScalarFunction(call) => match (call.name(), &call.args[..]) {
            ("daybook_optional", [value]) | ("daybook_single_row", [_, value]) => value_source(value, plan),
            _ => None,
        },
        Expr::Column(column) => column_source(plan, plan.schema().maybe_index_of_column(column)?),
        _ => constant(value).map(ValueSource::Constant),
    }
}

fn column_source(plan: &LogicalPlan, column_index: usize) -> Option<ValueSource<'_>> {
    use JoinType::{Full, Inner, Left, LeftAnti, LeftMark, LeftSemi, Right};
    use LogicalPlan::{Filter, Limit, Sort, SubqueryAlias, Window};
    match plan {
        LogicalPlan::TableScan(scan) => Some(ValueSource::Column(scan, column_index)),
        LogicalPlan::Projection(projection) => value_source(&projection.expr[column_index], &projection.input),
        LogicalPlan::Aggregate(aggregate) => value_source(aggregate.group_expr.get(column_index)?, &aggregate.input),
        LogicalPlan::Join(join) => {
            match (join.join_type, column_index.checked_sub(join.left.schema().fields().len())) {
                (Inner | Left | Right | Full | LeftSemi | LeftAnti | LeftMark, None) => {
                    column_source(&join.left, column_index)
                }
                (Inner | Left | Right | Full, Some(column_index)) => column_source(&join.right, column_index),
                _ => None,
            }
        }
        Filter(_) | Limit(_) | Sort(_) | SubqueryAlias(_) | Window(_) => column_source(
            plan.inputs().pop().filter(|input| column_index < input.schema().fields().len())?,
            column_index,
        ),
        _ => None,
    }
}

/// Like [`column_origin`], for a value over the rows of `plan`.
fn origin<'p>(value: &Expr, plan: &'p LogicalPlan) -> Option<(&'p LogicalPlan, usize)> {
    match value {
        Expr::Alias(alias) => origin(&alias.expr, plan),
        Expr::Cast(cast) if keeps_order(&cast.expr.get_type(plan.schema()).ok()?, cast.field.data_type()) => {
            origin(&cast.expr, plan)
        }
        Expr::Column(column) => column_origin(plan, plan.schema().maybe_index_of_column(column)?),
        _ => None,
    }
}

/// The scan from which a column of `plan` comes, and its index there. It can also come from a *mark join*, which adds a
/// boolean column that says whether a row has a partner.
///
/// `None` unless a condition on that column could also be applied at the origin. For example, it could not below a
/// `LIMIT`, which would then return other rows.
fn column_origin(plan: &LogicalPlan, column_index: usize) -> Option<(&LogicalPlan, usize)> {
    use JoinType::{Inner, Left, LeftAnti, LeftMark, LeftSemi, Right};
    match plan {
        LogicalPlan::TableScan(_) => Some((plan, column_index)),
        LogicalPlan::Projection(projection) => origin(&projection.expr[column_index], &projection.input),
        LogicalPlan::Aggregate(aggregate) => origin(aggregate.group_expr.get(column_index)?, &aggregate.input),
        LogicalPlan::Filter(filter) => column_origin(&filter.input, column_index),
        LogicalPlan::Join(join) => {
            match (join.join_type, column_index.checked_sub(join.left.schema().fields().len())) {
                (Inner | Left | LeftSemi | LeftAnti | LeftMark, None) => column_origin(&join.left, column_index),
                (Inner | Right, Some(column_index)) => column_origin(&join.right, column_index),
                (LeftMark, Some(_)) => Some((plan, column_index)),
                _ => None,
            }
        }
        _ => column_origin(super::computation::unchanged_input(plan)?, column_index),
    }
}
