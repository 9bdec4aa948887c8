//! [`DatabaseSource`], the typed options of a source that captures the changes of PostgreSQL or MySQL: which tables it
//! selects, which columns it masks, how its topics and records look, and which *outbox* table it turns into events.
//!
//! This file parses these options from the statement's list of texts, and applies their defaults. The connectors and
//! the session then ask it questions such as whether a table is captured. The options name tables and columns as they
//! were called when the statement was written; `lineage.rs` follows them through later renames.
//!
//! An *outbox* is a table into which the application inserts events. A *selection* is one item of the option `tables`:
//! a name or a pattern, perhaps with a column list and a condition. The type dereferences to `SourceDefinition`, whose
//! `first_name` is the name with which the source was created. Slots and topics use that, so that a rename does not
//! change them.

use std::collections::BTreeMap;
use std::ops::Deref;

use daybook_format::schema_type_of_option;
use daybook_types::SchemaType;

use crate::options::ConnectorOptions;
use crate::source::exclude_tables::Exclusion;
use crate::source::selection::list;
use crate::source::{
    Alteration, ColumnName, Lineage, OwnSinks, SourceDefinition, SourceKind, SqlError, TableName, TableOutline,
    TableSelection, Treatment,
};

/// The longest name of a slot or a publication, in bytes (PostgreSQL's `NAMEDATALEN` less one).
const PG_NAME_BYTES_MAX: usize = 63;
pub(crate) const DEFAULT_TOPIC: &str = "{source}.{schema}.{table}";

/// A database whose changes are captured into the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseSource {
    definition: SourceDefinition,
    /// The selected tables. If this is empty, the source captures only its outbox.
    pub tables: Vec<TableSelection>,
    /// For each table that `tables` names, the index of its first selection.
    named: BTreeMap<TableName, usize>,
    pub(crate) excluded: Vec<Exclusion>,
    /// The tables whose rows, as the user has declared, are never updated or deleted.
    append_only: Vec<Exclusion>,
    /// Columns whose values are masked. Only the presence of a value is captured.
    pub mask: Vec<ColumnName>,
    /// The new columns of tables with masks that may be published. `None` allows all.
    pub(crate) unmasked: Option<Vec<ColumnName>>,
    pub outbox: Option<Outbox>,
    /// The prefix of `pg_logical_emit_message` whose messages are events, written like rows of an outbox.
    pub outbox_messages: Option<String>,
    /// Whether an invalid event is set aside instead of stopping the source.
    pub skips_invalid_events: bool,
    /// The topic name template, with the placeholders `{source}`, `{schema}` and `{table}`.
    pub topic: String,
    /// The partition count of topics created for the source.
    pub partitions: u32,
    pub publication: String,
    /// Whether the publication is created, updated and dropped with the source.
    pub owns_publication: bool,
    pub slot: String,
    /// The slot outlives a failover of the database (PostgreSQL 17 and later).
    pub failover: bool,
    pub replica_identity: ReplicaIdentityMode,
    /// Whether MySQL's date `0000-00-00` becomes NULL instead of `-infinity`.
    pub has_null_zero_dates: bool,
    pub snapshot: SnapshotMode,
    pub snapshot_workers: u32,
    pub snapshot_chunk_rows: u32,
    /// The interval between heartbeats written to the upstream WAL; 0 disables them.
    pub heartbeat_interval_ms: u64,
    /// The size of retained WAL at which the source warns.
    pub wal_retained_warning_bytes: u64,
    /// Whether a tombstone follows each delete, so that compaction can remove the key.
    pub tombstones: bool,
    /// Whether each record includes its schema, like Kafka Connect's JSON converter with `schemas.enable`.
    pub schemas: bool,
    /// The language of the schemas that are registered for values. `None` is plain JSON.
    pub format: Option<SchemaType>,
    pub skip: SkippedOperations,
    /// Tables to copy again, with one entry per request.
    pub copied_again: Vec<TableName>,
    /// Where the masked and omitted columns are after renames, and which tables have which topics. It is not part of
    /// the definition.
    pub lineage: Lineage,
    /// The server that a run has chosen. All its connections must reach that one.
    pub server: Option<ChosenServer>,
    /// Identifies the tables that the sinks of this cluster have created, which the source skips. It is not part of the
    /// definition.
    pub own_sinks: OwnSinks,
    /// The option `tables` of the stored definition, which this one can be about to replace. These selections were
    /// checked when they were written, so their tables need not exist any more.
    pub stored_tables: Vec<TableSelection>,
}

