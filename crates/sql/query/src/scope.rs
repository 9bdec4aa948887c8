//! Finds the names of relations and functions in a syntax tree, to create a [`Scope`] or to apply one.
//!
//! A view is stored with its query as it was written. Its *scope* records what the names meant: the schema in which the
//! search path found each, and later renames. For example, if `orders` was renamed to `sales`, applying the scope turns
//! `FROM orders` into `FROM sales AS orders` before planning.
//!
//! A scope has the maps `relations` and `functions`, from a name without a schema to the schema in which it was found;
//! `public` is omitted. `renamed` leads from an original *stored name* to the present schema and name. A stored name is
//! `name` in `public` and otherwise `schema.name`, and that of a function ends in `()`. `folded` is an identifier in
//! lower case, unless it is quoted.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, ObjectName, ObjectNamePart, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, TableFactor,
};
use daybook_text::{PUBLIC, Scope, sqlstate, stored_name};

use crate::SqlError;
use crate::build::{identifier, table_alias};
use crate::parse::parse_query;
use crate::parse::print::printed;
use crate::rewrite::{column_names, folded};
use crate::time::split_function_schema;
use crate::walk::ast::{Pass, walk};

/// The search path of the session that writes a statement.
pub trait SchemaSearch {
    /// The schema to which the unqualified name `relation` refers. Also returns a schema for a relation that does not
    /// exist.
    fn schema_of(&self, relation: &str) -> &str;

    /// The schema of the user-defined function with this name, or `None` if the path has none.
    fn schema_of_function(&self, function: &str) -> Option<&str>;
}

/// The scope in which the names of `query` keep the meaning that they have with `path`.
pub fn scope_in_path(mut query: Query, path: &dyn SchemaSearch) -> Scope {
    let Scope { mut relations, mut functions, .. } = Scope::default();
    let entry =
        |name: &str, found: Option<&str>| Some((name.to_owned(), found.filter(|found| *found != PUBLIC)?.to_owned()));
    visit_names(
        &mut query,
        &mut |schema, name| {
            relations.extend(entry(name, schema.is_none().then(|| path.schema_of(name))));
            None
        },
        &mut |schema, name| {
            functions.extend(entry(name, path.schema_of_function(name).filter(|_| schema.is_none())));
            None
        },
    );
    Scope { relations, functions, ..Scope::default() }
}

/// Gives the relations and functions in `query` their current names. The written name of a renamed relation remains as its
/// alias, and that of a renamed function as the name of its column.
pub fn apply_scope(query: &mut Query, scope: &Scope) {
    let _ = try_apply_scope(query, scope);
}

/// Like [`apply_scope`]. Fails if a column is qualified with a schema and with a name that several items of `FROM` have, one of
/// which was renamed. The column could then be taken from another of them.
pub(crate) fn try_apply_scope(query: &mut Query, scope: &Scope) -> Result<(), SqlError> {
    if scope.keeps_names() {
        return Ok(());
    }
    if scope.renamed.keys().any(|name| name.ends_with("()")) {
        let _ = walk(query, &mut ColumnNames { scope });
    }

    let changed = visit_names(query, &mut |schema, name| scope.relation(schema, name), &mut |schema, name| {
        scope.function(schema, name)
    });
    if scope.renamed.is_empty() {
        return Ok(());
    }

    let mut qualifiers = Qualifiers { scope, changed, ambiguous: None };
    let _ = walk(query, &mut qualifiers);
    let Some(name) = qualifiers.ambiguous else { return Ok(()) };
    let message = format!("its query reads several relations with the name \"{name}\"; give each of them an alias");
    Err(SqlError::new(sqlstate::DUPLICATE_ALIAS, message))
}

/// The stored names of the relations in `query`, one for each reference.
pub fn relation_names(mut query: Query) -> Vec<String> {
    let mut names = Vec::new();
    let mut add = |schema: Option<&str>, name: &str| -> Option<(String, String)> {
        names.push(stored_name(schema, name));
        None
    };
    visit_names(&mut query, &mut add, &mut |_, _| None);
    names
}

/// The query in `text`, with `public` before each relation that has no schema. `None` if all relations have one.
pub fn with_public_schema(text: &str) -> Option<String> {
    let mut query = parse_query(text).ok()?;
    let mut is_changed = false;
    let mut qualify = |schema: Option<&str>, name: &str| -> Option<(String, String)> {
        let is_public = schema.is_none() && !name.starts_with("pg_");
        is_changed |= is_public;
        is_public.then(|| (PUBLIC.to_owned(), name.to_owned()))
    };
    visit_names(&mut query, &mut qualify, &mut |_, _| None);
    is_changed.then(|| printed(&query))
}

/// The written schema and name of each call in `query`.
pub fn function_names(mut query: Query) -> Vec<(Option<String>, String)> {
    let mut names = Vec::new();
    let mut add = |schema: Option<&str>, name: &str| -> Option<(String, String)> {
        names.push((schema.map(str::to_owned), name.to_owned()));
        None
    };
    visit_names(&mut query, &mut |_, _| None, &mut add);
    names
}

/// Gets the written schema and name of a relation or a function, and can return others.
type Visit<'a> = &'a mut dyn FnMut(Option<&str>, &str) -> Option<(String, String)>;
/// For each name by which a query knows an item of `FROM`, the new schema and name. `None` unless all items with that name are
/// the same relation, and it has got these.
type Changed = BTreeMap<String, Option<(String, String)>>;

