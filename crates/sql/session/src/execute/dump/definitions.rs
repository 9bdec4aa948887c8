//! Writes the part of `SHOW DUMP` that creates the tables, views, sources, sinks and other *definitions*, and their
//! topics. A dump is a SQL script that recreates them on an empty server.
//!
//! The stored `CREATE` statement of a definition is not enough for that. It can have old names and ids of this server,
//! and indexes, comments and the positions of sequences are stored beside it. For example, take a table `orders` whose
//! serial column has reached 41, and whose topic has grown to 4 partitions:
//!
//! - `create` writes `CREATE TABLE orders …`, and `ALTER TOPIC OF TABLE orders SET (partitions = 4)`.
//! - `details` writes `SELECT setval(…, 41, true)`.
//!
//! `dump.rs` calls these methods for each definition, after those that it needs. They extend `Dump`, whose `statement`
//! and `comment` append to the script. With `is_project`, the script is for `daybook apply` instead, and has no
//! secrets, no positions of sequences and no changes of topics.

use std::collections::BTreeSet;

use daybook_catalog::topic_config;
use daybook_connector_statements::sink::{
    ConnectionDefinition, SinkDefinition, SinkInput, secret_names, secrets_in_files,
};
use daybook_connector_statements::source::{CapturedTable, DatabaseSource, Promotion, SourceDefinition};
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::{
    CatalogItem, Commented, IndexDefinition, IndexKind, IndexPart, SqlCatalog, has_forced_row_security,
    has_row_security, retain_of,
};
use daybook_text::{PUBLIC, quote_identifier, written_name};

use super::project::variable_of;
use super::{Dump, literal, object_in_sql, sql_name};
use crate::execute::write::create_table::first_configs;

