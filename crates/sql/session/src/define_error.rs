//! Converts definition errors to SQL errors.

use daybook_command::{DefinitionRefusal, ProposeError};
use daybook_query::SqlError;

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
        DefinitionRefusal::Changed { .. } => {
            SqlError::new("40001", message).with_hint("the transaction was rolled back; run it again")
        }
        DefinitionRefusal::TooMany { .. } => SqlError::new("54000", message),
    }
}

pub(crate) fn propose(error: &ProposeError) -> SqlError {
    match error {
        ProposeError::Closed => SqlError::new("57P01", error.to_string()),
        ProposeError::DiskFull => SqlError::new("53100", error.to_string()),
        ProposeError::Poisoned { .. } => SqlError::new("25006", error.to_string()),
        ProposeError::NotLeader => SqlError::new("25006", error.to_string()),
        ProposeError::Unknown => SqlError::new("08007", error.to_string()),
    }
}
