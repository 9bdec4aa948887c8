//! A SQL table that follows the columns of an upstream table (`docs/decisions/0022-captured-tables.md`).
//!
//! It is stored as an ordinary `CREATE TABLE … FROM TOPIC`. A comment on the last line holds the [`CapturedTable`] from
//! which that statement was generated, so only the code that changes the table needs to know about sources.

use std::collections::BTreeSet;

use daybook_text::{quote_identifier, sqlstate, words_of};
use daybook_types::SchemaType;
use serde::{Deserialize, Serialize};

use crate::source::{SourceColumn, SqlError, TableLag, TableName, UpstreamTable};

/// Separates the statement from the JSON.
const MARKER: &str = "\n-- captured: ";
/// How many former names a column remembers, in addition to those that views use.
const FORMER_NAMES_MAX: usize = 8;

const COMPARED: &str = " COMPARED AS ";
const ENUM: &str = " COMPARED AS ENUM ";
const COLLATED: &str = "TEXT COMPARED AS COLLATION ";

/// The result of `CREATE TABLE … FROM SOURCE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapturedTable {
    /// The first name of the source.
    pub source: String,
    pub upstream: TableName,
    /// The oid of the upstream table.
    pub oid: u32,
    /// Whether the source no longer captures the upstream table, so that the rows can be out of date.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_missing: bool,
    /// If the latest changes do not affect existing views: the LSN of the definition before them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub extends: Option<u64>,
    #[serde(default)]
    pub lag: TableLag,
    /// That of the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<SchemaType>,
    pub topic: String,
    /// The subject that the config of the topic named when the table was created. The source writes with its schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    columns: Vec<CapturedColumn>,
    /// Dropped columns that views still name.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    dropped: BTreeSet<String>,
}

/// A column of a [`CapturedTable`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapturedColumn {
    #[serde(flatten)]
    upstream: SourceColumn,
    /// The type that the user chose instead of the upstream type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    declared: Option<String>,
    /// The names in earlier records, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former: Vec<String>,
    /// Former names that remain as additional columns, because views use them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    aliases: Vec<String>,
    /// Materialized views defined at or before this LSN do not see the column.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    added_after: Option<u64>,
}

/// The definitions around a table at the time when it changes.
#[derive(Clone, Debug)]
pub struct TableUsage<'a> {
    /// The LSN of the table's current definition.
    pub altered: u64,
    /// The LSN of the latest definition of any object.
    pub latest: u64,
    /// The statements of the views that read the table.
    pub views: Vec<&'a str>,
}

impl CapturedTable {
    /// Describes a SQL table that follows an upstream table. `types` has the columns, with their SQL types, that do not
    /// use the default type. Fails if one is not captured.
    pub fn new(source: &str, table: &UpstreamTable, types: &[(String, String)]) -> Result<Self, SqlError> {
        let mut columns: Vec<_> = table.columns.iter().map(CapturedColumn::new).collect();
        for (name, sql_type) in types {
            let column = columns.iter_mut().find(|column| column.upstream.name == *name).ok_or_else(|| {
                let known: Vec<_> = table.columns.iter().map(|column| column.name.as_str()).collect();
                SqlError::new(sqlstate::UNDEFINED_COLUMN, format!("{} has no captured column \"{name}\"", table.name))
                    .with_hint(format!("Its columns are {}.", known.join(", ")))
            })?;
            column.declared = Some(sql_type.clone());
        }
        Ok(Self {
            source: source.to_owned(),
            upstream: table.name.clone(),
            oid: table.oid,
            is_missing: false,
            extends: None,
            lag: TableLag::default(),
            format: None,
            subject: None,
            topic: table.topic.clone(),
            columns,
            dropped: BTreeSet::new(),
        })
    }

    /// Reads the output of [`Self::text`]. Returns `None` for any other definition.
    pub fn parse(text: &str) -> Option<Self> {
        serde_json::from_str(text.rsplit_once(MARKER)?.1).ok()
    }

    /// The definition to store for the table `name`.
    pub fn text(&self, name: &str) -> String {
        format!("{}{MARKER}{}", self.statement(name), serde_json::to_string(self).expect("plain values become JSON"))
    }