pub(crate) fn visit_names<'a>(query: &mut Query, relation: Visit<'a>, function: Visit<'a>) -> Changed {
    let mut pass = EachName { relation, function, changed: Changed::new(), queries: Vec::new() };
    let _ = walk(query, &mut pass);
    pass.changed
}

struct EachName<'a> {
    relation: Visit<'a>,
    function: Visit<'a>,
    changed: Changed,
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
        let mut changed = None;
        if let TableFactor::Table { name, alias, args: None, .. } = factor
            && let Some(written) = name.0.last().and_then(ObjectNamePart::as_ident).cloned()
            && let Some((schema, current)) = self.visit_relation(name)
        {
            *name = ObjectName::from(vec![identifier(&schema), identifier(&current)]);
            if alias.is_none() {
                *alias = (current != folded(&written)).then(|| table_alias(written));
                changed = Some((schema, current));
            }
        }

        if let TableFactor::Table { name, alias, args: Some(_), .. } | TableFactor::Function { name, alias, .. } =
            factor
            && let Some((schema, written)) = last_parts(name)
            && let Some((schema, current)) = (self.function)(schema.as_deref(), &written)
        {
            *name = ObjectName::from(vec![identifier(&schema), identifier(&current)]);
            if alias.is_none() && current != written {
                *alias = Some(table_alias(identifier(&written)));
            }
        }

        if let Some(name) = name_in_query(factor) {
            let known = self.changed.entry(name).or_insert_with(|| changed.clone());
            known.take_if(|known| Some(&*known) != changed.as_ref());
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::Function(call) = expr
            && let Some((schema, name)) = last_parts(&call.name)
            && let Some((schema, name)) = (self.function)(schema.as_deref(), &name)
        {
            call.name = ObjectName::from(vec![identifier(&schema), identifier(&name)]);
        }
        ControlFlow::Continue(())
    }
}

impl EachName<'_> {
    fn visit_relation(&mut self, name: &ObjectName) -> Option<(String, String)> {
        let (schema, name) = last_parts(name)?;
        if schema.is_none() && self.queries.iter().any(|(names, visible)| names[..*visible].contains(&name)) {
            return None;
        }

        // The parser has turned `late_rows(s.t)` and `row_versions(s.t)` into a name in a schema that has both the
        // function and `s`. Only the part `s` can change.
        let Some((function, written)) = schema.as_deref().and_then(split_function_schema) else {
            return (self.relation)(schema.as_deref(), &name);
        };
        let (schema, name) = (self.relation)(written, &name)?;
        Some((format!("{function}.{schema}"), name))
    }
}

/// Writes out the name of each column that can have it from a renamed function.
struct ColumnNames<'a> {
    scope: &'a Scope,
}

impl Pass for ColumnNames<'_> {
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        for item in &mut select.projection {
            let Some(name) = column_names(std::slice::from_ref(item)).and_then(|mut names| names.pop()) else {
                continue;
            };
            let function = format!("{name}()");
            if let SelectItem::UnnamedExpr(expr) = item
                && self.scope.renamed.keys().any(|renamed| renamed.ends_with(&function))
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: identifier(&name) };
            }
        }
        ControlFlow::Continue(())
    }
}

/// Removes the schema from `public.orders.id` if that relation was renamed, and if `orders.id` cannot mean anything else.
struct Qualifiers<'a> {
    scope: &'a Scope,
    changed: Changed,
    /// A name that can mean something else.
    ambiguous: Option<String>,
}

impl Pass for Qualifiers<'_> {
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        for item in &mut select.projection {
            if let SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), _) = item
                && let [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(name)] = &table.0[..]
                && self.is_renamed(schema, name)
            {
                table.0.remove(0);
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        if let Expr::CompoundIdentifier(parts) = expr
            && let [schema, name, _, ..] = &parts[..]
            && self.is_renamed(schema, name)
        {
            parts.remove(0);
        }
        ControlFlow::Continue(())
    }
}

impl Qualifiers<'_> {
    fn is_renamed(&mut self, schema: &Ident, name: &Ident) -> bool {
        let schema = folded(schema);
        let name = folded(name);
        let Some(current) = self.changed.get(&name) else { return false };
        let Some(current) = current else {
            if self.scope.renamed.keys().any(|renamed| renamed.rsplit('.').next() == Some(name.as_str())) {
                self.ambiguous = Some(name);
            }
            return false;
        };

        // In `a.b.c`, `a` can also be a relation, whose column `b` has a field `c`.
        let is_relation = schema != name && self.changed.contains_key(&schema);
        !is_relation && self.scope.renamed.get(&stored_name(Some(&schema), &name)) == Some(current)
    }
}

/// The schema and the name.
fn last_parts(name: &ObjectName) -> Option<(Option<String>, String)> {
    let mut parts = name.0.iter().rev().filter_map(ObjectNamePart::as_ident).map(folded);
    let name = parts.next()?;
    Some((parts.next(), name))
}

fn name_in_query(factor: &TableFactor) -> Option<String> {
    match factor {
        TableFactor::Table { alias: Some(alias), .. }
        | TableFactor::Derived { alias: Some(alias), .. }
        | TableFactor::Function { alias: Some(alias), .. }
        | TableFactor::NestedJoin { alias: Some(alias), .. }
        | TableFactor::UNNEST { alias: Some(alias), .. } => Some(folded(&alias.name)),
        TableFactor::Table { name, .. } => last_parts(name).map(|(_, name)| name),
        _ => None,
    }
}
