//! Finds `AS OF LSN …` or `AS OF TIMESTAMP …` in a query, which asks to read an earlier state of the log. The parser
//! does not know this clause. So it is replaced by spaces, which keeps the positions of errors, and its expression is
//! returned to the session separately.

use daybook_text::{SpannedToken, Token, is_keyword};

use crate::SqlError;

/// The position in the log a query asks for, each as the text of an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AsOf {
    Lsn(String),
    Timestamp(String),
}

impl AsOf {
    pub fn expression(&self) -> &str {
        match self {
            Self::Lsn(text) | Self::Timestamp(text) => text,
        }
    }
}

/// Removes `AS OF LSN …` or `AS OF TIMESTAMP …` from the query text, anywhere outside parentheses. The value is a
/// literal, a parameter or a parenthesized expression. At the end of the statement it can be any expression.
pub fn cut_as_of(text: &mut String, words: &[SpannedToken]) -> Result<Option<AsOf>, SqlError> {
    let Some(at) = find_as_of(words) else { return Ok(None) };
    let is_lsn = is_keyword(&words[at + 2].token, "LSN");
    let value = &words[at + 3..];
    let Some(first) = value.first() else {
        let error =
            SqlError::syntax("syntax error at end of input").with_detail("expected the LSN or the time after AS OF");
        return Err(error.at_byte(text, text.len()));
    };
    let length = value_words(value);
    let last = &value[length - 1];
    let expression = text[first.start..last.end].trim().to_owned();
    blank(text, words[at].start, last.end);
    Ok(Some(if is_lsn { AsOf::Lsn(expression) } else { AsOf::Timestamp(expression) }))
}

fn find_as_of(words: &[SpannedToken]) -> Option<usize> {
    let mut depth = 0_i32;
    for (at, word) in words.iter().enumerate() {
        match word.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        let sees =
            |ahead: usize, keyword: &str| words.get(at + ahead).is_some_and(|word| is_keyword(&word.token, keyword));
        let is_of_join = at > 0 && is_keyword(&words[at - 1].token, "SYSTEM_TIME");
        if depth == 0 && !is_of_join && sees(0, "AS") && sees(1, "OF") && (sees(2, "LSN") || sees(2, "TIMESTAMP")) {
            return Some(at);
        }
    }
    None
}

/// The number of tokens in the value: all remaining ones, unless a query clause follows.
fn value_words(words: &[SpannedToken]) -> usize {
    const CLAUSES: [&str; 14] = [
        "WHERE",
        "GROUP",
        "HAVING",
        "WINDOW",
        "UNION",
        "EXCEPT",
        "INTERSECT",
        "ORDER",
        "LIMIT",
        "OFFSET",
        "FETCH",
        "JOIN",
        "WITH",
        "FOR",
    ];
    let mut depth = 0_i32;
    for (at, word) in words.iter().enumerate() {
        match word.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        if at > 0 && depth == 0 && CLAUSES.iter().any(|clause| is_keyword(&word.token, clause)) {
            return at;
        }
    }
    words.len()
}

fn blank(text: &mut String, start: usize, end: usize) {
    let spaces: String = text[start..end].chars().map(|_| ' ').collect();
    text.replace_range(start..end, &spaces);
}
