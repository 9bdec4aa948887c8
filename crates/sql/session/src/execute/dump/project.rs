//! `SHOW DUMP AS PROJECT`: the definitions as the files of a *project*, a folder of `CREATE` statements that `daybook
//! apply` deploys. The result is one script, which the client splits into files.
//!
//! A line `-- file: PATH` begins or continues a file. The name of a definition cannot produce such a line, because every
//! other comment begins with other words, and a statement begins with a keyword.
//!
//! This file extends `Dump` (in `dump.rs`), the script that is being written. `definitions` is the catalog, and
//! `access` has the users and roles. `statement` and `comment` append to the script. `create` adds the statement of a
//! definition, and returns false if it is omitted. `details` adds its indexes, options and comments. `sink` adds a sink
//! together with its details and its owner. `ordered` lists the definitions so that each follows its inputs.

use std::collections::BTreeSet;

use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::CatalogItem;
use daybook_table::write::type_name;
use daybook_text::{PUBLIC, quote_identifier};

use super::{Dump, ordered};

/// What the tests of the project need, and what a real server gets from elsewhere.
const TEST_SETUP: &str = "tests/setup.sql";

impl Dump<'_> {
    pub(super) fn write_project(&mut self) -> Result<(), SqlError> {
        let access = self.access;
        self.file("roles.sql");
        for role in access.roles() {
            self.statement(&format!("CREATE ROLE {}", quote_identifier(role)));
        }
        self.grants(&self.definitions.item_of(self.definitions.public_schema()));
        self.file("topics.sql");
        self.topics();

        let all = ordered(self.definitions);
        for (_, item) in &all {
            // A policy belongs in the file of its table.
            let table = item.as_policy().and_then(|(table, _)| self.definitions.get(table));
            self.file(&path_of(table.unwrap_or(item)));

            let is_created = match item.kind {
                DefinitionKind::Sink => self.sink(item)?,
                _ => self.create(item)?,
            };
            if is_created && item.kind != DefinitionKind::Sink {
                self.details(item)?;
                self.grants(item);
                self.owner(item);
            }
        }

        self.file(TEST_SETUP);
        // A project does not create users, and its tests have no database to capture. So their setup creates the users
        // that grants and owners name, and a table for each captured one.
        let grantees = all.iter().flat_map(|(_, item)| item.grants.keys().filter_map(|grantee| grantee.name()));
        let named = BTreeSet::from_iter(grantees.chain(all.iter().filter_map(|(_, item)| item.owner.as_deref())));
        for (user, _) in access.users().filter(|(user, _)| named.contains(&user[..])) {
            self.statement(&format!("CREATE USER IF NOT EXISTS {}", quote_identifier(user)));
        }

        // A table whose source was dropped is declared over its topic, so a test can create it.
        let has_source = |item: &CatalogItem| item.captured().is_some_and(|table| self.source_of(table).is_some());
        let captured = Vec::from_iter(all.iter().filter(|(_, item)| has_source(item)));
        captured.into_iter().try_for_each(|(_, table)| self.stand_in(table))
    }

    /// An ordinary table with the columns of a captured one (which a source copies from another database), into which a
    /// test can insert rows.
    fn stand_in(&mut self, item: &CatalogItem) -> Result<(), SqlError> {
        let (schema, _) = self.definitions.split_name(&item.name);
        if schema != PUBLIC {
            self.statement(&format!("CREATE SCHEMA IF NOT EXISTS {}", quote_identifier(schema)));
        }

        let table = item.table()?;
        let columns = table.columns.iter();
        let mut elements = Vec::from_iter(
            columns.map(|column| format!("{} {}", quote_identifier(&column.name), type_name(&column.field()))),
        );
        let key = Vec::from_iter(table.primary_key.iter().map(|column| quote_identifier(&table.columns[*column].name)));
        if !key.is_empty() {
            elements.push(format!("PRIMARY KEY ({})", key.join(", ")));
        }
        self.statement(&format!("CREATE TABLE {} ({})", self.name_of(item), elements.join(", ")));
        Ok(())
    }

    fn file(&mut self, path: &str) {
        self.comment(&format!("file: {path}"));
    }
}

/// The name of the environment variable for a secret option, such as `CONNECTION_WAREHOUSE_PASSWORD`.
pub(super) fn variable_of(item: &CatalogItem, option: &str) -> String {
    let name = format!("{}_{}_{option}", item.kind, item.shown_name());
    name.to_ascii_uppercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "_")
}

fn path_of(item: &CatalogItem) -> String {
    let folder = match item.shown_kind() {
        DefinitionKind::MaterializedView => "views".to_owned(),
        kind => format!("{kind}s"),
    };
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "_-.".contains(letter);
    let name =
        item.shown_name().trim_end_matches("()").trim_start_matches('.').replace(|letter| !is_plain(letter), "_");
    format!("{folder}/{name}.sql")
}
