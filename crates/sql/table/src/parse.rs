//! Parses `CREATE TABLE` into a [`TableDefinition`]. The log stores a table as this text, so the parser reads both the
//! statements of users and those that the server has generated. Clauses such as `FROM COLUMN`, `MISSING` and
//! `DROPPED FIELD` are usually generated, by a source or by `ALTER TABLE`.
//!
//! The parser also notes the byte range of each part, so that `alter_table` can edit the text.
//!
//! ```sql
//! CREATE [TEMPORARY | UNLOGGED] TABLE [IF NOT EXISTS] name (
//!     column type [COMPARED AS comparison] [COLLATE name] [NOT NULL] [DEFAULT expression] [PRIMARY KEY] [UNIQUE]
//!         [[CONSTRAINT name] CHECK (expression)] [GENERATED {ALWAYS | BY DEFAULT} AS IDENTITY [(option …)]]
//!         [UNIT SECONDS | MILLISECONDS | MICROSECONDS | NANOSECONDS]
//!         [PATH '$.a.b[0]' [OR '$.c' …] | FROM KEY ['$.path']
//!          | FROM HEADER 'name' | FROM TIMESTAMP | FROM PARTITION | FROM OFFSET
//!          | FROM COLUMN id [ID id] [REPLACES (id, …)]]
//!         [MISSING 'json'],
//!     …
//!     [, PRIMARY KEY (column, …)]
//!     [, [CONSTRAINT name] CHECK (expression) [NOT VALID]]
//!     [, [CONSTRAINT name] UNIQUE (column, …)]
//!     [, DROPPED FIELD 'name' [OR 'name' …] | DROPPED COLUMN]
//!     [, WATERMARK FOR column AS column - INTERVAL '5' SECOND [WITH (idle | ignore_idle | follow_clock = '…', …)]]
//! ) [FROM TOPIC topic | WITH (topic = '…', partitions = 1, config = value, …)]
//!   [KEY FORMAT format] [FORMAT format]
//!   [ENVELOPE APPEND | NONE | UPSERT | DEBEZIUM | CHANGES] [ON COMMIT PRESERVE ROWS | DELETE ROWS | DROP]
//!   [WITH (retain = '…', members = '…', on_error = 'skip')]
//! ```
//!
//! The *envelope* says how a record changes the table: it adds a row (`APPEND`), replaces the row of its key
//! (`UPSERT`), is a change event (`DEBEZIUM`), or adds or removes one of several equal rows (`CHANGES`). A table
//! without `FROM TOPIC` creates its *own topic*. The *origin* of a column is the part of a record that it reads.
//! `MISSING` is its value in the records from before it was added. In the code, `cursor.position()` is a position for
//! error messages, and `cursor.byte()` is an offset for editing the text.

mod alter_table;
mod check;
mod constraints;
mod create_table;
mod difference;
mod format;
mod identity;
mod own_topic;
mod types;
mod watermark_options;

use std::ops::Range;

use daybook_format::JsonPath;
use daybook_text::{Scope, SqlError, Token, TokenCursor, tokenize};
use daybook_types::{ColumnId, Lsn};
use daybook_value::calendar::DAY_MICROS;
use daybook_value::interval_of_text;

use self::constraints::WrittenCheck;
use self::create_table::{ColumnLayout, Layout, Parts};
pub use self::create_table::{CreateTable, OnCommit, UniqueConstraint};
use self::format::read_format;
pub use self::own_topic::read_default;
use crate::definition::{Column, ColumnOrigin, Envelope, Format, TableDefinition, Watermark};
use crate::record_faults::SkippedRecords;
use crate::subject::Part;

/// More than any table needs; PostgreSQL has this limit too.
pub(crate) const COLUMNS_MAX: usize = 1600;

impl TableDefinition {
    /// Parses and validates a `CREATE TABLE` statement.
    pub fn parse(sql: &str) -> Result<Self, SqlError> {
        Self::read(sql, false).map(|(definition, _)| definition)
    }

