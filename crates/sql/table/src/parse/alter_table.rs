//! The statement of a table after `ALTER TABLE` has changed a column or a constraint (decision 173).
//!
//! A stored statement names all its constraints, so that no later change gives them other names.

use std::ops::Range;

use daybook_format::{JsonPath, Step};
use daybook_text::{SqlError, quote_identifier, sqlstate};

use super::{CreateTable, UniqueConstraint};
use crate::definition::{Check, ColumnOrigin, Envelope};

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

        let fields = (0..at).filter_map(|at| old.field_of(at)).chain(old.dropped_fields.iter().map(String::as_str));
        let used = Vec::from_iter(fields.map(str::to_lowercase));
        let is_free = |field: &String| !used.contains(&field.to_lowercase());
        if layout.has_origin || old.dropped_fields.is_empty() || is_free(&added.name) {
            return Ok(new);
        }

        let field = (2..used.len() + 3).map(|number| format!("{}_{number}", added.name)).find(is_free);
        let path = literal(&JsonPath::field(&field.unwrap_or_default()).to_string());
        let end = new.parts.layout.items[layout.item].end;
        new.edited(vec![(end..end, format!(" PATH {path}"))])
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

        let fields = Vec::from_iter(column.value_paths().iter().filter_map(|path| match &path.steps[..] {
            [Step::Field(field)] => Some(literal(field)),
            _ => None,
        }));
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
        let end = self.parts.layout.items[layout.item].end;
        edits.extend((!nullable).then(|| (end..end, " NOT NULL".to_owned())));
        self.edited(edits)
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

fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
