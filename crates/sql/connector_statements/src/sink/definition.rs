//! [`SinkDefinition`], the typed form of `CREATE SINK`: what a sink reads, the kind of system that it writes to (its
//! *target*), and its options. This file prints a definition, and decides which changes `ALTER SINK` and
//! `CREATE OR REPLACE` may make.
//!
//! The log stores a sink as the text of its statement, followed by `ID '…' RELOADS n [BOUND '…']`. A user cannot write
//! these clauses. The id distinguishes the sink from an earlier one with the same name, `RELOADS` counts the requests
//! to send all rows again, and `BOUND` has the ids of the columns and tables that the options name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use daybook_text::{Scope, SqlError, parse_identifiers, quote_identifier, quoted};
use uuid::Uuid;

use crate::options::{
    FIRST_NAME_OPTION, SecretKeys, USING_OPTION, has_stored_secret, refuse_redirected_secrets, secret_names,
    shown_option, written_kind, written_options,
};
use crate::sink::events::CATEGORY_OPTION;
use crate::sink::statement::parse_excluded_tables;
use crate::sink::{BoundOptions, SinkAlteration, SinkOptions};

/// With the value `false`, a sink begins with the next change.
pub const LOAD_OPTION: &str = "load";
/// How often a sink checks whether its target has lost rows, or `off`.
pub const CHECK_OPTION: &str = "check_interval";
/// The option that makes all tables wait for each other.
pub const CONSISTENT_OPTION: &str = "consistent";
/// The option with which a sink takes its target from another cluster. Its value is a rank.
pub const TAKE_OVER_OPTION: &str = "take_over";
/// Begins the name of the view that belongs to a sink. Access rules for the prefixes of other views therefore do not
/// match that name.
const VIEW_PREFIX: &str = "(sink) ";
/// Targets use the name in their own identifiers. This is PostgreSQL's limit.
const NAME_BYTES_MAX: usize = 63;
/// The options that every kind of target has, and that decide only how it is written. Each kind declares its own further ones.
const COMMON_TUNING_OPTIONS: [&str; 5] =
    [CHECK_OPTION, CONSISTENT_OPTION, LOAD_OPTION, TAKE_OVER_OPTION, "tls_certificate"];

/// What a sink reads, and where it writes. `Debug` hides secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct SinkDefinition {
    /// Differs from that of an earlier sink with the same name. Nil until [`Self::with_new_id`].
    pub id: Uuid,
    pub name: String,
    /// The name with which the sink was created, if it was renamed since. See [`Self::first_name`].
    pub former_name: Option<String>,
    pub input: SinkInput,
    /// What the names in the query of `input` referred to when it was written, so that it survives renames. It is not a
    /// part of [`Self::text`].
    pub scope: Scope,
    /// The kind of target, in lower case.
    pub kind: String,
    /// The connection that has the address and the credentials. `options` then has neither.
    pub connection: Option<String>,
    pub mode: Option<SinkMode>,
    pub key: Option<Vec<String>>,
    /// The option `exclude_tables`.
    pub excluded_tables: Vec<ExcludedTable>,
    /// What the names in `key`, `exclude_tables` and `partition_by` mean. They can have been renamed since.
    pub bound: BoundOptions,
    /// The option `members`: a label that some members of the cluster have. Only those may run the sink.
    pub members: Option<String>,
    pub paused: bool,
    /// The number of `RELOAD` statements so far.
    pub reloads: u64,
    /// The options of the target.
    pub options: BTreeMap<String, String>,
}

/// The `FROM` clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkInput {
    Relation(String),
    Topic(String),
    Query(String),
    /// The tables that follow a source, including later ones.
    Source(String),
    /// The tables and materialized views of a schema, including later ones.
    Schema(String),
    Tables(BTreeSet<String>),
}

/// A name in the option `exclude_tables`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExcludedTable {
    /// `None` for every schema.
    pub schema: Option<String>,
    pub table: String,
}

