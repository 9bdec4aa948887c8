//! Refuses produced records that do not use a registered schema, if their topic is configured to validate that.
//!
//! A serializer with a schema registry begins each key or value with the id of its schema. That id must belong to the
//! topic's *subject*, which is its list of schemas in the registry. Only these first bytes, the *head*, are read. The
//! rest of the value is not validated.

use daybook_catalog::{SchemaSettings, Topic};
use daybook_format::split_prefix;
use daybook_handle::ShardHandle;
use daybook_record::Head;

use super::check::Refusal;
use crate::error_code::ErrorCode;

/// The accepted heads that a batch remembers. Nearly all batches have one.
const ACCEPTED_MAX: usize = 16;

/// Checks the records of one batch.
pub(super) struct SchemaIds<'a> {
    shard: &'a ShardHandle,
    topic: &'a Topic,
    /// For keys and for values.
    parts: [(&'a SchemaSettings, Vec<Head>); 2],
    /// For the first invalid record.
    pub refusal: Option<Refusal>,
}

impl<'a> SchemaIds<'a> {
    pub fn new(shard: &'a ShardHandle, topic: &'a Topic) -> Self {
        let parts = [&topic.settings.key_schema, &topic.settings.value_schema].map(|settings| (settings, Vec::new()));
        Self { shard, topic, parts, refusal: None }
    }

    /// Checks the schema ids of one record's key and value, and remembers the first refusal. A null key or value is
    /// valid.
    #[inline]
    pub fn check(&mut self, record: i32, heads: [Option<Head>; 2]) {
        for (part, head) in heads.into_iter().enumerate() {
            let (settings, accepted) = &self.parts[part];
            if let Some(head) = head
                && settings.validates
                && !accepted.contains(&head)
                && self.refusal.is_none()
            {
                self.look_up(record, part, head);
            }
        }
    }

    #[cold]
    fn look_up(&mut self, record: i32, part: usize, head: Head) {
        let (settings, accepted) = &mut self.parts[part];
        let topic = self.topic.name.as_str();
        let is_of_subject =
            |id| self.shard.inspect_schemas(|all| all.subjects_of(id).any(|subject| settings.matches(topic, subject)));

        let found = match head.as_ref().and_then(|head| split_prefix(head)) {
            Some((id, _)) if is_of_subject(id) => {
                accepted.truncate(ACCEPTED_MAX - 1);
                return accepted.push(head);
            }
            Some((id, _)) => format!("has the schema id {id}"),
            None => "has no schema id".to_owned(),
        };

        let part = settings.part;
        let subject = settings.subject_of(topic);
        let message = format!(
            "a {part} {found}, but topic {topic} accepts only schemas of the subject {subject}; register the schema there, \
             and write with a serializer"
        );
        self.refusal = Some(Refusal { records: vec![record], ..Refusal::new(ErrorCode::InvalidRecord, message) });
    }
}
