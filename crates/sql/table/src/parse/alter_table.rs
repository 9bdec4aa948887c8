//! Computes the `CREATE TABLE` statement that a table has after `ALTER TABLE`.
//!
//! The log stores a table as the text of its statement. Each method here edits a few byte ranges of that text and
//! parses it again, so the rest keeps its layout and comments. The records are never rewritten. For example, renaming
//! `mail` gives `email text PATH '$.mail'`, and dropping `note` leaves `DROPPED FIELD 'note'`. The session checks
//! rights, dependents and existing rows.
//!
//! A stored statement names all its constraints, so that no later change gives them other names.
//!
//! This file extends `CreateTable` (`create_table.rs`), which has the text of a statement, the `definition` that it
//! parses to, and in `parts.layout` the byte ranges of its columns and constraints. An *item* is one entry between two
//! commas in the list of columns. The *origin* of a column says which part of a record it reads, as set by `PATH` or
//! `FROM`. Without such a clause, it reads the field with its own name. A format `is_whole` if the value has no fields,
//! as with `TEXT` and `BYTES`.

use std::ops::Range;

use datafusion::arrow::datatypes::DataType;
use daybook_format::JsonPath;
use daybook_query::{with_column_names, written_like};
use daybook_text::{SqlError, quote_identifier, sqlstate};

use super::{CreateTable, UniqueConstraint};
use crate::definition::{Check, ColumnOrigin, Envelope, Generation, top_field};

/// Some bytes of the statement, and the text that replaces them.
type Edit = (Range<usize>, String);

impl CreateTable {
    pub fn with_named_checks(&self) -> Result<Self, SqlError> {
        let checks = self.parts.layout.checks.iter().zip(&self.definition.checks);
        let unnamed = checks.filter(|(layout, _)| !layout.is_named);
        self.edited(unnamed.map(|(layout, check)| (layout.bytes.clone(), printed(check))).collect())
    }

    /// Returns the statement with one more `CHECK` constraint, which becomes the last one.
    pub fn with_check(&self, constraint: &str) -> Result<Self, SqlError> {
        self.with_item(constraint)?.with_named_checks()
    }

    /// Returns the statement with the key that `constraint` declares. Fails if it has a key already.
    pub fn with_primary_key(&self, constraint: &str) -> Result<Self, SqlError> {
        self.with_item(constraint)
    }

    /// Returns the statement with one `CHECK` constraint marked as valid. `at` is an index into the checks of the
    /// definition.
    pub fn with_validated_check(&self, at: usize) -> Result<Self, SqlError> {
        let check = Check { is_validated: true, ..self.definition.checks[at].clone() };
        self.edited(vec![(self.parts.layout.checks[at].bytes.clone(), printed(&check))])
    }

    pub fn without_check(&self, at: usize) -> Result<Self, SqlError> {
        let layout = &self.parts.layout.checks[at];
        let bytes = layout.item.map_or_else(|| self.with_space(&layout.bytes), |item| self.with_comma(item));
        self.edited(vec![(bytes, String::new())])
    }

    /// The statement without its `UNIQUE` constraints, and those constraints.
    pub fn split_unique(&self) -> Result<(Self, Vec<UniqueConstraint>), SqlError> {
        let mut table = self.clone();
        let mut constraints = Vec::new();
        while let Some((constraint, bytes, item)) = table.parts.layout.unique.first().cloned() {
            let bytes = item.map_or_else(|| table.with_space(&bytes), |item| table.with_comma(item));
            table = table.edited(vec![(bytes, String::new())])?;
            constraints.push(constraint);
        }
        Ok((table, constraints))
    }

    /// Returns the statement with one more column, whose definition is `column`. The caller must check that this text
    /// has changed nothing else.
    ///
    /// If old records can have other values in the field with the column's name, the column gets a field with a number.
    pub fn with_column(&self, column: &str) -> Result<Self, SqlError> {
        let old = &self.definition;
        let new = self.with_item(column)?.with_named_checks()?;
        let at = old.columns.len();
        let Some((added, layout)) = new.definition.columns.get(at).zip(new.parts.layout.columns.get(at)) else {
            return Ok(new);
        };

        let paths = old.columns.iter().flat_map(|column| column.value_paths());
        let fields = paths.filter_map(top_field).chain(old.dropped_fields.iter().map(String::as_str));
        let used = Vec::from_iter(fields.map(str::to_lowercase));
        let is_free = |field: &String| !used.contains(&field.to_lowercase());
        if layout.origin.is_some() || is_free(&added.name) {
            return Ok(new);
        }

        let field = (2..used.len() + 3).map(|number| format!("{}_{number}", added.name)).find(is_free);
        new.edited(vec![new.new_clause(at, &path_clause(&field.unwrap_or_default()))])
    }