/// One of the servers that the option `connection` can lead to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChosenServer {
    /// The index in the list of hosts.
    pub host: usize,
    /// Distinguishes it from other servers behind the same address.
    pub identity: String,
}

/// An outbox table and its columns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outbox {
    pub table: TableName,
    pub id: String,
    pub aggregate_type: String,
    pub aggregate_id: String,
    pub event_type: String,
    pub payload: String,
    /// Optional in the table: metadata of the event, a JSON object.
    pub headers: String,
}

impl Outbox {
    /// Each option that names a column, with that name.
    pub fn columns(&self) -> [(&'static str, &str); 6] {
        [
            ("outbox_id", &self.id),
            ("outbox_aggregate_type", &self.aggregate_type),
            ("outbox_aggregate_id", &self.aggregate_id),
            ("outbox_type", &self.event_type),
            ("outbox_payload", &self.payload),
            ("outbox_headers", &self.headers),
        ]
    }
}

/// Whether existing rows are copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotMode {
    /// Copy all existing rows before the changes.
    Initial,
    /// Changes only.
    Never,
}

/// On which tables a PostgreSQL source sets `REPLICA IDENTITY FULL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaIdentityMode {
    /// The source changes no table.
    Keep,
    /// It sets the identity on the tables that have no usable one.
    Missing,
    /// It also sets it where a row filter or a parent needs whole rows, and on partitioned tables.
    Auto,
    /// It sets the identity on all tables that it captures.
    Full,
}

/// Operations that are not captured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SkippedOperations {
    pub insert: bool,
    pub update: bool,
    pub delete: bool,
    pub truncate: bool,
}

impl Deref for DatabaseSource {
    type Target = SourceDefinition;

    fn deref(&self) -> &SourceDefinition {
        &self.definition
    }
}

impl DatabaseSource {
    /// Creates a database source from a list of options. See [`SourceDefinition::from_options`].
    pub fn from_options<'a>(
        name: &str,
        given: impl IntoIterator<Item = (&'a str, String)>,
        kinds: &[SourceKind],
    ) -> Result<Self, SqlError> {
        Self::of(&SourceDefinition::from_options(name, given, kinds)?)
    }

