//! Exports the stored state of tables and views as a *dump*, and creates their directories from one.
//!
//! A state can be the only copy of records that retention has removed. So backups include it, and a member that cannot
//! compute it copies it from another one. A dump has all entries of a recent checkpoint, divided into pages
//! (`docs/formats/pages.md`). It is read from a snapshot, so the relation continues meanwhile.
//!
//! A *checkpoint* is the last consistent state that a relation has written to its key-value store (`Tables`). Each
//! entry of a dump has a *section*, which begins with the name of the relation's directory. `StoredRelation`
//! (`relation.rs`) is what the job of one table or view shares with its readers. Its `State` has the open store. In its
//! status, `stored_offsets` has the first offset of each partition that the checkpoint lacks. A directory with the
//! extension `REPLACED` exists while one store is being exchanged for another.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use daybook_kv::pages::{Entry, PAGE_BYTES, encode_page, take_entries};
use daybook_kv::{Tables, TablesError, TablesOptions};
use daybook_types::PartitionId;
use daybook_types::codec::DecodeError;

use crate::read::handle::ViewHandle;
use crate::relation::StoredRelation;
use crate::store::checkpoint::{META, POSITION};
use crate::store::state_dir::{REPLACED, has_checkpoint, mark_checkpointed, state_name};

/// Follows the name of a relation's directory in the section of an entry. It sorts before every character of a name.
const NAME_END: u8 = 0;
/// How long a dump waits for a view to catch up, and then for its checkpoint. After that it takes the previous one.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Pages that are complete by themselves, or the cause of a failure. Reading them blocks.
pub type DumpPages = Box<dyn Iterator<Item = Result<Bytes, String>> + Send>;

/// Takes a checkpoint of the relation whose state is in `dir`, if that is possible soon, and returns the pages of its
/// last checkpoint.
pub(crate) async fn dump(view: ViewHandle, dir: PathBuf) -> Result<DumpPages, String> {
    // A table without a topic never becomes readable.
    if view.shared.is_table && !has_topic(&view) && !has_checkpoint(&dir) {
        return Ok(Box::new(std::iter::empty()));
    }

    if view.wait(view.shared.shard.applied(), WAIT_MAX).await.is_ok() {
        let _ = tokio::time::timeout(WAIT_MAX, view.checkpoint_and_wait()).await;
    } else if lacks_state_of_others(&view.shared, &state_name(&dir)) {
        return Err(format!(
            "this member does not have {} \"{}\" yet, and the log no longer has all its input; try again later, or \
             use another member",
            view.shared.kind(),
            view.name()
        ));
    }
    let export = move || -> Result<DumpPages, TablesError> {
        // A snapshot stays readable if a migration closes the store, and does not keep the next run from opening it.
        let running = view.shared.states.read().as_deref().map(|published| published.tables.snapshot());
        // A stalled view is included, or its copy would be rebuilt from incomplete input without an error.
        let snapshot = match running {
            Some(snapshot) => snapshot,
            None if dir.with_extension(REPLACED).exists() => return Err(TablesError::Closed { dir }),
            None if !dir.exists() => return Ok(Box::new(std::iter::empty())),
            None => Tables::open(&dir, TablesOptions::default())?.snapshot(),
        };
        let prefix = [state_name(&dir).as_bytes(), &[NAME_END]].concat();
        let mut entries = snapshot.export(&prefix)?.peekable();
        Ok(Box::new(std::iter::from_fn(move || match take_entries(&mut entries, None, PAGE_BYTES) {
            Ok(entries) => (!entries.is_empty()).then(|| Ok(encode_page(&entries))),
            Err(error) => Some(Err(error.to_string())),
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
    entries: impl Iterator<Item = Result<Entry, String>>,
    dir: &Path,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    std::fs::create_dir_all(dir)?;
    let mut entries = entries.peekable();
    while let Some(first) = entries.peek().cloned().transpose()? {
        let name = directory_name(&first.section).ok_or(DecodeError::Malformed)?;
        let prefix = &first.section[..=name.len()];
        let state = dir.join(name);
        if state.exists() {
            return Err(DecodeError::Malformed.into());
        }

        let is_own = |entry: &Result<Entry, String>| entry.as_ref().is_ok_and(|own| own.section.starts_with(prefix));
        Tables::import(&state, prefix.len(), std::iter::from_fn(|| entries.next_if(is_own)?.ok()))?;
        if let Some(Err(cause)) = entries.peek() {
            return Err(cause.clone().into());
        }

        // An erasure and a repair look for the marker, also before the relation has been opened.
        if Tables::open(&state, TablesOptions::default())?.table(META)?.get(POSITION)?.is_some() {
            mark_checkpointed(&state);
        }
    }
    Ok([dir, &dir.join("..")].into_iter().try_for_each(|dir| std::fs::File::open(dir)?.sync_all())?)
}

/// `None` unless the section begins with a name that is safe in a path.
fn directory_name(section: &[u8]) -> Option<&str> {
    let end = section.iter().position(|byte| *byte == NAME_END)?;
    let name = std::str::from_utf8(&section[..end]).ok()?;
    let is_safe = name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
    (is_safe && !name.is_empty()).then_some(name)
}

/// Whether the log has lost records after its checkpoint, and another member has a readable state with the name `state`.
fn lacks_state_of_others(relation: &StoredRelation, state: &str) -> bool {
    let this_node = relation.shard.node();
    let reports = relation.shard.member_reports();
    let others = reports.iter().filter(|(node, report)| **node != this_node && report.in_sync);
    if !others.filter_map(|(_, report)| report.views.get(state)).any(|view| view.is_live) {
        return false;
    }

    let about = relation.status.details();
    let topics = about.topics.clone();
    let stored = about.stored_offsets.clone();
    let has_lost_input = about.report.has_lost_input;
    drop(about);

    let catalog = relation.shard.catalog();
    let is_trimmed = |id: PartitionId| {
        let first_needed = stored.get(&id).copied().unwrap_or_default();
        relation.shard.partition(id).is_some_and(|ends| ends.start_offset > first_needed)
    };
    let topics = topics.iter().filter_map(|id| catalog.topic_by_id(*id));
    has_lost_input || topics.flat_map(|topic| topic.partition_ids()).any(is_trimmed)
}
