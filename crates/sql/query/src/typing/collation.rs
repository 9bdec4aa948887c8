//! Sorts text by its collation, which is the order of a language: in German, `ä` comes before `b`, although its bytes
//! are greater.
//!
//! In `SELECT max(name) FROM people WHERE lower(name) < 'n'`, the column has a collation, and `lower(name)` inherits it.
//! DataFusion compares only bytes. So wherever the order of such a text matters, this pass replaces the text by its key:
//!
//! ```text
//! SELECT text_of_collation_key(max(collation_key(name))) FROM people WHERE collation_key(lower(name)) < collation_key('n')
//! ```
//!
//! Texts are equal exactly if their bytes are, so joins, groups and lookups need no key. Only the fields of scans say which
//! collation they have. `derivation` computes that of every other value, because DataFusion often loses annotations.
//!
//! A text that is computed from no other text, such as `to_char(day, 'Month')`, has the default collation of the tables
//! below its node.
//!
//! The pass runs on a typed plan. Invariant: each node keeps the names and the types of its columns.
//!
//! A `Locale` is the order of one collation, and `Locale::Bytes` needs no keys. `Columns` has the locale of each column
//! of a node, and `Scopes::of` derives that of an expression. `is_maintained` is set for a materialized view.

mod calls;
mod derivation;

use std::mem::take;
use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, Result};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::expr::SetComparison;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Distinct, DistinctOn, Expr, LogicalPlan, LogicalPlanBuilder, Operator, SortExpr};
use daybook_function::{COLLATE, collation_key, failure, text_of_collation_key};
use daybook_text::sqlstate;
use daybook_value::Locale;

use self::derivation::{Columns, Scopes, can_have_locale, has_own_order, has_text, is_sorted_as_text, named_locale};
use super::numbers::type_of;
use super::original;
use crate::Names;
use crate::subquery_order::Destination;
use crate::walk::plan::{columns, has_node, on_expr, on_plan, transform_expr};

/// The order of the results of these calls follows from the order of the texts in their argument.
const KEEPING_ORDER: [&str; 3] = ["array_max", "array_min", "sort_key"];

pub(super) fn apply(plan: LogicalPlan, destination: Destination, names: Option<&dyn Names>) -> Result<LogicalPlan> {
    let is_maintained = matches!(destination, Destination::MaterializedView);
    match Pass::needed_for(&plan, is_maintained, names)? {
        Some(mut pass) => Ok(pass.plan(plan)?.0),
        None => Ok(plan),
    }
}

/// See [`crate::QueryContext::collated_columns`].
pub(crate) fn collated_columns(plan: &LogicalPlan, names: &dyn Names) -> Result<SchemaRef> {
    let Some(mut pass) = Pass::needed_for(plan, true, Some(names))? else {
        return Ok(Arc::clone(plan.schema().inner()));
    };

    let (_, result) = pass.plan(plan.clone())?;
    let default = pass.default_for(&result);
    let fields = plan.schema().fields().iter().zip(result.locales);
    let fields = fields.map(|(field, locale)| (field, locale.or(default.filter(|_| can_have_locale(field)))));
    let fields = fields.map(|(field, locale)| Locale::annotate(locale, Field::clone(field)));
    Ok(Arc::new(Schema::new(Vec::from_iter(fields))))
}

/// Whether `value` is a `COLLATE` clause. It has the type and the annotations of its operand.
pub(super) fn is_clause(value: &Expr) -> bool {
    matches!(value, Expr::ScalarFunction(call) if call.name() == COLLATE)
}

struct Pass<'a> {
    scopes: Scopes,
    is_maintained: bool,
    names: Option<&'a dyn Names>,
    /// The default collation of the whole query, for a node that reads no table.
    default: Option<Locale>,
}

impl<'a> Pass<'a> {
    /// `None` if all texts of `plan` are sorted by their bytes.
    fn needed_for(plan: &LogicalPlan, is_maintained: bool, names: Option<&'a dyn Names>) -> Result<Option<Self>> {
        let mut defaults = Vec::new();
        plan.apply_with_subqueries(|node| {
            defaults.extend(default_of_scan(node, names));
            Ok(TreeNodeRecursion::Continue)
        })?;

        let is_needed = defaults.iter().any(|own| *own != Locale::Bytes) || has_node(plan, has_collation);
        let default = Locale::common_default(defaults);
        Ok(is_needed.then(|| Self { scopes: Scopes::default(), is_maintained, names, default }))
    }

    /// Rewrites `plan` from its scans upwards, and returns it with the collations of its columns.
    fn plan(&mut self, plan: LogicalPlan) -> Result<(LogicalPlan, Columns)> {
        let (node, inputs) = self.inputs(plan)?;
        let input = Columns::by_name(Arc::new(merge_schema(&node.inputs())), &inputs);
        let node = self.expressions(node, &input)?;
        let output = self.scopes.of_node(&node, &inputs, &input);

        let node = calls::by_keys(node, &|value| self.locale_for_order(&[value], &input))?;
        let default = default_of_scan(&node, self.names).or(input.default);
        let output = Columns { default, ..Columns::by_name(Arc::clone(node.schema()), &[output]) };
        Ok((node, output))
    }

