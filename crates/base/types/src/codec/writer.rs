//! Encodes the commands of the log and the values of checkpoints, field by field. `reader.rs` decodes them.
//!
//! Integers are big-endian, and texts and lists begin with their length. The result can be a list of parts for one
//! vectored write, so that a record batch is not copied into the entry that contains it.

use bytes::{BufMut, Bytes, BytesMut};

use crate::codec::Codec;

/// Collects encoded values. Large byte strings stay separate parts, so a record batch goes from the socket's buffer to
/// the WAL without a copy.
#[derive(Debug, Default)]
pub struct Writer {
    /// Everything except the shared parts.
    open: BytesMut,
    /// Byte strings that are not copied, each with the offset in `open` before which it belongs.
    shared: Vec<(usize, Bytes)>,
    shared_bytes: usize,
}

impl Writer {
    /// A value in the encoding of its type.
    pub fn put<T: Codec>(&mut self, value: &T) {
        value.write(self);
    }

    /// A count, then the items.
    pub fn list<'a, T: Codec + 'a>(&mut self, items: impl ExactSizeIterator<Item = &'a T>) {
        self.count(items.len());
        items.for_each(|item| self.put(item));
    }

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

    /// Bytes without a length, kept as a separate part and not copied.
    pub fn rest(&mut self, bytes: Bytes) {
        self.shared_bytes += bytes.len();
        self.shared.push((self.open.len(), bytes));
    }

    /// The length of `body` in bytes, then `body`. Panics at 4 GiB or more.
    pub fn sized(&mut self, body: impl FnOnce(&mut Self)) {
        let length_at = self.open.len();
        self.u32(0);
        let before = self.len();
        body(self);
        let length = u32::try_from(self.len() - before).expect("a command is shorter than 4 GiB");
        self.open[length_at..length_at + 4].copy_from_slice(&length.to_be_bytes());
    }

    /// The number of bytes written.
    fn len(&self) -> usize {
        self.shared_bytes + self.open.len()
    }

    /// The output as one buffer.
    pub fn into_bytes(self) -> Bytes {
        if self.shared.is_empty() { self.open.freeze() } else { self.finish().concat().into() }
    }

    /// The output as parts, to be written in order.
    pub fn finish(self) -> Vec<Bytes> {
        let copied = self.open.freeze();
        let mut parts = Vec::with_capacity(2 * self.shared.len() + 1);
        let mut start = 0;
        for (end, shared) in self.shared {
            parts.extend([copied.slice(start..end), shared]);
            start = end;
        }
        if start < copied.len() {
            parts.push(copied.slice(start..));
        }
        parts
    }
}
