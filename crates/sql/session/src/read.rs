//! The stage that reads: it chooses one position in the log for a plan, and runs the plan there.

pub(crate) mod choose_read_lsn;
pub(crate) mod index_join;
pub(crate) mod interruptible_plan;
pub(crate) mod needed_rows;
pub(crate) mod omitted_records;
pub(crate) mod scan_order;
pub(crate) mod skip_errors;
pub(crate) mod view_progress;
