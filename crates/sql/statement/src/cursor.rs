//! Parses the statements for cursors: `DECLARE`, `FETCH`, `MOVE` and `CLOSE`. A cursor lets a client take the rows of a
//! query or a subscription in portions. It can only move forward.

use daybook_connector_statements::source::SourceKind;
use daybook_query::SqlError;
use daybook_text::{TokenCursor, sqlstate};

use super::{Kind, Statement};

/// A statement about a cursor.
#[derive(Debug)]
pub enum CursorStatement {
    Declare { name: String, hold: bool, statement: Statement },
    Fetch { name: String, count: Count, moves_only: bool },
    Close(Option<String>),
}

/// How many rows a FETCH wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    Rows(usize),
    All,
}

impl CursorStatement {
    pub fn parse(mut words: TokenCursor<'_>, source_kinds: &[SourceKind]) -> Result<Self, SqlError> {
        if words.accept(&["DECLARE"]) {
            return declare(words, source_kinds);
        }
        if words.accept(&["CLOSE"]) {
            let name = if words.accept(&["ALL"]) { None } else { Some(words.identifier()?) };
            words.expect_end()?;
            return Ok(Self::Close(name));
        }
        let moves_only = words.accept(&["MOVE"]);
        if !moves_only {
            words.expect("FETCH")?;
        }
        let count = count(&mut words)?;
        let _ = words.accept_any(&["FROM", "IN"]);
        let name = words.identifier()?;
        words.expect_end()?;
        Ok(Self::Fetch { name, count, moves_only })
    }
}

impl Statement {
    /// If this is a `MOVE`, the name of its cursor, and the number of rows. `None` is all rows.
    pub fn moved_cursor(&self) -> Option<(&str, Option<usize>)> {
        let Kind::Cursor(CursorStatement::Fetch { name, count, moves_only: true }) = &*self.kind else { return None };
        Some((name, if let Count::Rows(rows) = count { Some(*rows) } else { None }))
    }
}

fn count(words: &mut TokenCursor<'_>) -> Result<Count, SqlError> {
    let start = words.byte();
    if words.accept(&["NEXT"]) {
        return Ok(Count::Rows(1));
    }
    if words.accept_any(&["PRIOR", "BACKWARD", "FIRST", "LAST", "ABSOLUTE", "RELATIVE"]) {
        return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
            .at_byte(words.text, start));
    }
    let forward = words.accept(&["FORWARD"]);
    if words.accept(&["ALL"]) {
        return Ok(Count::All);
    }
    match words.integer() {
        Some(rows) => usize::try_from(rows).map(Count::Rows).map_err(|_| {
            SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
                .at_byte(words.text, start)
        }),
        None if forward || !words.is_end() => Ok(Count::Rows(1)),
        None => Err(words.unexpected("the name of a cursor")),
    }
}

fn declare(mut words: TokenCursor<'_>, source_kinds: &[SourceKind]) -> Result<CursorStatement, SqlError> {
    let name = words.identifier()?;
    loop {
        if words.accept(&["CURSOR"]) {
            break;
        }
        let scrolls = words.sees(&["SCROLL"]);
        if scrolls {
            return Err(SqlError::unsupported("cursor can only scan forward").at_byte(words.text, words.byte()));
        }
        if words.sees(&["BINARY"]) {
            return Err(SqlError::unsupported("binary cursors are not supported")
                .with_hint("omit BINARY, and let the driver request binary results for FETCH")
                .at_byte(words.text, words.byte()));
        }
        if !(words.accept(&["NO", "SCROLL"]) || words.accept_any(&["INSENSITIVE", "ASENSITIVE"])) {
            return Err(words.unexpected("CURSOR"));
        }
    }
    let hold = words.accept(&["WITH", "HOLD"]);
    words.accept(&["WITHOUT", "HOLD"]);
    words.expect("FOR")?;
    let start = words.byte();
    let statement = Statement::of(words.text, words.remaining(), source_kinds)?;
    match *statement.kind {
        Kind::Query(_) | Kind::Subscribe(_) => Ok(CursorStatement::Declare { name, hold, statement }),
        _ => Err(SqlError::syntax("a cursor requires a SELECT or a SUBSCRIBE").at_byte(words.text, start)),
    }
}
