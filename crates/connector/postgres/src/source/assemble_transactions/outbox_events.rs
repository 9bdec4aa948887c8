//! Turns the inserts into an *outbox* table, and the messages of `pg_logical_emit_message`, into events.
//!
//! An invalid event stops the source. With `outbox_on_error = 'skip'`, it is stored as a plain record instead.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use daybook_connector_statements::source::Outbox;
use daybook_database::{
    Destination, Operation, Record, TableEncoding, Value, outbox_event, outbox_message, valid_event,
};
use uuid::Uuid;

use super::Assembly;
use crate::source::CaptureError;

impl Assembly {
    /// The event is never left to a copy, which would miss a row that is deleted at once. Its id identifies duplicates.
    pub(super) fn outbox_row(
        &mut self,
        table: &TableEncoding,
        row: &[Value<'_>],
        lsn: u64,
    ) -> Result<(), CaptureError> {
        let source = Arc::clone(&self.source);
        let Some(outbox) = &source.outbox else { return Ok(()) };
        let event = match self.invalid_text(table, [row].into_iter()) {
            Some(error) => Err(error),
            None => outbox_event(&self.with_streamed_names(outbox, table), table, row),
        };

        match valid_event(&source, &table.topic, event)? {
            Some(event) => self.part.push_event(event),
            None => {
                let position = self.next_position(table.oid, lsn);
                self.part.push(self.envelope.record(table, Operation::Create, None, Some(row), position));
            }
        }
        Ok(())
    }

    /// Takes a message if it has the prefix that the options name.
    pub(super) fn message(&mut self, prefix: &str, content: &[u8], lsn: u64) -> Result<(), CaptureError> {
        if self.source.outbox_messages.as_deref() != Some(prefix) {
            return Ok(());
        }
        // After a restore, another message can have the same position.
        let position = format!("{}/{lsn}/", self.progress.system);
        let id = || Uuid::new_v5(&Uuid::NAMESPACE_OID, &[position.as_bytes(), content].concat()).to_string();
        let topic = self.source.description_topic();
        let event = valid_event(&self.source, &topic, outbox_message(content, id))?;

        let time_ms = self.open.as_ref().map_or(0, |open| open.committed_us / 1000);
        let output = if self.is_between() { &mut self.whole } else { &mut self.part };
        match event {
            Some(event) => output.push_event(event),
            None => output.push(Record {
                topic: topic.into(),
                key: None,
                value: Some(Bytes::copy_from_slice(content)),
                fields: None,
                columns: None,
                version: Default::default(),
                omitted: None,
                time_ms,
                link: None,
                cause: None,
                is_for_all: false,
                is_beginning: false,
                is_keyed: false,
                destination: Destination::Topic,
            }),
        }
        Ok(())
    }

    /// The options have the present names of the columns. A row from before a rename has the earlier ones.
    fn with_streamed_names<'o>(&self, outbox: &'o Outbox, streamed: &TableEncoding) -> Cow<'o, Outbox> {
        let Some(present) = self.tables.get(&streamed.oid) else { return Cow::Borrowed(outbox) };
        let mut named = Cow::Borrowed(outbox);
        for column in &streamed.columns {
            let Some(now) = present.column(column.number).filter(|now| now.name != column.name) else { continue };
            let is_streamed = streamed.columns.iter().any(|other| other.name == now.name);
            let Outbox { id, aggregate_type, aggregate_id, event_type, payload, headers, .. } = named.to_mut();
            for name in [id, aggregate_type, aggregate_id, event_type, payload, headers] {
                if *name == now.name && !is_streamed {
                    name.clone_from(&column.name);
                }
            }
        }
        named
    }
}