impl Dump<'_> {
    /// Adds the `CREATE` statement of `item`, with the present names of all that it refers to (its `spelled` or `shown`
    /// form). Returns false if the definition is omitted.
    pub(super) fn create(&mut self, item: &CatalogItem) -> Result<bool, SqlError> {
        let kinds = &self.session.shared.options.source_kinds;
        let text = match item.shown_kind() {
            DefinitionKind::Connection => {
                let connection = item.connection()?;
                let options = self.options(item, &connection.options);
                ConnectionDefinition { options, ..connection.clone() }.text()
            }
            DefinitionKind::Source => {
                let source = item.source(kinds)?;
                // A source that mirrors topics is *promoted* when it has stopped copying for good.
                if source.promotion == Promotion::Done {
                    self.comment(&format!("The source {} is omitted, because it is promoted.", item.name));
                    return Ok(false);
                }
                let source = match self.session.shared.database_source(source) {
                    Ok(database) => self.with_present_tables(&database)?,
                    Err(_) => source.clone(),
                };
                let options = self.options(item, source.options().values());
                source.with_all_options(options.into_iter().collect())?.text()
            }
            DefinitionKind::Table => match item.captured() {
                Some(captured) => self.captured_table(item, captured),
                // The registry of another server has other ids.
                None => item.create_table()?.spelled()?.without_schema_ids()?.text().to_owned(),
            },
            // Without roles, the statement would mean all users.
            DefinitionKind::Policy if item.grants.is_empty() => {
                self.comment(&format!("{} is omitted, because its roles were dropped.", item.name));
                return Ok(false);
            }
            DefinitionKind::View | DefinitionKind::MaterializedView if self.omits_invalid(item) => return Ok(false),
            DefinitionKind::Policy if self.lacks_relation_of(item) => return Ok(false),
            // This is a view with the option `refresh`. During a restore, its inputs are still empty or incomplete. The
            // schedule computes it as soon as it can.
            _ if item.is_scheduled() => format!("{} WITH NO DATA", self.definitions.shown(item, kinds)),
            _ => self.definitions.shown(item, kinds),
        };
        self.statement(&text);
        if item.shown_kind() == DefinitionKind::Table && !self.is_project {
            self.topic_changes(item)?;
        }
        Ok(true)
    }

    /// If the statement of a table creates its topic, adds what has changed in that topic since.
    fn topic_changes(&mut self, item: &CatalogItem) -> Result<(), SqlError> {
        let table = item.table()?;
        let catalog = self.session.shared.shard.catalog();
        let Some(topic) = catalog.topic(&table.topic) else { return Ok(()) };
        // These are the partitions and the configs with which the statement of the table would create the topic.
        let (partitions, first) = match (item.captured(), &table.own_topic) {
            // Only the source decides the partitions.
            (Some(captured), _) if self.source_of(captured).is_some() => {
                (topic.partitions, topic_config::of_table(table.is_keyed()))
            }
            (None, Some(own)) if self.session.shared.has_own_topic(item) => {
                (own.partitions, first_configs(table, own)?)
            }
            _ => return Ok(()),
        };

        let added = (topic.partitions != partitions).then(|| format!("partitions = {}", topic.partitions));
        let changed = topic.configs.iter().filter(|(name, value)| first.get(*name) != Some(*value));
        let changed = changed.map(|(name, value)| format!("{} = {}", quote_identifier(name), literal(value)));
        let removed = first.keys().filter(|name| !topic.configs.contains_key(*name));

        let mut clauses = String::new();
        for (keyword, list) in [
            ("SET", Vec::from_iter(added.into_iter().chain(changed))),
            ("RESET", Vec::from_iter(removed.map(|name| quote_identifier(name)))),
        ] {
            if !list.is_empty() {
                clauses += &format!(" {keyword} ({})", list.join(", "));
            }
        }
        // On another server, a source can choose another name for the topic.
        if !clauses.is_empty() {
            self.statement(&format!("ALTER TOPIC OF TABLE {}{clauses}", self.name_of(item)));
        }
        Ok(())
    }

    /// Adds a sink. One with an owner is created paused and resumed after `OWNER TO`, so that it never runs with the
    /// rights of the administrator who restores the dump. Returns false if it is omitted.
    pub(super) fn sink(&mut self, item: &CatalogItem) -> Result<bool, SqlError> {
        if self.omits_invalid(item) {
            return Ok(false);
        }
        let sink = self.definitions.spelled_sink(item.sink()?);
        // A project sets the owner in the same transaction.
        let waits = item.owner.is_some() && !sink.paused && !self.is_project;
        let options = self.options(item, &sink.options);

        self.statement(&SinkDefinition { options, paused: sink.paused || waits, ..sink }.statement());
        self.details(item)?;
        self.owner(item);
        if waits {
            self.statement(&format!("ALTER {} RESUME", self.object(item)));
        }
        Ok(true)
    }

    /// A view or a sink that needs a dropped column cannot be created, so it becomes a comment. Returns whether it has.
    fn omits_invalid(&mut self, item: &CatalogItem) -> bool {
        let all = self.definitions;
        let inputs = item.uses.iter().filter_map(|used| all.get(used)).map(|input| &**input);
        let Some(cause) = inputs.chain([item]).find_map(|each| all.check_columns(each).err()) else { return false };
        self.comment(&format!("{} is omitted, because {}: {}", item.name, cause.message, item.shown(&[])));
        true
    }

    /// Whether the dump omits the view that `policy` protects, because that view needs a dropped column.
    fn lacks_relation_of(&self, policy: &CatalogItem) -> bool {
        let relation = policy.as_policy().and_then(|(relation, _)| self.definitions.get(relation));
        relation.is_some_and(|relation| self.definitions.check_columns(relation).is_err())
    }

    /// Adds `CREATE TOPIC` for the topics that definitions read or write, including the *changelogs* to which
    /// materialized views write their changes. It omits those that a table, a mirroring source or the server creates.
    pub(super) fn topics(&mut self) {
        let all = self.definitions;
        let mut used = BTreeSet::new();
        let mut own = BTreeSet::new();
        for item in all.all() {
            own.extend(item.own_topic());
            used.extend(item.binding().into_iter().flat_map(|binding| binding.topics.named.keys()).map(String::as_str));
            own.extend(
                item.captured().filter(|table| self.source_of(table).is_some()).map(|table| table.topic.as_str()),
            );
        }
        used.extend(all.tables().map(|table| table.topic.as_str()));
        used.extend(all.sinks().filter_map(|sink| match &sink.input {
            SinkInput::Topic(topic) => Some(topic.as_str()),
            _ => None,
        }));
        let changelogs = Vec::from_iter(all.all().filter_map(|item| daybook_view::changelog_of(item)));
        used.extend(all.sinks().chain(&changelogs).filter_map(SinkDefinition::written_topic));

        let catalog = self.session.shared.shard.catalog();
        for topic in used.difference(&own).filter_map(|name| catalog.topic(name)) {
            if topic.settings.mirror_of.is_none() && !catalog.is_reserved(topic.name.as_str()) {
                let configs = topic.configs.iter();
                let configs = configs.map(|(name, value)| format!(", {} = {}", quote_identifier(name), literal(value)));
                self.statement(&format!(
                    "CREATE TOPIC IF NOT EXISTS {} WITH (partitions = {}{})",
                    literal(topic.name.as_str()),
                    topic.partitions,
                    configs.collect::<String>()
                ));
            }
        }
    }

    /// The indexes, the options of a table, the positions of sequences, the switches of row security and the comments.
    pub(super) fn details(&mut self, item: &CatalogItem) -> Result<(), SqlError> {
        let all = self.definitions;
        let name = self.name_of(item);
        let mut indexes = item.indexes();
        indexes.retain(|index, definition| {
            let Some(error) = daybook_view::index_error(item, definition) else { return true };
            self.comment(&format!("The index {index} is omitted: {error}."));
            false
        });
        for (index, definition) in &indexes {
            self.statement(&index_statement(all, item, index, definition));
        }

        if let Some(retain) = retain_of(item).filter(|_| !item.is_scheduled()) {
            self.statement(&format!("ALTER TABLE {name} SET (retain = {})", literal(retain)));
        }

        // The statement of any other table has these options.
        for (option, value) in item.history_options().filter(|_| item.captured().is_some()) {
            self.statement(&format!("ALTER TABLE {name} SET ({option} = {})", literal(value)));
        }
        if let Some(value) = daybook_sql_catalog::on_error_of(item).filter(|_| item.captured().is_some()) {
            self.statement(&format!("ALTER TABLE {name} SET (on_error = {})", literal(value)));
        }

        if item.kind == DefinitionKind::Table {
            if let Some(label) = item.label() {
                self.statement(&format!("ALTER TABLE {name} SET (members = {})", literal(label)));
            }

            let sequences = self.session.shared.shard.sequences(item.id);
            for column in &item.table()?.columns {
                if let Some(position) = sequences.get(&column.id.to_string()).filter(|_| !self.is_project) {
                    let sequence = format!("pg_get_serial_sequence({}, {})", literal(&name), literal(&column.name));
                    self.statement(&format!("SELECT setval({sequence}, {}, {})", position.value, position.is_called));
                }
            }
        }

        for (is_set, keyword) in [(has_row_security(item), "ENABLE"), (has_forced_row_security(item), "FORCE")] {
            if is_set {
                self.statement(&format!("ALTER {} {keyword} ROW LEVEL SECURITY", self.object(item)));
            }
        }

        // The comment of a column or an index can have outlived it.
        let mut relation = None;
        for (part, text) in Commented::all(item) {
            let target = match part {
                Commented::Definition => Some(self.object(item)),
                Commented::Column(column) => {
                    let find = || crate::plan::catalog::relation(&self.session.names(), Some(PUBLIC), &item.name).ok();
                    let found = relation.get_or_insert_with(find);
                    let exists = found.as_ref().is_none_or(|found| found.columns.index_of(column).is_ok());
                    exists.then(|| format!("COLUMN {name}.{}", quote_identifier(column)))
                }
                Commented::Index(index) => {
                    let exists = indexes.keys().any(|stored| all.split_name(stored).1 == index);
                    exists.then(|| format!("INDEX {}", written_name((all.split_name(&item.name).0, index))))
                }
            };
            if let Some(target) = target {
                self.statement(&format!("COMMENT ON {target} IS {}", literal(text)));
            }
        }
        Ok(())
    }

    /// The kind and the name, as `ALTER` and `COMMENT ON` have them.
    pub(super) fn object(&self, item: &CatalogItem) -> String {
        object_in_sql(self.definitions, item)
    }

    pub(super) fn name_of(&self, item: &CatalogItem) -> String {
        sql_name(self.definitions, item)
    }

    /// The statement for a *captured* table, the copy that a source keeps of an *upstream* table in another database.
    /// If no source fills it any more, it becomes an ordinary table over its topic.
    fn captured_table(&self, item: &CatalogItem, table: &CapturedTable) -> String {
        let Some(source) = self.source_of(table) else { return table.statement(&item.name) };

        let types = table.declared_types().map(|(column, sql_type)| format!("{} {sql_type}", quote_identifier(column)));
        let types = Vec::from_iter(types).join(", ");
        let types = if types.is_empty() { types } else { format!(" ({types})") };
        let source = quote_identifier(&source.name);
        format!("CREATE TABLE {}{types} FROM SOURCE {source} TABLE {}", self.name_of(item), table.upstream)
    }

    /// The source with the names that its upstream tables have now, because they can have been renamed there.
    fn with_present_tables(&self, source: &DatabaseSource) -> Result<SourceDefinition, SqlError> {
        // A source that does not run can have no tables in its status.
        let status = self.session.shared.sources.as_ref().and_then(|sources| sources.status(&source.name));
        let listed = status.iter().flat_map(|status| &status.tables).map(|table| &table.name);
        let followed = self.definitions.all().filter_map(|item| item.captured());
        let followed = followed.filter(|table| table.source == source.first_name() && !table.is_missing);
        source.with_present_names(&Vec::from_iter(listed.chain(followed.map(|table| &table.upstream))))
    }

    /// The source that still fills `table`, which means that its options select (`takes`) the upstream table. The table
    /// knows its source by the `first_name`, which a rename does not change.
    pub(super) fn source_of(&self, table: &CapturedTable) -> Option<&SourceDefinition> {
        let kinds = &self.session.shared.options.source_kinds;
        let mut sources = self.definitions.of_kind(DefinitionKind::Source).filter_map(|item| item.source(kinds).ok());
        let source = sources.find(|source| source.first_name() == table.source && !table.is_missing)?;
        // `database_source` also reads the stored progress of the source, which has the renames of upstream tables.
        // That can be large, so the options alone are tried first.
        let takes = |database: DatabaseSource| database.takes(&table.upstream);
        let is_captured =
            DatabaseSource::of(source).is_ok_and(takes) || self.session.shared.database_source(source).is_ok_and(takes);
        is_captured.then_some(source)
    }

    /// The options of a connection, a source or a sink as the dump has them. Notes the secrets that they name.
    fn options(&mut self, item: &CatalogItem, options: &Options) -> Options {
        let prefix = format!("{}.{}.", item.kind, item.shown_name());
        if self.is_project {
            let plain = secrets_in_files(options, &prefix);
            let written = |(name, value): (&String, &String)| match plain.get(name) {
                Some(_) => (name.clone(), value.clone()),
                None => (name.clone(), format!("${{{}}}", variable_of(item, name))),
            };
            return options.iter().map(written).collect();
        }

        let decrypted = self.with_secrets.then(|| self.session.shared.options.secret_keys().decrypt(options));
        let options = match decrypted {
            Some(Ok(decrypted)) => decrypted,
            Some(Err(error)) => {
                self.comment(&format!("The next statement has no secrets, because {}", error.message));
                secrets_in_files(options, &prefix)
            }
            None => secrets_in_files(options, &prefix),
        };

        let secrets = secret_names(&options);
        if !secrets.is_empty() {
            self.comment(&format!("The next statement needs these secrets on the server: {}", secrets.join(", ")));
        }
        options
    }
}

/// The statement that gives `relation` the index with the `stored_name`.
pub(crate) fn index_statement(
    all: &SqlCatalog,
    relation: &CatalogItem,
    stored_name: &str,
    definition: &IndexDefinition,
) -> String {
    let name = sql_name(all, relation);
    let index = quote_identifier(all.split_name(stored_name).1);
    let parts = Vec::from_iter(definition.parts.iter().map(IndexPart::sql)).join(", ");
    let method = definition.search_method().map(|method| format!(" USING {method}")).unwrap_or_default();
    match definition.kind {
        IndexKind::Plain => format!("CREATE INDEX {index} ON {name}{method} ({parts}){}", definition.options_clause()),
        IndexKind::Unique => format!("CREATE UNIQUE INDEX {index} ON {name} ({parts})"),
        IndexKind::Constraint => format!("ALTER TABLE {name} ADD CONSTRAINT {index} UNIQUE ({parts})"),
    }
}

type Options = std::collections::BTreeMap<String, String>;
