//! Finds the parts of a Debezium change event, for the decoder of a table with `ENVELOPE DEBEZIUM`.
//!
//! An event looks like `{"op":"u","before":{…},"after":{…}}`. Kafka Connect can wrap it as
//! `{"schema":{…},"payload":{…}}`. [`Debezium::new`] registers the paths of all columns in both forms, so that one scan
//! of the JSON fills a *slot* (the position of a value in the text) for each. The other methods interpret these slots.
//! `table/change_events.rs` makes the rows.
//!
//! The schema of Kafka Connect gives types that JSON cannot show, such as a decimal in base64 or a time in
//! microseconds. Without a schema, numbers are read as in other tables: a time in the unit of its column, and a decimal
//! by its digits.
//!
//! The list of slots has one for each column in the new row, then one for each column in the old row, and then those
//! that the constants below name. `WantedPaths` maps JSON paths to slots, and `add_kind` is for the slots of which the
//! kind of value matters, such as object or null. A `Cell` is one value before it is converted to the type of its
//! column. A table is *captured* if one of Daybook's own sources writes its events.

use daybook_format::json::{self, Kind, Slot, WantedPaths};
use daybook_format::{JsonPath, PathStep, Placeholder};

use crate::columns::{Cell, Mismatch};
use crate::definition::{ColumnOrigin, TableDefinition};

/// The slots besides the columns: the operation, the presence of the old and new row, and the schema.
const OPERATION: usize = 0;
const BEFORE: usize = 1;
const AFTER: usize = 2;
const SCHEMA: usize = 3;
/// Filled if the new row has a field with which the path of a column begins, such as `customer` for `$.customer.name`.
const PARENT: usize = 4;
/// The slot of the field `payload`, in which Kafka Connect wraps the event.
const PAYLOAD: usize = 5;
const OTHERS: usize = 6;

#[derive(Debug)]
pub(crate) struct Debezium {
    /// How many columns are read from the value. Their slots after the change come first, then those before it.
    columns: usize,
    /// The row field that holds each column, if any.
    fields: Vec<Option<String>>,
    /// For each column, whether the records cannot have it.
    are_absent: Vec<bool>,
    /// The last schema seen, and its semantic type for each column.
    schema: String,
    types: Vec<Option<Semantic>>,
}

/// The strings that stand for a large value which an update did not change.
/// PostgreSQL does not log such a TOAST value, so Debezium writes a *placeholder* such as
/// `__debezium_unavailable_value`.
#[derive(Debug)]
pub(crate) struct Placeholders(Vec<String>);

/// The operation on a row, and the index of its first column slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Nothing,
    Put {
        first: usize,
        /// Whether the row already existed.
        is_update: bool,
    },
    /// All rows are deleted.
    Clear,
    Delete,
}

/// The semantic types of Kafka Connect and Debezium.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Semantic {
    Decimal { scale: i64 },
    VariableDecimal,
    Millis,
    Micros,
    Nanos,
}

impl Debezium {
    /// Registers the column paths for both the old and the new row.
    pub fn new(paths: &[&[JsonPath]], wanted: &mut WantedPaths) -> Self {
        let columns = paths.len();
        let mut add = |path: JsonPath, slot: usize| {
            wanted.add(&path.below("payload"), slot);
            wanted.add(&path, slot);
        };
        for (index, of_column) in paths.iter().enumerate() {
            for path in *of_column {
                add(path.below("after"), index);
                add(path.below("before"), columns + index);
            }
        }
        add(JsonPath::field("op"), 2 * columns + OPERATION);
        for (row, slot) in [(JsonPath::field("before"), BEFORE), (JsonPath::field("after"), AFTER)] {
            wanted.add_kind(&row.below("payload"), 2 * columns + slot);
            wanted.add_kind(&row, 2 * columns + slot);
        }
        for parent in paths.iter().copied().flatten().filter_map(JsonPath::first_of_several) {
            wanted.add_kind(&parent.below("after").below("payload"), 2 * columns + PARENT);
            wanted.add_kind(&parent.below("after"), 2 * columns + PARENT);
        }
        wanted.add(&JsonPath::field("schema"), 2 * columns + SCHEMA);
        wanted.add_kind(&JsonPath::field("payload"), 2 * columns + PAYLOAD);
        let field = |paths: &&[JsonPath]| match &paths.first()?.steps[..] {
            [PathStep::Field(name)] => Some(name.clone()),
            _ => None,
        };
        let fields = paths.iter().map(field).collect();
        let are_absent = paths.iter().map(|paths| paths.is_empty()).collect();
        Self { columns, fields, are_absent, schema: String::new(), types: vec![None; columns] }
    }

