//! The part of the migration from format 3 (Daybook 0.2) that needs the SQL engine. `daybook-migration` has the procedure,
//! and `docs/design/upgrades.md` the design.
//!
//! The main difference is that columns now have ids. Format 3 refers to them by their names, in definitions, in captured
//! records and in stored rows. A column gets its position as its id. The statements that users have written stay as they
//! are.
//!
//! Files:
//! - `definitions.rs`: converts all definitions. It uses `captured_tables.rs`, `bound_columns.rs` and `table_columns.rs`.
//! - `sources.rs`, `sinks.rs`: their positions.
//! - `relations.rs`: the stores of tables and views.

mod bound_columns;
mod captured_tables;
mod definitions;
mod relations;
mod sinks;
mod sources;
mod table_columns;

use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use daybook_handle::{ShardClient, ShardHandle};
use daybook_kv::{Op, Space};
use daybook_migration::{Context, MigrationError, Progress, SqlFiles, SqlMigration};
use daybook_segment::PartitionStore;
use daybook_state::apply::ShardState;
use daybook_types::ShardId;
use daybook_world::RealDisk;

/// The caller adds what was being converted, and shows the error as a text.
type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

/// Plans queries, so it must run on a thread with the stack of a SQL session.
pub struct SqlEngine;

impl SqlMigration for SqlEngine {
    fn convert_format_3(&self, files: SqlFiles<'_>, progress: &mut Progress) -> Result<(), MigrationError> {
        progress.begin_step("converting the definitions, and the positions of sources and sinks");
        let convert = || -> Result<()> {
            let converted = definitions::convert(files.index)?;
            let mut changes = converted.changes;
            sources::convert(files.index, &converted.catalog, &mut changes)?;
            sinks::convert(files.index, &converted.catalog, &mut changes)?;
            Ok(files.index.commit(changes)?)
        };
        convert().context(|| "convert the definitions")?;

        let shard = read_only_shard(&files).context(|| "read the converted checkpoint")?;
        relations::convert(&shard, &files, progress)
    }
}

/// The converted state, from which decoders read schemas. It has no segments, because no record is read from the log.
fn read_only_shard(files: &SqlFiles<'_>) -> Result<ShardClient> {
    let state = ShardState::restore(files.index)?;
    let segments = PartitionStore::open(Arc::new(RealDisk::open(files.scratch)?), Path::new("shard"))?;
    Ok(ShardHandle::read_only(ShardId(0), state.derived(), Arc::new(segments)).into())
}

fn put(space: Space, key: &[u8], value: Bytes) -> Op {
    Op::Put { space, key: Bytes::copy_from_slice(key), value }
}
