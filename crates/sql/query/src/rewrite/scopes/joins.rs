//! Computes which columns a `FROM` clause makes visible, and in which order `*` lists them. The result is a `Scope`.
//! `Resolver` (in `scopes.rs`), which rewrites the names that DataFusion would resolve differently from PostgreSQL,
//! calls `tables` for each `SELECT`.
//!
//! The hard case is `USING` and `NATURAL`. With the tables `a (id, x)` and `b (id, y)`, PostgreSQL gives `a FULL JOIN b
//! USING (id)` the columns `id, x, y`, whereas DataFusion keeps both `id` columns. So the scope has one *merged* column
//! `id` with the `value` `coalesce(a.id, b.id)`, which `references.rs` puts in the place of that name. The scope also
//! `needs_expansion`, which means that `*` must be written out.
//!
//! A scope is *partial* if some of its columns are unknown, as those of most functions in `FROM` are. A join is then
//! left to the planner, or refused if the planner could get it wrong.

use std::collections::HashSet;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, Join,
    JoinConstraint, JoinOperator, ObjectName, OrderByExpr, Select, SelectItem,
    SelectItemQualifiedWildcardKind as Wildcard, TableAlias, TableAliasColumnDef, TableFactor, TableVersion,
    TableWithJoins,
};
use daybook_function::{ASOF_MARK, SYSTEM_TIME_MARK};
use daybook_text::sqlstate;

use super::{
    ColumnNames, InputColumn, Origin, Relation, Resolver, Scope, column_name, folded, last, quoted, renamed,
    unknown_columns,
};
use crate::build::call;
use crate::rewrite::arguments::{WholeRow, convert_whole_rows};
use crate::rewrite::literals::text;
use crate::rewrite::output_name;
use crate::rewrite::result_names::marked;
use crate::rewrite::rows::{binary, combined};
use crate::rewrite::set_returning_functions::{selected, table_alias};
use crate::walk::ast::visit_own_expressions;
use crate::{SqlError, check_interruption};

/// A column that is NULL only where an outer join has no row of its relation.
pub(super) const PRESENT: &str = "daybook_present";

/// The planner searches all columns of a `FROM` clause for each name, and cannot be interrupted meanwhile.
const JOINED_COLUMNS_MAX: usize = 10_000;

/// The sides of a join that can be missing from a result row.
#[derive(Clone, Copy)]
struct Optional {
    left: bool,
    right: bool,
}

/// It also notices an interruption, because it runs for each relation.
fn check_width(scope: &Scope) -> Result<(), SqlError> {
    if scope.columns.len() <= JOINED_COLUMNS_MAX {
        return check_interruption();
    }
    let message = format!("the relations in FROM can have at most {JOINED_COLUMNS_MAX} columns together");
    Err(SqlError::new(sqlstate::TOO_MANY_COLUMNS, message).with_hint("select the needed columns in subqueries"))
}

