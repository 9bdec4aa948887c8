//! What is wrong with a definition, as SQL says it.

use daybook_command::{DefinitionRefusal, ProposeError};
use daybook_query::SqlError;
use daybook_relation::DefinitionError;
use daybook_source::SourceError;

pub(crate) fn table_error(error: &DefinitionError) -> SqlError {
    let mut own = SqlError::new("42601", error.message.clone());
    own.hint = error.hint.clone();
    own.position = error.position.map(|position| position + 1);
    own
}

pub(crate) fn source_error(error: &SourceError) -> SqlError {
    // What has no place in the text was found out elsewhere.
    let mut own = SqlError::new(if error.at.is_some() { "42601" } else { "22023" }, error.what.clone());
    own.hint = error.hint.clone();
    own.position = error.at.map(|at| at + 1);
    own
}

pub(crate) fn refusal(refusal: &DefinitionRefusal) -> SqlError {
    let message = refusal.to_string();
    match refusal {
        DefinitionRefusal::Exists { .. } => {
            SqlError::new("42P07", message).with_hint("DROP it first, or choose another name")
        }
        DefinitionRefusal::Unknown { .. } => SqlError::new("42P01", message),
        DefinitionRefusal::OtherKind { kind, name } => {
            SqlError::new("42809", message).with_hint(format!("DROP {} {name}", kind.to_string().to_uppercase()))
        }
        DefinitionRefusal::Used { .. } => SqlError::new("2BP01", message),
        DefinitionRefusal::Circular { .. } => SqlError::new("42P17", message),
        DefinitionRefusal::TooMany { .. } => SqlError::new("54000", message),
    }
}

pub(crate) fn propose(error: &ProposeError) -> SqlError {
    match error {
        ProposeError::Closed => SqlError::new("57P01", error.to_string()),
        ProposeError::Poisoned { .. } => SqlError::new("25006", error.to_string()),
        ProposeError::NotLeader => SqlError::new("25006", error.to_string()),
        ProposeError::Unknown => SqlError::new("08007", error.to_string()),
    }
}
