//! Restricts a session to requests that have no effect, whatever their text and the rights of the user. It is for
//! callers that pass on SQL which they do not trust, such as the query of an AI agent.
//!
//! A read-only transaction is not enough. As in PostgreSQL, it can be ended, and it allows `COPY` to a file and
//! `pg_terminate_backend`.

use std::sync::atomic::Ordering;

use daybook_query::SqlError;
use daybook_statement::{Kind, SettingStatement, Show, Statement};
use daybook_text::sqlstate;

use crate::context::read_at::ReadAt;

/// Does the work of [`crate::Session::restrict_to_reading`].
pub(crate) fn allow_only_reads(at: &ReadAt, statements: &[Statement]) -> Result<(), SqlError> {
    at.only_reads.store(true, Ordering::Relaxed);
    match statements {
        [] => Ok(()),
        [only] => match &*only.kind {
            Kind::Show(Show::Dump { with_secrets: true }) => Err(refused("a dump with secrets")),
            kind if only_reads(kind) => Ok(()),
            _ => Err(refused(&format!("this {} statement", only.verb()))),
        },
        _ => Err(refused("several statements")),
    }
}

impl ReadAt {
    /// Checks that `function` may have an effect. Fails after [`crate::Session::restrict_to_reading`]. A function calls this
    /// before it changes anything outside its session.
    pub fn permit_effect(&self, function: &str) -> Result<(), SqlError> {
        if self.only_reads.load(Ordering::Relaxed) { Err(refused(&format!("{function}()"))) } else { Ok(()) }
    }
}

fn only_reads(kind: &Kind) -> bool {
    match kind {
        // `Shaped` is a query that was recognized by its text without the constants, and has a shared plan.
        Kind::Query(_) | Kind::Shaped(_) | Kind::ExplainView(_) | Kind::Show(_) => true,
        Kind::Setting(setting) => matches!(setting, SettingStatement::Show(_) | SettingStatement::ShowAll),
        Kind::Explain { analyze, statement, .. } => !analyze || only_reads(statement),
        _ => false,
    }
}

fn refused(what: &str) -> SqlError {
    SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, format!("cannot execute {what} in a read-only request"))
        .with_hint("send one SELECT, SHOW, DESCRIBE or EXPLAIN that changes nothing")
}