    /// Whether the records have no field for a column, because their schema version lacks it.
    /// A *schema version* lists the columns that the original table had when a record was written.
    pub fn lacks(&self, column: usize) -> bool {
        self.are_absent[column]
    }

    pub fn slots(&self) -> usize {
        2 * self.columns + OTHERS
    }

    pub fn operation(&self, text: &str, slots: &[Slot]) -> Result<Operation, Mismatch> {
        let other = |which: usize| slots[2 * self.columns + which];
        let row = |which: usize, first: usize| (other(which).kind == Kind::Object).then_some(first);
        let operation = other(OPERATION);
        match operation.of(text) {
            "c" | "r" | "u" => {
                let first = row(AFTER, 0).ok_or("the change has no row in \"after\"")?;
                Ok(Operation::Put { first, is_update: operation.of(text) == "u" })
            }
            "d" => Ok(Operation::Delete),
            "t" => Ok(Operation::Clear),
            // A message of the source, without a row.
            "m" => Ok(Operation::Nothing),
            "" => Err("the value is not a change event: it has no field \"op\"".to_owned()),
            other => Err(format!("the change has the unknown operation {other:?}")),
        }
    }

    /// Whether the row was read from its table, and not from the log of the database.
    pub fn is_copy(&self, text: &str, slots: &[Slot]) -> bool {
        slots[2 * self.columns + OPERATION].of(text) == "r"
    }

    /// The first column slot of the previous row, if the event contains that row.
    pub fn before(&self, slots: &[Slot]) -> Option<usize> {
        (slots[2 * self.columns + BEFORE].kind == Kind::Object).then_some(self.columns)
    }

    /// The new row.
    pub fn after(&self, slots: &[Slot]) -> Slot {
        slots[2 * self.columns + AFTER]
    }

    /// Writes what precedes the new row in the shortest JSON event from which any table reads the same row, at the same
    /// path. Returns what follows the row.
    pub fn write_opening(&self, text: &str, slots: &[Slot], is_update: bool, out: &mut Vec<u8>) -> &'static [u8] {
        out.push(b'{');
        let schema = slots[2 * self.columns + SCHEMA];
        if schema.kind == Kind::Object {
            out.extend_from_slice(b"\"schema\":");
            out.extend_from_slice(schema.of(text).as_bytes());
            out.push(b',');
        }

        let payload = slots[2 * self.columns + PAYLOAD];
        let is_wrapped = (payload.start..payload.end).contains(&self.after(slots).start);
        if is_wrapped {
            out.extend_from_slice(b"\"payload\":{");
        }
        out.extend_from_slice(if is_update { br#""op":"u","after":"# } else { br#""op":"c","after":"# });
        if is_wrapped { b"}}" } else { b"}" }
    }

    /// Whether the new row has none of the fields that the columns read.
    pub fn matches_no_column(&self, slots: &[Slot]) -> bool {
        let mut read = slots[..self.columns].iter().chain([&slots[2 * self.columns + PARENT]]);
        read.all(|slot| slot.kind == Kind::Missing) && self.are_absent.contains(&false)
    }

    /// Parses the event's schema if it differs from the last one.
    pub fn learn_schema(&mut self, text: &str, slots: &[Slot]) {
        let slot = slots[2 * self.columns + SCHEMA];
        let schema = if slot.kind == Kind::Object { slot.of(text) } else { "" };
        if schema != self.schema {
            self.types = self.fields.iter().map(|field| semantic(schema, field.as_deref()?)).collect();
            schema.clone_into(&mut self.schema);
        }
    }

    /// Whether the schema of the event says how to interpret the values of a column.
    pub fn has_semantic_type(&self, column: usize) -> bool {
        self.types[column].is_some()
    }

    /// A column's cell, interpreted according to the schema.
    pub fn cell<'t>(&self, column: usize, text: &'t str, slot: Slot) -> Cell<'t> {
        let plain = Cell::of(text, slot);
        let Some(semantic) = self.types[column] else { return plain };
        let converted = match (semantic, &plain) {
            (Semantic::Decimal { scale }, Cell::Text(base64)) => {
                decimal(base64, scale).map(|text| Cell::Text(text.into()))
            }
            (Semantic::VariableDecimal, Cell::Nested(..)) => {
                variable_decimal(slot.of(text)).map(|text| Cell::Text(text.into()))
            }
            (Semantic::Millis, _) => plain.whole_number().map(Cell::Millis),
            (Semantic::Micros, _) => plain.whole_number().map(Cell::Micros),
            (Semantic::Nanos, _) => plain.whole_number().map(|nanos| Cell::Micros(nanos.div_euclid(1000))),
            _ => None,
        };
        converted.unwrap_or(plain)
    }
}