impl Resolver<'_> {
    /// Resolves the names in the `FROM` clause of `select`, and returns its scope.
    pub(super) fn tables(&mut self, select: &mut Select, order: &mut [OrderByExpr]) -> Result<Scope, SqlError> {
        let mut scope = Scope::default();
        for table in &mut select.from {
            let joined = self.joined(table, &scope)?;
            scope.append(joined);
            check_width(&scope)?;
        }
        scope.needs_expansion |= count_present_rows(select, order, &scope, &self.scopes)?;
        Ok(scope)
    }

    /// The scope of one item of `FROM` with its joins. `before` has the preceding items, which a LATERAL relation can
    /// refer to.
    fn joined(&mut self, table: &mut TableWithJoins, before: &Scope) -> Result<Scope, SqlError> {
        let mut left = self.factor(&mut table.relation, before, &Scope::default())?;
        for join in &mut table.joins {
            check_width(&left)?;
            let mark = self.time_mark(join, &mut left)?;
            let mut right = self.factor(&mut join.relation, before, &left)?;
            if mark.is_some() {
                // `source` is the table whose primary key identifies the rows of a relation. That does not hold here,
                // because a join at a time can return several versions of the row with one key.
                right.relations.iter_mut().for_each(|relation| relation.source = None);
            }
            let constraint = constraint(&mut join.join_operator);
            if constraint.as_ref().is_some_and(|(_, optional)| optional.left) {
                without_lateral(&mut join.relation)?;
            }
            match constraint {
                Some((JoinConstraint::On(condition), _)) => {
                    left.append(right);
                    self.within(&mut left, &mut |this| this.expressions(condition))?;
                }
                Some((JoinConstraint::None, _)) | None => left.append(right),
                Some((constraint, optional)) => {
                    self.merges += 1;
                    left = merge(left, right, constraint, optional, self.widened, mark.is_some())?;
                }
            }
            mark.into_iter().try_for_each(|mark| add_time_mark(join, mark))?;
        }
        Ok(left)
    }

    /// Removes `ASOF` or `FOR SYSTEM_TIME AS OF`, and returns the call that stands for it until [`crate::as_of_joins`] runs.
    fn time_mark(&mut self, join: &mut Join, left: &mut Scope) -> Result<Option<Expr>, SqlError> {
        // The parser does not know `ASOF`, so that word has been replaced by `GLOBAL`.
        if std::mem::take(&mut join.global) {
            without_lateral(&mut join.relation)?;
            return Ok(Some(call(ASOF_MARK, vec![text("")])));
        }

        let TableFactor::Table { version, .. } = &mut join.relation else { return Ok(None) };
        let Some(TableVersion::ForSystemTimeAsOf(mut time)) = version.clone() else { return Ok(None) };
        *version = None;
        self.within(left, &mut |this| this.expressions(&mut time))?;
        Ok(Some(call(SYSTEM_TIME_MARK, vec![time])))
    }

    /// The scope of one relation in `FROM`. If it is lateral, it can refer to `before`, the preceding items of `FROM`,
    /// and to `left`, the left side of its own join.
    fn factor(&mut self, factor: &mut TableFactor, before: &Scope, left: &Scope) -> Result<Scope, SqlError> {
        let mut table = None;
        let source = self.source_of(factor);
        let visible = || {
            let mut visible = Scope { is_before_lateral: true, ..before.clone() };
            visible.append(left.clone());
            visible
        };
        let mut columns = match factor {
            TableFactor::Table { version: Some(_), .. } => {
                return Err(SqlError::unsupported("FOR SYSTEM_TIME AS OF is supported only on the right side of JOIN")
                    .with_hint("to read all tables at one time, end the query with AS OF TIMESTAMP"));
            }
            TableFactor::Table { name, args: None, alias, .. } => {
                table = alias.is_none().then(|| parts(name));
                self.table(name, alias)?
            }
            TableFactor::Derived { lateral: false, subquery, .. } => self.query(subquery)?,
            TableFactor::NestedJoin { table_with_joins, .. } => return self.joined(table_with_joins, &visible()),
            _ => self.within(&mut visible(), &mut |this| this.lateral(factor))?,
        };
        // The columns would otherwise keep the names of the relations inside the subquery.
        if let TableFactor::Derived { alias: alias @ None, .. } = factor {
            *alias = Some(table_alias(&format!("daybook_from{}", self.unnamed)));
            self.unnamed += 1;
        }
        let (Some(mut qualifier), Some(alias)) = (name_of(factor), alias_of(factor)) else {
            return Ok(Scope { is_partial: true, ..Scope::default() });
        };
        let mut name = qualifier.last().map(folded).unwrap_or_default();
        let source = source.map(|source| source.or_all(columns.as_deref()));
        if let Some(alias) = alias {
            columns = renamed(columns, alias);
        }
        // If an enclosing query has a relation of this name, the planner could confuse the two. So the name is *marked*
        // with an invisible suffix, which `output_name` removes. In a retry, so is a column with the name of such a relation.
        let is_taken = |name: &str| self.scopes.iter().any(|scope| scope.relation(name).is_some());
        let hides = self.is_retry && columns.iter().flatten().any(|column| is_taken(column));
        if hides || is_taken(&name) {
            name = marked(&name, self.scopes.len());
            qualifier = vec![quoted(&name)];
            alias.get_or_insert_with(|| table_alias(&name)).name = quoted(&name);
        }
        if let (true, Some(columns), Some(alias)) = (hides, &mut columns, alias) {
            for (at, column) in columns.iter_mut().enumerate().filter(|(_, column)| is_taken(column)) {
                *column = marked(column, at);
            }
            alias.columns =
                columns.iter().map(|name| TableAliasColumnDef { name: quoted(name), data_type: None }).collect();
        }
        let relation = Relation { name, qualifier, table, columns, source };
        let columns = relation.columns.iter().flatten().map(|name| InputColumn {
            name: output_name(name).to_owned(),
            value: relation.column(name),
            origin: Origin::Relation,
        });
        let columns = columns.collect();
        let is_partial = relation.columns.is_none();
        Ok(Scope { columns, relations: vec![relation], is_partial, ..Scope::default() })
    }

    /// The column names of a table or a `WITH` query. If that query has got another name, the reference is rewritten to
    /// it, with the written name as its alias.
    fn table(&self, name: &mut ObjectName, alias: &mut Option<TableAlias>) -> Result<ColumnNames, SqlError> {
        match &parts(name)[..] {
            [own] => {
                let Some(query) = self.with_query(own) else { return self.provider.column_names(None, own).map(Some) };
                if query.name != *own {
                    alias.get_or_insert_with(|| table_alias(own));
                    *name = vec![quoted(&query.name)].into();
                }
                Ok(query.columns.clone())
            }
            [.., schema, own] => self.provider.column_names(Some(schema), own).map(Some),
            [] => Ok(None),
        }
    }

    /// A LATERAL subquery or a function.
    fn lateral(&mut self, factor: &mut TableFactor) -> Result<ColumnNames, SqlError> {
        match factor {
            TableFactor::Derived { subquery, .. } => self.query(subquery),
            TableFactor::Table { name, args: Some(arguments), .. }
                if matches!(last(name).as_deref(), Some("events" | "records")) =>
            {
                let columns = |topic: Option<&str>| self.provider.topic_column_names(&last(name)?, topic);
                Ok(match &arguments.args[..] {
                    [] => columns(None),
                    [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(topic)))] => {
                        topic.clone().into_string().and_then(|topic| columns(Some(&topic)))
                    }
                    _ => None,
                })
            }
            _ => self.expressions(factor).map(|()| None),
        }
    }
}

