//! Chooses the operator for `GROUP BY` and its aggregate calls.
//!
//! A materialized view must update its groups when an input row is added or removed. In `SELECT shop, sum(cents) FROM
//! orders GROUP BY shop`, removing an order of 30 cents just subtracts 30. Such a call is *retractable*. So are `min`,
//! `max` and a few others, which keep their values sorted. If all calls are retractable, the groups are updated row by
//! row (`operator/aggregate.rs`). Otherwise, as with `string_agg`, all input rows are stored, and each changed group is
//! computed again (`operator/recompute.rs`).
//!
//! These are methods of `Compiler` (in `compile.rs`), which turns the plan of a materialized view into a list of
//! operators, `self.nodes`. Each operator computes the changes of its output from those of its inputs, and is
//! identified by its index in that list. It calls `aggregate` for each aggregate node, after it has compiled the
//! `input`.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, DFSchemaRef, ScalarValue};
use datafusion::logical_expr::expr::{AggregateFunction, GroupingSet};
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Aggregate, Cast, Expr, ExprSchemable, LogicalPlan};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::{Column as PhysicalColumn, Literal};
use daybook_query::Fold;

use super::{Compiler, NodeDescription, list, row_codec};
use crate::lineage::{Digest, Lineage};
use crate::operator::aggregate::{Aggregate as AggregateOperator, Call, Extreme, Kind};
use crate::{CompileError, batch_plan};

