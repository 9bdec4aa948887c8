//! Reads `CREATE TABLE … FROM TOPIC`.
//!
//! ```sql
//! CREATE TABLE [IF NOT EXISTS] name (
//!     column type [NOT NULL] [PRIMARY KEY]
//!         [PATH '$.a.b[0]' | FROM KEY ['$.path'] | FROM HEADER 'name' | FROM TIMESTAMP | FROM PARTITION | FROM OFFSET],
//!     …
//!     [, PRIMARY KEY (column, …)]
//!     [, WATERMARK FOR column AS column - INTERVAL '5 seconds']
//! ) FROM TOPIC topic
//!   [FORMAT JSON | TEXT | BYTES | AVRO SCHEMA '…' | PROTOBUF SCHEMA '…' MESSAGE '…']
//!   [ENVELOPE APPEND | NONE | UPSERT | DEBEZIUM]
//! ```

mod check;
mod cursor;
mod types;

use datafusion::arrow::compute::kernels::cast_utils::parse_interval_month_day_nano;
use datafusion::sql::sqlparser::tokenizer::Token;

use crate::definition::{Column, Envelope, Format, Place, TableDefinition, Watermark};
use crate::error::DefinitionError;
use crate::path::JsonPath;
use cursor::Cursor;

/// More than any table needs; PostgreSQL has this limit too.
const COLUMNS_MAX: usize = 1600;

impl TableDefinition {
    /// Reads a statement that begins with `CREATE TABLE`, and checks what it says.
    pub fn parse(sql: &str) -> Result<Self, DefinitionError> {
        let mut cursor = Cursor::new(sql)?;
        cursor.expect_words(&["CREATE", "TABLE"])?;
        let if_not_exists = cursor.take_words(&["IF", "NOT", "EXISTS"]);
        let name = table_name(&mut cursor)?;
        let mut body = Body::default();
        body.read(&mut cursor)?;
        cursor.expect_words(&["FROM", "TOPIC"])?;
        let topic = topic(&mut cursor)?;
        let (mut format, mut envelope) = (None, None);
        loop {
            let at = cursor.position();
            if format.is_none() && cursor.take_word("FORMAT") {
                format = Some((read_format(&mut cursor)?, at));
            } else if envelope.is_none() && cursor.take_word("ENVELOPE") {
                envelope = Some((read_envelope(&mut cursor)?, at));
            } else {
                break;
            }
        }
        cursor.take(&Token::SemiColon);
        cursor.expect_end()?;
        let definition = Self {
            name,
            topic,
            primary_key: body.primary_key()?,
            watermark: body.watermark()?,
            columns: body.columns.into_iter().map(|(column, _)| column).collect(),
            format: format.as_ref().map_or(Format::Json, |(format, _)| format.clone()),
            envelope: envelope.map_or(Envelope::Append, |(envelope, _)| envelope),
            if_not_exists,
        };
        let at = envelope.map_or_else(|| format.map_or(0, |(_, at)| at), |(_, at)| at);
        check::check(definition).map_err(|error| error.at(at))
    }
}

/// What stands in the parentheses.
#[derive(Default)]
struct Body {
    columns: Vec<(Column, usize)>,
    keys: Vec<(String, usize)>,
    watermark: Option<(String, i64, usize)>,
}

impl Body {
    fn read(&mut self, cursor: &mut Cursor<'_>) -> Result<(), DefinitionError> {
        cursor.expect(&Token::LParen)?;
        loop {
            let at = cursor.position();
            if cursor.take_words(&["PRIMARY", "KEY"]) {
                self.read_key(cursor, at)?;
            } else if cursor.take_words(&["WATERMARK", "FOR"]) {
                self.read_watermark(cursor, at)?;
            } else {
                self.read_column(cursor)?;
            }
            if !cursor.take(&Token::Comma) {
                break;
            }
        }
        cursor.expect(&Token::RParen)
    }