fn add_time_mark(join: &mut Join, mark: Expr) -> Result<(), SqlError> {
    let Some((JoinConstraint::On(condition), Optional { left: false, .. })) = constraint(&mut join.join_operator)
    else {
        return Err(SqlError::unsupported(
            "ASOF and FOR SYSTEM_TIME AS OF need an inner or left join with a condition",
        ));
    };
    *condition = binary(mark, BinaryOperator::And, Expr::Nested(Box::new(condition.clone())));
    Ok(())
}

/// The right side of a right or full join cannot refer to the left, but the planner refuses it if its form would allow that.
fn without_lateral(factor: &mut TableFactor) -> Result<(), SqlError> {
    if let TableFactor::UNNEST { alias: Some(alias), .. } = factor {
        let alias = table_alias(&folded(&alias.name));
        *factor = selected("*", factor.clone(), alias)?;
    }
    if let TableFactor::Derived { lateral, .. } | TableFactor::Function { lateral, .. } = factor {
        *lateral = false;
    }
    Ok(())
}

/// Joins two scopes by `USING` or `NATURAL`, and replaces `constraint` by `ON` where the planner would compare the
/// wrong columns. `widened` names the merged columns whose sides have different types. `is_at_time` is set for `ASOF`
/// and `FOR SYSTEM_TIME AS OF`.
fn merge(
    mut left: Scope,
    mut right: Scope,
    constraint: &mut JoinConstraint,
    optional: Optional,
    widened: &[String],
    is_at_time: bool,
) -> Result<Scope, SqlError> {
    let mut merged = Scope { needs_expansion: true, ..Scope::default() };
    // The planner compares the leftmost column with the written name. That is wrong if an earlier right or full join
    // has merged the column (`Either`), or if its name has a suffix that makes it unique. The join then needs `ON`.
    let is_either = |column: &InputColumn| column.origin == Origin::Either;
    let is_marked = |column: &InputColumn| column_name(&column.value).is_some_and(|own| own != column.name);
    let needs_condition = left.columns.iter().chain(&right.columns).any(|own| is_either(own) || is_marked(own));
    let is_partial = left.is_partial || right.is_partial;
    let names: Vec<_> = match &*constraint {
        _ if is_partial && (optional.left || needs_condition || is_at_time || !widened.is_empty()) => {
            return Err(unknown_columns());
        }
        _ if is_partial => vec![],
        JoinConstraint::Using(names) => names.iter().filter_map(last).collect(),
        _ => left.columns.iter().map(|column| column.name.clone()).filter(|name| right.has(name)).collect(),
    };

    // The planner finds a column ambiguous if two joins have merged it already.
    let is_merged_twice = |name: &String| {
        let has_column = |own: &&Relation| own.columns.iter().flatten().any(|column| output_name(column) == name);
        [&left, &right].iter().any(|side| side.relations.iter().filter(has_column).count() > 2)
    };
    let needs_condition = needs_condition || names.iter().any(is_merged_twice);

    let mut equal = Vec::new();
    for name in names {
        let left = take_column(&mut left, &name, "left")?;
        let right = take_column(&mut right, &name, "right")?;
        equal.push(binary(left.value.clone(), BinaryOperator::Eq, right.value.clone()));
        let origin = if optional.left || is_either(&left) { Origin::Either } else { Origin::Leftmost };
        // The typing pass replaces the two calls below by one of their arguments, converted to the type of both.
        let is_converted = needs_condition || widened.contains(&name);
        let value = match optional {
            Optional { left: false, right: false } if is_converted => {
                call("daybook_either", vec![left.value, right.value])
            }
            Optional { left: false, .. } if is_converted => call("daybook_widened", vec![left.value, right.value]),
            Optional { right: false, .. } if is_converted => call("daybook_widened", vec![right.value, left.value]),
            Optional { left: false, .. } => left.value,
            Optional { right: false, .. } => right.value,
            _ => call("coalesce", vec![left.value, right.value]),
        };
        merged.columns.push(InputColumn { name, value, origin });
    }
    // Without common columns, the planner would turn an outer join into a cross join.
    if needs_condition || is_at_time || !is_partial && equal.is_empty() {
        *constraint = JoinConstraint::On(combined(equal, &BinaryOperator::And));
    }
    merged.append(left);
    merged.append(right);
    Ok(merged)
}

