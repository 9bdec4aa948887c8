//! Parses the text of a query into a syntax tree, with the library sqlparser.
//!
//! That library does not know Daybook's own syntax, and reads some of PostgreSQL's differently. So the tokens are
//! adjusted before parsing, here and in `parse/`, and the tree is completed afterwards. The depth of a query is
//! limited, so that later stages cannot overflow the stack. Syntax errors get their position in the text.

pub(crate) mod as_of;
mod as_of_join;
pub(crate) mod column_names;
pub(crate) mod create_function;
pub(crate) mod create_policy;
pub(crate) mod create_view;
mod dialect;
mod fetch_counts;
mod json_constructors;
mod locking_clauses;
pub(crate) mod operator_chains;
pub(crate) mod print;
pub(crate) mod role_name;
pub(crate) mod string_constants;
mod time_windows;

use datafusion::sql::sqlparser::ast::{Expr, Query, SelectItem, Statement, TableWithJoins, VisitMut, With};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer, Whitespace};
use daybook_text::{byte_of, sqlstate};

use crate::SqlError;
use crate::parse::dialect::{HasSystemTime, Postgres};

/// Maximum nesting of expressions and queries, to prevent stack overflow.
const NESTING_MAX: usize = 64;

/// The one statement in `text`.
pub fn parse_statement(text: &str) -> Result<Statement, SqlError> {
    parse_whole(text, |parser| parser.parse_statement())
}

/// The query in `text`.
pub fn parse_query(text: &str) -> Result<Query, SqlError> {
    match parse_statement(text)? {
        Statement::Query(query) => Ok(*query),
        _ => Err(SqlError::syntax("a SELECT is expected here")),
    }
}

pub fn parse_expression(text: &str) -> Result<Expr, SqlError> {
    parse_whole(text, |parser| parser.parse_expr())
}

/// The items that follow `SELECT` or `RETURNING`.
pub fn parse_select_list(text: &str) -> Result<Vec<SelectItem>, SqlError> {
    parse_whole(text, |parser| parser.parse_projection())
}

/// The relations that follow `FROM` or `USING`.
pub fn parse_from_list(text: &str) -> Result<Vec<TableWithJoins>, SqlError> {
    parse_whole(text, |parser| parser.parse_comma_separated(Parser::parse_table_and_joins))
}

/// A `WITH` clause, including that keyword.
pub fn parse_with(text: &str) -> Result<With, SqlError> {
    parse_whole(text, |parser| {
        let with_token = parser.expect_keyword(Keyword::WITH)?.into();
        let recursive = parser.parse_keyword(Keyword::RECURSIVE);
        Ok(With { with_token, recursive, cte_tables: parser.parse_comma_separated(Parser::parse_cte)? })
    })
}

