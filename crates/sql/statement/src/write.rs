//! Parses `INSERT`, `UPDATE`, `DELETE` and `TRUNCATE` into a [`Write`].
//!
//! The session later builds ordinary queries from the expressions and clauses, so these are kept as syntax trees. A
//! value that is only a constant or a parameter gets no tree, which keeps large inserts fast.

use std::any::Any;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{DataType as SqlType, Expr, SelectItem, TableWithJoins, With};
use daybook_query::{SqlError, cut_as_of, parse_expression, parse_from_list, parse_select_list, parse_with};
use daybook_sql_catalog::IndexPart;
use daybook_text::{SpannedToken, Token, TokenCursor, is_keyword, tokenize};
use parking_lot::Mutex;

use super::query::{QueryStatement, parameter_index};

const VERBS: [&str; 3] = ["INSERT", "UPDATE", "DELETE"];
const AFTER_SOURCE: &[&[&str]] = &[&["ON", "CONFLICT"], &["RETURNING"]];

/// A name with its optional schema.
pub type TableName = (Option<String>, String);

#[derive(Debug)]
pub struct Write {
    pub with: Option<With>,
    pub table: TableName,
    pub alias: String,
    pub action: WriteAction,
    pub overriding: Option<Overriding>,
    pub returning: Option<Vec<SelectItem>>,
    /// Whether it deletes the rows of a table with a key for TRUNCATE.
    pub is_truncate: bool,
    /// Whether it is a clause of a MERGE.
    pub is_merge: bool,
    /// What a clause of a MERGE computes again after an earlier clause: the join, and the conditions of earlier clauses.
    pub repeated_input: Option<Box<MergeInput>>,
    /// The index of the parameter at each of their occurrences, ascending.
    pub parameters: Vec<usize>,
    /// The plan, kept for the next execution. It contains statements itself, and only the planner knows its type.
    pub plan: Mutex<Option<Arc<dyn Any + Send + Sync>>>,
}

#[derive(Debug)]
pub enum WriteAction {
    Insert { columns: Option<Vec<String>>, source: InsertSource, conflict: OnConflict },
    Modify(Modification),
}

/// Which value of an identity column an insert ignores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overriding {
    System,
    User,
}

#[derive(Debug)]
pub struct Truncate {
    pub tables: Vec<TableName>,
    pub restarts_identity: bool,
}

#[derive(Debug)]
pub enum InsertSource {
    Values(Vec<Vec<Value>>),
    Query(QueryStatement),
    Copy,
}

/// An `UPDATE`, or a `DELETE` if it has no assignments.
#[derive(Debug, Default)]
pub struct Modification {
    pub assignments: Vec<(String, Value)>,
    pub from: Vec<TableWithJoins>,
    pub condition: Option<Box<Expr>>,
}

/// The `FROM` and `WHERE` that choose rows for a clause of a MERGE. An update or a deletion adds its table to `from`.
#[derive(Debug)]
pub struct MergeInput {
    pub from: Vec<TableWithJoins>,
    pub condition: Expr,
}

#[derive(Debug, Default)]
pub struct OnConflict {
    pub parts: Option<Vec<IndexPart>>,
    pub constraint: Option<String>,
    pub action: ConflictAction<Modification>,
}

#[derive(Debug, Default)]
pub enum ConflictAction<T> {
    #[default]
    Fail,
    Ignore,
    /// The last row of each key remains.
    Replace,
    Update(T),
}

/// An expression that is assigned to a column.
#[derive(Debug)]
pub struct Value {
    text: String,
    pub form: Form,
    /// The type after `::`, which applies to `form`.
    pub cast: Option<Box<SqlType>>,
}

/// Most values need no query, and so no syntax tree.
#[derive(Debug)]
pub enum Form {
    Default,
    Null,
    String(String),
    Number(String),
    Boolean(bool),
    Parameter(usize),
    Other(Box<Expr>),
}

impl Write {
    pub fn new(table: TableName, action: WriteAction) -> Self {
        let alias = table.1.clone();
        Self {
            with: None,
            table,
            alias,
            action,
            overriding: None,
            returning: None,
            is_truncate: false,
            is_merge: false,
            repeated_input: None,
            parameters: Vec::new(),
            plan: Mutex::default(),
        }
    }

