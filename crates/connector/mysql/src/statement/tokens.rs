//! Splits the SQL statements in MySQL's binlog into tokens, and has the methods with which the parsers in this folder
//! consume them.
//!
//! The source needs only some parts of a few statements, such as `ALTER TABLE`, so it has no complete grammar. A
//! parameter named `keywords` lists alternatives, separated by spaces.

use daybook_connector_statements::source::TableName;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Token<'a> {
    Word(&'a str),
    QuotedName(String),
    Literal(&'a str),
    Symbol(char),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Tokens<'a> {
    pub rest: &'a [Token<'a>],
    pub database: &'a str,
}

pub(super) fn tokenize(mut text: &str) -> Vec<Token<'_>> {
    let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '$' | '\u{80}'..);
    let mut tokens = Vec::new();

    while let Some(first) = text.chars().next() {
        text = match text.as_bytes() {
            // The server executes these comments. If their version is too new, it logs them as plain comments.
            [b'/', b'*', b'!', ..] | [b'/', b'*', b'M', b'!', ..] => {
                after(text, "!").trim_start_matches(char::is_numeric)
            }
            [b'*', b'/', ..] => &text[2..],
            [b'/', b'*', ..] => after(&text[2..], "*/"),
            [b'#', ..] | [b'-', b'-', ..=b' ', ..] => after(text, "\n"),
            [..=b' ', ..] => &text[1..],
            [quote @ (b'`' | b'"' | b'\''), ..] => {
                let (inner, rest) = quoted(&text[1..], *quote);
                let mark = &text[..1];
                tokens.push(match quote {
                    b'\'' => Token::Literal(inner),
                    _ => Token::QuotedName(inner.replace(&mark.repeat(2), mark)),
                });
                rest
            }
            _ if is_word(first) => {
                let (word, rest) = text.split_at(text.find(|c| !is_word(c)).unwrap_or(text.len()));
                tokens.push(Token::Word(word));
                rest
            }
            _ => {
                tokens.push(Token::Symbol(first));
                &text[1..]
            }
        };
    }
    tokens
}

fn after<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or("", |(_, rest)| rest)
}

/// Splits at the closing quote.
fn quoted(text: &str, quote: u8) -> (&str, &str) {
    let mut bytes = text.bytes().enumerate().peekable();
    while let Some((at, byte)) = bytes.next() {
        if byte == b'\\' && quote != b'`' {
            bytes.next();
        } else if byte == quote && bytes.next_if(|(_, next)| *next == quote).is_none() {
            return (&text[..at], &text[at + 1..]);
        }
    }
    (text, "")
}

impl Token<'_> {
    pub fn is(&self, keywords: &str) -> bool {
        matches!(self, Self::Word(word) if keywords.split(' ').any(|keyword| keyword.eq_ignore_ascii_case(word)))
    }

    pub fn literal(&self) -> Option<&str> {
        if let Self::Literal(text) = self { Some(text) } else { None }
    }
}

impl<'a> Tokens<'a> {
    pub fn has(self, keywords: &str) -> bool {
        self.rest.iter().any(|token| token.is(keywords))
    }

    pub fn eat(&mut self, keywords: &str) -> bool {
        self.rest.first().is_some_and(|token| token.is(keywords)) && self.rest.split_off_first().is_some()
    }

    /// Skips tokens for as long as they are among `keywords`. Returns whether there was at least one.
    pub fn eat_all(&mut self, keywords: &str) -> bool {
        std::iter::from_fn(|| self.eat(keywords).then_some(())).count() > 0
    }

    pub fn skip_past(&mut self, keywords: &str) -> bool {
        std::iter::from_fn(|| self.rest.split_off_first()).any(|token| token.is(keywords))
    }

    /// Consumes one token, even if it is not a name.
    pub fn name(&mut self) -> Option<&'a str> {
        match self.rest.split_off_first()? {
            Token::Word(name) => Some(name),
            Token::QuotedName(name) => Some(name),
            _ => None,
        }
    }

    pub fn table(&mut self) -> Option<TableName> {
        let first = self.name()?.to_owned();
        let [Token::Symbol('.'), rest @ ..] = self.rest else {
            return Some(TableName { schema: self.database.to_owned(), table: first });
        };

        self.rest = rest;
        Some(TableName { schema: first, table: self.name()?.to_owned() })
    }

    /// Reads what is between `ALTER TABLE` and its clauses.
    pub fn altered_table(&mut self) -> Option<TableName> {
        self.eat_all("IF EXISTS");
        let table = self.table()?;
        if self.eat("WAIT") {
            self.name();
        }
        self.eat("NOWAIT");
        Some(table)
    }

    /// Everything that can be the name of a table.
    pub fn tables(mut self) -> Vec<TableName> {
        let mut names = Vec::new();
        while !self.rest.is_empty() {
            self.eat_all("IF EXISTS TO");
            names.extend(self.table());
        }
        names
    }

    /// Splits at the commas outside parentheses.
    pub fn clauses(self) -> impl Iterator<Item = Self> {
        let mut depth = 0_i64;
        let parts = self.rest.split(move |token| {
            depth += i64::from(*token == Token::Symbol('(')) - i64::from(*token == Token::Symbol(')'));
            depth == 0 && *token == Token::Symbol(',')
        });
        parts.map(move |rest| Self { rest, ..self })
    }
}
