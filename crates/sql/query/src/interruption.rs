//! Turns the interruption of a statement into its SQL error. A cancel request, a timeout or a memory limit only sets a
//! flag in the statement's account (`daybook_account`). Code that computes for long must call [`check_interruption`]
//! regularly, and stops by returning that error.

use daybook_account::Interruption;
use daybook_text::sqlstate;

use crate::SqlError;

/// Fails if the work of this thread was interrupted. For loops that do not return to the runtime.
pub fn check_interruption() -> Result<(), SqlError> {
    daybook_account::current_interruption().map_or(Ok(()), |reason| Err(interrupted(reason)))
}

/// The error that a client receives.
pub fn interrupted(reason: Interruption) -> SqlError {
    let out_of_memory = |detail: &str| {
        SqlError::new(sqlstate::OUT_OF_MEMORY, "the query exceeds its memory limit")
            .with_detail(detail)
            .with_hint("read fewer or smaller rows, or ask an administrator to raise the limit")
    };
    match reason {
        Interruption::Cancelled | Interruption::Ended => {
            SqlError::new(sqlstate::QUERY_CANCELED, "canceling statement due to user request")
        }
        Interruption::Terminated => {
            SqlError::new(sqlstate::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
        }
        Interruption::InputErased => {
            let message = "the refresh was cancelled, because an erasure has changed its input";
            SqlError::new(sqlstate::SERIALIZATION_FAILURE, message).with_hint("run it again")
        }
        Interruption::Timeout => SqlError::statement_timeout(),
        Interruption::StatementMemory => out_of_memory("it needs more memory than sql.memory_bytes_max allows"),
        Interruption::UserMemory => {
            out_of_memory("the work of this user needs more memory than daybook.memory_bytes_max of its role allows")
        }
        Interruption::UserProcessorTime => {
            SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, "this user has used up its processor time")
                .with_hint("wait, or ask an administrator to raise daybook.processor_time_per_minute for the role")
        }
        Interruption::ProcessMemory => out_of_memory("all queries and views are close to sql.process_memory_bytes_max"),
    }
}