    /// If `may_omit_columns` is set and the statement has no column list, the definition has no columns and is not
    /// validated.
    fn read(sql: &str, may_omit_columns: bool) -> Result<(Self, Parts), SqlError> {
        let tokens = tokenize(sql)?;
        let mut cursor = TokenCursor::new(sql, &tokens);
        let mut parts = Parts::default();
        let start = cursor.byte();
        cursor.expect("CREATE")?;
        parts.is_unlogged = !cursor.accept_temporary() && cursor.accept(&["UNLOGGED"]);
        let start = if parts.is_unlogged { cursor.byte() } else { start };
        cursor.expect("TABLE")?;
        let if_not_exists = cursor.accept(&["IF", "NOT", "EXISTS"]);
        parts.head = [if parts.is_unlogged { "CREATE " } else { "" }, cursor.text_since(start)].concat();

        let start = cursor.byte();
        let name = cursor.relation_name()?;
        parts.name = cursor.text_since(start).to_owned();

        let mut body = Body::default();
        if !may_omit_columns || !cursor.sees(&["FROM"]) {
            let mut list = cursor.clone();
            body.read(&mut cursor)?;
            parts.columns = Some(list.parenthesized()?.0.to_owned());
        }

        let origin = cursor.byte();
        let (topic, own_topic) = if cursor.accept(&["FROM"]) {
            cursor.expect("TOPIC")?;
            (topic(&mut cursor)?, None)
        } else {
            own_topic::read(&mut cursor, &name, &mut parts)?
        };
        if own_topic.is_none() {
            parts.topic = Some(cursor.text_since(origin).to_owned());
        }
        let implied = if own_topic.is_some() && !body.keys.is_empty() { Envelope::Upsert } else { Envelope::Append };

        let mut format = None;
        let mut envelope = None;
        let mut key_format = None;
        let mut placeholder = None;
        loop {
            let at = cursor.position();
            let start = cursor.byte();
            let part = if format.is_none() && cursor.accept(&["FORMAT"]) {
                format = Some((read_format(&mut cursor)?, at));
                Some(Part::Value)
            } else if key_format.is_none() && cursor.accept(&["KEY", "FORMAT"]) {
                key_format = Some(read_format(&mut cursor)?);
                Some(Part::Key)
            } else if envelope.is_none() && cursor.accept(&["ENVELOPE"]) {
                envelope = Some((read_envelope(&mut cursor)?, at));
                if matches!(envelope, Some((Envelope::Debezium, _))) && cursor.accept(&["PLACEHOLDER"]) {
                    placeholder = Some(cursor.string()?);
                }
                parts.envelope = Some(parts.clauses.len());
                None
            } else if parts.on_commit.is_none() && cursor.accept(&["ON", "COMMIT"]) {
                parts.on_commit = Some(OnCommit::read(&mut cursor)?);
                None
            } else if parts.row_options.is_empty() && cursor.accept(&["WITH"]) {
                parts.row_options = own_topic::row_options(&mut cursor)?;
                continue;
            } else {
                break;
            };
            parts.clauses.push((part, cursor.text_since(start).to_owned()));
        }
        cursor.accept_token(&Token::SemiColon);
        cursor.expect_end()?;

        if own_topic.is_none() && !body.layout.unique.is_empty() {
            return Err(SqlError::unsupported(
                "UNIQUE is not supported with FROM TOPIC, because producers do not check it",
            )
            .with_hint("create the table without FROM TOPIC, and write it with SQL"));
        }

        let checks = constraints::named(&name, &body)?;
        parts.layout = std::mem::take(&mut body.layout);
        let definition = Self {
            name,
            checks,
            dropped_fields: std::mem::take(&mut body.dropped_fields),
            topic,
            own_topic,
            primary_key: body.primary_key()?,
            watermark: body.watermark()?,
            columns: body.columns.into_iter().map(|(column, _)| column).collect(),
            format: format.as_ref().map_or(Format::Json, |(format, _)| format.clone()),
            envelope: envelope.map_or(implied, |(envelope, _)| envelope),
            key_format: key_format.filter(|format| !format.is_whole()).map(Box::new),
            placeholder,
            created: Lsn(0),
            converted: Lsn(0),
            skipped: SkippedRecords::default(),
            first_copy: Default::default(),
            is_late_rows: false,
            if_not_exists,
            versions: None,
            scope: Scope::default(),
        };
        if parts.columns.is_none() {
            return Ok((definition, parts));
        }
        let at = envelope.map_or_else(|| format.map_or(1, |(_, at)| at), |(_, at)| at);
        Ok((check::check(definition).map_err(|error| error.at(at))?, parts))
    }
}

