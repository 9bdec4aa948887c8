//! Name resolution for a session's queries.

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use daybook_query::{CreateView, Named, Names, SqlError};
use daybook_relation::Relation;
use daybook_shards::{Definition, DefinitionKind, Definitions};
use daybook_view::ViewHandle;
use parking_lot::Mutex;

use crate::catalog;
use crate::engine::Shared;
use crate::execute::pending::UNCOMMITTED;
use crate::read_at::ReadAt;
use crate::relations::{TopicScan, ViewScan};
use crate::settings::Settings;

/// Resolves names and records which ones were used. Created once per plan.
#[derive(Debug)]
pub(crate) struct SessionNames {
    pub shared: Arc<Shared>,
    pub definitions: Arc<Definitions>,
    pub at: Arc<ReadAt>,
    pub settings: Arc<Settings>,
    /// Whether materialized views resolve to their queries instead of their stored results.
    from_log: bool,
    uses: Mutex<Uses>,
}

/// The inputs of a plan.
#[derive(Clone, Debug, Default)]
pub(crate) struct Uses {
    /// The definitions that the plan refers to directly.
    pub definitions: Vec<String>,
    pub views: Vec<(String, ViewHandle)>,
    pub topics: bool,
    /// Whether the plan reads system relations, which show current state and cannot be maintained.
    pub system: bool,
}

impl SessionNames {
    pub fn new(shared: Arc<Shared>, definitions: Arc<Definitions>, at: Arc<ReadAt>, settings: Arc<Settings>) -> Self {
        Self { shared, definitions, at, settings, from_log: false, uses: Mutex::default() }
    }

    /// The same names, with every view computed from the log.
    pub fn rebuilt(self) -> Self {
        Self { from_log: true, ..self }
    }

    /// The same resolver with the current definitions.
    pub fn now(&self) -> Self {
        let definitions = self.at.definitions(&self.shared.shard);
        Self::new(Arc::clone(&self.shared), definitions, Arc::clone(&self.at), Arc::clone(&self.settings))
    }

    pub fn uses(&self) -> Uses {
        self.uses.lock().clone()
    }

    fn defined(&self, definition: &Definition) -> Result<Named, SqlError> {
        let mut uses = self.uses.lock();
        if !uses.definitions.contains(&definition.name) {
            uses.definitions.push(definition.name.clone());
        }
        match definition.kind {
            DefinitionKind::Source => {
                let name = &definition.name;
                Err(SqlError::new("42809", format!("\"{name}\" is a source, not a table")).with_hint(format!(
                    "define a table for it, as in CREATE TABLE orders FROM SOURCE {name} TABLE public.orders"
                )))
            }
            DefinitionKind::Table => {
                uses.topics = true;
                drop(uses);
                Ok(Named::Table(self.topic_scan(self.shared.relation(definition)?)))
            }
            DefinitionKind::View => Ok(Named::View { select: CreateView::parse(&definition.text)?.select }),
            DefinitionKind::MaterializedView if self.from_log || definition.created == UNCOMMITTED => {
                Ok(Named::View { select: CreateView::parse(&definition.text)?.select })
            }
            DefinitionKind::MaterializedView => {
                let Some(view) = self.shared.views.view(&definition.name) else {
                    return Err(SqlError::new("55000", format!("view \"{}\" is being started", definition.name))
                        .with_hint("try again in a moment; daybook.views shows its state"));
                };
                if !uses.views.iter().any(|(name, _)| *name == definition.name) {
                    uses.views.push((definition.name.clone(), view.clone()));
                }
                let scan = ViewScan { view, at: Arc::clone(&self.at) };
                Ok(Named::Table(Arc::new(scan)))
            }
        }
    }

    fn topic_scan(&self, relation: Arc<Relation>) -> Arc<dyn TableProvider> {
        Arc::new(TopicScan { relation, shard: self.shared.shard.clone(), at: Arc::clone(&self.at) })
    }

    fn system(&self, schema: &str, name: &str) -> Result<Option<Named>, SqlError> {
        let found = catalog::table(self, schema, name)?;
        if found.is_some() {
            self.uses.lock().system = true;
        }
        Ok(found)
    }
}

impl Names for SessionNames {
    fn relation(&self, schema: Option<&str>, name: &str) -> Result<Option<Named>, SqlError> {
        match schema {
            None => match self.definitions.get(name).cloned() {
                Some(definition) => self.defined(&definition).map(Some),
                None => self.system("pg_catalog", name),
            },
            Some("public") => match self.definitions.get(name).cloned() {
                Some(definition) => self.defined(&definition).map(Some),
                None => Ok(None),
            },
            Some(schema) => self.system(schema, name),
        }
    }

    fn events(&self, topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        let relation = Relation::events(topic);
        relation.topics(&self.shared.shard.catalog()).map_err(|error| SqlError::new("42P01", error.to_string()))?;
        self.uses.lock().topics = true;
        Ok(self.topic_scan(Arc::new(relation)))
    }

    fn known(&self) -> Vec<String> {
        self.definitions.all().map(|definition| definition.name.clone()).collect()
    }
}