    /// The statement for an ordinary table `name` with the same rows.
    pub fn statement(&self, name: &str) -> String {
        let mut parts: Vec<_> = self.columns.iter().map(|column| column.sql(&column.upstream.name)).collect();
        parts.extend(self.columns.iter().flat_map(|column| column.aliases.iter().map(|alias| column.sql(alias))));
        let key = self.columns.iter().filter(|column| column.upstream.is_key);
        let key: Vec<_> = key.map(|column| quote_identifier(&column.upstream.name)).collect();
        if !key.is_empty() {
            parts.push(format!("PRIMARY KEY ({})", key.join(", ")));
        }

        let subject = self.subject.as_ref().map(|name| format!(" SUBJECT '{}'", name.replace('\'', "''")));
        let with_registry = |format| format!("{format} USING REGISTRY{}", subject.unwrap_or_default());
        format!(
            "CREATE TABLE {} ({}) FROM TOPIC {} FORMAT {} ENVELOPE DEBEZIUM",
            quote_identifier(name),
            parts.join(", "),
            quote_identifier(&self.topic),
            self.format.map_or("JSON".to_owned(), with_registry),
        )
    }

    /// The columns for which the user has chosen a type, each with that type.
    pub fn declared_types(&self) -> impl Iterator<Item = (&str, &str)> {
        self.columns.iter().filter_map(|column| Some((column.upstream.name.as_str(), column.declared.as_deref()?)))
    }

    pub fn column_names(&self) -> Vec<&str> {
        self.columns.iter().map(|column| column.upstream.name.as_str()).collect()
    }

    /// The column that has this name in the database.
    pub fn column(&self, name: &str) -> Option<&CapturedColumn> {
        self.columns.iter().find(|column| column.upstream.name == name)
    }

    /// Whether the rows at `lsn` can be a state that the database never had. `is_combined` says whether they are read
    /// together with another captured table. Only the current definition knows this.
    pub fn lags_at(&self, lsn: u64, is_combined: bool) -> bool {
        self.lag.includes(lsn, is_combined)
    }

    /// The table with another lag, or `None` if it already has it. `altered` is the LSN of its current definition.
    pub fn with_lag(&self, lag: TableLag, altered: u64) -> Option<Self> {
        (lag != self.lag).then(|| Self { lag, extends: self.extends.or(Some(altered)), ..self.clone() })
    }

    /// The table as a materialized view that was defined at `lsn` sees it.
    #[must_use]
    pub fn as_of(mut self, lsn: u64) -> Self {
        self.columns.retain(|column| column.added_after.is_none_or(|after| lsn > after));

        for column in &mut self.columns {
            column.upstream.sql_type = without_labels(&column.upstream.sql_type);
        }
        self
    }

    /// The table marked as no longer captured, or `None` if it already is.
    pub fn mark_missing(&self, usage: &TableUsage<'_>) -> Option<Self> {
        (!self.is_missing).then(|| Self {
            is_missing: true,
            lag: self.lag.of_values_only(),
            extends: self.extends.or(Some(usage.altered)),
            ..self.clone()
        })
    }

    /// The table with the current upstream columns, or `None` if it already has them.
    pub fn follow(&self, table: &UpstreamTable, usage: &TableUsage<'_>) -> Option<Self> {
        let mut next = self.clone();
        for (column, new) in next.columns.iter_mut().zip(&table.columns) {
            column.follow_labels(&new.sql_type);
            // Only sinks use these.
            column.upstream.is_required = new.is_required;
            column.upstream.upstream_type.clone_from(&new.upstream_type);
        }
        if next == *self {
            return self.follow_columns(table, usage);
        }

        next.extends = self.extends.or(Some(usage.altered));
        next.follow_columns(table, usage).or(Some(next))
    }

