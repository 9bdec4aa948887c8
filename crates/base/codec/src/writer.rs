//! Writes fields one after the other.

use bytes::{BufMut, Bytes, BytesMut};
use daybook_types::{PartitionId, TopicId};

/// Large byte strings stay separate parts, so a record batch goes from the socket's buffer to the WAL without a copy.
#[derive(Debug, Default)]
pub struct Writer {
    parts: Vec<Bytes>,
    open: BytesMut,
    closed_bytes: usize,
}

impl Writer {
    pub fn u8(&mut self, value: u8) {
        self.open.put_u8(value);
    }

    pub fn bool(&mut self, value: bool) {
        self.u8(value.into());
    }

    pub fn u16(&mut self, value: u16) {
        self.open.put_u16(value);
    }

    pub fn i16(&mut self, value: i16) {
        self.open.put_i16(value);
    }

    pub fn u32(&mut self, value: u32) {
        self.open.put_u32(value);
    }

    pub fn i32(&mut self, value: i32) {
        self.open.put_i32(value);
    }

    pub fn i64(&mut self, value: i64) {
        self.open.put_i64(value);
    }

    pub fn u64(&mut self, value: u64) {
        self.open.put_u64(value);
    }

    /// A length, as a `u32`. Panics if it does not fit.
    pub fn count(&mut self, count: usize) {
        self.u32(u32::try_from(count).expect("lengths are limited by the size of a request"));
    }

    /// A length, then UTF-8.
    pub fn text(&mut self, text: &str) {
        self.count(text.len());
        self.open.put_slice(text.as_bytes());
    }

    /// A length, then the bytes.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.open.put_slice(bytes);
    }

    /// Bytes without a length.
    pub fn raw(&mut self, bytes: &[u8]) {
        self.open.put_slice(bytes);
    }

    /// A `bool`, then the text if there is one.
    pub fn optional_text(&mut self, text: Option<&str>) {
        self.bool(text.is_some());
        if let Some(text) = text {
            self.text(text);
        }
    }

    /// 16 bytes.
    pub fn topic(&mut self, topic: TopicId) {
        self.open.put_slice(topic.as_bytes());
    }

    /// A topic, then an `i32`.
    pub fn partition(&mut self, partition: PartitionId) {
        self.topic(partition.topic);
        self.i32(partition.index.0);
    }

    /// Bytes without a length, kept as a separate part and not copied.
    pub fn rest(&mut self, bytes: Bytes) {
        let open = self.open.split().freeze();
        self.closed_bytes += open.len() + bytes.len();
        self.parts.push(open);
        self.parts.push(bytes);
    }

    /// A length, then `body`. Panics unless `body` writes exactly `body_bytes` bytes.
    pub fn sized(&mut self, body_bytes: usize, body: impl FnOnce(&mut Self)) {
        self.count(body_bytes);
        let before = self.len();
        body(self);
        assert_eq!(self.len() - before, body_bytes, "the declared length must equal the written length");
    }

    /// The number of bytes written.
    pub fn len(&self) -> usize {
        self.closed_bytes + self.open.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The output as one buffer.
    pub fn into_bytes(self) -> Bytes {
        if self.parts.is_empty() { self.open.freeze() } else { self.finish().concat().into() }
    }

    /// The output as parts, to be written in order.
    pub fn finish(mut self) -> Vec<Bytes> {
        if !self.open.is_empty() {
            self.parts.push(self.open.freeze());
        }
        self.parts
    }
}