/// Fails unless `read` consumes all of `text`.
fn parse_whole<T: VisitMut>(text: &str, read: fn(&mut Parser<'_>) -> Result<T, ParserError>) -> Result<T, SqlError> {
    daybook_text::refuse_zero_byte(text)?;
    let dialect = Postgres(PostgreSqlDialect {}, HasSystemTime(false));
    let tokens = Tokenizer::new(&dialect, text).tokenize_with_location();
    let mut tokens = with_signs(tokens.map_err(|error| syntax(text, &error.into()))?);
    operator_chains::refuse_long(&tokens)?;
    refuse_misread(&tokens)?;
    mark_current_role(&mut tokens);
    unqualify_quantified_operators(&mut tokens);
    as_of_join::replace_asof(&mut tokens);
    locking_clauses::replace_words(&mut tokens);
    let has_windows = time_windows::replace_words(&mut tokens);

    // The dialect accepts `FOR SYSTEM_TIME` only in a text that has it, because that option also reserves aliases such
    // as `at`.
    let dialect = Postgres(PostgreSqlDialect {}, HasSystemTime(as_of_join::has_system_time(&tokens)));
    let parser_of = |tokens| Parser::new(&dialect).with_recursion_limit(NESTING_MAX).with_tokens_with_locations(tokens);
    let counts = fetch_counts::take(&mut tokens).into_iter().map(|count| parser_of(count).parse_expr());
    let counts = counts.collect::<Result<Vec<_>, _>>().map_err(|error| syntax(text, &error))?;

    let mut parser = parser_of(tokens);
    let mut tree = read(&mut parser).map_err(|error| syntax(text, &error))?;
    if !counts.is_empty() {
        fetch_counts::put_back(&mut tree, &counts);
    }
    if has_windows {
        time_windows::expand(&mut tree)?;
    }

    let next = parser.next_token();
    match next.token {
        Token::EOF => Ok(tree),
        token => {
            let message = format!("syntax error at or near \"{token}\"");
            let at = byte_of(text, next.span.start.line, next.span.start.column);
            Err(SqlError::syntax(message).at_byte(text, at))
        }
    }
}

/// Separates a sign from the operator before it. The tokenizer reads `>-` in `a>-1` as one operator.
fn with_signs(tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
    use Token::{Arrow, Gt, GtEq, LongArrow, Minus, Neq, Plus, ShiftLeft, ShiftRight};
    let mut all = Vec::with_capacity(tokens.len());
    for own in tokens {
        if let Token::CustomBinaryOperator(name) = &own.token
            && let Some(start) = name.strip_suffix(['+', '-'])
            && let Some(operator) = [Arrow, Gt, GtEq, LongArrow, Minus, Neq, ShiftLeft, ShiftRight]
                .into_iter()
                .find(|known| known.to_string() == start)
        {
            all.extend(
                [operator, if name.ends_with('+') { Plus } else { Minus }]
                    .map(|token| TokenWithSpan::new(token, own.span)),
            );
        } else {
            all.push(own);
        }
    }
    all
}

/// The parser would read `current_role` as a column. With the keyword of its synonym, it is a call without parentheses.
fn mark_current_role(tokens: &mut [TokenWithSpan]) {
    let mut follows_period = false;
    for TokenWithSpan { token, .. } in tokens {
        if let Token::Word(word) = token
            && word.keyword == Keyword::CURRENT_ROLE
            && !follows_period
        {
            word.keyword = Keyword::CURRENT_USER;
        }
        follows_period = *token == Token::Period;
    }
}

/// Turns `OPERATOR(pg_catalog.=) ANY`, which `pg_dump` writes, into `= ANY`. The parser accepts only that.
fn unqualify_quantified_operators(tokens: &mut [TokenWithSpan]) {
    let is_keyword =
        |token: &Token, any_of: &[Keyword]| matches!(token, Token::Word(word) if any_of.contains(&word.keyword));
    for start in 0..tokens.len() {
        if !is_keyword(&tokens[start].token, &[Keyword::OPERATOR]) {
            continue;
        }

        let rest = tokens[start..].iter_mut().map(|own| &mut own.token);
        let mut next = Vec::from_iter(rest.filter(|token| !matches!(token, Token::Whitespace(_))).take(7));
        if let [word, open @ Token::LParen, schema, period @ Token::Period, _, close @ Token::RParen, after] =
            &mut next[..]
            && schema.to_string() == "pg_catalog"
            && is_keyword(after, &[Keyword::ALL, Keyword::ANY, Keyword::SOME])
        {
            for token in [word, open, schema, period, close] {
                **token = Token::Whitespace(Whitespace::Space);
            }
        }
    }
}

/// The parser would read `12abc` as `12 AS abc`.
fn refuse_misread(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    for pair in tokens.windows(2) {
        if let (Token::Number(number, _), Token::Word(word)) = (&pair[0].token, &pair[1].token)
            && word.quote_style.is_none()
        {
            return Err(SqlError::syntax(format!("trailing junk after numeric literal at or near \"{number}{word}\"")));
        }
    }
    Ok(())
}

fn syntax(text: &str, error: &ParserError) -> SqlError {
    let message = match error {
        ParserError::TokenizerError(message) | ParserError::ParserError(message) => message.as_str(),
        ParserError::RecursionLimitExceeded => {
            return SqlError::new(
                sqlstate::STATEMENT_TOO_COMPLEX,
                format!("the statement is nested more than {NESTING_MAX} levels deep"),
            )
            .with_hint("compute some inner parts in WITH queries");
        }
    };
    // sqlparser ends its messages with the position: "… at Line: 1, Column: 8".
    let (message, line_and_column) = match message.rsplit_once(" at Line: ") {
        Some((message, line_and_column)) => (message, line_and_column.split_once(", Column: ")),
        None => (message, None),
    };
    let line_and_column =
        line_and_column.and_then(|(line, column)| Some((line.parse().ok()?, column.trim().parse().ok()?)));
    let found = message.rsplit_once("found: ").map(|(expected, found)| (expected.trim_end_matches(", "), found));
    let error = match found {
        Some((expected, "EOF")) => {
            SqlError::syntax("syntax error at end of input").with_detail(expected).at_byte(text, text.len())
        }
        Some((expected, found)) => {
            SqlError::syntax(format!("syntax error at or near \"{found}\"")).with_detail(expected)
        }
        None => SqlError::syntax(format!("syntax error: {message}")),
    };
    match line_and_column {
        Some((line, column)) => error.at_byte(text, byte_of(text, line, column)),
        None => error,
    }
}
