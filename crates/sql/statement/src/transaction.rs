//! Parses `BEGIN`, `COMMIT`, `ROLLBACK`, the statements for savepoints, and `SET TRANSACTION`, with their synonyms. Of
//! the modes that they can name, it keeps those that the session needs, such as `READ ONLY`.

use daybook_query::SqlError;
use daybook_text::TokenCursor;

/// A statement about the session's transaction: a snapshot at one LSN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionStatement {
    Begin(Modes),
    /// `SET TRANSACTION`.
    Set(Modes),
    /// `SET SESSION CHARACTERISTICS AS TRANSACTION`.
    SetDefault(Modes),
    Commit {
        chain: bool,
    },
    Rollback {
        chain: bool,
    },
    Savepoint(String),
    Release(String),
    RollbackTo(String),
}

impl TransactionStatement {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        if words.accept(&["SAVEPOINT"]) {
            return words.identifier().map(Self::Savepoint);
        }
        if words.accept(&["RELEASE"]) {
            words.accept(&["SAVEPOINT"]);
            return words.identifier().map(Self::Release);
        }
        if words.accept_any(&["BEGIN", "START"]) {
            let _ = words.accept_any(&["TRANSACTION", "WORK"]);
            return Modes::parse(words).map(Self::Begin);
        }
        let commits = words.accept_any(&["COMMIT", "END"]);
        if !commits {
            let _ = words.accept_any(&["ROLLBACK", "ABORT"]);
        }
        let _ = words.accept_any(&["TRANSACTION", "WORK"]);
        if !commits && words.accept(&["TO"]) {
            words.accept(&["SAVEPOINT"]);
            return words.identifier().map(Self::RollbackTo);
        }
        if words.sees(&["PREPARED"]) {
            return Err(
                SqlError::unsupported("prepared transactions are not supported").at_byte(words.text, words.byte())
            );
        }
        let chain = words.accept(&["AND", "CHAIN"]);
        words.accept(&["AND", "NO", "CHAIN"]);
        words.expect_end()?;
        Ok(if commits { Self::Commit { chain } } else { Self::Rollback { chain } })
    }
}

/// The modes that matter for writes. `None` means the default of the session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Modes {
    pub is_read_only: Option<bool>,
    pub is_serializable: Option<bool>,
}

impl Modes {
    pub fn parse(mut words: TokenCursor<'_>) -> Result<Self, SqlError> {
        let mut modes = Self::default();
        while let Some(word) = words.peek() {
            match word.token.to_string().to_ascii_uppercase().as_str() {
                "ONLY" => modes.is_read_only = Some(true),
                "WRITE" => modes.is_read_only = Some(false),
                "SERIALIZABLE" => modes.is_serializable = Some(true),
                "REPEATABLE" | "COMMITTED" | "UNCOMMITTED" => modes.is_serializable = Some(false),
                "ISOLATION" | "LEVEL" | "READ" | "DEFERRABLE" | "NOT" | "," => {}
                _ => return Err(words.unexpected("ISOLATION LEVEL, READ ONLY or READ WRITE")),
            }
            words.advance();
        }
        Ok(modes)
    }
}

impl TransactionStatement {
    /// Whether it is accepted after a failure.
    pub fn ends(&self) -> bool {
        matches!(self, Self::Commit { .. } | Self::Rollback { .. } | Self::RollbackTo(_))
    }
}