impl Compiler<'_> {
    /// Adds the operator for `aggregate`, and returns its index. The grouping columns are the `key` of its rows.
    pub(super) fn aggregate(&mut self, aggregate: &Aggregate, input: usize) -> Result<usize, CompileError> {
        if let [Expr::GroupingSet(sets)] = &aggregate.group_expr[..] {
            return self.grouping_sets(aggregate, sets, input);
        }
        let schema = aggregate.input.schema();
        let groups = grouping_set_to_exprlist(&aggregate.group_expr)?.into_iter().cloned().collect::<Vec<_>>();
        let key = Some((0..groups.len()).collect());
        let calls = aggregate
            .aggr_expr
            .iter()
            .map(|call| retractable_call(call, schema, self.state.counts_exactly))
            .collect::<Result<Option<Vec<_>>, _>>()?;
        let mut detail = list(&aggregate.aggr_expr);
        if !groups.is_empty() {
            detail = format!("{detail} GROUP BY {}", list(&groups)).trim_start().to_owned();
        }
        let Some(retractable_calls) = calls else {
            let leaf = Arc::new(batch_plan::leaf(Arc::clone(schema)));
            let node = Aggregate::try_new(leaf, aggregate.group_expr.clone(), aggregate.aggr_expr.clone())?;
            let about = NodeDescription::new("AggregateByGroup", detail);
            return self.recompute(&LogicalPlan::Aggregate(node), schema, &groups, input, key, about);
        };

        // A restarted view recognizes its stored state by the *lineage*, a hash of all that affects that state. The
        // input rows are not stored, so it includes only the columns that the calls and the keys use.
        let output = Arc::clone(aggregate.schema.inner());
        let of_input = &self.nodes[input].lineage;
        // If the input never retracts a row, the operator stores its state in another layout.
        let append_only = self.has_append_layout(&aggregate.input, input);
        let mut parts = of_input.expressions(groups.iter().chain(&aggregate.aggr_expr), schema)?;
        parts.extend(retractable_calls.iter().map(|call| Digest::new(format!("{:?}", call.kind), [])));
        parts.push(of_input.rows);
        let lineage = Lineage::of_operator(Digest::new(format!("aggregate {append_only}"), parts), &output);

        let keys = self.expressions(&groups, schema)?;
        let key_codec = self.codec_of(&keys, schema.inner())?;
        // Some calls need state beside that of the group: an `Extreme` has the sorted values for `min`, `max`, a
        // percentile or a distinct count, and a *fold* is a user-defined aggregate. `Kind` gets their index as `at`.
        let mut extremes = Vec::new();
        let mut folds = Vec::new();
        let calls = retractable_calls
            .into_iter()
            .map(|call| match Fold::of(&call.function.func) {
                Some(fold) => self.fold(fold, call.function, aggregate, input, &mut folds),
                None => self.call(call, schema, &mut extremes),
            })
            .collect::<Result<Vec<_>, CompileError>>()?;
        let groups = self.cache("groups")?;
        let operator = AggregateOperator {
            failures: Default::default(),
            keys,
            key_codec,
            calls,
            output: Arc::clone(&output),
            groups,
            extremes,
            folds,
            append_only,
        };
        let name = if aggregate.aggr_expr.is_empty() { "Distinct" } else { "Aggregate" };
        Ok(self.add(operator, vec![input], output, key, lineage, NodeDescription::new(name, detail)))
    }

    /// Compiles a built-in call. If it needs its values in sorted order, this opens a stored table for them (`cache`),
    /// and adds it to `extremes`.
    fn call(
        &self,
        call: RetractableCall<'_>,
        schema: &DFSchemaRef,
        extremes: &mut Vec<Extreme>,
    ) -> Result<Call, CompileError> {
        let RetractableCall { function, mut kind, arguments } = call;
        let filter = function.params.filter.as_ref();
        let is_distinct = function.params.distinct || matches!(kind, Kind::CountDistinct { .. });
        if let Kind::Extreme { at, .. } | Kind::Percentile { at, .. } | Kind::CountDistinct { at } = &mut kind {
            *at = extremes.len();
            let data_type = arguments[0].get_type(schema)?;
            extremes.push(Extreme {
                // With `DISTINCT`, the one column is encoded as a key, so that values that compare as equal have the
                // same bytes.
                codec: row_codec(vec![data_type.clone()])?.with_keys(is_distinct.into()),
                data_type,
                values: self.cache(&format!("extreme{at}"))?,
            });
        }
        Ok(Call {
            kind,
            arguments: self.expressions(&arguments, schema)?,
            filter: filter.map(|filter| self.expression(filter, schema)).transpose()?,
        })
    }

    /// Creates one aggregate per grouping set. Each outputs the set's number, and nulls for the grouping columns that
    /// are not in the set.
    fn grouping_sets(
        &mut self,
        aggregate: &Aggregate,
        sets: &GroupingSet,
        input: usize,
    ) -> Result<usize, CompileError> {
        let columns = sets.distinct_expr().into_iter().cloned().collect::<Vec<_>>();
        let output = Arc::clone(aggregate.schema.inner());
        let sets = missing_columns(sets, &columns);
        let mut inputs = Vec::new();
        for (at, set) in sets.iter().enumerate() {
            let groups = columns.iter().zip(set).filter(|(_, missing)| !**missing).map(|(column, _)| column.clone());
            let groups = groups.collect::<Vec<_>>();
            let width = groups.len();
            // A node must have a column.
            let is_empty = width == 0 && aggregate.aggr_expr.is_empty();
            let calls = if is_empty {
                vec![datafusion::functions_aggregate::count::count_all()]
            } else {
                aggregate.aggr_expr.clone()
            };
            let node = Aggregate::try_new(Arc::clone(&aggregate.input), groups, calls)?;
            // This calls `aggregate` above, and lets it delete the groups of time windows that have closed.
            let node = self.closing_aggregate(&node, input)?;

            let mut expressions: Vec<Arc<dyn PhysicalExpr>> = Vec::new();
            let mut column_indexes = 0..;
            for (field, missing) in output.fields().iter().zip(set) {
                expressions.push(if *missing {
                    Arc::new(Literal::new(ScalarValue::try_new_null(field.data_type())?))
                } else {
                    Arc::new(PhysicalColumn::new(field.name(), column_indexes.next().unwrap_or_default()))
                });
            }
            // This is DataFusion's grouping id: a bit for each missing column, and above these bits the number of
            // earlier sets that are equal.
            let ordinal = sets[..at].iter().filter(|other| *other == set).count() as u64;
            let number = set.iter().fold(0u64, |number, missing| number << 1 | u64::from(*missing));
            let number = ScalarValue::UInt64(Some(number | ordinal << set.len()));
            expressions.push(Arc::new(Literal::new(number.cast_to(output.field(columns.len()).data_type())?)));
            for (at, call) in aggregate.aggr_expr.iter().enumerate() {
                expressions.push(Arc::new(PhysicalColumn::new(&call.to_string(), width + at)));
            }

            let columns = self.lineage("grouping set", vec![Digest::of_value(&number)?], &[node], &output).columns;
            inputs.push(self.project(expressions, columns, Arc::clone(&output), node, None, "GROUPING SET".to_owned()));
        }
        let union = self.union(inputs, &output)?;
        // The set number distinguishes the sets, so it forms a key together with the grouping columns.
        self.nodes[union].key = Some((0..=columns.len()).collect());
        Ok(union)
    }
}

/// For each set in order, which columns are missing from it.
fn missing_columns(sets: &GroupingSet, columns: &[Expr]) -> Vec<Vec<bool>> {
    let missing = |set: &[Expr]| columns.iter().map(|column| !set.contains(column)).collect::<Vec<_>>();
    match sets {
        GroupingSet::GroupingSets(sets) => sets.iter().map(|set| missing(set)).collect(),
        GroupingSet::Rollup(_) => (0..=columns.len()).rev().map(|length| missing(&columns[..length])).collect(),
        GroupingSet::Cube(_) => {
            let absent = |number: u64| (0..columns.len()).map(|at| number >> at & 1 == 1).collect();
            (0..1u64 << columns.len().min(63)).map(absent).collect()
        }
    }
}

