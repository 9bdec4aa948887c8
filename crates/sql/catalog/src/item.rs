//! [`CatalogItem`]: one version of one definition, such as a table or a view. The log stores it as text. Methods such
//! as `table` and `view` parse that text on their first call, and keep the result.
//!
//! A rename does not change any stored text. Instead, every value here has the current names of the definition and of
//! its inputs. So code that stores a definition again must begin with these values, and not with the field `text`,
//! which can have the old names.
//!
//! Beside its statement, a text can have a *scope*, which records what the names in the statement meant when it was
//! written. That of a materialized view also has a *binding*, a copy of all that is needed to plan it again in the same
//! way. To *spell* a statement is to print it with the present names, so that it needs no scope.
//!
//! The stored `Definition` has the `name` with its schema, the `kind`, the `text`, the names that it `uses`, and the
//! log positions at which it was `created` and last `altered`. The *attributes* are a prefix of the text, with the
//! scope. A *captured* table is one that a source copies from a database. The *label* of a table or an index is its
//! option `members`, which chooses the members of the cluster that store it.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Deref, Range};
use std::sync::{Arc, OnceLock};

use daybook_connector_statements::sink::{ConnectionDefinition, SinkDefinition, SinkInput};
use daybook_connector_statements::source::{CapturedTable, SourceDefinition, SourceKind};
use daybook_handle::{Definition, DefinitionKind, Definitions, connection_name};
use daybook_query::{CreateFunction, CreatePolicy, CreateView, StoredQuery};
use daybook_table::{CreateTable, Relation, TableDefinition};
use daybook_text::{FindColumns, NewNames, PUBLIC, Scope, SqlError, is_temporary, quoted, sqlstate, stored_name};
use daybook_types::SendSync;

use crate::attributes::Attributes;
use crate::binding::Binding;
use crate::conversion::conversion_of;
use crate::indexes::{IndexDefinition, IndexKind, indexes_of};
use crate::members_option::MEMBERS_OPTION;
use crate::scheduled::ResultTable;
use crate::skipped_records::{ON_ERROR_OPTION, on_error_of, skipped_records};

/// A value that is parsed when it is first needed.
type Parsed<T> = OnceLock<Result<T, SqlError>>;

/// A definition, with its statement parsed on first use. It dereferences to the stored definition. The method for one
/// kind of definition fails for the other kinds.
#[derive(SendSync)]
pub struct CatalogItem {
    stored: Definition,
    /// The number of bytes of the name that belong to its schema, with the period. 0 in `public`.
    schema_bytes: usize,
    /// The inputs that were renamed since the text was stored.
    new_names: NewNames,
    parts: OnceLock<Parts>,
    connector_name: OnceLock<Option<String>>,
    table: Parsed<Box<CreateTable>>,
    relation: Parsed<Arc<Relation>>,
    captured: OnceLock<Option<Box<CapturedTable>>>,
    view: Parsed<Box<CreateView>>,
    function: Parsed<Arc<CreateFunction>>,
    policy: Parsed<Box<CreatePolicy>>,
    sink: Parsed<Box<SinkDefinition>>,
    source: Parsed<Box<SourceDefinition>>,
    connection: Parsed<Box<ConnectionDefinition>>,
}

/// The stored text has the attributes, the statement and the binding, in this order.
struct Parts {
    /// The text with the current names of the inputs, if that differs from the stored one.
    text: Option<String>,
    attributes: Attributes,
    /// The bytes of the statement.
    statement: Range<usize>,
    binding: Option<Box<Binding>>,
}

/// The query that returns the rows of a sink. `None` for the records of a topic, and for several tables.
pub fn query_of_sink(sink: &SinkDefinition) -> Option<StoredQuery> {
    Some(StoredQuery::new(&sink.input.select()?).with_scope(sink.scope.clone()))
}