/// The option `mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkMode {
    Upsert,
    Append,
    /// Upserts into a topic, with a record for every change.
    Changelog,
}

/// The reverse of [`SinkDefinition::view_name`].
pub fn sink_of_view(view: &str) -> Option<&str> {
    view.strip_prefix(VIEW_PREFIX)
}

impl SinkDefinition {
    pub(crate) fn new(
        name: String,
        input: SinkInput,
        kind: &str,
        mut options: BTreeMap<String, String>,
    ) -> Result<Self, SqlError> {
        let former_name = options.remove(FIRST_NAME_OPTION).filter(|first| *first != name);
        former_name.iter().chain([&name]).try_for_each(|name| check_name(name))?;

        let mode = match options.remove("mode").map(|mode| mode.to_ascii_lowercase()).as_deref() {
            None => None,
            Some("upsert") => Some(SinkMode::Upsert),
            Some("append") => Some(SinkMode::Append),
            Some("changelog") if kind.eq_ignore_ascii_case("topic") => Some(SinkMode::Changelog),
            Some(other) => {
                return Err(SqlError::invalid_parameter(format!("mode must be upsert or append, not '{other}'"))
                    .with_hint("a sink INTO TOPIC also has the mode changelog"));
            }
        };
        let invalid_key = || SqlError::invalid_parameter("key must list distinct columns, as in key = 'shop, id'");
        let key = options.remove("key").map(|key| read_key(&key).ok_or_else(invalid_key)).transpose()?;
        let excluded_tables = options.remove("exclude_tables").map(|text| parse_excluded_tables(&text)).transpose()?;
        let paused = SinkOptions::from_iter(options.remove_entry("paused")).flag("paused", false)?;

        let connection = options.remove(USING_OPTION);
        let kind = kind.to_ascii_lowercase();
        let mut sink = Self {
            id: Uuid::nil(),
            name,
            former_name,
            input,
            scope: Scope::default(),
            kind,
            connection,
            mode,
            key,
            excluded_tables: excluded_tables.unwrap_or_default(),
            bound: BoundOptions::default(),
            members: options.remove("members"),
            paused,
            reloads: 0,
            options,
        };
        // The right to write the topic is checked before any secret is read. An option such as `topic_env` could
        // otherwise name another topic than the one that was checked.
        let into = sink.kind.to_ascii_uppercase();
        if sink.written_topic().is_some() && !sink.secrets().is_empty() {
            let message = format!("a sink INTO {into} uses no secrets; give its options directly");
            return Err(SqlError::invalid_parameter(message));
        }
        if sink.written_topic().is_some() && sink.connection.is_some() {
            let message = format!("a sink INTO {into} writes to this cluster, and uses no connection");
            return Err(SqlError::invalid_parameter(message));
        }
        if sink.appends_events() {
            // A sink `INTO EVENTS` has only one possible mode and key, which it gets here.
            sink.complete_for_events()?;
        }
        sink.check_input_options()?;
        Ok(sink)
    }

    fn check_input_options(&self) -> Result<(), SqlError> {
        if !self.excluded_tables.is_empty() && !matches!(self.input, SinkInput::Source(_) | SinkInput::Schema(_)) {
            return Err(SqlError::invalid_parameter("exclude_tables needs a sink FROM SOURCE or FROM SCHEMA"));
        }
        if !self.input.has_several_tables() {
            return Ok(());
        }

        let (what, hint) = if self.key.is_some() {
            (
                "have the option key",
                "each table is sent with its own key; for another key, give the table a sink of its own",
            )
        } else if self.mode == Some(SinkMode::Append) {
            ("append", "it sends upserts; to append, create one sink for each table or topic")
        } else if self.kind == "topic" {
            ("write INTO TOPIC", "create one sink for each table, or write to another cluster with INTO KAFKA")
        } else {
            return Ok(());
        };
        Err(SqlError::unsupported(format!("a sink with several tables cannot {what}")).with_hint(hint))
    }

