//! The recorded transactions and the final contents. Times are ticks of one counter, so they are totally ordered.
//!
//! A `partition` is an index into the list of the partitions of all topics of the run.

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// In the order in which they were made.
    pub instances: Vec<Instance>,
    /// In the order in which they were begun.
    pub transactions: Vec<Transaction>,
    pub followers: Vec<Follower>,
    pub looks: Vec<Observation>,
    pub found: Found,
}

/// A producer instance. Several instances can share a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub transactional_id: u32,
    pub init_begin: u64,
    /// When initialization was answered, if ever. Earlier owners of the id are fenced from then on.
    pub init_end: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The index of the producer instance.
    pub instance: usize,
    pub plan: Plan,
    pub records: Vec<Sent>,
    pub consumed: Option<Consumed>,
    pub ending: Ending,
}

/// The producer's intended action. The actual outcome may differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Plan {
    Commit,
    Abort,
    /// Commit after the transaction has timed out.
    TimeOut,
    /// To commit when another instance has the transactional id.
    Fence,
    /// Exit without ending the transaction.
    Leave,
    /// To commit while the server is killed, and not to ask again.
    Interrupt,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    pub partition: usize,
    /// The record's offset, if acknowledged.
    pub offset: Option<i64>,
}

/// The records that a transaction consumed from one partition. It commits the offset after the last one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumed {
    pub partition: usize,
    pub offsets: Vec<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// Neither commit nor abort was requested.
    Left,
    Aborted {
        answered: u64,
    },
    Committed {
        asked: u64,
        answered: u64,
    },
    /// A commit that was refused.
    Refused {
        asked: u64,
        answered: u64,
    },
    /// A commit without an answer.
    Unknown {
        asked: u64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    Committed,
    Uncommitted,
}

/// A consumer that read all partitions from the beginning during the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follower {
    pub isolation: Isolation,
    pub polled: Vec<Polled>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Polled {
    pub partition: usize,
    pub record: FoundRecord,
    pub tick: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundRecord {
    pub offset: i64,
    pub value: Vec<u8>,
}

/// An observation of offsets that reveals which transactions have ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub begin: u64,
    pub end: u64,
    pub at: Observed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observed {
    /// The last stable offset of a partition.
    Stable { partition: usize, offset: i64 },
    /// The group's offset in an input partition.
    Group { partition: usize, offset: Option<i64> },
}

/// The final contents of each partition, once no transaction is open.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    pub committed: Vec<Vec<FoundRecord>>,
    pub uncommitted: Vec<Vec<FoundRecord>>,
    pub group: Vec<Option<i64>>,
}

/// Names a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId {
    pub transaction: usize,
    /// Among the transaction's records.
    pub number: usize,
}

impl RecordId {
    /// Its value, which no other record has.
    pub fn value(self) -> Vec<u8> {
        let Self { transaction, number } = self;
        let padding = "x".repeat((transaction * 7 + number * 31) % 97);
        format!("{transaction}.{number} {padding}").into_bytes()
    }

    /// Identifies a record by its value, if the value is unchanged.
    pub fn of(value: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?;
        let (transaction, number) = text.split_once(' ')?.0.split_once('.')?;
        let id = Self { transaction: transaction.parse().ok()?, number: number.parse().ok()? };
        (id.value() == value).then_some(id)
    }
}

impl Consumed {
    /// The group's offset after the transaction commits.
    pub fn next(&self) -> Option<i64> {
        self.offsets.last().map(|last| last + 1)
    }
}