    fn read_key(&mut self, cursor: &mut Cursor<'_>, at: usize) -> Result<(), DefinitionError> {
        if !self.keys.is_empty() {
            return Err(DefinitionError::new("a table can have only one PRIMARY KEY").at(at));
        }
        cursor.expect(&Token::LParen)?;
        loop {
            let at = cursor.position();
            self.keys.push((cursor.identifier()?, at));
            if !cursor.take(&Token::Comma) {
                break;
            }
        }
        cursor.expect(&Token::RParen)
    }

    fn read_watermark(&mut self, cursor: &mut Cursor<'_>, at: usize) -> Result<(), DefinitionError> {
        if self.watermark.is_some() {
            return Err(DefinitionError::new("a table can have only one WATERMARK").at(at));
        }
        let column_at = cursor.position();
        let column = cursor.identifier()?;
        cursor.expect_words(&["AS"])?;
        let again_at = cursor.position();
        if cursor.identifier()? != column {
            let what = format!("the watermark of \"{column}\" must be \"{column}\" itself, or that minus an interval");
            return Err(DefinitionError::new(what).at(again_at));
        }
        let mut delay_us = 0;
        if cursor.take(&Token::Minus) {
            cursor.expect_words(&["INTERVAL"])?;
            let at = cursor.position();
            delay_us = delay(&cursor.text()?).ok_or_else(|| {
                DefinitionError::new("the delay of a watermark must be an interval of days, hours, minutes and seconds")
                    .at(at)
            })?;
        }
        self.watermark = Some((column, delay_us, column_at));
        Ok(())
    }

    fn read_column(&mut self, cursor: &mut Cursor<'_>) -> Result<(), DefinitionError> {
        let at = cursor.position();
        let name = cursor.identifier()?;
        if self.columns.iter().any(|(column, _)| column.name == name) {
            return Err(DefinitionError::new(format!("column \"{name}\" is defined twice")).at(at));
        }
        if self.columns.len() == COLUMNS_MAX {
            return Err(DefinitionError::new(format!("a table can have at most {COLUMNS_MAX} columns")).at(at));
        }
        let type_at = cursor.position();
        let (data_type, pg_type) = types::column_type(&cursor.data_type()?).map_err(|error| error.at(type_at))?;
        let mut column = Column { name, data_type, pg_type, nullable: true, place: Place::Value(JsonPath::default()) };
        let mut place = None;
        loop {
            let option_at = cursor.position();
            if cursor.take_words(&["NOT", "NULL"]) {
                column.nullable = false;
            } else if cursor.take_word("NULL") {
                column.nullable = true;
            } else if cursor.take_words(&["PRIMARY", "KEY"]) {
                self.keys.push((column.name.clone(), option_at));
            } else if let Some(found) = read_place(cursor)? {
                if place.replace(found).is_some() {
                    return Err(DefinitionError::new("a column can have only one FROM or PATH clause").at(option_at));
                }
            } else {
                break;
            }
        }
        column.place = place.unwrap_or_else(|| Place::Value(JsonPath::field(&column.name)));
        self.columns.push((column, at));
        Ok(())
    }

    fn primary_key(&mut self) -> Result<Vec<usize>, DefinitionError> {
        let mut key = Vec::new();
        for (name, at) in &self.keys {
            let index = self.find(name, *at)?;
            if key.contains(&index) {
                return Err(DefinitionError::new(format!("column \"{name}\" appears twice in the PRIMARY KEY")).at(*at));
            }
            key.push(index);
        }
        for index in &key {
            self.columns[*index].0.nullable = false;
        }
        Ok(key)
    }

    fn watermark(&self) -> Result<Option<Watermark>, DefinitionError> {
        let Some((name, delay_us, at)) = &self.watermark else { return Ok(None) };
        Ok(Some(Watermark { column: self.find(name, *at)?, delay_us: *delay_us }))
    }

    fn find(&self, name: &str, at: usize) -> Result<usize, DefinitionError> {
        let found = self.columns.iter().position(|(column, _)| column.name == name);
        found.ok_or_else(|| DefinitionError::new(format!("column \"{name}\" is not defined")).at(at))
    }
}