    /// Whether a statement that begins with `WITH` writes.
    pub fn follows_with(mut words: TokenCursor<'_>) -> bool {
        let skipped = until(&mut words, &[&["INSERT"], &["UPDATE"], &["DELETE"], &["SELECT"], &["MERGE", "INTO"]]);
        skipped.last().is_some_and(|last| last.token == Token::RParen) && words.accept_any(&VERBS)
    }

    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let parameters = parameters_in(words.remaining());
        let with = until(&mut words, &[&["INSERT"], &["UPDATE"], &["DELETE"]]);
        let with = (!with.is_empty()).then(|| parsed(&words, with, parse_with)).transpose()?;

        let verb = words.identifier()?;
        words.expect_all(match &*verb {
            "insert" => &["INTO"],
            "delete" => &["FROM"],
            _ => &[],
        })?;
        words.accept(&["ONLY"]);
        let table = words.qualified_name()?;

        let is_clause = words.is_end() || words.clone().accept_any(&["SET", "USING", "WHERE", "RETURNING"]);
        let has_alias = words.accept(&["AS"]) || verb != "insert" && !is_clause;
        let alias = if has_alias { words.identifier()? } else { table.1.clone() };

        let mut overriding = None;
        let action = match &*verb {
            "insert" => insert(&mut words, &mut overriding)?,
            "update" => WriteAction::Modify(update(&mut words)?),
            _ => WriteAction::Modify(modification(&mut words, Vec::new(), "USING")?),
        };
        let returning = clause(&mut words, "RETURNING", &[&["FROM"]]);
        let returning = returning.map(|list| parsed(&words, list, parse_select_list)).transpose()?;
        words.expect_end()?;
        Ok(Self { with, alias, overriding, returning, parameters, ..Self::new(table, action) })
    }
}

impl Value {
    pub fn of_text(text: &str) -> Result<Self, SqlError> {
        Self::parse(&mut TokenCursor::new(text, &tokenize(text)?), &[])
    }

    /// The syntax tree of the value. A constant is parsed only here, because it needs a tree only if its column needs a
    /// conversion that only a query can make.
    pub fn expression(&self) -> Result<Expr, SqlError> {
        match &self.form {
            Form::Other(expression) => Ok(Expr::clone(expression)),
            _ => parse_expression(&self.text),
        }
    }

    fn parse(words: &mut TokenCursor<'_>, ends: &[&[&str]]) -> Result<Self, SqlError> {
        let tokens = take(words, |words| sees_token(words, &Token::Comma) || ends.iter().any(|end| words.sees(end)));
        let (form, cast) = match constant(words.text, tokens) {
            Some(constant) => constant,
            None => (Form::Other(Box::new(parsed(words, tokens, parse_expression)?)), None),
        };
        Ok(Self { text: parsed(words, tokens, |text| Ok(text.to_owned()))?, form, cast })
    }
}

/// The form and the cast of a value that is one constant or parameter.
fn constant(text: &str, mut tokens: &[SpannedToken]) -> Option<(Form, Option<Box<SqlType>>)> {
    if let [first, inner @ .., last] = tokens
        && (&first.token, &last.token) == (&Token::LParen, &Token::RParen)
    {
        tokens = inner;
    }

    let mut words = TokenCursor::new(text, tokens);
    let is_negative = words.accept_token(&Token::Minus);
    let string = words.peek_string();
    let form = match &words.advance()?.token {
        Token::Number(digits, false) if digits.parse::<f64>().is_ok() => {
            Form::Number(if is_negative { format!("-{digits}") } else { digits.clone() })
        }
        _ if is_negative => return None,
        token @ Token::Placeholder(_) => Form::Parameter(parameter(token)?),
        token if is_keyword(token, "DEFAULT") => Form::Default,
        token if is_keyword(token, "NULL") => Form::Null,
        token if is_keyword(token, "TRUE") => Form::Boolean(true),
        token if is_keyword(token, "FALSE") => Form::Boolean(false),
        _ => Form::String(string?.to_owned()),
    };

    let cast = words.accept_token(&Token::DoubleColon).then(|| words.data_type().map(Box::new)).transpose().ok()?;
    words.is_end().then_some((form, cast))
}