    /// Whether the option `exclude_tables` has this name, or a former name of this captured table.
    pub fn excludes(&self, schema: &str, table: &str) -> bool {
        let mut present = self.bound.excluded.values().map(|excluded| &excluded.present);
        self.lists_as_excluded(schema, table) || present.any(|name| name.schema == schema && name.table == table)
    }

    pub(super) fn lists_as_excluded(&self, schema: &str, table: &str) -> bool {
        let mut named = self.excluded_tables.iter().filter(|excluded| excluded.table == table);
        named.any(|excluded| excluded.schema.as_ref().is_none_or(|own| own == schema))
    }

    pub fn with_new_id(&self) -> Self {
        Self { id: Uuid::new_v4(), ..self.clone() }
    }

    /// The name by which its target knows the sink. It is also the default name of its table, topic or index there.
    pub fn first_name(&self) -> &str {
        self.former_name.as_ref().unwrap_or(&self.name)
    }

    /// The same sink with another name.
    pub fn renamed(&self, name: &str) -> Result<Self, SqlError> {
        check_name(name)?;
        let former_name = Some(self.first_name().to_owned()).filter(|first| first != name);
        Ok(Self { name: name.to_owned(), former_name, ..self.clone() })
    }

    /// `tuning_options` are those that the kind of target declares as deciding only how it is written. Any other option of
    /// that kind can direct a secret or rows to another location.
    pub fn altered(&self, alteration: &SinkAlteration, tuning_options: &[&str]) -> Result<Self, SqlError> {
        let mut options = SinkOptions::from_iter(self.all_options());
        match alteration {
            SinkAlteration::Pause => return Ok(Self { paused: true, ..self.clone() }),
            SinkAlteration::Resume => return Ok(Self { paused: false, ..self.clone() }),
            SinkAlteration::Reload => return Ok(Self { reloads: self.reloads.wrapping_add(1), ..self.clone() }),
            SinkAlteration::Set(changed) => {
                changed.all().for_each(|(name, _)| _ = options.remove(name));
                changed.all().for_each(|(name, value)| options.insert(name, value.to_owned()));
            }
            SinkAlteration::Reset(names) => {
                if let Some(name) = names.iter().find(|name| !options.remove(name)) {
                    return Err(SqlError::invalid_parameter(format!(
                        "the option {name} of sink \"{}\" is not set",
                        self.name
                    )));
                }
            }
        }

        let new = Self::new(self.name.clone(), self.input.clone(), &self.kind, options.values().clone())?;
        let new = self.with_options_of(new)?;

        let given = match alteration {
            SinkAlteration::Set(given) => Vec::from_iter(given.all().map(|(name, _)| name)),
            _ => Vec::new(),
        };
        // With a connection, the sink keeps no secret of its own.
        // Otherwise, a change of the address must give the stored secrets again, or it could send them to another
        // server.
        if new.connection.is_none() {
            let redirects = |name: &str| !COMMON_TUNING_OPTIONS.contains(&name) && !tuning_options.contains(&name);
            refuse_redirected_secrets(&self.options, &new.options, &given, redirects)?;
        }
        Ok(new)
    }

    /// Returns this sink with the options of `other`. Fails if the input, the kind, the mode or the key differs,
    /// because the target already has rows of the earlier definition.
    pub fn with_options_of(&self, other: Self) -> Result<Self, SqlError> {
        if (&self.input, &self.kind, self.mode, &self.key) != (&other.input, &other.kind, other.mode, &other.key) {
            let message =
                format!("the input, kind of target, mode and key of sink \"{}\" cannot be changed", self.name);
            return Err(SqlError::invalid_parameter(message).with_hint("drop the sink and create it again"));
        }
        if other.former_name.as_ref().is_some_and(|first| first != self.first_name()) {
            let message = format!("the option {FIRST_NAME_OPTION} of sink \"{}\" cannot be changed", self.name);
            return Err(SqlError::invalid_parameter(message).with_hint("drop the sink and create it again"));
        }

        let Self { id, name, former_name, reloads, scope, .. } = self.clone();
        Ok(Self { id, name, former_name, reloads, scope, bound: self.bound_for(&other), ..other })
    }