/// The parenthesized list of columns and constraints.
#[derive(Default)]
struct Body {
    columns: Vec<(Column, usize)>,
    keys: Vec<(String, usize)>,
    watermark: Option<(String, Watermark, usize)>,
    checks: Vec<WrittenCheck>,
    dropped_fields: Vec<String>,
    /// A dropped column keeps its place in the list, so that the later columns keep their ids.
    dropped_count: usize,
    layout: Layout,
}

impl Body {
    fn read(&mut self, cursor: &mut TokenCursor<'_>) -> Result<(), SqlError> {
        cursor.expect_token(&Token::LParen)?;
        loop {
            let at = cursor.position();
            let start = cursor.byte();
            let is_constraint = constraints::is_next(cursor);
            let name = if is_constraint { constraints::read_name(cursor)? } else { None };
            if is_constraint && cursor.accept(&["CHECK"]) {
                self.read_check(cursor, name, start, true)?;
            } else if is_constraint && cursor.accept(&["UNIQUE"]) {
                self.read_unique(cursor, name, start, None)?;
            } else if cursor.accept(&["PRIMARY", "KEY"]) {
                self.read_key(cursor, at)?;
            } else if cursor.accept(&["DROPPED", "FIELD"]) {
                self.dropped_count += 1;
                self.dropped_fields.push(cursor.string()?);
                while cursor.accept(&["OR"]) {
                    self.dropped_fields.push(cursor.string()?);
                }
            } else if cursor.accept(&["DROPPED", "COLUMN"]) {
                self.dropped_count += 1;
            } else if cursor.accept(&["WATERMARK", "FOR"]) {
                self.read_watermark(cursor, at)?;
            } else {
                self.read_column(cursor)?;
            }

            self.layout.items.push(bytes_since(cursor, start));
            if !cursor.accept_token(&Token::Comma) {
                break;
            }
        }
        cursor.expect_token(&Token::RParen)
    }

    fn read_key(&mut self, cursor: &mut TokenCursor<'_>, at: usize) -> Result<(), SqlError> {
        self.refuse_second_key(at)?;
        cursor.expect_token(&Token::LParen)?;
        loop {
            let at = cursor.position();
            let name = self.read_column_name(cursor)?;
            self.keys.push((name, at));
            if !cursor.accept_token(&Token::Comma) {
                break;
            }
        }
        cursor.expect_token(&Token::RParen)
    }

    fn refuse_second_key(&self, at: usize) -> Result<(), SqlError> {
        if self.keys.is_empty() {
            return Ok(());
        }
        Err(SqlError::syntax("a table can have only one PRIMARY KEY")
            .with_hint("for a key of several columns, write PRIMARY KEY (a, b) after the columns")
            .at(at))
    }

    fn read_watermark(&mut self, cursor: &mut TokenCursor<'_>, at: usize) -> Result<(), SqlError> {
        if self.watermark.is_some() {
            return Err(SqlError::syntax("a table can have only one WATERMARK").at(at));
        }
        let column_at = cursor.position();
        let column = self.read_column_name(cursor)?;
        cursor.expect("AS")?;
        let again_at = cursor.position();
        if self.read_column_name(cursor)? != column {
            let what = format!("the watermark of \"{column}\" must be \"{column}\" itself, or that minus an interval");
            return Err(SqlError::syntax(what).at(again_at));
        }
        let mut delay_us = 0;
        if cursor.accept_token(&Token::Minus) {
            cursor.expect("INTERVAL")?;
            delay_us = duration_us(cursor, "delay", 0)?;
        }

        let mut watermark = Watermark { column: 0, delay_us, ignore_idle_us: None, follow_clock_us: None };
        if cursor.accept(&["WITH"]) {
            watermark_options::read(cursor, &mut watermark)?;
        }

        self.watermark = Some((column, watermark, column_at));
        Ok(())
    }

