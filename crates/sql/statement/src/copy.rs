//! Parses `COPY` with its options. There are three forms: a query or a table `TO STDOUT`, the same `TO 'path'` for a
//! file, and a table `FROM STDIN`. The first two become a query whose rows are written out, and the last one becomes an
//! insert.

use std::collections::BTreeMap;

use daybook_query::SqlError;
use daybook_text::{Token, TokenCursor};
use daybook_value::{CopyLines, CsvQuoting};
use parquet::basic::{Compression, ZstdLevel};

use super::Kind;
use super::query::QueryStatement;
use super::write::{ConflictAction, InsertSource, OnConflict, Write, WriteAction, column_names};
use crate::CopyFormat;

const READ_FILES: &str =
    "for a file of the client, use \\copy in psql; for one of the server, INSERT … SELECT * FROM read_csv('path')";

/// Rows to be written out.
#[derive(Debug)]
pub struct CopyOut {
    pub query: QueryStatement,
    pub format: CopyFormat,
    /// `None` for STDOUT.
    pub file: Option<CopyFile>,
}

/// A file on the server or in a bucket.
#[derive(Debug)]
pub struct CopyFile {
    pub path: String,
    pub connection: Option<String>,
}

/// The options that are not used yet.
struct Options(BTreeMap<String, String>);

pub(super) fn parse(mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect("COPY")?;
    if words.peek().is_some_and(|word| word.token == Token::LParen) {
        let (text, shift) = words.parenthesized()?;
        let before = words.text[..shift].chars().count();
        return copy_out(QueryStatement::from_text(text).map_err(|error| error.moved_by(before))?, words);
    }

    let start = words.byte();
    let table = words.qualified_name()?;
    let name = &words.text[start..words.byte()];
    let columns = column_names(&mut words);
    if !words.accept(&["FROM"]) {
        let columns =
            columns.map(|names| names.iter().map(|name| daybook_text::quoted(name)).collect::<Vec<_>>().join(", "));
        return copy_out(
            QueryStatement::from_text(&format!("SELECT {} FROM {name}", columns.as_deref().unwrap_or("*")))?,
            words,
        );
    }

    words.expect("STDIN").map_err(|error| error.with_hint(READ_FILES))?;
    let mut options = Options::parse(words)?;
    let action = match options.choice("on_conflict", &["error", "ignore", "replace"])? {
        "ignore" => ConflictAction::Ignore,
        "replace" => ConflictAction::Replace,
        _ => ConflictAction::Fail,
    };
    let conflict = OnConflict { action, ..OnConflict::default() };
    let write = Write::new(table, WriteAction::Insert { columns, source: InsertSource::Copy, conflict });
    match options.into_format()? {
        CopyFormat::Parquet(_) => Err(SqlError::unsupported("COPY FROM does not read Parquet")
            .with_hint("use daybook load, or INSERT … SELECT * FROM read_parquet('path')")),
        format => Ok(Kind::CopyIn(Box::new(write), format)),
    }
}

fn copy_out(query: QueryStatement, mut words: TokenCursor<'_>) -> Result<Kind, SqlError> {
    words.expect("TO")?;
    if words.accept(&["STDOUT"]) {
        return Ok(Kind::Copy(CopyOut { query, format: Options::parse(words)?.into_format()?, file: None }));
    }

    let path = words.string().map_err(|error| error.with_hint("write STDOUT, or the path of a file"))?;
    let mut options = Options::parse(words)?;
    let connection = options.0.remove("connection");
    if let Some((_, extension @ ("parquet" | "csv"))) = path.rsplit_once('.') {
        options.0.entry("format".to_owned()).or_insert_with(|| extension.to_owned());
    }
    Ok(Kind::Copy(CopyOut { query, format: options.into_format()?, file: Some(CopyFile { path, connection }) }))
}

impl Options {
    /// Reads `(FORMAT csv, HEADER)`, or the older `CSV HEADER`.
    fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.accept(&["WITH"]);

