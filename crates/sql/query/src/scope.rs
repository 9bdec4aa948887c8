//! Finds the names of relations and functions in a syntax tree, to create a [`Scope`] or to apply one.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, ObjectName, ObjectNamePart, Query, TableFactor};
use daybook_text::{NewNames, PUBLIC, Scope, stored_name};

use crate::SqlError;
use crate::build::{identifier, table_alias};
use crate::rewrite::folded;
use crate::time::LATE_ROWS_SCHEMA;
use crate::walk::ast::{Pass, walk};

/// The search path of the session that writes a statement.
pub trait SchemaSearch {
    /// Also returns a schema for a relation that does not exist.
    fn schema_of(&self, relation: &str) -> &str;

    /// `None` unless a user has defined the function.
    fn schema_of_function(&self, function: &str) -> Option<&str>;
}

/// The scope in which the names of `query` keep the meaning that they have with `path`.
pub fn scope_in_path(mut query: Query, path: &dyn SchemaSearch) -> Scope {
    let Scope { mut relations, mut functions, renamed } = Scope::default();
    let entry =
        |name: &str, found: Option<&str>| Some((name.to_owned(), found.filter(|found| *found != PUBLIC)?.to_owned()));
    visit_names(
        &mut query,
        &mut |schema, name| {
            relations.extend(entry(name, schema.is_none().then(|| path.schema_of(name))));
            None
        },
        &mut |name| {
            functions.extend(entry(name, path.schema_of_function(name)));
            None
        },
    );
    Scope { relations, functions, renamed }
}

/// Gives the relations and functions in `query` their current names. A renamed relation keeps the written name as its alias.
pub fn apply_scope(query: &mut Query, scope: &Scope) {
    if !scope.is_empty() {
        visit_names(query, &mut |schema, name| scope.relation(schema, name), &mut |name| {
            scope.functions.get(name).cloned()
        });
    }
}

/// The scope of `query` after relations have been renamed.
pub(crate) fn scope_after(mut query: Query, scope: &Scope, new_names: &NewNames) -> Scope {
    let mut after = scope.clone();
    let mut follow = |schema: Option<&str>, name: &str| -> Option<(String, String)> {
        let original = scope.original_name(schema, name);
        let current = scope.renamed.get(&original).map(|(schema, name)| stored_name(Some(schema), name));
        let new = new_names.get(current.as_ref().unwrap_or(&original))?;

        if stored_name(Some(&new.0), &new.1) == original {
            after.renamed.remove(&original);
        } else {
            after.renamed.insert(original, new.clone());
        }
        None
    };
    visit_names(&mut query, &mut follow, &mut |_| None);
    after
}

/// Gets the written schema and name of a relation, and can return others.
type VisitRelation<'a> = &'a mut dyn FnMut(Option<&str>, &str) -> Option<(String, String)>;
/// Gets the name of a function that is written without a schema, and can return one.
type VisitFunction<'a> = &'a mut dyn FnMut(&str) -> Option<String>;

pub(crate) fn visit_names<'a>(query: &mut Query, relation: VisitRelation<'a>, function: VisitFunction<'a>) {
    let _ = walk(query, &mut EachName { relation, function, queries: Vec::new() });
}

struct EachName<'a> {
    relation: VisitRelation<'a>,
    function: VisitFunction<'a>,
    /// For each enclosing query, the names of its `WITH` clause, and how many of them are visible here.
    queries: Vec<(Vec<String>, usize)>,
}

impl Pass for EachName<'_> {
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let names: Vec<_> =
            query.with.iter().flat_map(|with| &with.cte_tables).map(|each| folded(&each.alias.name)).collect();
        let visible = if query.with.as_ref().is_some_and(|with| with.recursive) { names.len() } else { 0 };
        self.queries.push((names, visible));
        ControlFlow::Continue(())
    }

    /// The first subqueries of a query are those of its `WITH` clause. Each is visible after its own end.
    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.queries.pop();
        if let Some((names, visible)) = self.queries.last_mut() {
            *visible = names.len().min(*visible + 1);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        if let TableFactor::Table { name, alias, args: None, .. } = factor
            && let Some(written) = name.0.last().and_then(ObjectNamePart::as_ident).cloned()
            && let Some((schema, current)) = self.visit_relation(name)
        {
            *name = ObjectName::from(vec![identifier(&schema), identifier(&current)]);
            if current != folded(&written) && alias.is_none() {
                *alias = Some(table_alias(written));
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::Function(call) = expr
            && let [ObjectNamePart::Identifier(name)] = &call.name.0[..]
            && let Some(schema) = (self.function)(&folded(name))
        {
            call.name.0.insert(0, ObjectNamePart::Identifier(identifier(&schema)));
        }
        ControlFlow::Continue(())
    }
}

impl EachName<'_> {
    fn visit_relation(&mut self, name: &ObjectName) -> Option<(String, String)> {
        let mut parts = name.0.iter().rev().filter_map(ObjectNamePart::as_ident).map(folded);
        let (name, schema) = (parts.next()?, parts.next());
        if schema.is_none() && self.queries.iter().any(|(names, visible)| names[..*visible].contains(&name)) {
            return None;
        }

        // The parser has put the argument of `late_rows` in a schema of its own, which ends with the written one.
        let late = schema.as_deref().and_then(|schema| schema.strip_prefix(LATE_ROWS_SCHEMA));
        let Some(rest) = late.filter(|rest| rest.is_empty() || rest.starts_with('.')) else {
            return (self.relation)(schema.as_deref(), &name);
        };
        let (schema, name) = (self.relation)(rest.strip_prefix('.'), &name)?;
        Some((format!("{LATE_ROWS_SCHEMA}.{schema}"), name))
    }
}
