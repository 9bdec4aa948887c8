//! Receives the entries of the index store or of the views, without those that the receiver already has.
//!
//! The sender does not know the previous backup. So it first describes its next page by the last key and a digest. The
//! receiver reads its own earlier entries up to that key. If their digest is the same, it uses them. Otherwise it sends a
//! hash of each, and gets a [patch](daybook_kv::pages). A receiver without earlier entries sends no hashes.
//!
//! This is part of copying a checkpoint, for a backup or for another member. The *index store* is the key-value store
//! with all state other than records, and views have stores of their own. A *page* is a list of consecutive entries of
//! such a store. `ask` sends a request to the sender, and `unseal` checks the version and the checksum of the answer.

use daybook_kv::pages::{Entry, EntryName, HashKey, PAGE_BYTES, apply_patch, digest, take_entries};
use daybook_types::codec::DecodeError;
use uuid::Uuid;

use crate::snapshot::error::SnapshotError;
use crate::snapshot::message::{Request, unseal};
use crate::snapshot::pull::Receiver;

/// If many entries were deleted, the earlier ones up to a key are more than a page. This limits the hashes to 1 MiB.
const EARLIER_BYTES_MAX: usize = 2 * PAGE_BYTES;

impl Receiver<'_> {
    /// Passes the entries of each page to `store`. `earlier` has those of the previous copy, or any others.
    pub fn pages(
        &mut self,
        of_views: bool,
        earlier: impl Iterator<Item = Entry>,
        mut store: impl FnMut(Vec<Entry>) -> Result<(), SnapshotError>,
    ) -> Result<(), SnapshotError> {
        let key = HashKey(Uuid::new_v4().as_u128());
        let earlier = &mut earlier.map(Ok::<_, SnapshotError>).peekable();

        while let Some((last, expected)) = self.next_page(of_views)? {
            let mut entries = take_entries(earlier, Some(&last), EARLIER_BYTES_MAX)?;
            // Skip the earlier entries up to `last` that exceed the limit, so that they do not count for the next page.
            while !take_entries(earlier, Some(&last), PAGE_BYTES)?.is_empty() {}

            if digest(&entries) != expected {
                let patch = unseal(self.ask(&Request::Patch { key, hashes: key.hashes(&entries) })?)?.rest();
                self.transferred.bytes_received += patch.len() as u64;
                entries = apply_patch(&patch, entries)?;
                if digest(&entries) != expected {
                    return Err(DecodeError::Malformed.into());
                }
            }
            store(entries)?;
        }
        Ok(())
    }

    fn next_page(&mut self, of_views: bool) -> Result<Option<(EntryName, u128)>, SnapshotError> {
        let number = self.next_page;
        self.next_page += 1;
        Ok(unseal(self.ask(&Request::NextPage { of_views, number })?)?.get()?)
    }
}