    fn read_column(&mut self, cursor: &mut TokenCursor<'_>) -> Result<(), SqlError> {
        let at = cursor.position();
        let name = self.read_column_name(cursor)?;
        if self.columns.iter().any(|(column, _)| column.name == name) {
            return Err(SqlError::syntax(format!("column \"{name}\" is defined twice")).at(at));
        }
        if self.columns.len() == COLUMNS_MAX {
            return Err(SqlError::syntax(format!("a table can have at most {COLUMNS_MAX} columns")).at(at));
        }
        let type_at = cursor.position();
        let type_start = cursor.byte();
        let serial_type = identity::read_serial(cursor);
        let is_serial = serial_type.is_some();
        let sql_type = serial_type.map_or_else(|| cursor.data_type(), Ok)?;
        let mut type_bytes = bytes_since(cursor, type_start);
        let (data_type, pg_type) = types::column_type(&sql_type).map_err(|error| error.at(type_at))?;
        let mut column = Column {
            id: ColumnId((self.columns.len() + self.dropped_count + 1) as u32),
            predecessors: Vec::new(),
            name,
            data_type,
            pg_type,
            comparison: types::read_comparison(cursor, &sql_type)?,
            is_varchar: types::is_varchar(&sql_type),
            locale: None,
            nullable: true,
            origin: ColumnOrigin::Value(JsonPath::default()),
            missing_value: None,
            default: None,
            modifier: types::modifier(&sql_type),
            unit: None,
            identity: None,
        };
        column.identity = is_serial.then(|| identity::serial(&column)).transpose()?;

        let options_start = cursor.byte();
        let mut origin = None;
        let mut origin_bytes = None;
        let mut defaults = Vec::new();
        let mut nulls = Vec::new();
        loop {
            let option_at = cursor.position();
            let start = cursor.byte();
            let constraint = constraints::read_name(cursor)?;
            if cursor.accept(&["DEFAULT"]) {
                column.default = Some(read_default(cursor)?);
                defaults.push(bytes_since(cursor, start));
            } else if cursor.sees(&["NOT", "NULL"]) || cursor.sees(&["NULL"]) {
                column.nullable = !cursor.accept(&["NOT"]);
                cursor.expect("NULL")?;
                nulls.push(bytes_since(cursor, start));
            } else if cursor.accept(&["CHECK"]) {
                self.read_check(cursor, constraint, start, false)?;
            } else if cursor.accept(&["UNIQUE"]) {
                self.read_unique(cursor, constraint, start, Some(&column.name))?;
            } else if cursor.accept(&["GENERATED"]) {
                column.identity = Some(identity::read(cursor, &column).map_err(|error| error.at(option_at))?);
            } else if cursor.accept(&["PRIMARY", "KEY"]) {
                self.refuse_second_key(option_at)?;
                self.keys.push((column.name.clone(), option_at));
            } else if column.unit.is_none() && cursor.accept(&["UNIT"]) {
                types::read_unit(cursor, &mut column)?;
            } else if column.locale.is_none() && cursor.accept(&["COLLATE"]) {
                types::read_collation(cursor, &mut column)?;
                // If `COLLATE` directly follows the type, it counts as a part of the type, so that `ALTER COLUMN …
                // TYPE` replaces both.
                if start == options_start && column.comparison.is_none() {
                    type_bytes = bytes_since(cursor, type_start);
                }
            } else if cursor.accept(&["MISSING"]) {
                column.missing_value = Some(cursor.string()?);
            } else if origin.is_none() && cursor.accept(&["FROM", "COLUMN"]) {
                origin = Some(read_captured(cursor, &mut column)?);
            } else if let Some(found) = read_origin(cursor)? {
                origin_bytes = Some(bytes_since(cursor, start));
                if origin.replace(found).is_some() {
                    return Err(SqlError::syntax("a column can have only one FROM or PATH clause").at(option_at));
                }
            } else {
                break;
            }
        }

        if column.identity.is_some() && (column.default.is_some() || column.nullable && !nulls.is_empty()) {
            let what = format!("identity column \"{}\" can have neither a DEFAULT nor NULL", column.name);
            return Err(SqlError::syntax(what).at(at));
        }
        column.nullable &= column.identity.is_none();

        self.layout.columns.push(ColumnLayout {
            item: self.layout.items.len(),
            nulls,
            sql_type: type_bytes,
            defaults,
            origin: origin_bytes,
        });
        column.origin = origin.unwrap_or_else(|| ColumnOrigin::Value(JsonPath::field(&column.name)));
        self.columns.push((column, at));
        Ok(())
    }