    /// Returns this sink with the input and the options of `other`, for `CREATE OR REPLACE`. A paused sink stays paused.
    pub fn replaced_by(&self, other: Self) -> Result<Self, SqlError> {
        let has_same_form = self.input.has_several_tables() == other.input.has_several_tables();
        if !has_same_form || (&self.kind, self.mode, &self.key) != (&other.kind, other.mode, &other.key) {
            let message = format!(
                "a replacement of sink \"{}\" cannot change its kind of target, its mode, its key, or whether it has several tables",
                self.name
            );
            return Err(SqlError::invalid_parameter(message).with_hint("drop the sink and create it again"));
        }

        let with_input = Self { input: other.input.clone(), scope: Scope::default(), ..self.clone() };
        with_input.with_options_of(Self { paused: self.paused || other.paused, ..other })
    }

    /// Whether it has `load = 'false'`, and so begins without the existing rows.
    pub fn skips_load(&self) -> bool {
        SinkOptions::from_iter(&self.options).flag(LOAD_OPTION, true).is_ok_and(|loads| !loads)
    }

    /// Whether an option contains a secret, instead of naming one.
    pub fn has_stored_secret(&self) -> bool {
        has_stored_secret(&self.options)
    }

    /// The names of the variables and files that the sink reads.
    pub fn secrets(&self) -> Vec<String> {
        secret_names(&self.options)
    }

    /// Whether its mode is [`SinkMode::Changelog`].
    pub fn is_changelog(&self) -> bool {
        self.mode == Some(SinkMode::Changelog)
    }

    /// Whether its mode excludes appends.
    pub fn requires_upserts(&self) -> bool {
        matches!(self.mode, Some(SinkMode::Upsert | SinkMode::Changelog))
    }

    /// Whether its mode excludes upserts.
    pub fn requires_appends(&self) -> bool {
        self.mode == Some(SinkMode::Append)
    }

    /// The topic of this cluster that the sink writes. For events, that is their category.
    pub fn written_topic(&self) -> Option<&str> {
        if self.appends_events() {
            return self.options.get(CATEGORY_OPTION).map(String::as_str);
        }
        (self.kind == "topic").then(|| self.options.get("topic").map_or(self.first_name(), String::as_str))
    }

    /// The name of the materialized view that belongs to the sink, if it has one.
    pub fn view_name(&self) -> String {
        Self::name_of_view(&self.name)
    }

    /// The name of the materialized view that belongs to the sink `name`.
    pub fn name_of_view(name: &str) -> String {
        format!("{VIEW_PREFIX}{name}")
    }

    /// The text for the log, with encrypted secrets.
    pub fn stored_text(&self, keys: &SecretKeys) -> Result<String, SqlError> {
        Ok(Self { options: keys.encrypt(&self.options)?, ..self.clone() }.text())
    }

    /// The form that [`Self::parse`] reads, with its values as they are, so it can contain secrets.
    pub fn text(&self) -> String {
        let text = format!("{} ID '{}' RELOADS {}", self.statement(), self.id, self.reloads);
        if self.bound == BoundOptions::default() {
            return text;
        }
        let bound = serde_json::to_string(&self.bound).expect("plain values become JSON");
        format!("{text} BOUND '{}'", bound.replace('\'', "''"))
    }

    /// The statement that creates such a sink, with its secrets. Its names need [`Self::scope`].
    pub fn statement(&self) -> String {
        self.written(|_, value| value.to_owned())
    }

    /// The statement for display, with secrets hidden.
    pub fn shown(&self) -> String {
        self.spelled().written(shown_option)
    }