/// The current name of the connection that a source or sink uses. Its statement can have an earlier name.
pub fn used_connection(definition: &Definition) -> Option<&str> {
    definition.uses.iter().find_map(|used| used.strip_suffix(connection_name("").as_str()))
}

impl CatalogItem {
    /// Wraps a definition whose text was written with the current names of its inputs.
    pub fn new(stored: Definition) -> Self {
        let (schema_bytes, new_names, connector_name) = Default::default();
        let (parts, table, relation, captured, view, function, policy, sink, source, connection) = Default::default();
        Self {
            stored,
            schema_bytes,
            new_names,
            connector_name,
            parts,
            table,
            relation,
            captured,
            view,
            function,
            policy,
            sink,
            source,
            connection,
        }
    }

    /// Wraps `stored`, which is one of `definitions`. These tell which of its inputs were renamed since it was stored.
    pub(crate) fn among(definitions: &Definitions, stored: Definition) -> Self {
        let new_name = |(bound, current): (&str, &str)| {
            let (schema, name) = definitions.split_name(current);
            (bound.to_owned(), (schema.to_owned(), name.to_owned()))
        };
        let new_names = stored.renamed_inputs().map(new_name).collect();
        let schema_bytes = stored.name.len() - definitions.split_name(&stored.name).1.len();
        Self { schema_bytes, new_names, ..Self::new(stored) }
    }

    pub fn stored(&self) -> &Definition {
        &self.stored
    }

    /// The text to store if the definition is to keep its meaning.
    pub fn current_text(&self) -> &str {
        self.parts().text.as_deref().unwrap_or(&self.text)
    }

    /// The text to store if the definition is to read other relations in place of its inputs. `new_names` maps each
    /// input to its substitute, and `columns` gives the columns of a substitute, which are matched by their names. For
    /// a materialized view, the text has the binding as [`Binding::of`] completes it.
    pub fn text_after(&self, new_names: &NewNames, columns: FindColumns<'_>) -> String {
        let successors = new_names.iter().map(|(old, (schema, name))| (old.clone(), stored_name(Some(schema), name)));
        let mut scope = self.scope().clone();
        scope.pass_columns(&successors.collect(), columns);

        let text = self.text_with(self.statement(), &scope);
        match self.binding() {
            Some(_) => with_new_names(self.kind, &Binding::of(self).text(&text), new_names),
            None => with_new_names(self.kind, &text, new_names),
        }
    }

    /// The statement as it is stored. It can have a former name of the definition, and its other names need [`Self::scope`].
    pub fn statement(&self) -> &str {
        &self.current_text()[self.parts().statement.clone()]
    }

    pub fn scope(&self) -> &Scope {
        &self.parts().attributes.scope
    }

    /// The statement for users. It has the current names of relations and functions, and no secrets.
    /// [`crate::SqlCatalog::shown`] also adapts it to the present columns.
    pub fn shown(&self, source_kinds: &[SourceKind]) -> String {
        if let Some(table) = self.captured() {
            let text = table.text(&self.name);
            // The last line of the text is a comment, so the option must come before it.
            return match self.label().zip(text.rsplit_once('\n')) {
                Some((label, (statement, comment))) => format!("{statement} WITH (members = '{label}')\n{comment}"),
                None => text,
            };
        }

        let spelled = match self.shown_kind() {
            DefinitionKind::Sink => return self.sink().map(SinkDefinition::shown).unwrap_or_default(),
            DefinitionKind::Source => {
                return self.source(source_kinds).map(SourceDefinition::shown).unwrap_or_default();
            }
            DefinitionKind::Connection => {
                return self.connection().map(ConnectionDefinition::shown).unwrap_or_default();
            }
            DefinitionKind::Schema => return format!("CREATE SCHEMA {}", quoted(self.shown_name())),
            DefinitionKind::Policy => self.policy().map(|policy| crate::policies::shown(policy, self)),
            // The stored statement names a topic that exists only as a key for the rows.
            DefinitionKind::Table if is_temporary(&self.name) => {
                self.create_table().and_then(|table| Ok(table.spelled()?.without_options()?.text().to_owned()))
            }
            DefinitionKind::Table => self.create_table().and_then(|table| {
                let mut table = table.spelled()?.with_row_option(MEMBERS_OPTION, self.label())?;
                for (option, value) in self.history_options() {
                    table = table.with_row_option(option, Some(value))?;
                }
                Ok(table.with_row_option(ON_ERROR_OPTION, on_error_of(self))?.text().to_owned())
            }),
            DefinitionKind::Function => self.function().and_then(|function| Ok(function.spelled()?.text())),
            _ => self.view().and_then(|view| Ok(view.spelled(&|_| None)?.text().to_owned())),
        };
        spelled.unwrap_or_else(|_| self.statement().to_owned())
    }