    /// The second input of a lateral join or of a recursive query reads the columns of the first.
    fn inputs(&mut self, plan: LogicalPlan) -> Result<(LogicalPlan, Vec<Columns>)> {
        let outer_count = self.scopes.outer.len();
        let recursive_count = self.scopes.recursive.len();
        let is_join = matches!(plan, LogicalPlan::Join(_));
        let recursive_name =
            if let LogicalPlan::RecursiveQuery(query) = &plan { Some(query.name.clone()) } else { None };

        let mut inputs = Vec::new();
        let node = plan.map_children(on_plan(&mut |input| {
            let (input, columns) = self.plan(input)?;
            self.scopes.outer.extend(is_join.then(|| columns.clone()));
            self.scopes.recursive.extend(recursive_name.clone().map(|name| (name, columns.locales.clone())));
            inputs.push(columns);
            Ok(Transformed::yes(input))
        }))?;

        self.scopes.outer.truncate(outer_count);
        self.scopes.recursive.truncate(recursive_count);
        Ok((node.data, inputs))
    }

    fn expressions(&mut self, node: LogicalPlan, input: &Columns) -> Result<LogicalPlan> {
        if matches!(node, LogicalPlan::TableScan(_) | LogicalPlan::Unnest(_) | LogicalPlan::Extension(_)) {
            return Ok(node);
        }

        let names_columns =
            matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_) | LogicalPlan::Window(_));
        let node = node.map_expressions(on_expr(&mut |value| {
            let name = (names_columns && !matches!(value, Expr::GroupingSet(_))).then(|| column_of(&value));
            let value = transform_expr(value, &mut |part| self.part(part, input).map(Transformed::yes))?.data;
            Ok(Transformed::yes(name.into_iter().fold(value, with_name)))
        }))?;

        Ok(match node.data {
            LogicalPlan::Sort(mut sort) => {
                self.sort_by_keys(&mut sort.expr, input);
                LogicalPlan::Sort(sort)
            }
            LogicalPlan::Distinct(Distinct::On(distinct)) => {
                LogicalPlan::Distinct(Distinct::On(self.distinct_on(distinct, input)))
            }
            other => other,
        })
    }

    /// The first sort keys are the values after `ON`, and decide only the order of the result. A view has no order, and
    /// these values are its key only while they remain columns.
    fn distinct_on(&self, mut distinct: DistinctOn, input: &Columns) -> DistinctOn {
        let values = take(&mut distinct.select_expr).into_iter().zip(distinct.schema.columns());
        distinct.select_expr = values.map(|(value, name)| with_name(value, name)).collect();

        let Some(order) = &mut distinct.sort_expr else { return distinct };
        let first_count = distinct.on_expr.len().min(order.len());
        if self.is_maintained {
            self.sort_by_keys(&mut order[first_count..], input);
        } else {
            self.sort_by_keys(order, input);
            for value in &mut distinct.on_expr[..first_count] {
                self.replace_by_keys(vec![value], input);
            }
        }
        distinct
    }

    /// The operands of `part` already have their keys.
    fn part(&mut self, mut part: Expr, input: &Columns) -> Result<Expr> {
        let subquery = match &mut part {
            Expr::ScalarSubquery(subquery) => Some(subquery),
            Expr::Exists(test) => Some(&mut test.subquery),
            Expr::InSubquery(test) => Some(&mut test.subquery),
            Expr::SetComparison(test) => Some(&mut test.subquery),
            _ => None,
        };
        if let Some(subquery) = subquery {
            self.scopes.outer.push(input.clone());
            let (plan, output) = self.plan(LogicalPlan::clone(&subquery.subquery))?;
            self.scopes.outer.pop();
            subquery.subquery = Arc::new(plan);
            self.scopes.subqueries.push((Arc::clone(&subquery.subquery), output));
        }

        let mut chosen_by = None;
        match &mut part {
            Expr::BinaryExpr(test) if is_ordering(test.op) => {
                self.replace_by_keys(vec![&mut *test.left, &mut *test.right], input);
            }
            Expr::Between(test) => {
                self.replace_by_keys(vec![&mut *test.expr, &mut *test.low, &mut *test.high], input);
            }
            Expr::SetComparison(test) if is_ordering(test.op) => self.compare_with_subquery(test, input)?,
            // With DISTINCT, the sort key must be the argument. `calls` replaces both.
            Expr::AggregateFunction(call) if !call.params.distinct => {
                self.sort_by_keys(&mut call.params.order_by, input);
            }
            Expr::WindowFunction(call) => self.sort_by_keys(&mut call.params.order_by, input),
            Expr::ScalarFunction(call) => match call.func.name() {
                "greatest" | "least" | "greatest_by_key" | "least_by_key" => {
                    chosen_by = self.replace_by_keys(call.args.iter_mut().collect(), input);
                }
                "array_max" | "array_min" | "array_sort" => {
                    chosen_by = self.replace_by_keys(call.args.iter_mut().take(1).collect(), input);
                }
                COLLATE => check_clause(&call.args, input)?,
                _ => {}
            },
            _ => {}
        }
        Ok(chosen_by.into_iter().fold(part, text_of_collation_key))
    }

    fn compare_with_subquery(&self, test: &mut SetComparison, input: &Columns) -> Result<()> {
        let rows = Arc::clone(&test.subquery.subquery);
        let Some(item) = columns(&rows).into_iter().next() else { return Ok(()) };
        let derived = self.scopes.of(&test.expr, input).max(self.scopes.of_subquery(&rows));
        let locale = derived.map(|derived| derived.locale).or_else(|| self.default_of(&[&*test.expr], input));
        let are_texts = is_sorted_as_text(&test.expr, &input.schema) && is_sorted_as_text(&item, rows.schema());

        if let Some(locale) = locale.filter(|own| *own != Locale::Bytes && are_texts) {
            *test.expr = collation_key(take(&mut test.expr), locale);
            let keys =
                LogicalPlanBuilder::from(rows).project([collation_key(item, locale).alias("daybook_collated")])?;
            test.subquery.subquery = Arc::new(keys.build()?);
        }
        Ok(())
    }

    fn sort_by_keys(&self, order: &mut [SortExpr], input: &Columns) {
        for key in order {
            self.replace_by_keys(vec![&mut key.expr], input);
        }
    }

    /// Replaces values that are compared with each other by their keys, and returns the locale. `None` if they need no keys.
    fn replace_by_keys(&self, values: Vec<&mut Expr>, input: &Columns) -> Option<Locale> {
        let texts = Vec::from_iter(values.into_iter().map(ordered_operand));
        let locale = self.locale_for_order(&Vec::from_iter(texts.iter().map(|text| &**text)), input)?;
        for text in texts {
            *text = collation_key(take(text), locale);
        }
        Some(locale)
    }

    fn locale_for_order(&self, values: &[&Expr], input: &Columns) -> Option<Locale> {
        let derived = values.iter().filter_map(|value| self.scopes.of(value, input)).max();
        let locale = derived.map(|derived| derived.locale).or_else(|| self.default_of(values, input))?;
        (locale != Locale::Bytes && values.iter().all(|value| is_sorted_as_text(value, &input.schema)))
            .then_some(locale)
    }

    /// The collation of values that have none of their own. `None` if they are not texts, or are sorted by bytes.
    fn default_of(&self, values: &[&Expr], input: &Columns) -> Option<Locale> {
        self.default_for(input).filter(|_| values.iter().any(|value| has_text(&type_of(value, &input.schema))))
    }

    fn default_for(&self, columns: &Columns) -> Option<Locale> {
        columns.default.or(self.default).filter(|own| *own != Locale::Bytes)
    }
}

