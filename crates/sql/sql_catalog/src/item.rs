//! One version of one definition, with the typed values that its text stands for.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use daybook_query::{CreateFunction, CreateView};
use daybook_relation::{Relation, TableDefinition};
use daybook_shards::{Definition, DefinitionKind};
use daybook_sink::SinkDefinition;
use daybook_source::{CapturedTable, SourceDefinition, SourceKind};
use daybook_text::{SqlError, sqlstate};
use daybook_types::Lsn;

use crate::binding::Binding;

/// A value that is parsed when it is first needed.
type Parsed<T> = OnceLock<Result<T, SqlError>>;

/// It dereferences to the stored definition. The method for one kind of definition fails for the other kinds.
pub struct CatalogItem {
    stored: Definition,
    relation: Parsed<Arc<Relation>>,
    captured: OnceLock<Option<Box<CapturedTable>>>,
    view: Parsed<Box<CreateView>>,
    /// With the length of the text before it.
    binding: OnceLock<Option<(usize, Box<Binding>)>>,
    function: Parsed<Arc<CreateFunction>>,
    sink: Parsed<Box<SinkDefinition>>,
    source: Parsed<Box<SourceDefinition>>,
}

impl CatalogItem {
    pub fn new(stored: Definition) -> Self {
        let (relation, captured, view, binding, function, sink, source) = Default::default();
        Self { stored, relation, captured, view, binding, function, sink, source }
    }

    pub fn stored(&self) -> &Definition {
        &self.stored
    }

    /// The statement, without the binding of a materialized view.
    pub fn statement(&self) -> &str {
        self.split().map_or(&self.text[..], |(length, _)| &self.text[..*length])
    }

    /// The statement for users. That of a source or a sink can have secrets, which are hidden.
    pub fn shown(&self, source_kinds: &[SourceKind]) -> String {
        match self.kind {
            DefinitionKind::Sink => self.sink().map(SinkDefinition::shown).unwrap_or_default(),
            DefinitionKind::Source => self.source(source_kinds).map(SourceDefinition::shown).unwrap_or_default(),
            _ => self.statement().to_owned(),
        }
    }

    /// The rows of a table.
    pub fn relation(&self) -> Result<&Arc<Relation>, SqlError> {
        parsed(&self.relation, || {
            let table = TableDefinition::parse(self.statement())?;
            Ok(Arc::new(Relation::table(TableDefinition { created: self.created, ..table })))
        })
    }

    pub fn table(&self) -> Result<&TableDefinition, SqlError> {
        match &**self.relation()? {
            Relation::Table { definition, .. } => Ok(definition),
            Relation::Events { .. } => Err(SqlError::internal(format!("\"{}\" is not a table", self.name))),
        }
    }

    /// For a table whose topic is created and deleted with it, that topic.
    pub fn own_topic(&self) -> Option<&str> {
        let table = (self.kind == DefinitionKind::Table).then(|| self.table())?.ok()?;
        table.own_topic.as_ref().map(|_| table.topic.as_str())
    }

    /// For a table that follows a source, what it knows about the upstream table.
    pub fn captured(&self) -> Option<&CapturedTable> {
        let parse = || CapturedTable::parse(&self.text).filter(|_| self.kind == DefinitionKind::Table).map(Box::new);
        self.captured.get_or_init(parse).as_deref()
    }

    /// For a captured table, the LSN of its last change that invalidates the state of views.
    pub fn captured_version(&self) -> Option<Lsn> {
        Some(self.captured()?.extends.map_or(self.altered, Lsn))
    }

    /// A plain or a materialized view.
    pub fn view(&self) -> Result<&CreateView, SqlError> {
        parsed(&self.view, || CreateView::parse(self.statement()).map(Box::new)).map(Box::as_ref)
    }

    /// The binding of a materialized view as it is stored. [`Binding::of`] completes it.
    pub fn binding(&self) -> Option<&Binding> {
        self.split().map(|(_, binding)| &**binding)
    }

    /// The indexes of a materialized view, each with its columns.
    pub fn indexes(&self) -> BTreeMap<String, Vec<String>> {
        self.binding().map(|binding| binding.indexes.clone()).unwrap_or_default()
    }

    /// If the definition is a replacement that is being built, the name that it will have.
    pub fn future_name(&self) -> Option<&str> {
        self.binding()?.future_name.as_deref()
    }

    /// A replacement is not a relation until it has its name.
    pub fn refuse_replacement(&self) -> Result<(), SqlError> {
        let Some(future) = self.future_name() else { return Ok(()) };

        let message = format!("\"{}\" is being built to replace \"{future}\"", self.name);
        Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).with_hint("it can only be dropped"))
    }

    /// A function or an aggregate.
    pub fn function(&self) -> Result<&Arc<CreateFunction>, SqlError> {
        parsed(&self.function, || CreateFunction::parse(self.statement()).map(Arc::new))
    }

    pub fn sink(&self) -> Result<&SinkDefinition, SqlError> {
        parsed(&self.sink, || SinkDefinition::parse(self.statement()).map(Box::new)).map(Box::as_ref)
    }

    /// All callers in one process must give the same `kinds`.
    pub fn source(&self, kinds: &[SourceKind]) -> Result<&SourceDefinition, SqlError> {
        parsed(&self.source, || SourceDefinition::parse(self.statement(), kinds).map(Box::new)).map(Box::as_ref)
    }

    fn split(&self) -> Option<&(usize, Box<Binding>)> {
        let is_materialized = self.kind == DefinitionKind::MaterializedView;
        let split = || {
            let (before, binding) = is_materialized.then(|| Binding::split(&self.text))??;
            Some((before.len(), Box::new(binding)))
        };
        self.binding.get_or_init(split).as_ref()
    }
}

impl Deref for CatalogItem {
    type Target = Definition;

    fn deref(&self) -> &Definition {
        &self.stored
    }
}

impl PartialEq for CatalogItem {
    fn eq(&self, other: &Self) -> bool {
        self.stored == other.stored
    }
}

/// The text is omitted, because it can have a secret.
impl fmt::Debug for CatalogItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?} at {}", self.kind, self.name, self.altered)
    }
}

fn parsed<T>(value: &Parsed<T>, parse: impl FnOnce() -> Result<T, SqlError>) -> Result<&T, SqlError> {
    value.get_or_init(parse).as_ref().map_err(SqlError::clone)
}
