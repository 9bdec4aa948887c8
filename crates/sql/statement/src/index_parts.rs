//! Parses the *parts* of an index: the columns and expressions in `(customer, lower(email))`. `CREATE INDEX` declares
//! them, and `ON CONFLICT` lists them to name a unique index. An expression is kept as text.

use daybook_query::SqlError;
use daybook_sql_catalog::IndexPart;
use daybook_text::{SpannedToken, Token, TokenCursor, is_keyword, quote_identifier, sqlstate};

/// Every index of a text serves `LIKE`, so these change nothing.
const OPERATOR_CLASSES: [&str; 3] = ["TEXT_OPS", "TEXT_PATTERN_OPS", "VARCHAR_PATTERN_OPS"];

/// The longest expression of an index. Each is evaluated for every changed row.
const EXPRESSION_BYTES_MAX: usize = 4096;

/// A list in parentheses. An index is read in both directions, so the order of a part is ignored. `method` is that of a
/// search index.
pub(super) fn index_parts(words: &mut TokenCursor<'_>, method: Option<&str>) -> Result<Vec<IndexPart>, SqlError> {
    words.expect_token(&Token::LParen)?;
    let mut parts = Vec::new();
    while parts.is_empty() || words.accept_token(&Token::Comma) {
        let written = part(words)?;
        if let Some(method) = method {
            let has_class = words.peek().is_some_and(|word| matches!(word.token, Token::Word(_)));
            let class = has_class.then(|| words.qualified_name()).transpose()?.map(|(_, name)| name);
            parts.push(IndexPart::Searched { method: method.to_lowercase(), class, searched: written.into() });
            continue;
        }

        parts.push(with_collation(written, words)?);
        words.accept_any(&OPERATOR_CLASSES);
        words.accept_any(&["ASC", "DESC"]);
        let _ = words.accept(&["NULLS", "FIRST"]) || words.accept(&["NULLS", "LAST"]);
    }
    words.expect_token(&Token::RParen).map(|()| parts)
}

/// Reads `COLLATE name` if it follows, and makes it a part of the expression.
fn with_collation(part: IndexPart, words: &mut TokenCursor<'_>) -> Result<IndexPart, SqlError> {
    if !words.accept(&["COLLATE"]) {
        return Ok(part);
    }

    let (_, name) = words.qualified_name()?;
    if name == "default" {
        return Ok(part);
    }
    Ok(IndexPart::Expression { expression: format!("({} COLLATE {})", part.sql(), quote_identifier(&name)) })
}

fn part(words: &mut TokenCursor<'_>) -> Result<IndexPart, SqlError> {
    let at = words.position();
    let start = words.byte();
    let ahead = words.remaining();
    let is_open = |words: &TokenCursor<'_>| words.peek().is_some_and(|word| word.token == Token::LParen);
    if !is_open(words) {
        let name = words.dotted()?;
        if !is_open(words) {
            return Ok(IndexPart::Column(name));
        }
    }

    words.parenthesized()?;
    let is_refused = |word: &SpannedToken| {
        ["SELECT", "TABLE"].iter().any(|keyword| is_keyword(&word.token, keyword))
            || matches!(word.token, Token::Placeholder(_))
    };
    if ahead[..ahead.len() - words.remaining().len()].iter().any(is_refused) {
        return Err(SqlError::unsupported("an index cannot have a subquery or a parameter").at(at));
    }

    let expression = words.text_since(start).to_owned();
    if expression.len() > EXPRESSION_BYTES_MAX {
        let message = format!("an expression of an index can have at most {EXPRESSION_BYTES_MAX} bytes");
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message).at(at));
    }
    Ok(IndexPart::Expression { expression })
}
