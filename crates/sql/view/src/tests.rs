//! Unit tests of the stored parts of a table or view: its rows, its recent changes, and the option `retain`. The tests
//! that run whole views over a log are in `tests/it`.

mod change_history;
mod result;
mod retain;
