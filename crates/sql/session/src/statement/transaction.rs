//! Parses transaction control statements.

use daybook_query::SqlError;
use daybook_text::TokenCursor;

/// A statement about the session's transaction: a snapshot at one LSN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransactionStatement {
    Begin,
    Commit { chain: bool },
    Rollback { chain: bool },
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
            return begin(words);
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

/// All transaction modes are accepted: every transaction reads one snapshot, which satisfies any isolation level.
fn begin(mut words: TokenCursor<'_>) -> Result<TransactionStatement, SqlError> {
    while let Some(word) = words.peek() {
        let known = [
            "ISOLATION",
            "LEVEL",
            "SERIALIZABLE",
            "REPEATABLE",
            "READ",
            "COMMITTED",
            "UNCOMMITTED",
            "WRITE",
            "ONLY",
            "DEFERRABLE",
            "NOT",
            ",",
        ];
        if !known.contains(&word.token.to_string().to_ascii_uppercase().as_str()) {
            return Err(words.unexpected("ISOLATION LEVEL, READ ONLY or READ WRITE"));
        }
        words.advance();
    }
    Ok(TransactionStatement::Begin)
}