    fn read_column_name(&mut self, cursor: &mut TokenCursor<'_>) -> Result<String, SqlError> {
        let start = cursor.byte();
        let name = cursor.identifier()?;
        self.layout.names.push((name.clone(), bytes_since(cursor, start)));
        Ok(name)
    }

    fn primary_key(&mut self) -> Result<Vec<usize>, SqlError> {
        let mut key = Vec::new();
        for (name, at) in &self.keys {
            let index = self.find(name, *at)?;
            if key.contains(&index) {
                return Err(SqlError::syntax(format!("column \"{name}\" appears twice in the PRIMARY KEY")).at(*at));
            }
            key.push(index);
        }
        for index in &key {
            self.columns[*index].0.nullable = false;
        }
        Ok(key)
    }

    fn watermark(&self) -> Result<Option<Watermark>, SqlError> {
        let Some((name, watermark, at)) = &self.watermark else { return Ok(None) };
        Ok(Some(Watermark { column: self.find(name, *at)?, ..*watermark }))
    }

    fn find(&self, name: &str, at: usize) -> Result<usize, SqlError> {
        let found = self.columns.iter().position(|(column, _)| column.name == name);
        found.ok_or_else(|| SqlError::syntax(format!("column \"{name}\" is not defined")).at(at))
    }
}

fn bytes_since(cursor: &TokenCursor<'_>, start: usize) -> Range<usize> {
    start..start + cursor.text_since(start).len()
}

/// A topic's name may have dots: `orders.v1`. Dashes and capitals need quotes.
fn topic(cursor: &mut TokenCursor<'_>) -> Result<String, SqlError> {
    if cursor.peek_string().is_some() {
        return cursor.string();
    }
    let mut name = cursor.identifier()?;
    while cursor.accept_token(&Token::Period) {
        name = format!("{name}.{}", cursor.identifier()?);
    }
    Ok(name)
}

fn read_origin(cursor: &mut TokenCursor<'_>) -> Result<Option<ColumnOrigin>, SqlError> {
    if cursor.accept(&["PATH"]) {
        let mut paths = vec![path(cursor)?];
        while cursor.accept(&["OR"]) {
            paths.push(path(cursor)?);
        }
        return Ok(Some(if paths.len() == 1 {
            ColumnOrigin::Value(paths.remove(0))
        } else {
            ColumnOrigin::AnyValue(paths)
        }));
    }
    if !cursor.accept(&["FROM"]) {
        return Ok(None);
    }
    let at = cursor.position();
    let origin = if cursor.accept(&["KEY"]) {
        ColumnOrigin::Key(if cursor.peek_string().is_some() { Some(path(cursor)?) } else { None })
    } else if cursor.accept(&["HEADER"]) {
        ColumnOrigin::Header(cursor.string()?)
    } else if cursor.accept(&["TIMESTAMP"]) {
        ColumnOrigin::Timestamp
    } else if cursor.accept(&["PARTITION"]) {
        ColumnOrigin::Partition
    } else if cursor.accept(&["OFFSET"]) {
        ColumnOrigin::Offset
    } else {
        let what =
            "a column comes FROM KEY, HEADER 'name', TIMESTAMP, PARTITION or OFFSET, or from a PATH of the value";
        return Err(SqlError::syntax(what).at(at));
    };
    Ok(Some(origin))
}