    /// The text to store for another statement. It does not have the binding.
    pub fn text_with(&self, statement: &str, scope: &Scope) -> String {
        Attributes { scope: scope.clone(), result: self.result_table().cloned() }.text(statement)
    }

    /// The stored text, without the binding of a materialized view.
    pub fn text_without_binding(&self) -> &str {
        &self.current_text()[..self.parts().statement.end]
    }

    pub fn create_table(&self) -> Result<&CreateTable, SqlError> {
        let parse = || {
            let mut table = match self.result_table() {
                Some(result) => result.create_table(self.split_name())?,
                None => CreateTable::parse(self.statement())?.with_name(self.split_name())?,
            };
            table.definition.created = self.created;
            // The LSN at which an append-only table was changed into one with stored rows, or 0.
            table.definition.converted = conversion_of(self).unwrap_or_default();
            table.definition.skipped = skipped_records(self);
            table.definition.first_copy = crate::table_history::first_copy_of(self);
            if !self.is_scheduled() {
                table.definition.scope = self.scope().clone();
            }
            Ok(Box::new(table))
        };
        parsed(&self.table, parse).map(Box::as_ref)
    }

    /// The rows of a table.
    pub fn relation(&self) -> Result<&Arc<Relation>, SqlError> {
        parsed(&self.relation, || Ok(Arc::new(Relation::table(self.table()?.clone()))))
    }

    pub fn table(&self) -> Result<&TableDefinition, SqlError> {
        Ok(&self.create_table()?.definition)
    }

    /// Whether it is a table whose rows are stored. That includes one whose statement cannot be read, so that its rows stay.
    pub fn is_stored_table(&self) -> bool {
        self.kind == DefinitionKind::Table && !self.table().is_ok_and(|table| !table.is_keyed())
    }

    /// Whether it is a materialized view with the option `refresh`. Its `kind` is then that of a table, and both
    /// [`Self::view`] and [`Self::table`] apply to it.
    pub fn is_scheduled(&self) -> bool {
        self.result_table().is_some()
    }

    /// For a materialized view with the option `refresh`, the table that has its rows.
    pub fn result_table(&self) -> Option<&ResultTable> {
        (self.kind == DefinitionKind::Table).then(|| self.parts().attributes.result.as_ref())?
    }

