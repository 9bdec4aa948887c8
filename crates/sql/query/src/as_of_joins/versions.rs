//! Prepares the right side of `JOIN rates FOR SYSTEM_TIME AS OF o.at`, which needs each row of a table as it was at a
//! time.
//!
//! A table with a key normally shows only the current row of each key. This file replaces its scan by one of all
//! *versions*: a row for each record of its topic, with the time from which it applied. It also checks that the join
//! compares the whole primary key. `as_of_joins.rs` then picks the last version before each left row.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::logical_expr::{
    Expr, ExprSchemable, Join, LogicalPlan, LogicalPlanBuilder, Operator, TableScan, cast, ident, lit,
};
use daybook_text::BOUND_ALIAS;

use super::{Conditions, Lookup, latest_in, named_like, reads_only, refusal, unsupported_condition};
use crate::walk::plan::columns;
use crate::{Names, Versions};

/// For each column of a plan, its position in a table. A stored query sees the columns that the table had when the
/// query was created, its *bound* columns. The position is `None` if such a column was dropped since.
type Positions = Vec<Option<usize>>;

pub(super) fn lookup(join: &Join, time: &Expr, conditions: Conditions, names: &dyn Names) -> Result<Lookup> {
    let found = scan_of(&join.right);
    let versions = found.as_ref().and_then(|(scan, _)| names.versions(&*source_as_provider(&scan.source).ok()?));
    let Some(((scan, positions), versions)) = found.zip(versions) else {
        return Err(refusal(
            "FOR SYSTEM_TIME AS OF needs a table with a PRIMARY KEY",
            "declare the key, or use an ASOF join, which accepts any table or view, also with row policies",
        ));
    };
    check(join, time, &conditions, &versions, &positions)?;

    let changes =
        LogicalPlanBuilder::scan(scan.table_name.clone(), provider_as_source(versions.changes), None)?.build()?;
    // The versions have the table's columns, a flag for each that says whether the change has a value for it, five
    // columns that describe the record, and a flag for each column that says whether its value is *unfit*. An unfit
    // value does not fit its column, so the row has only a placeholder, which no result may use.
    let all = columns(&changes);
    let width = scan.projected_schema.fields().len();
    let [record_key, version_time, partition, offset, exists] = std::array::from_fn(|at| all[2 * width + at].clone());

    let are_unfit = &all[2 * width + 5..];
    let is_unknown = are_unfit.get(width).cloned();

    // A change takes the values that it lacks from the previous one. A deletion lacks even the key columns.
    let same_row = [record_key];
    let order = [&version_time, &partition, &offset].map(|key| key.clone().sort(true, false));
    let mut calls = Vec::new();
    let mut values = Vec::new();
    let mut flags = Vec::new();
    for (number, (field, position)) in join.right.schema().fields().iter().zip(positions).enumerate() {
        let Some(at) = position else {
            values.push(lit(ScalarValue::try_new_null(field.data_type())?));
            continue;
        };
        let name = format!("version_value{number}");
        calls.push(latest_in(all[at].clone(), all[width + at].clone(), &same_row, &order)?.alias(&name));
        values.push(cast(ident(name), field.data_type().clone()));

        if !versions.key.contains(&at) {
            let name = format!("version_unfit{number}");
            calls.push(latest_in(are_unfit[at].clone(), all[width + at].clone(), &same_row, &order)?.alias(&name));
            flags.push((number, ident(name)));
        }
    }

    let is_match = conditions.of_right.into_iter().fold(exists.clone(), Expr::and);
    let unfit = unfit_values(join, &flags, &is_match, &exists);
    let flags = Vec::from_iter(flags.into_iter().map(|(_, flag)| flag));

    let ties = vec![partition, offset];
    let kept = [
        named_like(values, join.right.schema()),
        ties.clone(),
        vec![version_time.clone(), exists],
        flags,
        Vec::from_iter(is_unknown.clone()),
    ];
    Ok(Lookup {
        right: LogicalPlanBuilder::from(changes).window(calls)?.project(kept.concat())?.build()?,
        keys: conditions.keys,
        times: [time.clone(), version_time],
        comparison: Operator::GtEq,
        ties,
        is_match,
        unfit,
        is_unknown,
    })
}

