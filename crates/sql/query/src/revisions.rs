//! Finds calls whose results have changed since an earlier release, although their plan has not.
//!
//! A view that stored the earlier result must be rebuilt. Other views must not be, because their topics may no longer
//! have all records.

use std::collections::BTreeSet;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};

use crate::visit_plan_expressions;

/// The names of the functions in an optimized plan that an earlier release could evaluate differently.
pub fn revised_functions(plan: &LogicalPlan) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    // The visitor never fails.
    let _ = visit_plan_expressions(plan, &mut |node, expr| {
        if let Expr::ScalarFunction(call) = expr
            && is_revised(call, node)
        {
            // These have been revised twice.
            names.insert(
                call.name()
                    .replace("regexp_", "longest_regexp_")
                    .replace("to_char", "to_char2")
                    .replace("timezone", "timezone2"),
            );
        }
        if let Expr::WindowFunction(call) = expr
            && call.fun.name() == "bit_xor"
        {
            names.insert(call.fun.name().to_owned());
        }
        if let Expr::AggregateFunction(call) = expr
            && call.params.distinct
            && call.params.order_by.iter().any(|key| !key.asc)
        {
            names.insert(call.func.name().to_owned());
        }
        Ok(TreeNodeRecursion::Continue)
    });
    names
}

fn is_revised(call: &ScalarFunction, node: &LogicalPlan) -> bool {
    let may_be = |at: usize, test: fn(&str) -> bool| match call.args.get(at) {
        Some(Expr::Literal(value, _)) => test(&value.to_string()),
        _ => true,
    };
    let has = |at: usize, test: fn(DataType) -> bool| {
        call.args.get(at).and_then(|value| value.get_type(&merge_schema(&node.inputs())).ok()).is_none_or(test)
    };
    match call.name() {
        "array_has" | "array_length" | "quote_literal" | "chr" | "make_date" => true,
        "ln" | "log" | "log10" | "exp" | "power" | "asin" | "acos" | "acosh" | "atanh" => true,
        name if name.starts_with("regexp_") => true,
        "array_has_all" | "array_has_any" | "array_slice" | "array_append" | "array_prepend" => true,
        "mode_of" | "quote_ident" => true,
        "array_upper" | "array_lower" | "generate_subscripts" => may_be(1, |dimension| dimension != "1"),
        "array_element" => may_be(1, |subscript| subscript.starts_with('-')),
        "array_remove_all" => may_be(1, |element| element == "NULL"),
        "daybook_text" => has(0, |kind| kind.is_floating() || kind.is_nested()),
        "split_part" => may_be(1, |delimiter| delimiter.len() > 1) && may_be(2, |at| at.starts_with('-')),
        "encode" => may_be(1, |format| format == "base64"),
        "format" => {
            may_be(0, |template| template.contains(['L', 'I']))
                || (1..call.args.len()).any(|at| has(at, |kind| !kind.is_string() && !kind.is_integer()))
        }
        "jsonb_get_path" | "jsonb_get_path_text" => {
            has(1, |kind| kind.is_nested())
                || may_be(1, |path| path.contains(['"', '\\']) || path.to_lowercase().contains("null"))
        }
        "jsonb_get" | "jsonb_get_text" => may_be(1, |key| matches!(key, "0" | "-1")),
        "jsonb_contains" => may_be(1, |part| part.bytes().filter(u8::is_ascii_digit).count() > f64::DIGITS as usize),
        "timezone" | "to_char" | "date_bin" => true,
        _ => false,
    }
}
