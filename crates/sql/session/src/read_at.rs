//! The one position in the log at which all scans of a statement read.

use daybook_shards::Cut;
use daybook_types::Lsn;
use parking_lot::Mutex;

/// Set before a statement's scans are planned; a session runs one statement at a time.
#[derive(Debug, Default)]
pub(crate) struct ReadAt {
    cut: Mutex<Option<Cut>>,
}

impl ReadAt {
    pub fn set(&self, cut: Cut) {
        *self.cut.lock() = Some(cut);
    }

    /// The cut at which the statement reads tables.
    pub fn cut(&self) -> Cut {
        self.cut.lock().clone().unwrap_or_else(Cut::empty)
    }

    pub fn lsn(&self) -> Lsn {
        self.cut.lock().as_ref().map_or(Lsn(0), |cut| cut.lsn)
    }
}