/// Computes [`Lookup::unfit`]. `flags` say for some columns of the right side whether a version has a placeholder there.
fn unfit_values(join: &Join, flags: &[(usize, Expr)], is_match: &Expr, exists: &Expr) -> Vec<(usize, Expr)> {
    let right = join.right.schema().columns();
    let compared = flags.iter().filter(|(column, _)| is_match.column_refs().contains(&right[*column]));
    let is_undecided = compared.map(|(_, flag)| flag.clone()).reduce(Expr::or);

    let of_columns = flags.iter().map(|(column, flag)| (*column, flag.clone().and(is_match.clone())));
    of_columns.chain(is_undecided.map(|flag| (right.len(), flag.and(exists.clone())))).collect()
}

fn check(
    join: &Join,
    time: &Expr,
    conditions: &Conditions,
    versions: &Versions,
    positions: &[Option<usize>],
) -> Result<()> {
    if !conditions.inequalities.is_empty() {
        return Err(unsupported_condition());
    }
    if !reads_only(time, &join.left) || !matches!(time.get_type(join.left.schema())?, DataType::Timestamp(..)) {
        return Err(refusal(
            "FOR SYSTEM_TIME AS OF needs a timestamp of the left side",
            "name a column of that side, or add a cast",
        ));
    }

    // With other keys, several rows could match, or a version that was already replaced.
    let index_of = |[_, right]: &[Expr; 2]| join.right.schema().maybe_index_of_column(unconverted(right).try_as_col()?);
    let mut compared = Vec::from_iter(conditions.keys.iter().map(|pair| positions[index_of(pair)?]));
    let mut wanted = Vec::from_iter(versions.key.iter().copied().map(Some));
    compared.sort_unstable();
    wanted.sort_unstable();
    if compared != wanted {
        return Err(refusal(
            "a join with FOR SYSTEM_TIME AS OF must compare exactly the columns of the table's PRIMARY KEY",
            "compare each of them with =, and move other conditions to WHERE",
        ));
    }
    Ok(())
}

/// Removes the conversions that typing adds to the operands of a comparison.
fn unconverted(value: &Expr) -> &Expr {
    match value {
        Expr::Cast(cast) => unconverted(&cast.expr),
        Expr::ScalarFunction(call) if matches!(call.name(), "sort_key" | "number_cast") => unconverted(&call.args[0]),
        _ => value,
    }
}

/// The table that `plan` reads, if it changes only names and time zones, or selects the bound columns of a stored query.
fn scan_of(plan: &LogicalPlan) -> Option<(&TableScan, Positions)> {
    match plan {
        LogicalPlan::TableScan(scan) => Some((scan, (0..scan.projected_schema.fields().len()).map(Some).collect())),
        LogicalPlan::SubqueryAlias(alias) => scan_of(&alias.input),
        LogicalPlan::Projection(projection) => {
            let input = &*projection.input;
            let (scan, of_input) = scan_of(input)?;
            let position = |value: &Expr| match without_zone(value) {
                Expr::Literal(constant, _) if constant.is_null() => Some(None),
                value => Some(of_input[input.schema().maybe_index_of_column(value.try_as_col()?)?]),
            };
            let positions = projection.expr.iter().map(position).collect::<Option<Positions>>()?;

            // The right to read a view with some of the columns does not include their history.
            let is_bound = matches!(input, LogicalPlan::SubqueryAlias(alias) if alias.alias.table() == BOUND_ALIAS);
            (is_bound || positions == of_input).then_some((scan, positions))
        }
        _ => None,
    }
}

fn without_zone(value: &Expr) -> Expr {
    match value.clone().unalias() {
        Expr::Cast(cast) if matches!(cast.field.data_type(), DataType::Timestamp(_, Some(_))) => *cast.expr,
        value => value,
    }
}