    /// Parses the options of a source that captures a database. Fails if an option is invalid, or if the source does
    /// not read a database.
    pub fn of(definition: &SourceDefinition) -> Result<Self, SqlError> {
        let SourceDefinition { name, kind, .. } = definition;
        if !kind.has_tables() {
            return Err(SqlError::unsupported(format!("source {name} reads {kind}, which has no tables"))
                .with_hint("Query its topics, or use CREATE TABLE … FROM TOPIC."));
        }

        let options = definition.options();
        let own_name = pg_name(definition.first_name());
        let slot = slot(options.text_or("slot", &own_name))?;
        // Sources on two servers can have the same name, but not the same slot. They must not share a publication either,
        // because each would remove the tables of the other from it.
        let own_publication = if slot == own_name { own_name } else { pg_name(&format!("slot_{slot}")) };
        let outbox = outbox(options)?;
        let outbox_messages = options.text("outbox_messages").map(str::to_owned);
        let only_outbox = !options.contains("tables") && (outbox.is_some() || outbox_messages.is_some());
        let tables = list(&options.text_or("tables", if only_outbox { "" } else { "*.*" }), TableSelection::read)
            .map_err(|error| option_error("tables", error))?;
        // The order is reversed, so that the first selection of a name is the one that stays in the map.
        let named = tables.iter().enumerate().rev().filter_map(|(at, selection)| Some((selection.name()?, at)));
        let named = BTreeMap::from_iter(named);
        let excluded = list(&options.text_or("exclude_tables", ""), Exclusion::read)
            .map_err(|error| option_error("exclude_tables", error))?;
        if let Some(name) = excluded.iter().filter_map(Exclusion::name).find(|name| named.contains_key(name)) {
            return Err(SqlError::invalid_parameter(format!("{name} is in both tables and exclude_tables"))
                .with_hint("Remove it from one of these options."));
        }
        let append_only = list(&options.text_or("append_only_tables", ""), Exclusion::read)
            .map_err(|error| option_error("append_only_tables", error))?;
        let copied_again = list(&options.text_or("copied_again", ""), TableName::read);
        let mask = list(&options.text_or("mask", ""), ColumnName::read);
        let unmasked = Some(options.text_or("unmasked", "")).filter(|text| text.trim() != "*");
        let unmasked = unmasked.map(|text| list(&text, ColumnName::read)).transpose();
        let topic = options.text_or("topic", DEFAULT_TOPIC);
        if !topic.contains("{table}") {
            return Err(SqlError::invalid_parameter("topic must contain {table}: every table has a topic of its own"));
        }
        let snapshot = match options.text_or("snapshot", "initial").to_ascii_lowercase().as_str() {
            "initial" => SnapshotMode::Initial,
            "never" => SnapshotMode::Never,
            other => {
                return Err(SqlError::invalid_parameter(format!("snapshot must be initial or never, not '{other}'")));
            }
        };
        let replica_identity = match options.text_or("replica_identity", "missing").to_ascii_lowercase().as_str() {
            "keep" => ReplicaIdentityMode::Keep,
            "missing" => ReplicaIdentityMode::Missing,
            "auto" => ReplicaIdentityMode::Auto,
            "full" => ReplicaIdentityMode::Full,
            other => {
                let what = format!("replica_identity must be missing, keep, auto or full, not '{other}'");
                return Err(SqlError::invalid_parameter(what));
            }
        };
        let skips_invalid_events = match options.text_or("outbox_on_error", "stop").to_ascii_lowercase().as_str() {
            "stop" => false,
            "skip" => true,
            other => {
                return Err(SqlError::invalid_parameter(format!(
                    "outbox_on_error must be stop or skip, not '{other}'"
                )));
            }
        };
        let has_null_zero_dates = match options.text_or("zero_dates", "-infinity").to_ascii_lowercase().as_str() {
            "-infinity" => false,
            "null" => true,
            other => {
                let what = format!("zero_dates must be '-infinity' or 'null', not '{other}'");
                return Err(SqlError::invalid_parameter(what));
            }
        };

        let format = schema_type_of_option(&options.text_or("format", "json")).map_err(SqlError::invalid_parameter)?;
        if format.is_some() && options.flag("schemas", false)? {
            return Err(SqlError::invalid_parameter(
                "the option schemas needs format = 'json'; other formats use the registry",
            ));
        }

        Ok(Self {
            definition: definition.clone(),
            tables,
            named,
            excluded,
            append_only,
            mask: mask.map_err(|error| option_error("mask", error))?,
            unmasked: unmasked.map_err(|error| option_error("unmasked", error))?,
            outbox,
            outbox_messages,
            skips_invalid_events,
            topic,
            partitions: options.number("partitions", 1, 1, 10_000)?,
            publication: options.text_or("publication", &own_publication),
            owns_publication: options.text("publication").is_none(),
            slot,
            failover: options.flag("failover", false)?,
            replica_identity,
            has_null_zero_dates,
            snapshot,
            snapshot_workers: options.number("snapshot_workers", 2, 1, 64)?,
            snapshot_chunk_rows: options.number("snapshot_chunk_rows", 10_000, 1, 1_000_000)?,
            heartbeat_interval_ms: options.number("heartbeat_interval_ms", 10_000, 0, 86_400_000)?,
            wal_retained_warning_bytes: options.number("wal_retained_warning_bytes", 1 << 30, 0, u64::MAX)?,
            tombstones: options.flag("tombstones", true)?,
            schemas: options.flag("schemas", false)?,
            format,
            skip: skipped(&options.text_or("skip", ""))?,
            copied_again: copied_again.map_err(|error| option_error("copied_again", error))?,
            server: None,
            own_sinks: OwnSinks::default(),
            stored_tables: Vec::new(),
            lineage: Lineage::default(),
        })
    }

