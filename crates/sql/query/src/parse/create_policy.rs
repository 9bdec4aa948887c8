//! Parses and prints `CREATE POLICY`, and the clauses that it shares with `ALTER POLICY`.
//!
//! A row policy limits the rows of a relation that a role can read (`USING`) or write (`WITH CHECK`). It is stored as
//! the text of this statement. So after a relation or a column was renamed, this file also prints it with the present
//! names.
//!
//! The *scope* that is stored with a policy records what the names in its text refer to: the schema in which each was
//! found, later renames, and the columns that its relations had when it was created.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, ObjectNamePart, Query, SetExpr, TableFactor, TableWithJoins, Value, ValueWithSpan,
};
use daybook_text::{
    FindColumns, PolicyRow, QualifiedName, Scope, TokenCursor, quote_identifier, sqlstate, tokenize, written_name,
};

use crate::build::{self, identifier};
use crate::parse::print::printed;
use crate::rewrite::folded;
use crate::walk::ast::{EachExpr, Pass, walk};
use crate::{RoleName, SchemaSearch, SqlError, apply_scope, parse_expression, scope_in_path};

/// `CREATE POLICY name ON relation [AS PERMISSIVE | RESTRICTIVE] [FOR command] [clauses]`.
#[derive(Clone, Debug)]
pub struct CreatePolicy {
    pub name: String,
    pub relation: QualifiedName,
    pub is_restrictive: bool,
    pub command: PolicyCommand,
    pub clauses: PolicyClauses,
}

/// The statements to which a policy applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyCommand {
    All,
    Select,
    Insert,
    Update,
    Delete,
}

/// `[TO roles] [USING (condition)] [WITH CHECK (condition)]`.
#[derive(Clone, Debug, Default)]
pub struct PolicyClauses {
    /// `None` without `TO`. Empty for `TO NONE`, with which a policy is shown after its last role was deleted.
    pub roles: Option<Vec<RoleName>>,
    pub using: Option<PolicyCondition>,
    pub check: Option<PolicyCondition>,
}

/// An expression over one row of the relation.
#[derive(Clone, Debug)]
pub struct PolicyCondition {
    text: String,
    tree: Box<Expr>,
}

impl CreatePolicy {
    pub fn parse(text: &str) -> Result<Self, SqlError> {
        Self::parse_words(TokenCursor::new(text, &tokenize(text)?))
    }

    pub fn parse_words(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect_all(&["CREATE", "POLICY"])?;
        let name = words.identifier()?;
        words.expect("ON")?;
        let relation = words.name()?;

        let is_restrictive = words.accept(&["AS", "RESTRICTIVE"]);
        if !is_restrictive {
            words.accept(&["AS", "PERMISSIVE"]);
        }
        let command = if words.accept(&["FOR"]) {
            let found = PolicyCommand::ALL.into_iter().find(|command| words.accept(&[command.keyword()]));
            found.ok_or_else(|| words.unexpected("ALL, SELECT, INSERT, UPDATE or DELETE"))?
        } else {
            PolicyCommand::All
        };

        let clauses = PolicyClauses::parse(words)?;
        clauses.check_for(command)?;
        Ok(Self { name, relation, is_restrictive, command, clauses })
    }

    /// The same policy on `relation`, which is a schema and a name. Its conditions no longer need `scope`.
    pub fn with_current_names(&self, relation: (&str, &str), scope: &Scope) -> Result<Self, SqlError> {
        let current = |condition: &Option<PolicyCondition>| {
            condition.as_ref().map(|own| own.with_current_names(scope, &self.relation.name, relation.1)).transpose()
        };
        let using = current(&self.clauses.using)?;
        let check = current(&self.clauses.check)?;

        let relation = QualifiedName { schema: Some(relation.0.to_owned()), name: relation.1.to_owned(), byte: 0 };
        Ok(Self {
            relation,
            clauses: PolicyClauses { roles: self.clauses.roles.clone(), using, check },
            ..self.clone()
        })
    }

    /// The same policy, with its conditions rewritten after columns were renamed or otherwise changed. `self` must have
    /// the text for which `scope` was recorded. `columns` returns the present columns of a relation.
    pub fn with_present_columns(mut self, scope: &Scope, columns: FindColumns<'_>) -> Result<Self, SqlError> {
        let relation = self.relation.stored();
        for (number, condition) in self.clauses.conditions_mut().enumerate() {
            let row = PolicyRow { relation: &relation, alias: &self.relation.name, condition: number };
            condition.text = scope.with_present_columns(&condition.text, Some(row), columns)?;
            *condition.tree = parse_expression(&condition.text)?;
        }
        Ok(self)
    }

