//! The last row of a key and its offset.

use daybook_kv::{Table, TablesBatch};

use super::{Entry, StateError, key_layout};
use crate::varint;

/// The offset of a key with no changes yet, lower than any real offset.
const NEVER: i64 = i64::MIN;

pub(crate) struct LastRow {
    /// The offset of the last change. It is kept after a delete, because an earlier put may become visible later.
    pub offset: i64,
    pub row: Option<Box<[u8]>>,
}

impl Default for LastRow {
    fn default() -> Self {
        Self { offset: NEVER, row: None }
    }
}

impl Entry for LastRow {
    fn load(table: &Table, key: &[u8]) -> Result<Self, StateError> {
        let place = key_layout::of_key(key);
        let Some(value) = table.get(&place)? else { return Ok(Self::default()) };
        let (_, _, mut value) = key_layout::split(&place, &value).ok_or(StateError::Malformed)?;
        let offset = varint::take_i64(&mut value).ok_or(StateError::Malformed)?;
        let (tag, row) = value.split_first().ok_or(StateError::Malformed)?;
        Ok(Self { offset, row: (*tag == 1).then(|| row.into()) })
    }

    fn save(&mut self, table: &Table, key: &[u8], batch: &mut TablesBatch) -> Result<(), StateError> {
        let mut value = key_layout::begin_value(key);
        varint::put_signed(&mut value, self.offset.into());
        value.push(u8::from(self.row.is_some()));
        value.extend_from_slice(self.row.as_deref().unwrap_or_default());
        batch.put(table, &key_layout::of_key(key), value)?;
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.offset == NEVER
    }

    fn rows(&self) -> usize {
        usize::from(self.row.is_some())
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.row.as_ref().map_or(0, |row| row.len())
    }
}