/// An aggregate call that supports retraction.
struct RetractableCall<'a> {
    function: &'a AggregateFunction,
    kind: Kind,
    arguments: Vec<Expr>,
}

/// Determines how to retract a call from its function, argument type and result type. Returns `None` if it is not
/// retractable.
fn retractable_call<'a>(
    call: &'a Expr,
    schema: &DFSchema,
    counts_exactly: bool,
) -> Result<Option<RetractableCall<'a>>, CompileError> {
    let function = match call {
        Expr::Alias(alias) => return retractable_call(&alias.expr, schema, counts_exactly),
        Expr::AggregateFunction(function) => function,
        _ => return Ok(None),
    };
    let params = &function.params;
    let name = function.func.name();
    let repeats_dont_matter = ["min", "max", "bool_and", "bool_or"].contains(&name);
    if params.null_treatment.is_some() {
        return Ok(None);
    }
    let result = call.get_type(schema)?;
    let types = params.args.iter().map(|argument| argument.get_type(schema)).collect::<Result<Vec<_>, _>>()?;
    let mut arguments = params.args.clone();
    let kind = match (name, &types[..], &result) {
        _ if Fold::of(&function.func).is_some() => Kind::Fold { at: 0 },
        ("count", [from], DataType::Int64) if params.distinct && !from.is_nested() => Kind::CountDistinct { at: 0 },
        ("approx_distinct", [from], _) if counts_exactly && !from.is_nested() => Kind::CountDistinct { at: 0 },
        _ if params.distinct && !repeats_dont_matter => return Ok(None),
        ("count", _, DataType::Int64) => Kind::Count,
        ("sum", [DataType::Int64], DataType::Int64) => Kind::SumInt,
        ("sum", [DataType::UInt64], DataType::UInt64) => Kind::SumUnsigned,
        ("sum", [DataType::Decimal128(_, from)], DataType::Decimal128(precision, scale)) if from == scale => {
            Kind::SumDecimal { precision: *precision, scale: *scale }
        }
        ("approx_percentile", ..) => match arguments.pop().as_ref().and_then(daybook_query::literal) {
            Some(&ScalarValue::Float64(Some(fraction @ 0.0..=1.0))) => Kind::Percentile { at: 0, fraction },
            _ => return Err(CompileError::unsupported(name, "its fraction must be a constant between 0 and 1")),
        },
        ("numeric_sum", ..) => Kind::SumNumeric,
        ("sum", [DataType::Float64], DataType::Float64) => Kind::SumFloat,
        ("avg", [DataType::Float64], DataType::Float64) => match integer_inside(&params.args[0], schema)? {
            Some(integer) => {
                arguments = vec![integer];
                Kind::AvgInt
            }
            None => Kind::AvgFloat,
        },
        ("avg", [DataType::Decimal128(_, from)], DataType::Decimal128(precision, scale)) if scale >= from => {
            let factor = 10i128.pow((scale - from) as u32);
            Kind::AvgDecimal { precision: *precision, scale: *scale, factor }
        }
        ("bool_and", [DataType::Boolean], DataType::Boolean) => Kind::BoolAnd,
        ("bool_or", [DataType::Boolean], DataType::Boolean) => Kind::BoolOr,
        ("min" | "max", [from], to) if from == to && has_one_order(from) => {
            Kind::Extreme { at: 0, greatest: name == "max" }
        }
        _ => return Ok(None),
    };
    Ok(Some(RetractableCall { function, kind, arguments }))
}

/// The integer expression that was cast to a float for averaging.
fn integer_inside(argument: &Expr, schema: &DFSchema) -> Result<Option<Expr>, CompileError> {
    let Expr::Cast(Cast { expr, .. }) = argument else { return Ok(None) };
    Ok(match expr.get_type(schema)? {
        DataType::Int8 | DataType::Int16 | DataType::Int32 | DataType::Int64 => Some((**expr).clone()),
        _ => None,
    })
}

/// Whether the type's row encoding sorts like its values. NaN is the greatest float, as in PostgreSQL.
fn has_one_order(data_type: &DataType) -> bool {
    use DataType::*;
    match data_type {
        Boolean | Utf8 | LargeUtf8 | Utf8View | Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => true,
        Date32 | Date64 | Time32(_) | Time64(_) | Timestamp(..) | Duration(_) => true,
        Decimal32(..) | Decimal64(..) | Decimal128(..) | Decimal256(..) => true,
        other => other.is_numeric(),
    }
}
