//! The plain values that all other folders use: errors, statuses, options, positions and columns.

pub(crate) mod columns;
pub(crate) mod continuity;
pub(crate) mod definition;
pub(crate) mod error;
pub(crate) mod invalid_and_late_records;
pub(crate) mod options;
pub(crate) mod owner_check;
pub(crate) mod phase;
pub(crate) mod position;
pub(crate) mod read_columns;
pub(crate) mod removed_input;
pub(crate) mod retain_option;
pub(crate) mod run_error;
pub(crate) mod status;
pub(crate) mod unavailable_input;
