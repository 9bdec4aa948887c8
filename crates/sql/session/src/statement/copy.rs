//! `COPY (query) TO STDOUT` and `COPY name [(columns)] TO STDOUT`.

use daybook_query::SqlError;
use daybook_text::{Token, TokenCursor, sqlstate};

use super::query::QueryStatement;
use crate::CopyFormat;

/// Rows to be written out.
#[derive(Debug)]
pub(crate) struct CopyOut {
    pub query: QueryStatement,
    pub format: CopyFormat,
}

impl CopyOut {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        words.expect("COPY")?;
        let query = if words.peek().is_some_and(|word| word.token == Token::LParen) {
            let (text, shift) = words.parenthesized()?;
            let before = words.text[..shift].chars().count();
            QueryStatement::from_text(text).map_err(|error| error.moved_by(before))?
        } else {
            let start = words.byte();
            words.dotted()?;
            let name = words.text[start..words.byte()].trim();
            let columns = if words.peek().is_some_and(|word| word.token == Token::LParen) {
                words.parenthesized()?.0
            } else {
                "*"
            };
            QueryStatement::from_text(&format!("SELECT {columns} FROM {name}"))?
        };
        if words.sees(&["FROM"]) {
            return Err(SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, "COPY … FROM: tables are read-only")
                .with_hint("write to the topic with a Kafka client"));
        }
        words.expect("TO")?;
        words.expect("STDOUT")?;
        let format = format(&mut words)?;
        words.expect_end()?;
        Ok(Self { query, format })
    }
}

fn format(words: &mut TokenCursor<'_>) -> Result<CopyFormat, SqlError> {
    words.accept(&["WITH"]);
    let mut options = Options { csv: false, binary: false, header: false, delimiter: None };
    if words.accept_token(&Token::LParen) {
        loop {
            options.take(words)?;
            if !words.accept_token(&Token::Comma) {
                break;
            }
        }
        words.expect_token(&Token::RParen)?;
    } else {
        // The older way: WITH CSV HEADER.
        while !words.is_end() {
            options.take(words)?;
        }
    }
    match options {
        Options { binary: true, csv: false, header: false, delimiter: None } => Ok(CopyFormat::Binary),
        Options { binary: true, .. } => Err(SqlError::syntax("FORMAT binary cannot be combined with other options")),
        Options { csv: true, header, delimiter, .. } => {
            Ok(CopyFormat::Csv { header, delimiter: delimiter.unwrap_or(b',') })
        }
        Options { header: false, delimiter: None | Some(b'\t'), .. } => Ok(CopyFormat::Text),
        _ => Err(SqlError::unsupported("a header or another delimiter needs FORMAT csv")),
    }
}

struct Options {
    csv: bool,
    binary: bool,
    header: bool,
    delimiter: Option<u8>,
}

impl Options {
    fn take(&mut self, words: &mut TokenCursor<'_>) -> Result<(), SqlError> {
        let start = words.byte();
        let name = words.identifier()?;
        match name.as_str() {
            "format" => match words.value()?.to_ascii_lowercase().as_str() {
                "csv" => self.csv = true,
                "binary" => self.binary = true,
                "text" => self.csv = false,
                other => {
                    let error = SqlError::unsupported(format!("COPY does not support the format \"{other}\""));
                    return Err(error
                        .with_hint("the supported formats are text, csv and binary")
                        .at_byte(words.text, start));
                }
            },
            "csv" => self.csv = true,
            "binary" => self.binary = true,
            "header" => {
                self.header = !(words.accept(&["FALSE"]) || words.accept(&["OFF"])) && {
                    let _ = words.accept_any(&["TRUE", "ON"]);
                    true
                }
            }
            "delimiter" | "delimiters" => {
                words.accept(&["AS"]);
                match words.value()?.as_bytes() {
                    [byte] => self.delimiter = Some(*byte),
                    _ => {
                        return Err(SqlError::invalid_parameter("the delimiter must be a single byte")
                            .at_byte(words.text, start));
                    }
                }
            }
            "encoding" => drop(words.value()?),
            other => {
                let error = SqlError::unsupported(format!("COPY does not support the option \"{other}\""));
                return Err(error.with_hint("the options are FORMAT, HEADER and DELIMITER").at_byte(words.text, start));
            }
        }
        Ok(())
    }
}