    /// The same source with the renames that it has seen while it was running.
    #[must_use]
    pub fn with_lineage(&self, lineage: Lineage) -> Self {
        Self { lineage, ..self.clone() }
    }

    pub fn altered(&self, alteration: &Alteration) -> Result<Self, SqlError> {
        Self::of(&self.definition.altered(alteration)?)
    }

    /// Whether the table's rows are captured as records. Outbox rows become events instead.
    pub fn takes(&self, table: &TableName) -> bool {
        self.selection(table).is_some() && !self.is_outbox(table)
    }

    pub fn is_outbox(&self, table: &TableName) -> bool {
        self.outbox.as_ref().is_some_and(|outbox| outbox.table == *table)
    }

    /// The most specific selection that matches the table, or the name under which it was selected before a rename.
    /// `None` if the table is excluded or skipped. Unless the options name them, the source skips the temporary tables
    /// of migration tools (`skips_scratch`), and those of extensions and sinks (`skipped_creator`).
    pub fn selection(&self, table: &TableName) -> Option<&TableSelection> {
        match self.named.get(table) {
            Some(at) => self.tables.get(*at),
            None if self.excludes(table) || self.skips_scratch(table) || self.skipped_creator(table).is_some() => None,
            None => {
                let earlier = self.selected_as(table).filter(|earlier| !self.excludes(earlier));
                let named = earlier.and_then(|earlier| self.tables.get(*self.named.get(earlier)?));
                let matching = |name: &TableName| self.tables.iter().find(|selection| selection.takes(name));
                named.or_else(|| matching(table)).or_else(|| matching(earlier?))
            }
        }
    }

    /// Whether the option `exclude_tables` omits the table. A name in the option `tables` overrides a pattern there.
    pub fn excludes(&self, table: &TableName) -> bool {
        self.excluded.iter().any(|exclusion| exclusion.matches(table)) && !self.names(table)
    }

    /// Whether the user needs only the inserts of the table, by the option `append_only_tables` or `skip`.
    pub fn is_append_only(&self, table: &TableName) -> bool {
        (self.skip.update && self.skip.delete) || self.append_only.iter().any(|pattern| pattern.matches(table))
    }

    /// The option that also declares `table` as append-only, as it is written in a statement.
    pub fn append_only_option(&self, table: &TableName) -> String {
        let declared = self.definition.options().text("append_only_tables").map(str::to_owned);
        let tables = Vec::from_iter(declared.into_iter().chain([table.to_string()])).join(", ");
        format!("append_only_tables = '{}'", tables.replace('\'', "''"))
    }

    /// Whether the option `tables` has the name of the table, and not only a pattern that matches it.
    pub fn names(&self, table: &TableName) -> bool {
        self.named.contains_key(table)
    }

    /// Whether the table is the outbox, and its events have the values of this column.
    pub fn has_event_field(&self, table: &TableName, column: &str) -> bool {
        let outbox = self.outbox.as_ref().filter(|outbox| outbox.table == *table);
        outbox.is_some_and(|outbox| outbox.columns().iter().any(|(_, field)| *field == column))
    }

    /// The topic that describes the source's tables. Stream categories contain no dash, so the name cannot conflict
    /// with an event topic.
    pub fn description_topic(&self) -> String {
        legal_topic(&format!("{}-tables", self.first_name()))
    }

    /// A notice for each column that `before` has captured without its new mask. `topic_of` gives the topic of a table, if
    /// it exists.
    pub fn new_mask_notices(&self, before: &Self, topic_of: impl Fn(&TableName) -> Option<String>) -> Vec<String> {
        let added = self.mask.iter().filter(|ColumnName { table, column }| {
            before.takes(table) && before.treatments(0, table, &[(column, false)]) == [Treatment::Publish]
        });
        let notice = |masked: &ColumnName| {
            Some(format!(
                "earlier values of {masked} remain readable in topic {}: to remove them, remove the table from the \
                 option tables, delete the topic, and add the table again",
                topic_of(&masked.table)?
            ))
        };
        added.filter_map(notice).collect()
    }

