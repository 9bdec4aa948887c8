//! Finds the words in the condition of a policy that name a column of the row that it tests.
//!
//! In `team IN (SELECT team FROM members)`, only the first `team` is such a word, and only it must change if that column is
//! renamed. The planner decides this, but its plans do not point to the text. So it is asked about each word:
//!
//! 1. The row gets a copy of each column, with another name.
//! 2. The word is replaced by the copy. If the plan then has fewer references to the original columns, the word was one.
//! 3. With all these words replaced, the plan must have no such reference.
//!
//! A *policy* is a rule of row-level security (`CREATE POLICY`). Its condition is stored as text. For these plans,
//! `context.unfiltered` stands for the table without its policies, which a query finds in `UNFILTERED_SCHEMA`.

use std::sync::Arc;

use datafusion::arrow::datatypes::Schema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::datasource::empty::EmptyTable;
use datafusion::logical_expr::Expr;
use daybook_text::{Wording, quote_identifier};

use super::{InputColumns, passing_rows};
use crate::internal_schemas::UNFILTERED_SCHEMA;
use crate::parse::column_names::{NameToken, name_tokens, with_replaced_names};
use crate::subquery_order::Destination;
use crate::{PolicyCondition, QueryContext, build, parse_expression, relation_names, visit_plan_expressions};

/// The most words of a condition that are tested. Each of them costs one plan.
const CANDIDATES_MAX: usize = 256;

pub(super) struct RowProbe<'a> {
    context: QueryContext,
    alias: &'a str,
    row: &'a Schema,
}

impl<'a> RowProbe<'a> {
    /// `alias` is the name of the row in the conditions.
    pub fn new(context: &QueryContext, alias: &'a str, row: &'a Schema) -> Self {
        let copies = row.fields().iter().map(|field| Arc::new(field.as_ref().clone().with_name(copy_of(field.name()))));
        let fields = Vec::from_iter(row.fields().iter().cloned().chain(copies));

        // Views must not be expanded, because their relations can have the name `alias` too. With `Recorded`, the
        // planner gets an empty table in the place of each relation.
        let mut context = context.with_input_columns(InputColumns::Recorded(Arc::default()));
        context.unfiltered = Some(Arc::new(EmptyTable::new(Arc::new(Schema::new(fields)))));
        Self { context, alias, row }
    }

    /// The indexes of the tokens of `condition` that name a column of the row. `None` if changing tokens cannot adapt
    /// the condition to other columns.
    pub fn references_in(&self, condition: &PolicyCondition) -> Option<Vec<usize>> {
        let text = condition.text();
        let mut candidates = name_tokens(text)?;
        candidates.retain(|word| self.row.column_with_name(&word.name).is_some());
        if candidates.len() > CANDIDATES_MAX || !has_plain_relations(condition) {
            return None;
        }

        let count_with = |replaced: &[NameToken]| {
            self.count_references(&with_replaced_names(text, replaced, |word| self.reference_to_copy(word)))
        };
        let all = count_with(&[])?;
        candidates.retain(|candidate| count_with(std::slice::from_ref(candidate)).is_some_and(|count| count < all));
        (count_with(&candidates)? == 0).then(|| candidates.iter().map(|candidate| candidate.at).collect())
    }

    fn reference_to_copy(&self, word: &NameToken) -> String {
        let copy = quote_identifier(&copy_of(&word.name));
        if word.is_qualified { copy } else { format!("{}.{copy}", quote_identifier(self.alias)) }
    }

    /// Counts the references to the original columns of the row. Comparing the relation with `alias` is enough, because
    /// the planner gives another name to a relation of a subquery that has this name.
    fn count_references(&self, condition: &str) -> Option<usize> {
        let query = passing_rows(UNFILTERED_SCHEMA, self.alias, self.alias, parse_expression(condition).ok()?);
        let plan = self.context.plan_for(Destination::OuterQuery, &query, &[]).ok()?;

        let mut count = 0;
        let visited = visit_plan_expressions(&plan, &mut |_, part| {
            if let Expr::Column(column) | Expr::OuterReferenceColumn(_, column) = part
                && column.relation.as_ref().is_some_and(|relation| relation.table() == self.alias)
                && self.row.column_with_name(&column.name).is_some()
            {
                count += 1;
            }
            Ok(TreeNodeRecursion::Continue)
        });
        visited.ok().map(|_| count)
    }
}

/// Whether the tokens show the same relations as the syntax tree.
fn has_plain_relations(condition: &PolicyCondition) -> bool {
    let mut in_tree = relation_names(build::select(Vec::new(), Vec::new(), Some(condition.tree())));
    let mut in_tokens = Wording::of(condition.text()).unwrap_or_default().relations;
    in_tree.sort();
    in_tokens.sort();
    in_tree == in_tokens
}

fn copy_of(column: &str) -> String {
    format!("{column} (copy)")
}
