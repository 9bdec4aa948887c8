//! Converts the refusals of the log into SQL errors, with the SQLSTATE that PostgreSQL would use and often a hint.
//!
//! A statement such as `CREATE VIEW` or `GRANT` proposes a command. That can fail on its way (no leader, a full disk),
//! or the state machine that applies the log can refuse it (the name exists, a view depends on it). The handlers in
//! `execute/` pass these errors here.
//!
//! A *definition* is an object in the catalog. All kinds share one namespace: the stored name of a function ends with
//! `()`, and that of a schema with a period.

use daybook_auth::{AccessRefusal, ChangeError, Denied};
use daybook_command::{DefinitionKind, DefinitionRefusal, ProposeError};
use daybook_query::SqlError;
use daybook_text::sqlstate;

pub(crate) fn refusal(refusal: &DefinitionRefusal) -> SqlError {
    let message = refusal.to_string();
    match refusal {
        DefinitionRefusal::Exists { kind: DefinitionKind::Function, .. } => {
            SqlError::new(sqlstate::DUPLICATE_FUNCTION, message)
                .with_hint("functions cannot be overloaded; use CREATE OR REPLACE, or choose another name")
        }
        DefinitionRefusal::Unknown { name } if name.ends_with("()") => {
            SqlError::new(sqlstate::UNDEFINED_FUNCTION, message)
        }
        DefinitionRefusal::Exists { kind: DefinitionKind::Schema, name } => SqlError::new(
            sqlstate::DUPLICATE_SCHEMA,
            format!("schema \"{}\" already exists", name.trim_end_matches('.')),
        ),
        DefinitionRefusal::Unknown { name } if name.ends_with('.') => unknown_schema(name.trim_end_matches('.')),
        DefinitionRefusal::Used { name, by } if name.ends_with('.') => {
            let message = format!("schema \"{}\" is not empty", name.trim_end_matches('.'));
            SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint(format!("drop {} first, or use CASCADE", by.join(", ")))
        }
        DefinitionRefusal::Exists { .. } => {
            SqlError::new(sqlstate::DUPLICATE_TABLE, message).with_hint("DROP it first, or choose another name")
        }
        DefinitionRefusal::Unknown { .. } => SqlError::new(sqlstate::UNDEFINED_TABLE, message),
        DefinitionRefusal::OtherKind { kind, name } => SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message)
            .with_hint(format!("DROP {} {name}", kind.to_string().to_uppercase())),
        DefinitionRefusal::Used { name, by } => {
            // The view of a sink is dropped with the sink, which is also listed.
            let by = by
                .iter()
                .filter(|user| daybook_connector_statements::sink::sink_of_view(user).is_none())
                .cloned()
                .collect();
            let shown = DefinitionRefusal::Used { name: name.clone(), by };
            SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, shown.to_string())
        }
        DefinitionRefusal::Circular { .. } => SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message),
        DefinitionRefusal::Changed { .. } => SqlError::new(sqlstate::SERIALIZATION_FAILURE, message)
            .with_hint("the transaction was rolled back; run it again"),
        DefinitionRefusal::TooMany { .. } | DefinitionRefusal::TooLarge { .. } => {
            SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
        }
        DefinitionRefusal::UnknownRole { .. } => SqlError::new(sqlstate::UNDEFINED_OBJECT, message),
        DefinitionRefusal::Invalid { .. } => SqlError::new(sqlstate::INVALID_OBJECT_DEFINITION, message),
    }
}

pub(crate) fn propose(error: &ProposeError) -> SqlError {
    match error {
        ProposeError::Closed | ProposeError::LocksLost => SqlError::new(sqlstate::ADMIN_SHUTDOWN, error.to_string()),
        ProposeError::DiskFull => SqlError::new(sqlstate::DISK_FULL, error.to_string()),
        ProposeError::Backlog { .. } | ProposeError::TooFewReplicas { .. } => {
            SqlError::new(sqlstate::INSUFFICIENT_RESOURCES, error.to_string())
        }
        ProposeError::Poisoned { .. } => SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, error.to_string()),
        ProposeError::NotLeader | ProposeError::ReadOnly => {
            SqlError::new(sqlstate::READ_ONLY_SQL_TRANSACTION, error.to_string())
        }
        ProposeError::Unknown => SqlError::new(sqlstate::TRANSACTION_RESOLUTION_UNKNOWN, error.to_string()),
    }
}

pub(crate) fn change_error(error: &ChangeError) -> SqlError {
    let code = match error {
        ChangeError::Denied(denied) => return permission_denied(denied),
        ChangeError::Propose(error) => return propose(error),
        ChangeError::FirstUser => sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
        ChangeError::Refused(refused) => match refused {
            AccessRefusal::TooMany { .. } => sqlstate::PROGRAM_LIMIT_EXCEEDED,
            AccessRefusal::UnknownUser { .. } | AccessRefusal::UnknownRole { .. } => sqlstate::UNDEFINED_OBJECT,
            AccessRefusal::UserExists { .. } | AccessRefusal::RoleExists { .. } => sqlstate::DUPLICATE_OBJECT,
            AccessRefusal::Owns { .. } => sqlstate::DEPENDENT_OBJECTS_STILL_EXIST,
            AccessRefusal::LastAdministrator { .. } => sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE,
            _ => sqlstate::INVALID_GRANT_OPERATION,
        },
    };
    SqlError::new(code, error.to_string())
}

pub(crate) fn permission_denied(denied: &Denied) -> SqlError {
    SqlError::new(sqlstate::INSUFFICIENT_PRIVILEGE, format!("permission denied: {denied}"))
}

pub(crate) fn unknown_schema(schema: &str) -> SqlError {
    SqlError::new(sqlstate::INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist"))
        .with_hint("SHOW SCHEMAS lists the schemas, and CREATE SCHEMA adds one")
}