    /// The sink with the current names in its query, and so without a scope.
    #[must_use]
    pub fn spelled(&self) -> Self {
        let input = match &self.input {
            SinkInput::Query(select) => SinkInput::Query(self.scope.spelled(select)),
            other => other.clone(),
        };
        Self { input, scope: Scope::default(), ..self.clone() }
    }

    fn written(&self, value_of: impl Fn(&str, &str) -> String) -> String {
        let mut options = self.all_options();
        let kind = written_kind(&self.kind, options.remove(USING_OPTION).as_deref());
        let options = written_options(options.iter().map(|(name, value)| (name.as_str(), value_of(name, value))));
        format!("CREATE SINK {} FROM {} INTO {kind} {options}", quoted(&self.name), self.input)
    }

    fn all_options(&self) -> BTreeMap<String, String> {
        let list = |key: &Vec<String>| Vec::from_iter(key.iter().map(|column| quoted(column))).join(", ");
        let mode = self.mode.map(|mode| match mode {
            SinkMode::Upsert => "upsert",
            SinkMode::Append => "append",
            SinkMode::Changelog => "changelog",
        });
        let excluded = Vec::from_iter(self.excluded_tables.iter().map(ToString::to_string));
        let own = [
            ("exclude_tables", (!excluded.is_empty()).then(|| excluded.join(", "))),
            ("members", self.members.clone()),
            ("mode", mode.map(str::to_owned)),
            (USING_OPTION, self.connection.clone()),
            (FIRST_NAME_OPTION, self.former_name.clone()),
            ("key", self.key.as_ref().map(list)),
            ("paused", self.paused.then(|| "true".to_owned())),
        ];
        own.into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .chain(self.options.clone())
            .collect()
    }
}

impl SinkInput {
    /// Whether it is a source, a schema or a list, whatever the number of its tables is now.
    pub fn has_several_tables(&self) -> bool {
        matches!(self, Self::Source(_) | Self::Schema(_) | Self::Tables(_))
    }

    /// The query that returns the rows. `None` for the records of a topic, and for several tables.
    pub fn select(&self) -> Option<String> {
        match self {
            Self::Relation(name) => Some(format!("SELECT * FROM {}", quote_identifier(name))),
            Self::Query(select) => Some(select.clone()),
            Self::Topic(_) | Self::Source(_) | Self::Schema(_) | Self::Tables(_) => None,
        }
    }
}

impl fmt::Display for SinkInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // `FROM source INTO` reads a relation with the name "source".
        let after_keyword = |name: &str| if name == "into" { quote_identifier(name) } else { quoted(name) };
        match self {
            Self::Relation(name) => f.write_str(&quoted(name)),
            Self::Topic(name) => write!(f, "TOPIC '{}'", name.replace('\'', "''")),
            Self::Query(select) => write!(f, "({select})"),
            Self::Source(name) => write!(f, "SOURCE {}", after_keyword(name)),
            Self::Schema(name) => write!(f, "SCHEMA {}", after_keyword(name)),
            Self::Tables(names) => write!(f, "({})", Vec::from_iter(names.iter().map(|name| quoted(name))).join(", ")),
        }
    }
}

impl fmt::Display for ExcludedTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.schema {
            Some(schema) => write!(f, "{}.{}", quoted(schema), quoted(&self.table)),
            None => f.write_str(&quoted(&self.table)),
        }
    }
}

impl fmt::Debug for SinkDefinition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown())
    }
}

fn check_name(name: &str) -> Result<(), SqlError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
        return Err(SqlError::invalid_parameter(format!("\"{name}\" is not a valid name for a sink"))
            .with_hint(format!("use at most {NAME_BYTES_MAX} ASCII letters, digits, underscores and hyphens")));
    }
    Ok(())
}

fn read_key(text: &str) -> Option<Vec<String>> {
    parse_identifiers(text).ok().filter(|columns| BTreeSet::from_iter(columns).len() == columns.len())
}