    /// A notice for each captured column that has the name of a masked one, but no mask.
    pub fn unmasked_name_notices(&self, tables: &[TableOutline]) -> Vec<String> {
        let mut notices = Vec::new();
        for table in tables.iter().filter(|table| self.takes(&table.name)) {
            let columns = Vec::from_iter(table.columns.iter().map(|name| (name.as_str(), table.key.contains(name))));
            // `treatments` says whether each column is published, masked or omitted. The table id 0 means that only its
            // name is known.
            let treated = table.columns.iter().zip(self.treatments(0, &table.name, &columns));
            for (column, _) in treated.filter(|(_, treatment)| *treatment == Treatment::Publish) {
                let Some(mask) = self.mask.iter().find(|mask| mask.column.eq_ignore_ascii_case(column)) else {
                    continue;
                };
                let column = ColumnName { table: table.name.clone(), column: column.clone() };
                notices.push(format!(
                    "the mask of {mask} does not name {column}: add that column if it has such values too"
                ));
            }
        }
        notices
    }

    /// Returns a copy with one more request to copy this table.
    pub(crate) fn with_copy_of(&self, table: &TableName) -> Result<SourceDefinition, SqlError> {
        let all = Vec::from_iter(self.copied_again.iter().chain([table]).map(TableName::to_string));
        self.with("copied_again", Some(all.join(", ")))
    }

    /// Returns a copy with other tables.
    pub(crate) fn with_tables(&self, tables: &[TableSelection]) -> Result<SourceDefinition, SqlError> {
        let listed: Vec<_> = tables.iter().map(TableSelection::to_string).collect();
        self.with("tables", Some(listed.join(", ")))
    }
}

/// Characters that topics cannot have become `_`.
pub(crate) fn legal_topic(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '_' }).collect()
}

fn option_error(name: &str, error: SqlError) -> SqlError {
    SqlError {
        detail: error.detail,
        hint: error.hint,
        ..SqlError::invalid_parameter(format!("{name}: {}", error.message))
    }
}

fn outbox(options: &ConnectorOptions) -> Result<Option<Outbox>, SqlError> {
    let Some(table) = options.text("outbox") else { return Ok(None) };
    Ok(Some(Outbox {
        table: TableName::parse(table).map_err(|error| option_error("outbox", error))?,
        id: options.text_or("outbox_id", "id"),
        aggregate_type: options.text_or("outbox_aggregate_type", "aggregatetype"),
        aggregate_id: options.text_or("outbox_aggregate_id", "aggregateid"),
        event_type: options.text_or("outbox_type", "type"),
        payload: options.text_or("outbox_payload", "payload"),
        headers: options.text_or("outbox_headers", "headers"),
    }))
}

fn skipped(text: &str) -> Result<SkippedOperations, SqlError> {
    let mut skip = SkippedOperations::default();
    for word in text.split(',').map(str::trim_ascii).filter(|word| !word.is_empty()) {
        match word.to_ascii_lowercase().as_str() {
            "insert" => skip.insert = true,
            "update" => skip.update = true,
            "delete" => skip.delete = true,
            "truncate" => skip.truncate = true,
            other => {
                let what = format!("skip accepts insert, update, delete and truncate, not '{other}'");
                return Err(SqlError::invalid_parameter(what));
            }
        }
    }
    Ok(skip)
}

/// A slot name may contain only lowercase letters, digits and underscores.
fn slot(name: String) -> Result<String, SqlError> {
    let is_legal = name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_');
    if name.len() > PG_NAME_BYTES_MAX || !is_legal {
        let what = format!("'{name}' is not a valid slot name");
        let hint = format!("Use at most {PG_NAME_BYTES_MAX} lowercase letters, digits and underscores.");
        return Err(SqlError::invalid_parameter(what).with_hint(hint));
    }
    Ok(name)
}

fn pg_name(source: &str) -> String {
    let legal = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    format!("daybook_{source}").chars().map(legal).take(PG_NAME_BYTES_MAX).collect()
}
