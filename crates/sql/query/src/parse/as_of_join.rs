//! Lets the parser read `ASOF` joins and `FOR SYSTEM_TIME AS OF`, which give each left row the right row that was
//! current at its time. The parser does not know our form of `ASOF`, so that token is replaced by one that it accepts
//! in the same place. `crate::as_of_joins` later plans the join.

use datafusion::sql::sqlparser::keywords::Keyword::{
    self, ASOF, FOR, FULL, GLOBAL, INNER, JOIN, LEFT, RIGHT, SYSTEM_TIME,
};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

/// The parser knows only Snowflake's form of `ASOF`. It accepts ClickHouse's `GLOBAL` before any join, so the field
/// `Join::global` stands for `ASOF`.
pub(super) fn replace_asof(tokens: &mut [TokenWithSpan]) {
    let mut next = Keyword::NoKeyword;
    for token in tokens.iter_mut().rev() {
        let Some(current) = keyword(token) else { continue };
        if let (Token::Word(word), ASOF, JOIN | INNER | LEFT | RIGHT | FULL) = (&mut token.token, current, next) {
            // The text stays, because the word can also be a name.
            word.keyword = GLOBAL;
        } else if let (Token::Word(word), GLOBAL) = (&mut token.token, current) {
            // As in PostgreSQL, this is an ordinary name in a query.
            word.keyword = Keyword::NoKeyword;
        }
        next = current;
    }
}

pub(super) fn has_system_time(tokens: &[TokenWithSpan]) -> bool {
    let keywords = || tokens.iter().filter_map(keyword);
    keywords().zip(keywords().skip(1)).any(|pair| pair == (FOR, SYSTEM_TIME))
}

/// `None` for white space and comments.
fn keyword(token: &TokenWithSpan) -> Option<Keyword> {
    match &token.token {
        Token::Whitespace(_) => None,
        Token::Word(word) => Some(word.keyword),
        _ => Some(Keyword::NoKeyword),
    }
}