/// Reads what follows `FROM COLUMN`. That clause is for a *captured* table, which a source copies from another
/// database. It names the column by its id in the topic, which survives a rename. `ID` is its id in the table, which
/// differs only if the table has had another topic. `REPLACES` lists the dropped columns whose readers now read this
/// one.
fn read_captured(cursor: &mut TokenCursor<'_>, column: &mut Column) -> Result<ColumnOrigin, SqlError> {
    let in_topic = column_id(cursor)?;
    column.id = if cursor.accept(&["ID"]) { column_id(cursor)? } else { in_topic };

    if cursor.accept(&["REPLACES"]) {
        cursor.expect_token(&Token::LParen)?;
        while column.predecessors.is_empty() || cursor.accept_token(&Token::Comma) {
            column.predecessors.push(column_id(cursor)?);
        }
        cursor.expect_token(&Token::RParen)?;
    }
    Ok(ColumnOrigin::Captured(in_topic))
}

fn column_id(cursor: &mut TokenCursor<'_>) -> Result<ColumnId, SqlError> {
    let id = cursor.integer().and_then(|number| u32::try_from(number).ok());
    id.map(ColumnId).ok_or_else(|| cursor.unexpected("the id of a column"))
}

fn path(cursor: &mut TokenCursor<'_>) -> Result<JsonPath, SqlError> {
    let at = cursor.position();
    JsonPath::parse(&cursor.string()?).map_err(|what| {
        SqlError::syntax(what).with_hint("A path looks like $.customer.addresses[0].\"zip code\"").at(at)
    })
}

fn read_envelope(cursor: &mut TokenCursor<'_>) -> Result<Envelope, SqlError> {
    let at = cursor.position();
    if cursor.accept(&["APPEND"]) || cursor.accept(&["NONE"]) {
        Ok(Envelope::Append)
    } else if cursor.accept(&["UPSERT"]) {
        Ok(Envelope::Upsert)
    } else if cursor.accept(&["DEBEZIUM"]) {
        Ok(Envelope::Debezium)
    } else if cursor.accept(&["CHANGES"]) {
        Ok(Envelope::Changes)
    } else {
        Err(SqlError::syntax("the envelope must be APPEND, UPSERT, DEBEZIUM or CHANGES").at(at))
    }
}

/// Reads `'5 seconds'`, `'5' SECOND` or `'1:30' MINUTE TO SECOND`. Months have no fixed length.
fn duration_us(cursor: &mut TokenCursor<'_>, what: &str, min_us: i64) -> Result<i64, SqlError> {
    const FIELD_WORDS: [&str; 7] = ["year", "month", "day", "hour", "minute", "second", "to"];
    let at = cursor.position();
    let text = cursor.string()?;
    let next_word = || FIELD_WORDS.into_iter().find(|word| cursor.accept_any(&[word, &format!("{word}s")]));
    let fields = Vec::from_iter(std::iter::from_fn(next_word)).join(" ");

    let interval = interval_of_text(&text, if fields.is_empty() { "second" } else { &fields }).ok();
    let length = interval.filter(|interval| interval.months == 0).and_then(|interval| {
        i64::from(interval.days).checked_mul(DAY_MICROS)?.checked_add(interval.nanoseconds / 1000)
    });
    length.filter(|length| *length >= min_us).ok_or_else(|| {
        SqlError::syntax(format!(
            "the {what} of a watermark must be a positive interval of days, hours, minutes and seconds"
        ))
        .at(at)
    })
}
