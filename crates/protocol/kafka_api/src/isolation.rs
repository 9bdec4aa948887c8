//! Converts the isolation level in a Kafka request. A consumer with `read_committed` sees no records of open or aborted
//! transactions.

use daybook_handle::Isolation;

const READ_COMMITTED: i8 = 1;

/// Every value other than read_committed means read_uncommitted, as in Kafka.
pub(crate) fn of(level: i8) -> Isolation {
    if level == READ_COMMITTED { Isolation::Committed } else { Isolation::Uncommitted }
}
