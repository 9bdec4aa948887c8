//! What was done in transactions and what was found. Times are ticks of one counter, so that of two of them one is the earlier.
//!
//! A place is a partition, by its number in the run's list.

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

/// A producer with a transactional id, of which several have the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub transactional_id: u32,
    pub init_begin: u64,
    /// When it had its answer, if it ever did: who had the id before is fenced since.
    pub init_end: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// Its place among the instances.
    pub instance: usize,
    pub plan: Plan,
    pub records: Vec<Sent>,
    pub consumed: Option<Consumed>,
    pub ending: Ending,
}

/// What a producer means to do. Things may turn out otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Plan {
    Commit,
    Abort,
    /// To commit when its time is over.
    TimeOut,
    /// To commit when another instance has the transactional id.
    Fence,
    /// To go without a word.
    Leave,
    /// To commit while the server is killed, and not to ask again.
    Interrupt,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sent {
    pub place: usize,
    /// Where it is, if that was answered.
    pub offset: Option<i64>,
}

/// Records of one place that a transaction was made from; with it the group's offset becomes the one after the last.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Consumed {
    pub place: usize,
    pub offsets: Vec<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// No end was asked for.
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

/// A consumer that read all places from their beginnings while things happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Follower {
    pub isolation: Isolation,
    pub polled: Vec<Polled>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Polled {
    pub place: usize,
    pub record: FoundRecord,
    pub tick: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundRecord {
    pub offset: i64,
    pub value: Vec<u8>,
}

/// A look at what can be seen of transactions' ends without reading.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    pub begin: u64,
    pub end: u64,
    pub at: Observed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Observed {
    /// The last stable offset of a place.
    Stable { place: usize, offset: i64 },
    /// The group's offset at a place that is consumed from.
    Group { place: usize, offset: Option<i64> },
}

/// What is there when all is over and no transaction is open; by place.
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

    /// Whose value it is, if it is exactly as it was sent.
    pub fn of(value: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(value).ok()?;
        let (transaction, number) = text.split_once(' ')?.0.split_once('.')?;
        let id = Self { transaction: transaction.parse().ok()?, number: number.parse().ok()? };
        (id.value() == value).then_some(id)
    }
}

impl Consumed {
    /// What the group's offset becomes.
    pub fn next(&self) -> Option<i64> {
        self.offsets.last().map(|last| last + 1)
    }
}
