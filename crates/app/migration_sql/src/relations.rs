//! Converts the stores of all tables with stored rows and all materialized views. Their input can be gone, so each store
//! can be the only copy of its rows.
//!
//! A store is not converted if the current planner makes other operators for its query. If all input of that view is
//! available, it gets no store, and is built again when the server starts. If that would lose data, the migration is refused.
//!
//! Files:
//! - `old_store.rs`: reading a store of format 3.
//! - `old_rows.rs`: its rows, and its retained changes. `old_versions.rs`: what it has for the key of a table.
//! - `table.rs`, `view.rs`: what differs between the two kinds.
//! - `invalid_records.rs`: the rows that a table has omitted. `table_copy.rs`: the copy of a table in a view.

mod invalid_records;
mod old_rows;
mod old_store;
mod old_versions;
mod table;
mod table_copy;
mod view;

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use daybook_handle::{DefinitionKind, ShardClient};
use daybook_migration::{Context, MigrationError, Progress, SqlFiles};
use daybook_sql_catalog::{Binding, CatalogItem, SqlCatalog};
use daybook_view::{OfflinePlans, OfflineRelation};

use self::old_store::OldStore;
use crate::Result;

/// Exists once a store has a checkpoint.
const CHECKPOINTED_FILE: &str = "checkpointed";
/// Exists until the result of a new view is first readable.
const FIRST_BUILD_FILE: &str = "first-build";

/// The files and the plan of one relation.
struct Conversion<'a> {
    old: OldStore,
    new_dir: &'a Path,
    /// Does not exist yet.
    scratch: &'a Path,
    relation: &'a OfflineRelation,
    shard: &'a ShardClient,
    progress: &'a mut Progress,
}

/// What has become of a store, unless the disk has failed.
enum Outcome {
    Converted,
    /// The current program cannot continue with it, for this reason.
    Unfit(String),
}

pub(crate) fn convert(
    shard: &ShardClient,
    files: &SqlFiles<'_>,
    progress: &mut Progress,
) -> Result<(), MigrationError> {
    let catalog = Arc::new(SqlCatalog::new(shard.definitions()));
    let mut plans = OfflinePlans::new(Arc::clone(&catalog));
    let mut lost = Vec::new();
    for item in catalog.inputs_first() {
        let binding = match item.kind {
            DefinitionKind::MaterializedView => Binding::of(&item),
            _ if item.is_stored_table() => Binding::of_table(&item),
            _ => continue,
        };
        let relation = plans.plan(&item);
        let [old_dir, new_dir, scratch] =
            [files.old_views, files.new_views, files.scratch].map(|dir| dir.join(binding.state().unwrap_or_default()));
        let failed = || format!("convert {}", old_dir.display());

        // A relation that runs on other members has no directory here.
        if old_dir.join(CHECKPOINTED_FILE).exists() {
            progress.begin_step(&format!("converting the stored rows of {}", item.name));
            let outcome = match &relation {
                Ok(relation) => {
                    let old = OldStore::open(&old_dir).context(failed)?;
                    let conversion =
                        Conversion { old, new_dir: &new_dir, scratch: &scratch, relation, shard, progress };
                    conversion.run(item.is_stored_table()).context(failed)?
                }
                Err(error) => Outcome::Unfit(format!("its query can't be planned: {error}")),
            };

            if let Outcome::Unfit(reason) = outcome {
                let _ = fs::remove_dir_all(&new_dir);
                let has_input = relation.is_ok_and(|relation| relation.can_be_rebuilt(shard));
                let has_input = has_input || old_dir.join(FIRST_BUILD_FILE).exists();
                match loss_by_new_build(&catalog, &item, has_input) {
                    Some(loss) => lost.push(format!("  {}: {reason}, and {loss}", item.name)),
                    None => tracing::info!(relation = item.name, reason, "migration: it will be built again"),
                }
            }
        }
        if old_dir.join(FIRST_BUILD_FILE).exists() {
            fs::create_dir_all(&new_dir)
                .and_then(|()| fs::write(new_dir.join(FIRST_BUILD_FILE), []))
                .context(failed)?;
        }
    }
    if lost.is_empty() { Ok(()) } else { Err(MigrationError::WouldLoseResults { relations: lost }) }
}

/// What a new build of `relation` would lose, and what the operator can do about it.
fn loss_by_new_build(catalog: &SqlCatalog, relation: &CatalogItem, has_input: bool) -> Option<String> {
    if !has_input {
        let loss = "some of its input is gone. Copy it and the views that read it with CREATE TABLE … AS, \
                    SET daybook.allow_data_loss = on, and drop them";
        return Some(loss.to_owned());
    }

    // A new build has no history, so these sinks would not know what they have missed.
    let sinks = catalog.all().filter(|item| item.kind == DefinitionKind::Sink && item.uses.contains(&relation.name));
    let sinks = sinks.filter(|item| item.sink().is_ok_and(|sink| sink.skips_load()));
    let names = Vec::from_iter(sinks.map(|item| item.name.as_str())).join(", ");
    (!names.is_empty()).then(|| {
        format!(
            "its sinks with load = 'false' could not continue. Drop {names}, and create each again after the migration"
        )
    })
}

impl Conversion<'_> {
    fn run(self, is_table: bool) -> Result<Outcome> {
        // Arrow panics if the bytes of a row do not have the expected types.
        let converted =
            catch_unwind(AssertUnwindSafe(|| if is_table { table::convert(self) } else { view::convert(self) }));
        converted.unwrap_or_else(|_| Ok(Outcome::Unfit("its stored rows have other types than its columns".to_owned())))
    }
}