    /// The same policy, with conditions that no row satisfies. It replaces a policy that is no longer valid for the
    /// present columns. Each condition has `cause` and its former text as a comment.
    #[must_use]
    pub fn denying(&self, cause: &str) -> Self {
        let mut policy = self.clone();
        for condition in policy.clauses.conditions_mut() {
            let comment = format!("{cause}; the condition was: {}", condition.text);
            condition.text = format!("false /* {} */", comment.replace("/*", "/ *").replace("*/", "* /"));
            *condition.tree = Expr::value(Value::Boolean(false));
        }
        policy
    }

    /// The statement. It has a `TO` clause only if `roles` is not empty.
    pub fn text(&self, roles: &[String]) -> String {
        let schema = self.relation.schema.as_deref().unwrap_or(daybook_text::PUBLIC);
        let relation = written_name((schema, &self.relation.name));

        let mut parts = vec![format!("CREATE POLICY {} ON {relation}", quote_identifier(&self.name))];
        parts.extend(self.is_restrictive.then(|| "AS RESTRICTIVE".to_owned()));
        parts.push(format!("FOR {}", self.command.keyword()));
        parts.extend((!roles.is_empty()).then(|| format!("TO {}", roles.join(", "))));
        parts.extend(self.clauses.using.as_ref().map(|using| format!("USING ({})", using.text)));
        parts.extend(self.clauses.check.as_ref().map(|check| format!("WITH CHECK ({})", check.text)));
        parts.join(" ")
    }
}

impl PolicyCommand {
    pub const ALL: [Self; 5] = [Self::All, Self::Select, Self::Insert, Self::Update, Self::Delete];

    pub fn keyword(self) -> &'static str {
        match self {
            Self::All => "ALL",
            Self::Select => "SELECT",
            Self::Insert => "INSERT",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
        }
    }
}

impl PolicyClauses {
    /// Reads to the end of the statement.
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let roles = if words.accept(&["TO", "NONE"]) {
            Some(Vec::new())
        } else {
            words.accept(&["TO"]).then(|| RoleName::parse_list(&mut words)).transpose()?
        };

        let using = words.accept(&["USING"]).then(|| PolicyCondition::parse(&mut words)).transpose()?;
        let check = words.accept(&["WITH", "CHECK"]).then(|| PolicyCondition::parse(&mut words)).transpose()?;
        words.expect_end()?;
        Ok(Self { roles, using, check })
    }

    /// Fails if a condition would never be used for `command`.
    pub fn check_for(&self, command: PolicyCommand) -> Result<(), SqlError> {
        match command {
            PolicyCommand::Select | PolicyCommand::Delete if self.check.is_some() => {
                Err(SqlError::syntax("WITH CHECK cannot be applied to SELECT or DELETE").with_hint("use USING"))
            }
            PolicyCommand::Insert if self.using.is_some() => {
                Err(SqlError::syntax("USING cannot be applied to INSERT").with_hint("use WITH CHECK"))
            }
            _ => Ok(()),
        }
    }

    pub fn conditions(&self) -> impl Iterator<Item = &PolicyCondition> {
        self.using.iter().chain(&self.check)
    }

    /// The scope that the conditions have with the search path of their session.
    pub fn scope_in(&self, path: &dyn SchemaSearch) -> Scope {
        let list = self.conditions().map(|condition| build::item(condition.tree(), "value")).collect();
        scope_in_path(build::select(list, Vec::new(), None), path)
    }

    fn conditions_mut(&mut self) -> impl Iterator<Item = &mut PolicyCondition> {
        self.using.iter_mut().chain(&mut self.check)
    }
}

impl PolicyCondition {
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The syntax tree of the condition. It is in parentheses, so that it can be an operand.
    pub fn tree(&self) -> Expr {
        Expr::Nested(self.tree.clone())
    }

    fn parse(words: &mut TokenCursor<'_>) -> Result<Self, SqlError> {
        let (text, start) = words.parenthesized()?;
        let mut tree = parse_expression(text).map_err(|error| error.moved_by(words.text[..start].chars().count()))?;

        // The client of a query would choose the value of a parameter.
        let mut has_parameter = false;
        let mut visit = |part: &mut Expr| {
            has_parameter |= matches!(part, Expr::Value(ValueWithSpan { value: Value::Placeholder(_), .. }));
        };
        let _ = walk(&mut tree, &mut EachExpr(&mut visit));
        if has_parameter {
            return Err(SqlError::new(sqlstate::UNDEFINED_PARAMETER, "a policy cannot have parameters")
                .with_hint("use current_user or current_setting"));
        }
        Ok(Self { text: text.to_owned(), tree: Box::new(tree) })
    }