fn table_name(cursor: &mut Cursor<'_>) -> Result<String, DefinitionError> {
    let at = cursor.position();
    let first = cursor.identifier()?;
    if !cursor.take(&Token::Period) {
        return Ok(first);
    }
    if first != "public" {
        let error = DefinitionError::new(format!("the schema \"{first}\" does not exist, or can't be written to"));
        return Err(error.hint("Tables are in the schema public.").at(at));
    }
    cursor.identifier()
}

/// A topic's name may have dots: `orders.v1`. Dashes and capitals need quotes.
fn topic(cursor: &mut Cursor<'_>) -> Result<String, DefinitionError> {
    if let Some(text) = cursor.take_text() {
        return Ok(text);
    }
    let mut name = cursor.identifier()?;
    while cursor.take(&Token::Period) {
        name = format!("{name}.{}", cursor.identifier()?);
    }
    Ok(name)
}

fn read_place(cursor: &mut Cursor<'_>) -> Result<Option<Place>, DefinitionError> {
    if cursor.take_word("PATH") {
        return Ok(Some(Place::Value(path(cursor)?)));
    }
    if !cursor.take_word("FROM") {
        return Ok(None);
    }
    let at = cursor.position();
    let place = if cursor.take_word("KEY") {
        Place::Key(if cursor.is_text() { Some(path(cursor)?) } else { None })
    } else if cursor.take_word("HEADER") {
        Place::Header(cursor.text()?)
    } else if cursor.take_word("TIMESTAMP") {
        Place::Timestamp
    } else if cursor.take_word("PARTITION") {
        Place::Partition
    } else if cursor.take_word("OFFSET") {
        Place::Offset
    } else {
        let what =
            "a column comes FROM KEY, HEADER 'name', TIMESTAMP, PARTITION or OFFSET, or from a PATH of the value";
        return Err(DefinitionError::new(what).at(at));
    };
    Ok(Some(place))
}

fn path(cursor: &mut Cursor<'_>) -> Result<JsonPath, DefinitionError> {
    let at = cursor.position();
    JsonPath::parse(&cursor.text()?).map_err(|what| {
        DefinitionError::new(what).hint("A path looks like $.customer.addresses[0].\"zip code\"").at(at)
    })
}

fn read_format(cursor: &mut Cursor<'_>) -> Result<Format, DefinitionError> {
    let at = cursor.position();
    if cursor.take_word("JSON") {
        return Ok(Format::Json);
    }
    if cursor.take_word("TEXT") {
        return Ok(Format::Text);
    }
    if cursor.take_word("BYTES") {
        return Ok(Format::Bytes);
    }
    if cursor.take_word("AVRO") {
        cursor.expect_words(&["SCHEMA"])?;
        return Ok(Format::Avro { schema: cursor.text()? });
    }
    if cursor.take_word("PROTOBUF") {
        cursor.expect_words(&["SCHEMA"])?;
        let schema = cursor.text()?;
        cursor.expect_words(&["MESSAGE"])?;
        return Ok(Format::Protobuf { schema, message: cursor.text()? });
    }
    Err(DefinitionError::new(
        "the format must be JSON, TEXT, BYTES, AVRO SCHEMA '…' or PROTOBUF SCHEMA '…' MESSAGE '…'",
    )
    .at(at))
}

fn read_envelope(cursor: &mut Cursor<'_>) -> Result<Envelope, DefinitionError> {
    let at = cursor.position();
    if cursor.take_word("APPEND") || cursor.take_word("NONE") {
        Ok(Envelope::Append)
    } else if cursor.take_word("UPSERT") {
        Ok(Envelope::Upsert)
    } else if cursor.take_word("DEBEZIUM") {
        Ok(Envelope::Debezium)
    } else {
        Err(DefinitionError::new("the envelope must be APPEND, UPSERT or DEBEZIUM").at(at))
    }
}

/// Microseconds. Months have no fixed length.
fn delay(text: &str) -> Option<i64> {
    const DAY_NANOS: i64 = 86_400_000_000_000;
    let interval = parse_interval_month_day_nano(text).ok().filter(|interval| interval.months == 0)?;
    let nanos = i64::from(interval.days).checked_mul(DAY_NANOS)?.checked_add(interval.nanoseconds)?;
    (nanos >= 0).then_some(nanos / 1000)
}