impl Placeholders {
    pub fn of(table: &TableDefinition) -> Self {
        // A source of Daybook never writes a placeholder in Base64, so such a text is a real value there.
        let is_captured = table.columns.iter().any(|column| matches!(column.origin, ColumnOrigin::Captured(_)));
        let forms = |Placeholder { text, hexadecimal, base64, .. }| {
            [text, hexadecimal].into_iter().chain((!is_captured).then_some(base64))
        };
        Self(Placeholder::all(table.placeholder.as_deref()).into_iter().flat_map(forms).collect())
    }

    /// Whether an update omits the value in `slot`: it is missing or replaced by a placeholder.
    pub fn is_unchanged(&self, text: &str, slot: Slot) -> bool {
        let is_placeholder = |value: &str| self.0.iter().any(|placeholder| placeholder == value);
        match slot.kind {
            Kind::Missing => true,
            Kind::Plain => is_placeholder(slot.of(text)),
            // A source escapes a real value that equals a placeholder, so only necessary escapes count.
            Kind::Escaped => self.0.iter().any(|placeholder| {
                placeholder.contains(|character: char| character == '"' || character.is_control())
                    && *placeholder == json::unescaped(slot.of(text))
            }),
            // An array has the placeholder as its only element.
            Kind::Array => is_placeholder(slot.of(text).trim_matches(['[', ']', ' ', '"'])),
            _ => false,
        }
    }
}

/// The semantic type of a row field in a Connect schema: `fields[field = "after"].fields[field = name]`.
fn semantic(schema: &str, name: &str) -> Option<Semantic> {
    let schema: serde_json::Value = serde_json::from_str(schema).ok()?;
    let field = |of: &serde_json::Value, name: &str| {
        let fields = of.get("fields")?.as_array()?;
        let similar = |field: &&serde_json::Value| {
            field["field"].as_str().is_some_and(|field| json::eq_ignore_case(field, name.as_bytes()))
        };
        fields.iter().find(|field| field["field"] == name).or_else(|| fields.iter().rfind(similar)).cloned()
    };
    let row = field(&schema, "after").or_else(|| field(&schema, "before"))?;
    let found = field(&row, name)?;
    match found.get("name")?.as_str()? {
        "org.apache.kafka.connect.data.Decimal" => {
            let scale = found.get("parameters")?.get("scale")?.as_str()?.parse().ok()?;
            Some(Semantic::Decimal { scale })
        }
        "io.debezium.data.VariableScaleDecimal" => Some(Semantic::VariableDecimal),
        "io.debezium.time.Timestamp" | "org.apache.kafka.connect.data.Timestamp" => Some(Semantic::Millis),
        "io.debezium.time.MicroTimestamp" | "io.debezium.time.MicroTime" => Some(Semantic::Micros),
        "io.debezium.time.NanoTimestamp" | "io.debezium.time.NanoTime" => Some(Semantic::Nanos),
        _ => None,
    }
}

fn variable_decimal(object: &str) -> Option<String> {
    let mut wanted = WantedPaths::default();
    wanted.add(&JsonPath::field("scale"), 0);
    wanted.add(&JsonPath::field("value"), 1);
    let mut slots = [Slot::default(); 2];
    json::scan(object, &wanted, &mut slots).ok()?;
    decimal(slots[1].of(object), slots[0].of(object).parse().ok()?)
}

/// The text of a decimal, given its scale and its base64-encoded big-endian two's complement value.
fn decimal(base64: &str, scale: i64) -> Option<String> {
    let bytes = daybook_format::value::bytes(base64)?;
    daybook_format::text::digits(&bytes).map(|digits| format!("{digits}e{}", -scale))
}