/// Removes and returns the only column `name` of one side of a join.
fn take_column(scope: &mut Scope, name: &str, side: &str) -> Result<InputColumn, SqlError> {
    match scope.position(name) {
        Some(at) => Ok(scope.columns.remove(at)),
        None if scope.has(name) => Err(SqlError::new(
            sqlstate::AMBIGUOUS_COLUMN,
            format!("the {side} side of the join has more than one column \"{name}\""),
        )),
        None => Err(SqlError::new(
            sqlstate::UNDEFINED_COLUMN,
            format!("column \"{name}\" of USING does not exist on the {side} side of the join"),
        )),
    }
}

/// Makes `count(b.*)` skip the rows in which an outer join has no row of `b`, and `to_json(b)` return NULL for them.
/// Returns whether a column was added for that. `outer` has the scopes of the enclosing queries.
fn count_present_rows(
    select: &mut Select,
    order: &mut [OrderByExpr],
    scope: &Scope,
    outer: &[Scope],
) -> Result<bool, SqlError> {
    // The row of a table has its own column names, but the scope only knows those of its alias.
    let mut all = Vec::new();
    select.from.iter_mut().for_each(|table| optional_factors(table, true, &mut all));
    let aliases = all.into_iter().filter_map(|factor| match factor {
        TableFactor::Table { alias: Some(alias), .. } if !alias.columns.is_empty() => written_name(factor),
        _ => None,
    });
    let renamed: HashSet<_> = aliases.collect();
    let mut optional = Vec::new();
    for table in &mut select.from {
        optional_factors(table, false, &mut optional);
    }
    let names: Vec<_> = optional.iter().map(|factor| written_name(factor)).collect();
    let mut counted = HashSet::new();
    let mut count = |expr: &mut Expr| {
        counted_relation_as_wildcard(expr, scope, outer);
        convert_whole_rows(expr, &mut |table| {
            let columns = scope
                .relation(table)
                .filter(|_| !scope.is_partial && !scope.has(table) && !renamed.contains(table))?
                .columns
                .as_ref()?;
            let column = |name: &str| Expr::CompoundIdentifier(vec![quoted(table), quoted(name)]);
            let is_optional = names.iter().flatten().any(|name| name == table);
            counted.extend(is_optional.then(|| table.to_owned()));
            Some(WholeRow {
                columns: columns.iter().map(|name| (text(output_name(name)), column(name))).collect(),
                present: is_optional.then(|| column(PRESENT)),
            })
        });
        if let Expr::Function(function) = expr
            && let FunctionArguments::List(list) = &mut function.args
            && let [FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table))] = &list.args[..]
            && let Some(table) = last(table)
            && last(&function.name).as_deref() == Some("count")
        {
            if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
                return Err(SqlError::unsupported(format!("count(DISTINCT {table}.*) is not supported"))
                    .with_hint("count the distinct values of a key"));
            }
            if names.iter().flatten().any(|name| *name == table) {
                let present = Expr::CompoundIdentifier(vec![quoted(&table), quoted(PRESENT)]);
                list.args[0] = FunctionArg::Unnamed(FunctionArgExpr::Expr(present));
                counted.insert(table);
            }
        }
        Ok(())
    };
    visit_own_expressions(&mut select.projection, &mut count)?;
    visit_own_expressions(&mut select.selection, &mut count)?;
    visit_own_expressions(&mut select.having, &mut count)?;
    order.iter_mut().try_for_each(|key| visit_own_expressions(key, &mut count))?;
    for (factor, name) in optional.into_iter().zip(names) {
        let Some(name) = name.filter(|name| counted.contains(name)) else { continue };
        let is_expanded = |item: &SelectItem| matches!(item, SelectItem::QualifiedWildcard(Wildcard::ObjectName(table), _) if last(table).as_ref() == Some(&name));
        if select.projection.iter().any(is_expanded) {
            return Err(SqlError::unsupported(format!("{name}.* together with count({name}.*) is not supported"))
                .with_hint("list the columns"));
        }
        let Some(own) = scope.relation(&name) else { continue };
        *factor = selected(&format!("*, true AS {PRESENT}"), factor.clone(), table_alias(&own.name))?;
    }
    Ok(!counted.is_empty())
}

