//! The *steps* in which a database source passes its output to the log.
//!
//! A *capture* reads the changes and the existing rows of one database. Each of its steps has some records, the events
//! of an outbox table, and the *progress* from which the capture can continue after them. The writer stores all of that
//! atomically, so a crash neither loses nor repeats a change. It then confirms the step to the capture, which lets the
//! database discard that part of its log.
//!
//! An *outbox* is a table whose rows become the events of streams. A *copy* reads the existing rows of a table. A
//! *comparison* copies a table a second time beside its topic, and then corrects the rows in which the topic differs.

use std::sync::Arc;

use bytes::Bytes;
use daybook_format::NamedShape;
use daybook_record::event::StreamName;
use daybook_record::{RecordHeader, new_link};
use daybook_types::{TableVersion, UpstreamColumns};
use tokio::sync::watch;

use crate::ComparedTable;

/// Records and events that must be stored atomically with their progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureStep {
    pub records: Vec<Record>,
    pub events: Vec<OutboxEvent>,
    /// Whether the events may have been stored long ago, as those of a copy.
    pub may_repeat: bool,
    /// Whether this is part of a transaction too large for one step. Its records must stay invisible until a step
    /// follows that is not open.
    pub is_open: bool,
    /// The progress of the capture once this step is stored. An open step does not advance it. If it begins with a line
    /// break, it is an addition to that of the previous step, so every step that is not open must be stored.
    pub progress: Bytes,
    /// The position in that progress, as the database writes it.
    pub position: String,
    pub mark: Mark,
    /// The topics once this step is stored. `None` if they are unchanged.
    pub topics: Option<CapturedTopics>,
    /// The topics of the tables with keys that a new source is about to copy. They are created together.
    pub first_topics: Vec<String>,
    /// The topics of the tables for which a check of the catalog has found other columns, each with those columns.
    pub described: Vec<(Arc<str>, Arc<UpstreamColumns>)>,
    /// All tables that are being copied a second time.
    pub comparisons: Vec<ComparedTable>,
    /// Whether commits in the database wait for the confirmation of steps, so that it must not be delayed.
    pub is_awaited: bool,
    /// How many calls of [`Changes::refuse`](crate::Changes::refuse) the progress reflects.
    pub refusals_handled: u64,
}

/// The topic of each captured table, and whether it has all rows of that table.
pub type CapturedTopics = Arc<[(String, bool)]>;

/// Identifies a step when it is confirmed to the capture through its [`Keeper`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pub number: u64,
    /// Once the step is stored, so are all transactions before this byte of the upstream log. 0 if unknown.
    pub lsn: u64,
}

/// Confirms to a capture which of its steps are stored.
#[derive(Clone, Debug)]
pub struct Keeper(pub watch::Sender<Mark>);

impl Keeper {
    /// Confirms that this step and all earlier ones are stored durably. The database may then discard their changes.
    pub fn kept(&self, mark: Mark) {
        self.0.send_if_modified(|before| {
            let is_later = mark > *before;
            *before = mark.max(*before);
            is_later
        });
    }
}

/// A change of a row, for a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub topic: Arc<str>,
    pub key: Option<Bytes>,
    /// `None`: a tombstone.
    pub value: Option<Bytes>,
    /// The fields of the value, if it is a change event.
    pub fields: Option<Arc<[NamedShape]>>,
    /// The columns of its rows, if it has any. The writer replaces them by `version`.
    pub columns: Option<Arc<UpstreamColumns>>,
    pub version: TableVersion,
    /// The columns whose unchanged values the event omits, as a JSON array. A capture gives their names, and the writer
    /// replaces these by their ids.
    pub omitted: Option<Bytes>,
    /// The header that connects the deletion and the insertion of a change of the key, if their positions do not.
    pub link: Option<RecordHeader>,
    /// The header that says who has made the change, or that a comparison has found it.
    pub cause: Option<RecordHeader>,
    /// When the change was committed.
    pub time_ms: i64,
    /// The record applies to all keys, so it is written to every partition.
    pub is_for_all: bool,
    /// The record invalidates all earlier records of the topic. It is unnecessary if the topic is empty.
    pub is_beginning: bool,
    /// Whether its table has a key. A truncation of such a table has none itself.
    pub is_keyed: bool,
    pub destination: Destination,
}

/// Where a record is written: to the topic, or to the second copy that a table has during a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    Topic,
    /// A change that the copy lacks, if the table has one.
    Both,
    /// A row of the copy.
    Copy,
    /// The record only marks the beginning of the copy, which replaces an earlier attempt.
    NewCopy,
}

impl Record {
    /// Marks the change events among `records` as one change of a key. An erasure could otherwise not tell them from those of
    /// two statements.
    pub fn link_events(records: &mut [Self]) {
        let link = new_link();
        records.iter_mut().filter(|record| record.value.is_some()).for_each(|record| record.link = Some(link.clone()));
    }
}

impl Destination {
    pub fn reaches_topic(self) -> bool {
        matches!(self, Self::Topic | Self::Both)
    }
}

/// A row of an outbox.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutboxEvent {
    /// Its aggregate's type and id with a dash between.
    pub stream: StreamName,
    pub id: String,
    pub event_type: String,
    pub data: Bytes,
    pub is_json: bool,
    /// A JSON object, or nothing.
    pub metadata: Bytes,
}