    /// Returns the statement without the column at the index `at`. The caller must first remove the constraints that
    /// use it.
    pub fn without_column(&self, at: usize) -> Result<Self, SqlError> {
        let table = &self.definition;
        let column = &self.definition.columns[at];
        let is_in_key = table.primary_key.contains(&at)
            || matches!(column.origin, ColumnOrigin::Key(_))
            || table.envelope == Envelope::Debezium && table.primary_key.is_empty();
        if is_in_key || table.watermark.is_some_and(|watermark| watermark.column == at) {
            let user = if is_in_key { "key" } else { "watermark" };
            let message = format!("cannot drop column \"{}\", because the {user} of its table uses it", column.name);
            return Err(SqlError::new(sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
                .with_hint("create a new table without the column"));
        }
        if table.columns.len() == 1 {
            let message = format!("cannot drop column \"{}\", which is the only one of its table", column.name);
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message).with_hint("drop the table"));
        }

        // The column leaves a marker in the list. This keeps the ids of the later columns, and keeps a new column with
        // the same name from reading the old values.
        let fields = Vec::from_iter(column.value_paths().iter().filter_map(top_field).map(literal));
        let dropped = if fields.is_empty() { "COLUMN".to_owned() } else { format!("FIELD {}", fields.join(" OR ")) };
        let bytes = self.parts.layout.items[self.parts.layout.columns[at].item].clone();
        let mut new = self.edited(vec![(bytes, format!("DROPPED {dropped}"))])?;