/// `TRUNCATE [TABLE] names [RESTART IDENTITY]`. `CASCADE` concerns foreign keys, which do not exist.
pub(super) fn truncate(mut words: TokenCursor<'_>) -> Result<Truncate, SqlError> {
    words.expect("TRUNCATE")?;
    words.accept(&["TABLE"]);
    let tables = list(&mut words, |words| {
        words.accept(&["ONLY"]);
        words.qualified_name()
    })?;

    let restarts_identity = !words.accept(&["CONTINUE", "IDENTITY"]) && words.accept(&["RESTART", "IDENTITY"]);
    words.accept_any(&["CASCADE", "RESTRICT"]);
    words.expect_end().map(|()| Truncate { tables, restarts_identity })
}

/// A list of names in parentheses, if one follows.
pub(super) fn column_names(words: &mut TokenCursor<'_>) -> Option<Vec<String>> {
    let mut rest = words.clone();
    let names = parenthesized(&mut rest, |words| words.identifier()).ok()?;
    *words = rest;
    Some(names)
}

pub(super) fn parameters_in(tokens: &[SpannedToken]) -> Vec<usize> {
    let mut indexes: Vec<_> = tokens.iter().filter_map(|word| parameter(&word.token)).collect();
    indexes.sort_unstable();
    indexes
}

/// Takes the tokens before the first of `ends` that is outside of parentheses.
pub(super) fn until<'a>(words: &mut TokenCursor<'a>, ends: &[&[&str]]) -> &'a [SpannedToken] {
    take(words, |words| ends.iter().any(|end| words.sees(end)))
}

pub(super) fn insert(
    words: &mut TokenCursor<'_>,
    overriding: &mut Option<Overriding>,
) -> Result<WriteAction, SqlError> {
    let columns = column_names(words);
    let clauses = [("SYSTEM", Overriding::System), ("USER", Overriding::User)];
    *overriding =
        clauses.into_iter().find_map(|(whose, which)| words.accept(&["OVERRIDING", whose, "VALUE"]).then_some(which));
    let tokens = until(words, AFTER_SOURCE);

    let mut source = TokenCursor::new(words.text, tokens);
    let rows = if source.accept(&["VALUES"]) {
        Some(list(&mut source, |words| parenthesized(words, |words| Value::parse(words, &[])))?)
    } else {
        source.accept(&["DEFAULT", "VALUES"]).then(|| vec![Vec::new()])
    };
    let source = match rows.filter(|_| source.is_end()) {
        Some(rows) => InsertSource::Values(rows),
        None => InsertSource::Query(parsed(words, tokens, QueryStatement::from_text)?),
    };

    let conflict = if words.accept(&["ON", "CONFLICT"]) { on_conflict(words)? } else { OnConflict::default() };
    Ok(WriteAction::Insert { columns, source, conflict })
}

fn on_conflict(words: &mut TokenCursor<'_>) -> Result<OnConflict, SqlError> {
    let parts = sees_token(words, &Token::LParen).then(|| super::index_parts::index_parts(words, None)).transpose()?;
    let constraint = words.accept(&["ON", "CONSTRAINT"]).then(|| words.identifier()).transpose()?;
    if words.accept(&["DO", "NOTHING"]) {
        return Ok(OnConflict { parts, constraint, action: ConflictAction::Ignore });
    }

    words.expect_all(&["DO", "UPDATE"])?;
    if parts.is_none() && constraint.is_none() {
        return Err(
            SqlError::syntax("ON CONFLICT DO UPDATE must name the key").with_hint("write ON CONFLICT (column, …)")
        );
    }
    Ok(OnConflict { parts, constraint, action: ConflictAction::Update(update(words)?) })
}

