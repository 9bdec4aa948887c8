//! Applies a collation (the order of a language) to the aggregates that sort their own argument: `min`, `max`, and
//! those with `DISTINCT`. DataFusion compares only bytes, so each text is replaced by a *key* whose bytes have the
//! right order, and from which the text can be restored.
//!
//! Such an aggregate gets the keys instead of the texts. A projection above its node takes the texts out of the result.

use std::mem::take;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::functions::expr_fn::coalesce;
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_nested::expr_fn::array_to_string;
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, Window, cast, lit};
use daybook_function::{accurate, collation_key, text_of_collation_key};
use daybook_value::Locale;

use super::with_name;
use crate::typing::projection::project;
use crate::walk::plan::columns;

/// The locale by which a value is sorted. `None` if it needs no key.
type LocaleOf<'a> = &'a dyn Fn(&Expr) -> Option<Locale>;

pub(super) fn by_keys(mut node: LogicalPlan, locale_of: LocaleOf<'_>) -> Result<LogicalPlan> {
    let schema = Arc::clone(node.schema());
    let calls = match &mut node {
        LogicalPlan::Aggregate(own) => &mut own.aggr_expr,
        LogicalPlan::Window(own) => &mut own.window_expr,
        _ => return Ok(node),
    };

    let names = schema.columns();
    let mut values = Vec::from_iter(names.iter().cloned().map(Expr::Column));
    let first = names.len() - calls.len();
    for (call, at) in calls.iter_mut().zip(first..) {
        let Some((locale, separator)) = replace_argument(call, locale_of) else { continue };
        *call = with_name(take(call), names[at].clone());

        let mut value = text_of_collation_key(take(&mut values[at]), locale);
        if let Some(separator) = separator {
            let joined = array_to_string(value, coalesce(vec![separator, lit("")]));
            value = cast(joined, schema.field(at).data_type().clone());
        }
        values[at] = value;
    }
    if values == columns(&node) {
        return Ok(node);
    }

    let node = match node {
        LogicalPlan::Aggregate(own) => {
            LogicalPlan::Aggregate(Aggregate::try_new(own.input, own.group_expr, own.aggr_expr)?)
        }
        LogicalPlan::Window(own) => LogicalPlan::Window(Window::try_new(own.window_expr, own.input)?),
        other => other,
    };
    project(Arc::new(node), values, names)
}

/// Returns the locale of the keys. If the call now collects them in an array, also the separator that must join their texts.
fn replace_argument(call: &mut Expr, locale_of: LocaleOf<'_>) -> Option<(Locale, Option<Expr>)> {
    let value = match call {
        Expr::Alias(alias) => return replace_argument(&mut alias.expr, locale_of),
        Expr::AggregateFunction(own) => {
            if !matches!(own.func.name(), "min" | "max") {
                return replace_distinct(own, locale_of);
            }
            own.params.args.first_mut()?
        }
        Expr::WindowFunction(own) => {
            let is_extreme = matches!(own.fun.name(), "min" | "max");
            own.params.args.first_mut().filter(|_| is_extreme)?
        }
        _ => return None,
    };

    let locale = locale_of(value)?;
    *value = collation_key(take(value), locale);
    Some((locale, None))
}

fn replace_distinct(call: &mut AggregateFunction, locale_of: LocaleOf<'_>) -> Option<(Locale, Option<Expr>)> {
    let (value, separator) = match (call.func.name(), &call.params.args[..]) {
        _ if !call.params.distinct => return None,
        ("array_agg", [value]) => (value.clone(), None),
        ("string_agg", [value, separator]) if !separator.any_column_refs() => (value.clone(), Some(separator.clone())),
        _ => return None,
    };
    let locale = locale_of(&value)?;

    let params = &mut call.params;
    if separator.is_some() {
        call.func = accurate(array_agg_udaf());
        let filter = params.filter.take().into_iter().fold(value.clone().is_not_null(), |all, own| all.and(*own));
        params.filter = Some(Box::new(filter));
    }

    let key = collation_key(value.clone(), locale);
    for order in params.order_by.iter_mut().filter(|order| order.expr == value) {
        order.expr = key.clone();
    }
    params.args = vec![key];
    Some((locale, separator))
}