    /// The same condition with the present names of relations and functions. `written` is the name that its text has
    /// for the relation of the policy, and `current` is the present one. The text keeps its layout, unless a qualifier
    /// of a column has changed. It is then printed from the tree.
    fn with_current_names(&self, scope: &Scope, written: &str, current: &str) -> Result<Self, SqlError> {
        let mut query = build::select(Vec::new(), Vec::new(), Some(Expr::clone(&self.tree)));
        apply_scope(&mut query, scope);
        let tree = if let SetExpr::Select(select) = *query.body { select.selection } else { None };
        let mut tree = tree.ok_or_else(|| SqlError::internal("a scope has removed a condition"))?;

        let mut qualifiers = Qualifiers { written, current, subqueries: Vec::new(), has_changed: false };
        if written != current {
            walk(&mut tree, &mut qualifiers).break_value().map_or(Ok(()), Err)?;
        }
        let text = if qualifiers.has_changed { condition_text(&tree)? } else { scope.spelled(&self.text) };
        Ok(Self { text, tree: Box::new(tree) })
    }
}

/// An administrator runs this text as a part of a dump, so it must be exactly one expression.
fn condition_text(tree: &Expr) -> Result<String, SqlError> {
    let text = printed(tree);
    if tokenize(&text).is_ok() && parse_expression(&text).is_ok_and(|parsed| printed(&parsed) == text) {
        return Ok(text);
    }
    Err(SqlError::unsupported("the condition of the policy cannot be written with the new name")
        .with_hint("drop the policy, and create it again after the rename"))
}

/// Changes `written.column` to `current.column`, unless a subquery has its own relation with the name `written`.
struct Qualifiers<'a> {
    written: &'a str,
    current: &'a str,
    /// For each enclosing subquery, the names of its relations.
    subqueries: Vec<Vec<String>>,
    has_changed: bool,
}

impl Pass for Qualifiers<'_> {
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        self.subqueries.push(relation_names(&query.body));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &mut Query) -> ControlFlow<SqlError> {
        self.subqueries.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        let is_taken = |name: &str| self.subqueries.iter().flatten().any(|taken| taken == name);
        let Expr::CompoundIdentifier(path) = expr else { return ControlFlow::Continue(()) };
        let [relation, _] = &mut path[..] else { return ControlFlow::Continue(()) };
        if folded(relation) != self.written || is_taken(self.written) {
            return ControlFlow::Continue(());
        }

        if is_taken(self.current) {
            let message = format!("a subquery of the policy uses the name \"{}\" for another relation", self.current);
            let error = SqlError::new(sqlstate::DUPLICATE_ALIAS, message);
            return ControlFlow::Break(error.with_hint("drop the policy, and create it with another alias"));
        }
        *relation = identifier(self.current);
        self.has_changed = true;
        ControlFlow::Continue(())
    }
}

fn relation_names(body: &SetExpr) -> Vec<String> {
    match body {
        SetExpr::Select(select) => select.from.iter().flat_map(joined_names).collect(),
        SetExpr::SetOperation { left, right, .. } => [relation_names(left), relation_names(right)].concat(),
        _ => Vec::new(),
    }
}

fn joined_names(from: &TableWithJoins) -> Vec<String> {
    let factors = [&from.relation].into_iter().chain(from.joins.iter().map(|join| &join.relation));
    let names = factors.flat_map(|factor| match factor {
        TableFactor::Table { alias: Some(alias), .. }
        | TableFactor::Derived { alias: Some(alias), .. }
        | TableFactor::Function { alias: Some(alias), .. }
        | TableFactor::UNNEST { alias: Some(alias), .. }
        | TableFactor::NestedJoin { alias: Some(alias), .. } => vec![folded(&alias.name)],
        TableFactor::Table { name, .. } => Vec::from_iter(name.0.last().and_then(ObjectNamePart::as_ident).map(folded)),
        TableFactor::NestedJoin { table_with_joins, .. } => joined_names(table_with_joins),
        _ => Vec::new(),
    });
    names.collect()
}