pub(super) fn update(words: &mut TokenCursor<'_>) -> Result<Modification, SqlError> {
    words.expect("SET")?;
    let assignments = list(words, |words| {
        let Some(names) = column_names(words) else {
            let name = words.identifier()?;
            words.expect_token(&Token::Eq)?;
            return Ok(vec![(name, Value::parse(words, &[&["FROM"], &["WHERE"], &["RETURNING"]])?)]);
        };

        words.expect_token(&Token::Eq)?;
        words.accept(&["ROW"]);
        if words.remaining().get(1).is_some_and(|word| is_keyword(&word.token, "SELECT")) {
            return Err(SqlError::unsupported("SET (…) = (SELECT …) is not supported").with_hint("use UPDATE … FROM"));
        }
        match parenthesized(words, |words| Value::parse(words, &[]))? {
            values if values.len() == names.len() => Ok(names.into_iter().zip(values).collect()),
            _ => Err(SqlError::syntax("number of columns does not match number of values")),
        }
    })?;
    modification(words, assignments.into_iter().flatten().collect(), "FROM")
}

fn modification(
    words: &mut TokenCursor<'_>,
    assignments: Vec<(String, Value)>,
    from: &str,
) -> Result<Modification, SqlError> {
    let from = clause(words, from, &[&["WHERE"], &["RETURNING"]]);
    if let Some(from) = from
        && cut_as_of(&mut words.text.to_owned(), from)?.is_some()
    {
        return Err(
            SqlError::unsupported("UPDATE and DELETE cannot have AS OF").with_hint("use INSERT … SELECT … AS OF")
        );
    }
    let from = from.map(|from| parsed(words, from, parse_from_list)).transpose()?.unwrap_or_default();

    let condition = clause(words, "WHERE", &[&["RETURNING"]]);
    let condition = condition.map(|condition| parsed(words, condition, parse_expression)).transpose()?;
    Ok(Modification { assignments, from, condition: condition.map(Box::new) })
}

fn clause<'a>(words: &mut TokenCursor<'a>, keyword: &str, ends: &[&[&str]]) -> Option<&'a [SpannedToken]> {
    words.accept(&[keyword]).then(|| until(words, ends))
}

/// Takes the tokens until `is_end` is true outside of parentheses, or until a closing parenthesis that it has not
/// opened.
pub(super) fn take<'a>(words: &mut TokenCursor<'a>, is_end: impl Fn(&TokenCursor<'a>) -> bool) -> &'a [SpannedToken] {
    let all = words.remaining();
    let mut depth = 0_usize;
    let mut continues = false;
    while let Some(word) = words.peek().filter(|_| depth > 0 || continues || !is_end(words)) {
        match word.token {
            Token::LParen | Token::LBracket => depth += 1,
            Token::RParen | Token::RBracket if depth == 0 => break,
            Token::RParen | Token::RBracket => depth -= 1,
            _ => {}
        }

        // A keyword does not begin a clause in `t.from` or `IS DISTINCT FROM`.
        continues = word.token == Token::Period || is_keyword(&word.token, "DISTINCT");
        words.advance();
    }
    &all[..all.len() - words.remaining().len()]
}

/// Parses the part of the statement that has `tokens`. The position of an error refers to the whole statement.
pub(super) fn parsed<T>(
    words: &TokenCursor<'_>,
    tokens: &[SpannedToken],
    parse: impl FnOnce(&str) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    let (first, last) =
        tokens.first().zip(tokens.last()).ok_or_else(|| words.unexpected("an expression or a query"))?;
    parse(&words.text[first.start..last.end]).map_err(|error| error.moved_by(words.text[..first.start].chars().count()))
}

fn parenthesized<T>(
    words: &mut TokenCursor<'_>,
    item: impl Fn(&mut TokenCursor<'_>) -> Result<T, SqlError>,
) -> Result<Vec<T>, SqlError> {
    words.expect_token(&Token::LParen)?;
    let items = list(words, item)?;
    words.expect_token(&Token::RParen).map(|()| items)
}

fn list<T>(
    words: &mut TokenCursor<'_>,
    item: impl Fn(&mut TokenCursor<'_>) -> Result<T, SqlError>,
) -> Result<Vec<T>, SqlError> {
    let mut items = vec![item(words)?];
    while words.accept_token(&Token::Comma) {
        items.push(item(words)?);
    }
    Ok(items)
}

fn sees_token(words: &TokenCursor<'_>, token: &Token) -> bool {
    words.peek().is_some_and(|word| word.token == *token)
}

fn parameter(token: &Token) -> Option<usize> {
    let Token::Placeholder(name) = token else { return None };
    parameter_index(name)
}
