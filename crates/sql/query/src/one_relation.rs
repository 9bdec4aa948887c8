//! Expressions over the rows of one relation, as constraints and indexes have them.
//!
//! They are planned without a session, in UTC, and can call only built-in functions.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, plan_datafusion_err};
use datafusion::datasource::empty::EmptyTable;
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::sql::sqlparser::ast::{self, Query};
use datafusion::sql::sqlparser::keywords::ALL_KEYWORDS;
use daybook_text::{Token, TokenCursor, byte_of, quote_identifier, quoted, tokenize};

use crate::walk::plan::transform_expr;
use crate::{Named, Names, QueryContext, SqlError, build, parse_expression, visit_expressions};

/// The schema and the name of the only relation. It is not that of the table, which can be renamed.
const ROWS: &str = "pg_rows";
/// Each projection can double the size of an expression.
const PARTS_MAX: usize = 512;

#[derive(Debug)]
struct RowNames(SchemaRef);

/// The context for [`select_from_rows`], if the rows have these columns.
pub fn context_of_rows(columns: &SchemaRef) -> QueryContext {
    static FIRST: OnceLock<QueryContext> = OnceLock::new();
    let names: Arc<dyn Names> = Arc::new(RowNames(Arc::clone(columns)));
    FIRST.get_or_init(|| QueryContext::new(Arc::clone(&names))).with_names(names)
}

/// A query with one column for each of `values`.
pub fn select_from_rows(values: impl IntoIterator<Item = ast::Expr>) -> Query {
    let list = values.into_iter().enumerate().map(|(at, value)| build::item(value, &format!("pg_{at}")));
    build::select(list.collect(), vec![build::table(ROWS, ROWS, ROWS)], None)
}

/// The names of the columns that the expression of a constraint or an index uses.
pub fn columns_of(expression: &str) -> BTreeSet<String> {
    column_references(expression).into_iter().map(|(_, name)| name).collect()
}

/// Returns `expression` with other names for its columns. `new_name` returns `None` for a column that keeps its name.
/// All names change at once, so two columns can exchange them.
pub fn with_column_names(expression: &str, new_name: &dyn Fn(&str) -> Option<String>) -> String {
    let mut text = expression.to_owned();
    for (bytes, old) in column_references(expression).into_iter().rev() {
        if let Some(new) = new_name(&old).filter(|new| *new != old) {
            let written = written_like(&expression[bytes.clone()], &new);
            text.replace_range(bytes, &written);
        }
    }
    text
}

/// Formats the identifier `name` so that it can replace the identifier `old` in SQL text.
pub fn written_like(old: &str, name: &str) -> String {
    // A quoted name needs no space before the next word.
    let needs_quotes = old.starts_with('"') || ALL_KEYWORDS.contains(&name.to_ascii_uppercase().as_str());
    if needs_quotes { quote_identifier(name) } else { quoted(name) }
}

/// The bytes and the name of each column in `expression`, from left to right. A function or a type can have the name of
/// a column, so only the syntax tree shows which words are columns.
fn column_references(expression: &str) -> Vec<(Range<usize>, String)> {
    let mut starts = BTreeSet::new();
    let mut query = select_from_rows(parse_expression(expression).ok());
    visit_expressions(&mut query, &mut |expr| {
        let name = match &*expr {
            ast::Expr::Identifier(name) => Some(name),
            ast::Expr::CompoundIdentifier(names) => names.last(),
            _ => None,
        };
        let start = name.map(|name| name.span.start).filter(|start| start.line > 0);
        starts.extend(start.map(|start| byte_of(expression, start.line, start.column)));
    });

    let tokens = tokenize(expression).unwrap_or_default();
    let mut references = Vec::new();
    for (at, word) in tokens.iter().enumerate().filter(|(_, word)| starts.contains(&word.start)) {
        let mut cursor = TokenCursor::new(expression, &tokens[at..]);
        let Ok(name) = cursor.identifier() else { continue };
        let is_name_of_argument = cursor.accept_token(&Token::RArrow) || cursor.accept_token(&Token::Assignment);
        if !is_name_of_argument {
            references.push((word.start..word.end, name));
        }
    }
    references
}

/// `value` is an expression over the result of `plan`. Returns it over the columns of the scan below, without qualifiers.
/// `None` if `plan` does more than to project, filter and limit the rows of a scan.
pub fn over_scan(mut value: Expr, mut plan: &LogicalPlan) -> Option<Expr> {
    loop {
        let of_input = |column: &Column| {
            let at = plan.schema().maybe_index_of_column(column)?;
            match plan {
                LogicalPlan::Projection(projection) => Some(projection.expr[at].clone().unalias()),
                LogicalPlan::SubqueryAlias(alias) => {
                    Some(Expr::Column(alias.input.schema().qualified_field(at).into()))
                }
                LogicalPlan::Filter(_) | LogicalPlan::Limit(_) => Some(Expr::Column(column.clone())),
                LogicalPlan::TableScan(_) => Some(Expr::Column(Column::new_unqualified(&column.name))),
                _ => None,
            }
        };

        let mut parts = 0;
        let replaced = transform_expr(value, &mut |part| {
            parts += 1;
            let new = match part {
                Expr::Column(column) => of_input(&column),
                Expr::Alias(alias) => Some(*alias.expr),
                other => Some(other),
            };
            let new = new.filter(|_| parts <= PARTS_MAX);
            new.map(Transformed::yes).ok_or_else(|| plan_datafusion_err!("the value is not one of the scan"))
        });
        value = replaced.ok()?.data;

        match plan.inputs()[..] {
            [input] => plan = input,
            _ => return matches!(plan, LogicalPlan::TableScan(_)).then_some(value),
        }
    }
}

/// Whether each row of the result is computed from one row of a scan.
pub fn is_row_by_row(plan: &LogicalPlan) -> bool {
    let is_other = |node: &LogicalPlan| {
        Ok(!matches!(node, LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::TableScan(_)))
    };
    !plan.exists(is_other).unwrap_or(true)
}

impl Names for RowNames {
    fn relation(&self, schema: Option<&str>, _name: &str) -> Result<Option<Named>, SqlError> {
        Ok((schema == Some(ROWS)).then(|| Named::Table(Arc::new(EmptyTable::new(Arc::clone(&self.0))))))
    }

    fn events(&self, _topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Err(SqlError::unknown_relation("events"))
    }

    fn known(&self) -> Vec<String> {
        Vec::new()
    }
}