    fn follow_columns(&self, table: &UpstreamTable, usage: &TableUsage<'_>) -> Option<Self> {
        let known: Vec<_> = self.columns.iter().map(|column| column.upstream.clone()).collect();
        let is_same_table = self.oid == table.oid && self.upstream == table.name && self.topic == table.topic;
        if is_same_table && known == table.columns && !self.is_missing {
            return None;
        }
        let names = self.columns.iter().flat_map(|column| column.aliases.iter().chain([&column.upstream.name]));
        let old_names: BTreeSet<&String> = names.chain(&self.dropped).collect();
        // Existing views must see a column that is part of the key, or that replaces a column that they could use.
        let is_addition = |column: &SourceColumn| !column.is_key && !old_names.contains(&column.name);
        let added = |column: &SourceColumn| CapturedColumn {
            added_after: is_addition(column).then_some(usage.latest),
            ..CapturedColumn::new(column)
        };
        let lag = if known == table.columns { self.lag } else { self.lag.lacking_values() };
        let mut next = Self { is_missing: false, lag, ..self.clone() };
        if let Some(more) = table.columns.strip_prefix(&known[..])
            && is_same_table
            && more.iter().all(|new| is_addition(new) && self.columns.iter().all(|old| !old.former.contains(&new.name)))
        {
            next.columns.extend(more.iter().map(added));
            next.extends = self.extends.or(Some(usage.altered));
            return Some(next);
        }
        let used = usage.identifiers();
        let column = |new: &SourceColumn| {
            // Column numbers are not comparable between a table and its replacement.
            let is_same = |old: &&CapturedColumn| match self.oid == table.oid {
                true => old.upstream.number == new.number,
                false => old.upstream.name == new.name,
            };
            self.columns.iter().find(is_same).map_or_else(|| added(new), |old| old.follow(new, table, &used))
        };
        next.columns = table.columns.iter().map(column).collect();
        let is_dropped = |name: &&String| used.contains(*name) && !table.has_column(name);
        next.dropped = old_names.iter().copied().filter(is_dropped).cloned().collect();
        next.subject = next.subject.filter(|_| self.topic == table.topic);
        Some(Self { upstream: table.name.clone(), oid: table.oid, topic: table.topic.clone(), extends: None, ..next })
    }
}

impl CapturedColumn {
    pub fn is_required(&self) -> bool {
        self.upstream.is_required || self.upstream.is_key
    }

    /// Returns the type of the column in the captured database. See [`SourceColumn::upstream_type`]. Also `None` if the
    /// user has chosen another type.
    pub fn upstream_type(&self) -> Option<&str> {
        self.upstream.upstream_type.as_deref().filter(|_| self.declared.is_none())
    }

    /// Returns the earlier names of the column, newest first, except those that remain as additional columns.
    pub fn former_names(&self) -> impl Iterator<Item = &String> {
        self.former.iter().filter(|name| !self.aliases.contains(name))
    }

    fn new(upstream: &SourceColumn) -> Self {
        Self { upstream: upstream.clone(), ..Self::default() }
    }

    /// Takes the type `new` if only the labels of an enum differ, because existing views do not see them.
    fn follow_labels(&mut self, new: &str) {
        let known = &mut self.upstream.sql_type;
        if without_labels(known) == without_labels(new) {
            new.clone_into(known);
        }
    }

    fn follow(&self, new: &SourceColumn, table: &UpstreamTable, used: &BTreeSet<String>) -> Self {
        let names = [&self.upstream.name].into_iter().chain(&self.former).filter(|name| !table.has_column(name));
        let names = names.enumerate().filter(|(age, name)| *age < FORMER_NAMES_MAX || used.contains(*name));
        let former: Vec<String> = names.map(|(_, name)| name.clone()).collect();
        Self {
            upstream: new.clone(),
            declared: self.declared.clone(),
            aliases: former.iter().filter(|name| used.contains(*name)).cloned().collect(),
            former,
            added_after: self.added_after.filter(|_| !new.is_key && new.name == self.upstream.name),
        }
    }

    fn sql(&self, name: &str) -> String {
        let sql = format!("{} {}", quote_identifier(name), self.declared.as_ref().unwrap_or(&self.upstream.sql_type));
        if self.former.is_empty() {
            return sql;
        }
        let path =
            |name: &String| format!("'$.\"{}\"'", name.replace('\\', "\\\\").replace('"', "\\\"").replace('\'', "''"));
        let paths: Vec<_> = [&self.upstream.name].into_iter().chain(&self.former).map(path).collect();
        format!("{sql} PATH {}", paths.join(" OR "))
    }
}

impl TableUsage<'_> {
    /// All words of the views: a superset of the columns that they name.
    fn identifiers(&self) -> BTreeSet<String> {
        self.views.iter().copied().flat_map(words_of).collect()
    }
}

/// A view does not see the labels of an enum, because it would have to be rebuilt for each new one.
fn without_labels(sql_type: &str) -> String {
    if let Some((collated, _)) = sql_type.split_once(" ENUM (").filter(|_| sql_type.starts_with(COLLATED)) {
        return format!("{collated} UNORDERED");
    }
    sql_type
        .split_once(ENUM)
        .map_or_else(|| sql_type.to_owned(), |(plain, _)| format!("{plain}{COMPARED}UNORDERED 'enum'"))
}

#[cfg(test)]
mod tests;
