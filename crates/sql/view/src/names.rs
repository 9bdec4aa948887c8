//! Name resolution for view queries, based on definitions only and independent of any session.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Result as PlanResult, plan_err};
use datafusion::datasource::TableType;
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{Expr, TableScan};
use datafusion::physical_plan::ExecutionPlan;
use daybook_query::{CreateView, Named, Names, SqlError};
use daybook_relation::{Relation, RelationId, TableDefinition};
use daybook_shards::{DefinitionKind, Definitions};
use daybook_text::sqlstate;
use parking_lot::Mutex;

/// Resolves names against a snapshot of the definitions and records which ones were used.
#[derive(Debug)]
pub struct DefinedNames {
    definitions: Arc<Definitions>,
    asked: Mutex<Asked>,
}

#[derive(Debug, Default)]
struct Asked {
    definitions: BTreeSet<String>,
    relations: BTreeMap<RelationId, Arc<Relation>>,
}

/// A relation as a table that can be planned with, but not scanned.
#[derive(Debug)]
pub(crate) struct Input {
    pub relation: Arc<Relation>,
}

impl DefinedNames {
    pub fn new(definitions: Arc<Definitions>) -> Self {
        Self { definitions, asked: Mutex::default() }
    }

    /// The definitions used so far, including indirect dependencies.
    pub fn used(&self) -> Vec<String> {
        self.asked.lock().definitions.iter().cloned().collect()
    }

    /// The relations that were asked for so far, by id.
    pub(crate) fn relations(&self) -> BTreeMap<RelationId, Arc<Relation>> {
        self.asked.lock().relations.clone()
    }

    fn input(&self, relation: Relation) -> Arc<dyn TableProvider> {
        let mut asked = self.asked.lock();
        let relation = asked.relations.entry(relation.id()).or_insert_with(|| Arc::new(relation));
        Arc::new(Input { relation: Arc::clone(relation) })
    }
}

impl Names for DefinedNames {
    fn relation(&self, schema: Option<&str>, name: &str) -> Result<Option<Named>, SqlError> {
        if schema.is_some_and(|schema| schema != "public") {
            return Err(SqlError::unsupported(format!(
                "a materialized view cannot read \"{}.{name}\"",
                schema.unwrap_or_default()
            ))
            .with_hint("it can read tables over topics, events('topic') and other views"));
        }
        let Some(definition) = self.definitions.get(name) else { return Ok(None) };
        self.asked.lock().definitions.insert(name.to_owned());
        match definition.kind {
            DefinitionKind::Table => {
                let table = TableDefinition::parse(&definition.text).map_err(|error| {
                    SqlError::internal(format!("the stored definition of \"{name}\" can't be read: {error}"))
                })?;
                Ok(Some(Named::Table(self.input(Relation::table(table)))))
            }
            DefinitionKind::Source => {
                Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is a source, not a table"))
                    .with_hint(format!("define a table with CREATE TABLE … FROM SOURCE {name} TABLE …")))
            }
            DefinitionKind::View | DefinitionKind::MaterializedView => {
                Ok(Some(Named::View { select: CreateView::parse(&definition.text)?.select }))
            }
        }
    }

    fn events(&self, topic: Option<&str>) -> Result<Arc<dyn TableProvider>, SqlError> {
        Ok(self.input(Relation::events(topic)))
    }

    fn known(&self) -> Vec<String> {
        self.definitions.all().map(|definition| definition.name.clone()).collect()
    }
}

impl Input {
    /// The relation that a scan reads.
    pub fn of(scan: &TableScan) -> Option<Arc<Relation>> {
        let provider = source_as_provider(&scan.source).ok()?;
        let input = provider.downcast_ref::<Self>()?;
        Some(Arc::clone(&input.relation))
    }
}

#[async_trait]
impl TableProvider for Input {
    fn schema(&self) -> SchemaRef {
        Arc::clone(self.relation.schema())
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    async fn scan(
        &self,
        _state: &dyn Session,
        _projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> PlanResult<Arc<dyn ExecutionPlan>> {
        plan_err!("{} is an input of a materialized view and cannot be scanned", self.relation.id())
    }
}

impl fmt::Display for DefinedNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} definitions", self.definitions.all().count())
    }
}
