//! Avro schemas, read from their JSON.

use std::collections::HashMap;

use serde_json::Value;

/// Deeper schemas are refused.
const DEPTH_MAX: usize = 64;

/// All types of a schema. Types refer to each other by number, since records may contain themselves.
#[derive(Debug, Default)]
pub(super) struct Schema {
    types: Vec<Type>,
    pub root: TypeId,
}

pub(super) type TypeId = usize;

#[derive(Debug)]
pub(super) enum Type {
    Null,
    Boolean,
    /// `int` and `long`: the same bytes.
    Integer(Integer),
    Float,
    Double,
    Bytes(Raw),
    String,
    Fixed {
        size: usize,
        raw: Raw,
    },
    Enum(Vec<String>),
    Record(Vec<(String, TypeId)>),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
}

/// The logical type of an integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Integer {
    Number,
    Date,
    /// A time of day, with this many units per second.
    Time {
        per_second: i64,
    },
    /// A time since 1970, with this many units per second.
    Timestamp {
        per_second: i64,
        is_utc: bool,
    },
}

/// The logical type of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Raw {
    Bytes,
    Decimal { scale: i64 },
    Uuid,
    Duration,
}

impl Schema {
    pub fn parse(text: &str) -> Result<Self, String> {
        let json: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
        let mut reader = Reader { schema: Self::default(), names: HashMap::new() };
        let root = reader.read(&json, "", 0)?;
        Ok(Self { root, ..reader.schema })
    }

    pub fn get(&self, id: TypeId) -> &Type {
        &self.types[id]
    }
}

struct Reader {
    schema: Schema,
    /// By full name.
    names: HashMap<String, TypeId>,
}

impl Reader {
    fn add(&mut self, found: Type) -> TypeId {
        self.schema.types.push(found);
        self.schema.types.len() - 1
    }

    fn read(&mut self, json: &Value, space: &str, depth: usize) -> Result<TypeId, String> {
        if depth > DEPTH_MAX {
            return Err(format!("types are nested more than {DEPTH_MAX} levels deep"));
        }
        match json {
            Value::String(name) => self.named(name, &Value::Null, space),
            Value::Array(branches) => {
                let branches = branches.iter().map(|branch| self.read(branch, space, depth + 1));
                let branches = branches.collect::<Result<Vec<_>, _>>()?;
                Ok(self.add(Type::Union(branches)))
            }
            Value::Object(_) => self.object(json, space, depth),
            _ => Err(format!("{json} is not a type")),
        }
    }

    fn object(&mut self, json: &Value, space: &str, depth: usize) -> Result<TypeId, String> {
        let found = match json.get("type").ok_or("a type has no \"type\"")? {
            Value::String(name) => name.as_str(),
            nested => return self.read(nested, space, depth + 1),
        };
        match found {
            "record" | "error" => {
                let (name, space) = full_name(json, space)?;
                // Register the type first, so that its fields can refer to it.
                let id = self.add(Type::Null);
                self.names.insert(name, id);
                let fields = json.get("fields").and_then(Value::as_array).ok_or("a record has no \"fields\"")?;
                let mut read = Vec::with_capacity(fields.len());
                for field in fields {
                    let of = field.get("type").ok_or("a field has no \"type\"")?;
                    read.push((text(field, "name")?.to_owned(), self.read(of, &space, depth + 1)?));
                }
                self.schema.types[id] = Type::Record(read);
                Ok(id)
            }
            "enum" => {
                let (name, _) = full_name(json, space)?;
                let symbols = json.get("symbols").and_then(Value::as_array).ok_or("an enum has no \"symbols\"")?;
                let symbols = symbols.iter().map(|symbol| symbol.as_str().unwrap_or_default().to_owned()).collect();
                let id = self.add(Type::Enum(symbols));
                self.names.insert(name, id);
                Ok(id)
            }
            "fixed" => {
                let (name, _) = full_name(json, space)?;
                let size = json.get("size").and_then(Value::as_u64).and_then(|size| usize::try_from(size).ok());
                let id = self.add(Type::Fixed { size: size.ok_or("a fixed has no \"size\"")?, raw: raw(json) });
                self.names.insert(name, id);
                Ok(id)
            }
            "array" => {
                let items = self.read(json.get("items").ok_or("an array has no \"items\"")?, space, depth + 1)?;
                Ok(self.add(Type::Array(items)))
            }
            "map" => {
                let values = self.read(json.get("values").ok_or("a map has no \"values\"")?, space, depth + 1)?;
                Ok(self.add(Type::Map(values)))
            }
            name => self.named(name, json, space),
        }
    }

    /// Resolves a primitive type with the logical type in `json`, or a previously defined type.
    fn named(&mut self, name: &str, json: &Value, space: &str) -> Result<TypeId, String> {
        let found = match name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" | "long" => Type::Integer(integer(json)),
            "float" => Type::Float,
            "double" => Type::Double,
            "bytes" => Type::Bytes(raw(json)),
            "string" => Type::String,
            _ => {
                let full =
                    if name.contains('.') || space.is_empty() { name.to_owned() } else { format!("{space}.{name}") };
                let known = self.names.get(&full).or_else(|| self.names.get(name));
                return known.copied().ok_or_else(|| format!("the type \"{name}\" is not defined"));
            }
        };
        Ok(self.add(found))
    }
}

fn integer(json: &Value) -> Integer {
    let timestamp = |per_second, is_utc| Integer::Timestamp { per_second, is_utc };
    match json.get("logicalType").and_then(Value::as_str) {
        Some("date") => Integer::Date,
        Some("time-millis") => Integer::Time { per_second: 1_000 },
        Some("time-micros") => Integer::Time { per_second: 1_000_000 },
        Some("timestamp-millis") => timestamp(1_000, true),
        Some("timestamp-micros") => timestamp(1_000_000, true),
        Some("timestamp-nanos") => timestamp(1_000_000_000, true),
        Some("local-timestamp-millis") => timestamp(1_000, false),
        Some("local-timestamp-micros") => timestamp(1_000_000, false),
        Some("local-timestamp-nanos") => timestamp(1_000_000_000, false),
        _ => Integer::Number,
    }
}

fn raw(json: &Value) -> Raw {
    match json.get("logicalType").and_then(Value::as_str) {
        Some("decimal") => Raw::Decimal { scale: json.get("scale").and_then(Value::as_i64).unwrap_or(0) },
        Some("uuid") => Raw::Uuid,
        Some("duration") => Raw::Duration,
        _ => Raw::Bytes,
    }
}

/// The full name of a named type, and the namespace for its nested types.
fn full_name(json: &Value, space: &str) -> Result<(String, String), String> {
    let name = text(json, "name")?;
    if let Some((space, _)) = name.rsplit_once('.') {
        return Ok((name.to_owned(), space.to_owned()));
    }
    let space = json.get("namespace").and_then(Value::as_str).unwrap_or(space);
    let full = if space.is_empty() { name.to_owned() } else { format!("{space}.{name}") };
    Ok((full, space.to_owned()))
}

fn text<'j>(json: &'j Value, field: &str) -> Result<&'j str, String> {
    json.get(field).and_then(Value::as_str).ok_or_else(|| format!("a type or field has no \"{field}\""))
}