fn default_of_scan(node: &LogicalPlan, names: Option<&dyn Names>) -> Option<Locale> {
    let LogicalPlan::TableScan(scan) = node else { return None };
    let source = original(&*scan.source).unwrap_or_else(|| Arc::clone(&scan.source));
    names?.default_locale(&*source_as_provider(&source).ok()?)
}

fn has_collation(node: &LogicalPlan) -> bool {
    if let LogicalPlan::TableScan(scan) = node {
        return scan.projected_schema.fields().iter().any(|field| Locale::of_field(field).is_some());
    }

    let search = node.apply_expressions(|value| {
        Ok(if value.exists(|part| Ok(is_clause(part)))? {
            TreeNodeRecursion::Stop
        } else {
            TreeNodeRecursion::Continue
        })
    });
    matches!(search, Ok(TreeNodeRecursion::Stop))
}

fn check_clause(arguments: &[Expr], input: &Columns) -> Result<()> {
    let is_language = named_locale(arguments).is_some_and(|locale| locale != Locale::Bytes);
    if is_language && arguments.first().is_some_and(|value| has_own_order(value, &input.schema)) {
        let message = "COLLATE cannot change the order of a value of this type; cast it to text first";
        return Err(failure(sqlstate::DATATYPE_MISMATCH, message));
    }
    Ok(())
}

/// The part of `value` whose texts decide its order.
fn ordered_operand(value: &mut Expr) -> &mut Expr {
    if !matches!(&*value, Expr::ScalarFunction(call) if KEEPING_ORDER.contains(&call.name()) && call.args.len() == 1) {
        return value;
    }
    let Expr::ScalarFunction(call) = value else { unreachable!("the value is a call") };
    &mut call.args[0]
}

fn column_of(value: &Expr) -> Column {
    let (relation, name) = value.qualified_name();
    Column::new(relation, name)
}

fn with_name(value: Expr, name: Column) -> Expr {
    if column_of(&value) == name { value } else { value.alias_qualified(name.relation, name.name) }
}

fn is_ordering(operator: Operator) -> bool {
    matches!(operator, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
}
