//! The stored state of views as a sequence of pages, for backups and for other members (`docs/formats/views.md`).

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use daybook_kv::{Tables, TablesBatch, TablesError, TablesOptions};
use daybook_types::PartitionId;
use daybook_types::codec::{DecodeError, Reader, Writer};

use crate::checkpoint::{META, POSITION};
use crate::handle::ViewHandle;
use crate::shared::SharedView;
use crate::state_dir::{REPLACED, has_checkpoint, mark_checkpointed, state_name};

const FORMAT_VERSION: u8 = 1;
/// A page exceeds this by at most one entry.
const PAGE_BYTES: usize = 1024 * 1024;
/// How long a dump waits for a view to catch up, and then for its checkpoint. After that it takes the previous one.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Pages that are never empty, or the cause of a failure. Reading them blocks.
pub type DumpPages = Box<dyn Iterator<Item = Result<Bytes, String>> + Send>;

/// Fixes a recent checkpoint of the view whose state is in `dir`.
pub(crate) async fn dump(view: ViewHandle, dir: PathBuf) -> Result<DumpPages, String> {
    // A table without a topic never becomes readable.
    if view.shared.is_table && !has_topic(&view) && !has_checkpoint(&dir) {
        return Ok(Box::new(std::iter::empty()));
    }

    if view.wait(view.shared.shard.applied(), WAIT_MAX).await.is_ok() {
        let _ = tokio::time::timeout(WAIT_MAX, view.checkpoint_and_wait()).await;
    } else if view.shared.lacks_state_of_others(&state_name(&dir)) {
        return Err(format!(
            "this member does not have {} \"{}\" yet, and the log no longer has all its input; try again later, or \
             use another member",
            view.shared.kind(),
            view.name()
        ));
    }
    let export = move || -> Result<DumpPages, TablesError> {
        // A snapshot stays readable if a migration closes the store, and does not keep the next run from opening it.
        let running = view.shared.kept.read().as_ref().map(|kept| kept.tables.snapshot());
        // A stalled view is included, or its copy would be rebuilt from incomplete input without an error.
        let snapshot = match running {
            Some(snapshot) => snapshot,
            None if dir.with_extension(REPLACED).exists() => return Err(TablesError::Closed { dir }),
            None if !dir.exists() => return Ok(Box::new(std::iter::empty())),
            None => Tables::open(&dir, TablesOptions::default())?.snapshot(),
        };
        let mut entries = snapshot.export();
        let name = state_name(&dir);
        Ok(Box::new(std::iter::from_fn(move || {
            page(&name, &mut entries).map_err(|error| error.to_string()).transpose()
        })))
    };
    tokio::task::spawn_blocking(export).await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}

fn has_topic(table: &ViewHandle) -> bool {
    let definitions = table.definitions();
    let catalog = table.shared.shard.catalog();
    let id = table.shared.links().id;
    let item = definitions.all().find(|item| Some(item.id) == id);
    item.is_some_and(|item| item.table().is_ok_and(|table| catalog.topic(&table.topic).is_some()))
}

/// Creates the directory of each dumped view in `dir`, where it must not exist yet. Blocks until they are durable.
pub fn import_dump(
    pages: impl Iterator<Item = Result<Bytes, String>>,
    dir: &Path,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    std::fs::create_dir_all(dir)?;
    let mut open: Option<(String, Tables)> = None;
    let mut imported = BTreeSet::new();
    for page in pages {
        let mut from = Reader::new(page?);
        from.format_version(FORMAT_VERSION)?;
        let name = from.text()?;
        if name.is_empty() || !name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-')) {
            return Err(DecodeError::Malformed.into());
        }
        let tables = match open.take().filter(|(open, _)| *open == name) {
            Some((_, tables)) => tables,
            None => Tables::open(&dir.join(&name), TablesOptions::default())?,
        };
        let mut batch = TablesBatch::default();
        while !from.is_at_end() {
            batch.put_exported(&from.slice()?, &from.slice()?)?;
        }
        tables.commit(batch, true)?;
        imported.insert(dir.join(&name));
        open = Some((name, tables));
    }
    drop(open);

    // An erasure and a repair look for the marker, also before the relation has been opened.
    for state in imported {
        if Tables::open(&state, TablesOptions::default())?.table(META)?.get(POSITION)?.is_some() {
            mark_checkpointed(&state);
        }
    }
    Ok([dir, &dir.join("..")].into_iter().try_for_each(|dir| std::fs::File::open(dir)?.sync_all())?)
}

fn page(
    name: &str,
    entries: &mut impl Iterator<Item = Result<(Bytes, Bytes), TablesError>>,
) -> Result<Option<Bytes>, TablesError> {
    let mut out = Writer::default();
    let mut bytes = 0;
    out.u8(FORMAT_VERSION);
    out.text(name);
    while bytes < PAGE_BYTES
        && let Some((key, value)) = entries.next().transpose()?
    {
        bytes += 2 * size_of::<u32>() + key.len() + value.len();
        out.bytes(&key);
        out.bytes(&value);
    }
    Ok((bytes > 0).then(|| out.into_bytes()))
}

impl SharedView {
    /// Whether the log has lost records after its checkpoint, and another member has a readable state with the name `state`.
    fn lacks_state_of_others(&self, state: &str) -> bool {
        let this_node = self.shard.node();
        let reports = self.shard.member_reports();
        let others = reports.iter().filter(|(node, report)| **node != this_node && report.in_sync);
        if !others.filter_map(|(_, report)| report.views.get(state)).any(|view| view.is_live) {
            return false;
        }

        let about = self.status.details();
        let topics = about.topics.clone();
        let stored = about.stored_offsets.clone();
        let has_lost_input = about.report.has_lost_input;
        drop(about);

        let catalog = self.shard.catalog();
        let is_trimmed = |id: PartitionId| {
            let first_needed = stored.get(&id).copied().unwrap_or_default();
            self.shard.partition(id).is_some_and(|ends| ends.start_offset > first_needed)
        };
        let topics = topics.iter().filter_map(|id| catalog.topic_by_id(*id));
        has_lost_input || topics.flat_map(|topic| topic.partition_ids()).any(is_trimmed)
    }
}