        let is_list = words.accept_token(&Token::LParen);
        let mut options = BTreeMap::new();
        while if is_list { options.is_empty() || words.accept_token(&Token::Comma) } else { !words.is_end() } {
            let name = words.identifier()?;
            words.accept(&["AS"]);
            let (name, value) = match &*name {
                "csv" | "binary" => ("format".to_owned(), name),
                "header" | "freeze" => {
                    (name, is_list.then(|| words.value().ok()).flatten().unwrap_or("true".to_owned()))
                }
                "connection" if words.peek_string().is_none() => (name, words.identifier()?),
                "connection" | "compression" => (name, words.value()?),
                "delimiters" => ("delimiter".to_owned(), words.value()?),
                "format" | "delimiter" | "null" | "quote" | "escape" | "encoding" | "on_conflict" => {
                    (name, words.value()?)
                }
                other => return Err(unsupported(other)),
            };
            if options.insert(name, value).is_some() {
                return Err(SqlError::syntax("conflicting or redundant options"));
            }
        }

        if is_list {
            words.expect_token(&Token::RParen)?;
        }
        words.expect_end().map(|()| Self(options))
    }

    fn into_format(mut self) -> Result<CopyFormat, SqlError> {
        self.0.remove("freeze");
        self.choice("encoding", &["utf8", "utf-8", "unicode"])?;
        let format = match self.choice("format", &["text", "csv", "binary", "parquet"])? {
            "parquet" => {
                CopyFormat::Parquet(match self.choice("compression", &["zstd", "snappy", "uncompressed"])? {
                    "zstd" => Compression::ZSTD(ZstdLevel::default()),
                    "snappy" => Compression::SNAPPY,
                    _ => Compression::UNCOMPRESSED,
                })
            }
            "binary" => CopyFormat::Binary,
            name => CopyFormat::Lines(self.lines(name == "csv")?),
        };
        self.0.keys().next().map_or(Ok(format), |name| Err(unsupported(name)))
    }

    fn lines(&mut self, is_csv: bool) -> Result<CopyLines, SqlError> {
        let header = matches!(self.choice("header", &["false", "off", "0", "true", "on", "1"])?, "true" | "on" | "1");
        let delimiter = self.byte("delimiter", if is_csv { b',' } else { b'\t' })?;
        let null = self.0.remove("null").unwrap_or(if is_csv { "" } else { "\\N" }.to_owned());
        let quote = is_csv.then(|| self.byte("quote", b'"')).transpose()?;
        let csv =
            quote.map(|quote| self.byte("escape", quote).map(|escape| CsvQuoting { quote, escape })).transpose()?;

        let is_special = |byte: u8| matches!(byte, b'\n' | b'\r') || Some(byte) == quote;
        let is_escape = !is_csv && matches!(delimiter, b'\\' | b'.' | b'a'..=b'z' | b'0'..=b'9');
        if is_escape || is_special(delimiter) || null.bytes().any(|byte| is_special(byte) || byte == delimiter) {
            return Err(SqlError::invalid_parameter("with this DELIMITER, QUOTE and NULL, a line would be ambiguous"));
        }
        Ok(CopyLines { header, delimiter, null, csv })
    }

    /// The first of `choices` is the default.
    fn choice(&mut self, name: &str, choices: &[&'static str]) -> Result<&'static str, SqlError> {
        let Some(value) = self.0.remove(name) else { return Ok(choices[0]) };
        choices.iter().copied().find(|choice| choice.eq_ignore_ascii_case(&value)).ok_or_else(|| {
            SqlError::unsupported(format!("COPY does not support the {name} \"{value}\""))
                .with_hint(format!("use one of: {}", choices.join(", ")))
        })
    }

    fn byte(&mut self, name: &str, default: u8) -> Result<u8, SqlError> {
        match self.0.remove(name).as_deref().map(str::as_bytes) {
            None => Ok(default),
            Some([byte]) if !matches!(byte, b'\n' | b'\r') => Ok(*byte),
            Some(_) => {
                Err(SqlError::invalid_parameter(format!("the {name} must be a single byte, and not a line break")))
            }
        }
    }
}

fn unsupported(option: &str) -> SqlError {
    SqlError::unsupported(format!("this COPY does not support the option \"{option}\""))
        .with_hint("text and csv have HEADER, DELIMITER and NULL, csv also has QUOTE and ESCAPE, parquet has COMPRESSION, and a file has CONNECTION")
}
