//! Finds the *shape* of a query, which is its text without its constants. Sessions use it to find a cached plan without
//! parsing the query.
//!
//! `SELECT * FROM t WHERE id = 7` and `… id = 8` have the same shape, and can use the same plan. Finding the shape must cost
//! much less than parsing, so this is not the tokenizer. It gives up on backslashes, dollar quotes and nested comments.
//!
//! A mistake here cannot change the meaning of a query. A constant may differ between two texts only if [`Shape::find`] has
//! confirmed it in the syntax tree of the first one. All other bytes of the two statements are equal.
//!
//! This file also extends `Statement`, one statement of a query text. Its `kind` is the syntax tree, or `Kind::Shaped`
//! for a query with a shape. `offset` is its position in the whole text, for errors, and `normalized` is its text
//! without constants, under which statistics are collected.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use datafusion::arrow::datatypes::DataType;
use datafusion::scalar::ScalarValue;
use datafusion::sql::sqlparser::ast::{Query, Value};
use daybook_query::{SqlError, printed_query};

use crate::{Kind, Normalized, QueryStatement, Statement};

/// These limit the memory of one shared plan.
const TEXT_BYTES_MAX: usize = 16 * 1024;
const CONSTANTS_MAX: usize = 256;

#[derive(Debug)]
pub struct Shape {
    /// The statement, with U+0000 and a letter for its type in the place of each constant.
    pub key: String,
    pub constants: Vec<Constant>,
    /// Where the statement is in the query text, which can also have spaces, comments and semicolons.
    bytes: Range<usize>,
    /// The bytes of each token in the query text. They are needed only until the statement is made.
    tokens: Vec<Range<usize>>,
}

#[derive(Debug)]
pub struct Constant {
    /// Within the statement.
    bytes: Range<usize>,
    kind: ConstantKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum ConstantKind {
    Integer = b'i',
    BigInteger = b'b',
    Text = b't',
    /// A number whose type depends on its digits, or on the sign before it.
    OtherNumber = b'n',
}

/// A query that is known by its shape. It is parsed only if no *shared plan*, which is a cached plan for all sessions,
/// can run it.
#[derive(Debug)]
pub struct ShapedQuery {
    pub text: Arc<str>,
    pub shape: Shape,
    /// The parameter types that the client specified when it asked for a description.
    pub described_with: OnceLock<Vec<Option<DataType>>>,
    written: OnceLock<Result<Arc<Kind>, SqlError>>,
}

impl Shape {
    /// `None` unless `text` is one statement that begins like a query.
    pub fn of(text: &str) -> Option<Self> {
        let start = after_spaces(text, 0).filter(|_| text.len() <= TEXT_BYTES_MAX)?;
        let bytes = text.as_bytes();
        let first = &text[start..end_of(bytes, start, is_word_byte)];
        let is_query = first.eq_ignore_ascii_case("SELECT") || first.eq_ignore_ascii_case("WITH");
        if !is_query || bytes.contains(&0) || bytes.contains(&b'\\') {
            return None;
        }

        let mut constants = Vec::new();
        let mut tokens = Vec::with_capacity(text.len() / 4);
        let mut end = start;
        let mut at = start;
        while bytes.get(at).is_some_and(|byte| *byte != b';') {
            let kind;
            (end, kind) = token(text, at)?;
            constants.extend(kind.map(|kind| Constant { bytes: at - start..end - start, kind }));
            tokens.push(at..end);
            at = after_spaces(text, end)?;
        }
        while bytes.get(at) == Some(&b';') {
            at = after_spaces(text, at + 1)?;
        }
        if at < text.len() || constants.len() > CONSTANTS_MAX {
            return None;
        }

        Some(Self { key: key(&text[start..end], &constants), constants, bytes: start..end, tokens })
    }

    /// The statement in the `text` that has this shape.
    pub fn statement<'t>(&self, text: &'t str) -> &'t str {
        &text[self.bytes.clone()]
    }

    /// The index and the value of the constant at this `byte` of the `statement`, if the parser has read the same there.
    pub fn find(&self, statement: &str, byte: usize, parsed: &Value) -> Option<(usize, ScalarValue)> {
        let at = self.constants.binary_search_by_key(&byte, |constant| constant.bytes.start).ok()?;
        let value = self.constants[at].value(statement)?;
        let is_same = match (parsed, &value) {
            (Value::SingleQuotedString(parsed), ScalarValue::Utf8(Some(own))) => parsed == own,
            (Value::Number(digits, false), _) => digits == self.constants[at].written(statement),
            _ => false,
        };
        is_same.then_some((at, value))
    }
}

impl Constant {
    pub fn written<'s>(&self, statement: &'s str) -> &'s str {
        &statement[self.bytes.clone()]
    }

    /// `None` if it cannot become a parameter.
    pub fn value(&self, statement: &str) -> Option<ScalarValue> {
        let written = self.written(statement);
        match self.kind {
            ConstantKind::Integer => written.parse::<i32>().ok().map(ScalarValue::from),
            ConstantKind::BigInteger => written.parse::<i64>().ok().map(ScalarValue::from),
            ConstantKind::Text => Some(written[1..written.len() - 1].replace("''", "'").into()),
            ConstantKind::OtherNumber => None,
        }
    }
}

