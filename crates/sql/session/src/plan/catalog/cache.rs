//! Keeps the descriptions of relations, and the rows of the catalogs that are made from them, for one session.
//!
//! One `\d` of psql sends ten queries, each of which names several catalogs. Describing all relations for each of these
//! would make the cost of a command grow with the number of tables.
//!
//! A [`Catalogs`] value belongs to one version of the definitions, the users and the running views. A query that finds
//! any of them changed starts a new one, so the rows always follow the present rights. The session replaces its whole
//! cache when its role or another setting changes. States and counters, such as `pg_stat_activity`, are never cached.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use daybook_auth::AccessState;
use daybook_handle::DefinitionKind;
use daybook_sql_catalog::SqlCatalog;
use daybook_view::ViewHandle;
use parking_lot::Mutex;

use super::relations::Relations;
use super::system_table::SystemTable;
use crate::context::engine_context::EngineContext;
use crate::scan::described_rows::DescribedRows;

#[derive(Debug, Default)]
pub(crate) struct CatalogCache(Mutex<Option<Arc<Catalogs>>>);

#[derive(Debug)]
pub(crate) struct Catalogs {
    /// The definitions of the session, which can include temporary and uncommitted ones.
    definitions: Arc<SqlCatalog>,
    committed: Arc<SqlCatalog>,
    users: Arc<AccessState>,
    /// The columns and the key of a materialized view are those of the running one.
    views: Vec<(String, Option<ViewHandle>)>,
    pub(super) relations: OnceLock<Arc<Relations>>,
    /// By their schemas and names.
    tables: Mutex<HashMap<(String, String), Arc<DescribedRows>>>,
}

impl CatalogCache {
    /// The catalogs for these `definitions` and the present rights.
    pub fn current(&self, shared: &EngineContext, definitions: &Arc<SqlCatalog>) -> Arc<Catalogs> {
        let known = self.0.lock().clone();
        known.filter(|known| known.is_current(shared, definitions)).unwrap_or_else(|| {
            let catalogs = Arc::new(Catalogs::new(shared, definitions));
            Arc::clone(self.0.lock().insert(catalogs))
        })
    }
}

impl Catalogs {
    fn new(shared: &EngineContext, definitions: &Arc<SqlCatalog>) -> Self {
        let names = definitions.of_kind(DefinitionKind::MaterializedView).map(|view| &view.name);
        Self {
            definitions: Arc::clone(definitions),
            committed: shared.definitions(),
            users: shared.access.state(),
            views: names.map(|name| (name.clone(), shared.views.view(name))).collect(),
            relations: OnceLock::new(),
            tables: Mutex::default(),
        }
    }

    pub fn is_current(&self, shared: &EngineContext, definitions: &Arc<SqlCatalog>) -> bool {
        let is_running = |(name, known): &(String, Option<ViewHandle>)| match (known, shared.views.view(name)) {
            (Some(known), Some(running)) => known.is_same(&running),
            (known, running) => known.is_none() && running.is_none(),
        };
        Arc::ptr_eq(&self.definitions, definitions)
            && Arc::ptr_eq(&self.committed, &shared.definitions())
            && Arc::ptr_eq(&self.users, &shared.access.state())
            && self.views.iter().all(is_running)
    }

    /// The catalog with this name. `make` declares it, or returns `None` if there is none.
    pub(super) fn table(
        &self,
        (schema, name): (&str, &str),
        make: impl FnOnce() -> Option<SystemTable>,
    ) -> Option<Arc<DescribedRows>> {
        let key = (schema.to_owned(), name.to_owned());
        if let Some(known) = self.tables.lock().get(&key) {
            return Some(Arc::clone(known));
        }
        let table = Arc::new(make()?.into_described());
        self.tables.lock().insert(key, Arc::clone(&table));
        Some(table)
    }
}