        // A constraint can be written with one column, and use only others.
        for check in &table.checks {
            if !new.definition.checks.contains(check) {
                new = new.with_item(&printed(check))?;
            }
        }
        Ok(new)
    }

    /// Returns the statement with another name for the column at the index `at`. The column still reads and writes the
    /// same field, so `mail text` becomes `email text PATH '$.mail'`.
    pub fn with_column_name(&self, at: usize, name: &str) -> Result<Self, SqlError> {
        // The default name of a constraint contains that of its column.
        let table = self.with_named_checks()?;
        let layout = &table.parts.layout;
        let column = &table.definition.columns[at];

        let mut edits = Vec::new();
        for (_, bytes) in layout.names.iter().filter(|(written, _)| *written == column.name) {
            edits.push((bytes.clone(), written_like(&table.text()[bytes.clone()], name)));
        }
        for (layout, check) in layout.checks.iter().zip(&table.definition.checks) {
            let expression = with_column_names(&check.expression, &|old| (old == column.name).then(|| name.to_owned()));
            if expression != check.expression {
                edits.push((layout.bytes.clone(), printed(&Check { expression, ..check.clone() })));
            }
        }
        match &layout.columns[at].origin {
            None if !table.definition.format.is_whole() => edits.push(table.new_clause(at, &path_clause(&column.name))),
            Some(bytes) if column.origin == ColumnOrigin::Value(JsonPath::field(name)) => {
                edits.push((table.with_space(bytes), String::new()));
            }
            _ => {}
        }

        edits.sort_by_key(|(bytes, _)| bytes.start);
        table.edited(edits)
    }

    /// Returns the statement with another type for the column at the index `at`. See [`crate::TypeChange`] for what the
    /// caller must check.
    pub fn with_column_type(&self, at: usize, sql_type: &str) -> Result<Self, SqlError> {
        let bytes = &self.parts.layout.columns[at].sql_type;
        let with_type = |sql_type: &str| self.edited(vec![self.replaced_words(bytes, sql_type)]);
        let is_serial = |table: &Self| {
            table.definition.columns[at].identity.is_some_and(|identity| identity.generation == Generation::Serial)
        };

        let new = with_type(sql_type)?;
        if is_serial(&new) {
            return Err(SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("type \"{sql_type}\" does not exist"))
                .with_hint("use smallint, integer or bigint"));
        }
        // The type `serial` also gives a column its sequence, so a serial column must get the serial form of its new
        // type.
        if !is_serial(self) {
            return Ok(new);
        }
        match new.definition.columns[at].data_type {
            DataType::Int16 => with_type("smallserial"),
            DataType::Int32 => with_type("serial"),
            DataType::Int64 => with_type("bigserial"),
            _ => Err(SqlError::invalid_parameter("serial column type must be smallint, integer, or bigint")),
        }
    }

    /// Returns the statement with another default for the column at the index `at`. `None` removes it.
    pub fn with_default(&self, at: usize, default: Option<&str>) -> Result<Self, SqlError> {
        let column = &self.definition.columns[at];
        if column.identity.is_some() {
            return Err(SqlError::syntax(format!("column \"{}\" is an identity column", column.name)));
        }

        let defaults = &self.parts.layout.columns[at].defaults;
        let mut edits = Vec::from_iter(defaults.iter().map(|bytes| (self.with_space(bytes), String::new())));
        edits.extend(default.map(|default| self.new_clause(at, &format!("DEFAULT {default}"))));
        self.edited(edits)
    }

    pub fn with_nullable(&self, at: usize, nullable: bool) -> Result<Self, SqlError> {
        let column = &self.definition.columns[at];
        let layout = &self.parts.layout.columns[at];
        if nullable && self.definition.primary_key.contains(&at) {
            let message = format!("column \"{}\" is in a primary key", column.name);
            return Err(SqlError::new(sqlstate::INVALID_TABLE_DEFINITION, message));
        }
        if nullable && column.identity.is_some() {
            return Err(SqlError::syntax(format!("column \"{}\" is an identity column", column.name)));
        }

        let mut edits = Vec::from_iter(layout.nulls.iter().map(|bytes| (self.with_space(bytes), String::new())));
        edits.extend((!nullable).then(|| self.new_clause(at, "NOT NULL")));
        self.edited(edits)
    }

    /// Appends a clause to the column at the index `at`.
    fn new_clause(&self, at: usize, clause: &str) -> Edit {
        let layout = &self.parts.layout;
        let end = layout.items[layout.columns[at].item].end;
        (end..end, format!(" {clause}"))
    }

    /// Replaces `bytes` by `words`, with a space if another word follows directly, as in `varchar(5)NOT NULL`.
    fn replaced_words(&self, bytes: &Range<usize>, words: &str) -> Edit {
        let space = if self.text()[bytes.end..].starts_with(char::is_alphabetic) { " " } else { "" };
        (bytes.clone(), format!("{words}{space}"))
    }

    /// The bytes of an item, with the comma before it. The first item has the one after it.
    fn with_comma(&self, item: usize) -> Range<usize> {
        let items = &self.parts.layout.items;
        match item.checked_sub(1) {
            Some(previous) => items[previous].end..items[item].end,
            None => items[0].start..items.get(1).map_or(items[0].end, |next| next.start),
        }
    }

    /// The bytes of a clause, with the space before it unless the next word needs that.
    fn with_space(&self, bytes: &Range<usize>) -> Range<usize> {
        let is_spare =
            self.text()[..bytes.start].ends_with(' ') && self.text()[bytes.end..].starts_with([' ', ',', ')']);
        bytes.start - usize::from(is_spare)..bytes.end
    }

    /// The edits are in the order of their bytes, and do not overlap.
    fn edited(&self, edits: Vec<Edit>) -> Result<Self, SqlError> {
        if edits.is_empty() {
            return Ok(self.clone());
        }

        let mut text = self.text().to_owned();
        edits.into_iter().rev().for_each(|(bytes, new)| text.replace_range(bytes, &new));
        self.with_text(&text)
    }
}

fn printed(Check { name, expression, is_validated }: &Check) -> String {
    let state = if *is_validated { "" } else { " NOT VALID" };
    format!("CONSTRAINT {} CHECK ({expression}){state}", quote_identifier(name))
}

fn path_clause(field: &str) -> String {
    format!("PATH {}", literal(&JsonPath::field(field).to_string()))
}

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
