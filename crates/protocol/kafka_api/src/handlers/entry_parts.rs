//! Splits the commands of a large request over several entries, because other writers wait while one entry is applied.
//!
//! The unit of work is one partition that is created or deleted, or one event or tag that is indexed.
//!
//! An *entry* is one item of the replicated log, and can hold several commands. To *apply* it is to execute them, which
//! happens for one entry at a time.

/// The work of one entry, unless a single command needs more.
pub(super) const ENTRY_WORK_MAX: usize = 16_384;

/// Counts the work of a request's commands, in order.
#[derive(Default)]
pub(super) struct EntryParts {
    /// The number of commands in each part except the last. A part must be applied before the next one is proposed.
    pub earlier: Vec<usize>,
    /// The number of commands in the last part.
    pub last: usize,
    work: usize,
}

impl EntryParts {
    pub fn is_last_full(&self) -> bool {
        self.work >= ENTRY_WORK_MAX
    }

    pub fn add(&mut self, work: usize) {
        if self.last > 0 && self.work + work > ENTRY_WORK_MAX {
            self.earlier.push(self.last);
            self.last = 0;
            self.work = 0;
        }
        self.last += 1;
        self.work += work;
    }
}
