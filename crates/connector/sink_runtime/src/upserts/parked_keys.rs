//! Gives the parked rows of a sink with `load = 'false'` their present keys, after the key has got other columns or types.
//!
//! Invariant: the progress describes the key with which the parked rows in the log are encoded. Both change in one entry.

use daybook_view::RowKey;

use super::{Upserts, when_readable};
use crate::fault::Fault;
use crate::parking::RowId;

const UNKNOWN_KEYS: &str = "the key of the sink has changed, and some parked rows have no key of the new kind, so they \
    cannot be sent. Send all current rows with ALTER SINK … RELOAD, or accept the difference by removing this entry of \
    daybook.parked_rows with ALTER SINK … SKIP";

impl Upserts {
    /// Call it before the connection saves its progress.
    pub(super) async fn convert_parked_keys(&mut self) -> Result<(), Fault> {
        if !self.writer.connection.skips_load {
            return Ok(());
        }
        for table in 0..self.tables.len() {
            let id = self.id(table).to_owned();
            let view = &self.tables[table].view;
            let present = view.describe_key()?;
            let earlier = self.writer.progress.parked_keys.get(&id).filter(|earlier| **earlier != present);

            if let Some(earlier) = earlier {
                let keys: Vec<RowKey> = self.writer.parking.keys_of(&id);
                let applied = self.shard.applied();
                let converted = when_readable(&view.view, || view.present_keys(earlier, &keys, applied)).await?;
                let has_unknown_keys = converted.iter().any(Vec::is_empty);
                let last_id = &mut self.writer.progress.last_parked_id;
                self.writer.parking.replace_keys(&id, keys.into_iter().zip(converted), last_id)?;
                if has_unknown_keys {
                    self.writer.park_loss(RowId::LostChanges, UNKNOWN_KEYS.to_owned())?;
                }
            }
            self.writer.described_keys.insert(id, present);
        }
        Ok(())
    }
}