impl ShapedQuery {
    /// For a query that the server has built. One that reads an internal relation has no shape, because of its name.
    pub fn of(query: &Query) -> Option<Self> {
        let text = printed_query(query);
        let shape = Shape::of(&text)?;
        let text = text[shape.bytes.clone()].into();
        Some(Self { text, shape, described_with: OnceLock::new(), written: OnceLock::new() })
    }

    /// The query with its constants, and the statement under which a session caches its plan.
    pub fn written(&self) -> Result<(&Arc<Kind>, &QueryStatement), SqlError> {
        self.written_or(|| None)
    }

    /// Like [`Self::written`]. Unless the text has been parsed, `earlier` can supply another statement with the same text.
    pub fn written_or(
        &self,
        earlier: impl FnOnce() -> Option<Arc<Kind>>,
    ) -> Result<(&Arc<Kind>, &QueryStatement), SqlError> {
        let parse = || QueryStatement::from_text(&self.text).map(|query| Arc::new(Kind::Query(query)));
        let kind = self.written.get_or_init(|| earlier().map_or_else(parse, Ok)).as_ref().map_err(SqlError::clone)?;
        let Kind::Query(query) = &**kind else { unreachable!("only a query gets a shape") };
        Ok((kind, query))
    }
}

impl Statement {
    /// The only statement of `text`, without parsing it. Another text of this `shape` must have been parsed as a query.
    pub fn of_known_shape(text: &str, shape: Shape) -> Self {
        Self::shaped(text, shape, OnceLock::new())
    }

    /// Gives the only statement of `text` its `shape`, if it is a query of the present rows.
    pub fn add_shape(&mut self, text: &str, shape: Shape) {
        let is_query = matches!(&*self.kind, Kind::Query(query) if query.as_of.is_none());
        if is_query && *self.text == text[shape.bytes.clone()] {
            *self = Self::shaped(text, shape, OnceLock::from(Ok(Arc::clone(&self.kind))));
        }
    }

    fn shaped(text: &str, mut shape: Shape, written: OnceLock<Result<Arc<Kind>, SqlError>>) -> Self {
        let normalized = Some(Arc::new(Normalized::of(text, &std::mem::take(&mut shape.tokens))));
        let offset = text[..shape.bytes.start].chars().count();
        let text = Arc::<str>::from(&text[shape.bytes.clone()]);
        let shaped = ShapedQuery { text: Arc::clone(&text), shape, described_with: OnceLock::new(), written };
        Self { text, offset, kind: Arc::new(Kind::Shaped(shaped)), normalized }
    }
}

/// The end of the token that begins at `start`, and its kind if it is a constant.
fn token(text: &str, start: usize) -> Option<(usize, Option<ConstantKind>)> {
    let bytes = text.as_bytes();
    Some(match bytes[start] {
        b'\'' => (after_quotes(text, start, '\'')?, Some(ConstantKind::Text)),
        b'"' => (after_quotes(text, start, '"')?, None),
        b'0'..=b'9' => {
            let end = end_of(bytes, start, |byte| is_word_byte(byte) || byte == b'.');
            (end, Some(kind_of_number(&text[start..end])))
        }
        b'$' if !bytes.get(start + 1)?.is_ascii_digit() => return None,
        byte if is_word_byte(byte) => (end_of(bytes, start, is_word_byte), None),
        _ => (start + 1, None),
    })
}

fn kind_of_number(written: &str) -> ConstantKind {
    // After a minus sign, 2147483648 is an `integer`. A number with many leading zeros is a `numeric`.
    const ONLY_NEGATIVE: i64 = 1 << 31;
    const DIGITS_MAX: usize = 19;
    match written.parse::<i64>().ok().filter(|_| written.len() <= DIGITS_MAX) {
        Some(..ONLY_NEGATIVE) => ConstantKind::Integer,
        Some(ONLY_NEGATIVE) | None => ConstantKind::OtherNumber,
        Some(_) => ConstantKind::BigInteger,
    }
}

/// The first byte from `at` on that is not part of a space or a comment.
fn after_spaces(text: &str, mut at: usize) -> Option<usize> {
    loop {
        at = end_of(text.as_bytes(), at, |byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'));
        let rest = &text[at..];
        if rest.starts_with("--") {
            at += rest.find(['\n', '\r']).unwrap_or(rest.len());
        } else if let Some(comment) = rest.strip_prefix("/*") {
            let length = comment.find("*/")?;
            // In `/*/`, the last two characters can also be read as an end.
            if comment[..=length].contains("/*") {
                return None;
            }
            at += length + 4;
        } else {
            return Some(at);
        }
    }
}

/// The end of the string or the name that begins at `start`. Two quotes stand for one.
fn after_quotes(text: &str, start: usize, quote: char) -> Option<usize> {
    let mut at = start;
    while text[at..].starts_with(quote) {
        at += text[at + 1..].find(quote)? + 2;
    }
    Some(at)
}

fn key(statement: &str, constants: &[Constant]) -> String {
    let mut key = String::with_capacity(statement.len() + constants.len());
    let mut copied = 0;
    for constant in constants {
        key.push_str(&statement[copied..constant.bytes.start]);
        key.extend(['\0', char::from(constant.kind as u8)]);
        copied = constant.bytes.end;
    }
    key + &statement[copied..]
}

fn end_of(bytes: &[u8], start: usize, is_part: impl Fn(u8) -> bool) -> usize {
    start + bytes[start..].iter().take_while(|byte| is_part(**byte)).count()
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$') || !byte.is_ascii()
}