/// `count(b)` is `count(b.*)` if `b` is a relation, and no visible column has that name.
fn counted_relation_as_wildcard(expr: &mut Expr, scope: &Scope, outer: &[Scope]) {
    let Expr::Function(function) = expr else { return };
    let FunctionArguments::List(list) = &mut function.args else { return };
    let [FunctionArg::Unnamed(argument)] = &mut list.args[..] else { return };
    let FunctionArgExpr::Expr(Expr::Identifier(name)) = &*argument else { return };

    let name = folded(name);
    let can_be_column = outer.iter().chain([scope]).any(|own| own.is_partial || own.has(&name));
    if last(&function.name).as_deref() == Some("count") && !can_be_column && scope.relation(&name).is_some() {
        *argument = FunctionArgExpr::QualifiedWildcard(vec![quoted(&name)].into());
    }
}

/// Collects the relations that an outer join can replace by NULLs.
fn optional_factors<'a>(table: &'a mut TableWithJoins, mut is_optional: bool, found: &mut Vec<&'a mut TableFactor>) {
    let mut add = |factor: &'a mut TableFactor, is_optional| match factor {
        TableFactor::NestedJoin { table_with_joins, .. } => optional_factors(table_with_joins, is_optional, found),
        _ => found.extend(is_optional.then_some(factor)),
    };
    for join in table.joins.iter_mut().rev() {
        let sides = constraint(&mut join.join_operator).map(|(_, sides)| sides);
        add(&mut join.relation, is_optional || sides.is_some_and(|sides| sides.right));
        is_optional |= sides.is_some_and(|sides| sides.left);
    }
    add(&mut table.relation, is_optional);
}

fn constraint(operator: &mut JoinOperator) -> Option<(&mut JoinConstraint, Optional)> {
    let (on, left, right) = match operator {
        JoinOperator::Join(on) | JoinOperator::Inner(on) => (on, false, false),
        JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (on, false, true),
        JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (on, true, false),
        JoinOperator::FullOuter(on) => (on, true, true),
        _ => return None,
    };
    Some((on, Optional { left, right }))
}

pub(super) fn parts(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| part.as_ident().map(folded)).collect()
}

/// The name that qualifies a relation's columns.
fn name_of(factor: &TableFactor) -> Option<Vec<Ident>> {
    match factor {
        TableFactor::Table { name, alias: None, args: None, .. } => {
            Some(name.0.iter().filter_map(|part| part.as_ident().cloned()).collect())
        }
        // The planner's name for a table function.
        TableFactor::Table { name, alias: None, .. } => Some(vec![quoted(&format!("{}()", last(name)?))]),
        TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. } => Some(vec![alias.as_ref()?.name.clone()]),
        _ => None,
    }
}

fn written_name(factor: &TableFactor) -> Option<String> {
    Some(output_name(&folded(name_of(factor)?.last()?)).to_owned())
}

fn alias_of(factor: &mut TableFactor) -> Option<&mut Option<TableAlias>> {
    match factor {
        TableFactor::Table { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. } => Some(alias),
        _ => None,
    }
}