    /// The kind as statements and catalogs name it.
    pub fn shown_kind(&self) -> DefinitionKind {
        if self.is_scheduled() { DefinitionKind::MaterializedView } else { self.kind }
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

    /// A plain or a materialized view.
    pub fn view(&self) -> Result<&CreateView, SqlError> {
        let parse = || {
            let view = CreateView::parse(self.statement())?;
            let name = self.future_name().map_or(self.split_name(), |name| (PUBLIC, name));
            Ok(Box::new(view.with_name(name)?.with_scope(self.scope().clone())))
        };
        parsed(&self.view, parse).map(Box::as_ref)
    }

    /// The query of a view or a sink. `None` for a sink that reads the records of a topic, or several tables.
    pub fn query(&self) -> Result<Option<StoredQuery>, SqlError> {
        match self.kind {
            DefinitionKind::Sink => self.sink().map(query_of_sink),
            _ => Ok(Some(self.view()?.select.clone())),
        }
    }

    /// The binding of a materialized view as it is stored. [`Binding::of`] completes it.
    pub fn binding(&self) -> Option<&Binding> {
        self.parts().binding.as_deref()
    }

    /// The indexes of a materialized view or a table. They are in the schema that it has now.
    pub fn indexes(&self) -> BTreeMap<String, IndexDefinition> {
        let mut indexes = self.indexes_without_labels();
        for (name, index) in &mut indexes {
            index.label = crate::label_of_index(self, &name[self.schema_bytes..]).map(str::to_owned);
        }
        indexes
    }

    fn indexes_without_labels(&self) -> BTreeMap<String, IndexDefinition> {
        let schema = &self.name[..self.schema_bytes];
        let Some(binding) = self.binding() else {
            return indexes_of(self).map(|(name, index)| (format!("{schema}{name}"), index)).collect();
        };

        // A view in `public` can have a period in its name, and then its indexes can have one too.
        let has_own_period = schema.is_empty() && self.name.contains('.');
        let current = |stored: &String| match stored.split_once('.') {
            _ if has_own_period => stored.clone(),
            Some((_, name)) => format!("{schema}{name}"),
            None => format!("{schema}{stored}"),
        };

        let indexes = binding.indexes.clone().into_iter();
        indexes.map(|(name, parts)| (current(&name), IndexDefinition::new(parts, IndexKind::Plain))).collect()
    }

    /// The columns and expressions of each index by its name, in the form that a binding has.
    pub fn index_parts(&self) -> BTreeMap<String, Vec<crate::IndexPart>> {
        self.indexes().into_iter().map(|(name, index)| (name, index.parts)).collect()
    }

    /// If the definition is a replacement that is being built, the name that it will have.
    pub fn future_name(&self) -> Option<&str> {
        self.binding()?.future_name.as_deref()
    }

    /// Fails if this is a view that is being built to replace another. It cannot be used until it has that name.
    pub fn refuse_replacement(&self) -> Result<(), SqlError> {
        let Some(future) = self.future_name() else { return Ok(()) };

        let message = format!("\"{}\" is being built to replace \"{future}\"", self.name);
        Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, message).with_hint("it can only be dropped"))
    }

    /// A function or an aggregate.
    pub fn function(&self) -> Result<&Arc<CreateFunction>, SqlError> {
        parsed(&self.function, || {
            let (schema, name) = self.split_name();
            let name = (schema, name.strip_suffix("()").unwrap_or(name));
            Ok(Arc::new(CreateFunction::parse(self.statement())?.with_name(name)?.with_scope(self.scope().clone())))
        })
    }

    /// The parsed statement of a policy. It has the current names of the policy, of its relation, and of what its
    /// conditions read. Its roles are the grants. Apply only [`crate::SqlCatalog::effective_policy`], which also has the
    /// present columns.
    pub fn policy(&self) -> Result<&CreatePolicy, SqlError> {
        let parse = || self.with_names_of_policy(CreatePolicy::parse(self.statement())?).map(Box::new);
        parsed(&self.policy, parse).map(Box::as_ref)
    }

    pub(crate) fn with_names_of_policy(&self, written: CreatePolicy) -> Result<CreatePolicy, SqlError> {
        let Some((relation, name)) = self.as_policy() else { return Ok(written) };
        let relation = (self.split_name().0, relation.get(self.schema_bytes..).unwrap_or(relation));
        Ok(CreatePolicy { name: name.to_owned(), ..written.with_current_names(relation, self.scope())? })
    }

    pub fn sink(&self) -> Result<&SinkDefinition, SqlError> {
        let parse = || {
            let mut sink = SinkDefinition::parse(self.statement())?.renamed(&self.name)?;
            let current = |written: &String| match self.scope().renamed.get(written) {
                Some((schema, name)) => stored_name(Some(schema), name),
                None => written.clone(),
            };
            match &mut sink.input {
                SinkInput::Relation(name) | SinkInput::Source(name) => *name = current(name),
                SinkInput::Tables(names) => *names = names.iter().map(current).collect(),
                SinkInput::Schema(name) => {
                    // The stored name of a schema ends with a period.
                    *name = current(&format!("{name}."));
                    name.pop();
                }
                SinkInput::Topic(_) | SinkInput::Query(_) => sink.scope = self.scope().clone(),
            }
            if let Some(current) = used_connection(self) {
                sink.connection = Some(current.to_owned());
            }
            Ok(Box::new(sink))
        };
        parsed(&self.sink, parse).map(Box::as_ref)
    }

    /// The parsed statement of a source. It is cached, so all callers in one process must give the same `kinds`.
    pub fn source(&self, kinds: &[SourceKind]) -> Result<&SourceDefinition, SqlError> {
        let parse = || {
            let source = SourceDefinition::parse(self.statement(), kinds)?.renamed(&self.name);
            Ok(Box::new(used_connection(self).map(|current| source.using(current)).unwrap_or(source)))
        };
        parsed(&self.source, parse).map(Box::as_ref)
    }

    pub fn connection(&self) -> Result<&ConnectionDefinition, SqlError> {
        let parse = || {
            let name = self.shown_name().to_owned();
            Ok(Box::new(ConnectionDefinition { name, ..ConnectionDefinition::parse(self.statement())? }))
        };
        parsed(&self.connection, parse).map(Box::as_ref)
    }

    /// For a source or a sink, the name by which other systems know it.
    pub fn connector_name(&self) -> Option<&str> {
        let read = || match self.kind {
            DefinitionKind::Sink => Some(self.sink().ok()?.first_name().to_owned()),
            DefinitionKind::Source => SourceDefinition::read_first_name(self.statement()).ok(),
            _ => None,
        };
        self.connector_name.get_or_init(read).as_deref()
    }

    /// The schema, and the name in it.
    pub(crate) fn split_name(&self) -> (&str, &str) {
        let (schema, name) = self.name.split_at(self.schema_bytes);
        (schema.strip_suffix('.').unwrap_or(PUBLIC), name)
    }

    fn parts(&self) -> &Parts {
        self.parts.get_or_init(|| {
            let text = (!self.new_names.is_empty()).then(|| with_new_names(self.kind, &self.text, &self.new_names));
            let whole = text.as_deref().unwrap_or(&self.text);
            let (attributes, rest) = Attributes::split(whole);
            let bound = (self.kind == DefinitionKind::MaterializedView).then(|| Binding::split(rest)).flatten();

            let start = whole.len() - rest.len();
            let length = bound.as_ref().map_or(rest.len(), |(statement, _)| statement.len());
            let binding = bound.map(|(_, binding)| Box::new(binding));
            Parts { text, attributes, statement: start..start + length, binding }
        })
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

/// Changes the scope and the binding of a stored text. Its statement remains.
fn with_new_names(kind: DefinitionKind, text: &str, new_names: &NewNames) -> String {
    let (mut attributes, rest) = Attributes::split(text);
    attributes.scope.follow(new_names);

    let bound = (kind == DefinitionKind::MaterializedView).then(|| Binding::split(rest)).flatten();
    let Some((statement, mut binding)) = bound else { return attributes.text(rest) };
    for input in binding.inputs.values_mut() {
        if let Some((schema, name)) = new_names.get(&input.name) {
            input.name = stored_name(Some(schema), name);
        }
    }
    binding.text(&attributes.text(statement))
}

fn parsed<T>(value: &Parsed<T>, parse: impl FnOnce() -> Result<T, SqlError>) -> Result<&T, SqlError> {
    value.get_or_init(parse).as_ref().map_err(SqlError::clone)
}
