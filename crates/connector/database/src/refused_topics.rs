//! Remembers the topics to which a source could not write, so that their tables stop while the others continue.
//!
//! Suppose that the schema registry refuses a new column of `orders`. The writer then omits the records of that topic,
//! and tells the *capture*, which reads the database, to stop the table. The source stores its output in atomic
//! *steps*, each with the *progress* from which it continues after a restart. But the capture is several steps ahead,
//! and the progress of these steps still shows the table as running. After a restart, nothing would show that records
//! are missing. So the writer adds the topic to each progress that it stores, until the capture has handled the
//! refusal.
//!
//! Invariant: the progress of a step that omits a record has either its topic or its stopped table.

use std::collections::BTreeMap;

use bytes::Bytes;
use daybook_connector_api::source::CaptureError;
use serde::Deserialize;

#[derive(Debug, Default)]
pub(crate) struct RefusedTopics {
    /// The number of each topic's refusal, starting at 1.
    unhandled: BTreeMap<String, u64>,
    count: u64,
    unreported: Vec<(String, CaptureError)>,
}

#[derive(Default, Deserialize)]
struct Stored {
    #[serde(default)]
    refused: Vec<String>,
}

impl RefusedTopics {
    /// Reads the result of [`Self::added_to`].
    pub fn of(progress: &[u8]) -> Self {
        let last = serde_json::Deserializer::from_slice(progress).into_iter::<Stored>().map_while(Result::ok).last();
        let mut refused = Self::default();
        for topic in last.unwrap_or_default().refused {
            let error = CaptureError::new(format!("a record for the topic {topic} could not be written"));
            refused.add(&topic, error.remedy("The next attempt shows the cause, if it remains."));
        }
        refused
    }

    pub fn add(&mut self, topic: &str, error: CaptureError) {
        self.count += 1;
        self.unhandled.insert(topic.to_owned(), self.count);
        self.unreported.push((topic.to_owned(), error));
    }

    pub fn is_empty(&self) -> bool {
        self.unhandled.is_empty()
    }

    pub fn contains(&self, topic: &str) -> bool {
        self.unhandled.contains_key(topic)
    }

    /// Changes whenever the set of topics does.
    pub fn version(&self) -> (u64, usize) {
        (self.count, self.unhandled.len())
    }

    /// Returns the topic and the error of each refusal since the last call. The caller passes them to the capture.
    pub fn take_unreported(&mut self) -> Vec<(String, CaptureError)> {
        std::mem::take(&mut self.unreported)
    }

    /// Forgets the first `handled` refusals.
    pub fn forget(&mut self, handled: u64) {
        self.unhandled.retain(|_, number| *number > handled);
    }

    /// Adds a field with the topics to `progress`, which is a JSON object with at least one field.
    pub fn added_to(&self, progress: Bytes) -> Bytes {
        if self.unhandled.is_empty() {
            return progress;
        }
        let fields = progress.strip_suffix(b"}").expect("the progress of a database is a JSON object");
        let topics = serde_json::Value::from_iter(self.unhandled.keys().cloned());
        [fields, format!(",\"refused\":{topics}}}").as_bytes()].concat().into()
    }
}

#[cfg(test)]
mod tests;
