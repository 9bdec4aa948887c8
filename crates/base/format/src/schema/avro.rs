//! Parses and validates an Avro schema for the schema registry. The result keeps all attributes, because the registry
//! must print the schema again and compare it with other versions.
//!
//! apache-avro is not used here: it evaluates defaults without a depth limit, and does not keep all attributes.

mod compare;
mod print;

use std::collections::{HashMap, HashSet};

use daybook_types::SchemaSource;
use serde_json::{Map, Value};

pub(crate) use self::compare::compare;
pub(crate) use self::print::print;
use crate::schema::NAME_BYTES_MAX;

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// An index of [`Types::all`].
pub type TypeId = usize;
/// The members of a JSON object that have no field of their own here.
pub type Attributes = Map<String, Value>;

/// A schema and its references. Types refer to each other by number, since records may contain themselves.
#[derive(Debug, Default)]
pub struct Types {
    pub all: Vec<Type>,
    pub root: TypeId,
    by_name: HashMap<String, TypeId>,
    /// The types before this one are from references.
    first_own: TypeId,
}

#[derive(Debug)]
pub struct Type {
    /// The full name of a record, enum or fixed. Otherwise the keyword, such as `int` or `array`.
    pub name: String,
    pub shape: Shape,
    pub attributes: Attributes,
}

#[derive(Debug)]
pub enum Shape {
    Primitive,
    Record { is_error: bool, fields: Vec<Field> },
    Enum(Vec<String>),
    Fixed(u64),
    Array(TypeId),
    Map(TypeId),
    Union(Vec<TypeId>),
}

#[derive(Debug)]
pub struct Field {
    pub name: String,
    pub of: TypeId,
    pub attributes: Attributes,
}

impl Type {
    /// Whether other types can refer to it by its name.
    pub fn is_named(&self) -> bool {
        matches!(self.shape, Shape::Record { .. } | Shape::Enum(_) | Shape::Fixed(_))
    }
}

impl Types {
    pub(crate) fn parse(source: &SchemaSource) -> Result<Self, String> {
        let mut types = Self::default();
        for schema in source.dependencies.iter().map(|(_, schema)| schema).chain([&source.schema]) {
            // serde_json limits the depth, and with it the recursion below.
            let json = serde_json::from_str(&schema.text).map_err(|error| error.to_string())?;
            types.first_own = types.all.len();
            types.root = types.add(json, "")?;
        }
        Ok(types)
    }

    fn add(&mut self, json: Value, space: &str) -> Result<TypeId, String> {
        let (keyword, mut attributes) = match json {
            Value::Array(branches) => return self.add_union(branches, space),
            Value::String(name) => (name, Map::new()),
            Value::Object(mut object) => (text(take(&mut object, "type")?)?, object),
            other => return Err(format!("{other} is not a type")),
        };

        let shape = match keyword.as_str() {
            "record" | "error" | "enum" | "fixed" if attributes.contains_key("name") => {
                return self.add_named(&keyword, attributes, space);
            }
            "array" => Shape::Array(self.add(take(&mut attributes, "items")?, space)?),
            "map" => Shape::Map(self.add(take(&mut attributes, "values")?, space)?),
            name if PRIMITIVES.contains(&name) => Shape::Primitive,
            name => {
                let found = self.by_name.get(&full_name(space, name)).or_else(|| self.by_name.get(name));
                return found
                    .copied()
                    .ok_or_else(|| format!("the type {name:?} is not defined, here or in a reference"));
            }
        };
        Ok(self.push(keyword, shape, attributes))
    }

    fn add_union(&mut self, branches: Vec<Value>, space: &str) -> Result<TypeId, String> {
        if branches.iter().any(Value::is_array) {
            return Err("a union directly contains a union".to_owned());
        }

        let branches = branches.into_iter().map(|branch| self.add(branch, space)).collect::<Result<Vec<_>, _>>()?;
        check_unique("union branch", branches.iter().map(|id| &self.all[*id].name))?;
        Ok(self.push("union".to_owned(), Shape::Union(branches), Map::new()))
    }

    fn add_named(&mut self, keyword: &str, mut attributes: Attributes, outer: &str) -> Result<TypeId, String> {
        let declared = attributes.remove("namespace");
        let space = declared.as_ref().and_then(Value::as_str).unwrap_or(outer);
        let name = full_name(space, &text(take(&mut attributes, "name")?)?);
        let (space, simple) = split_name(&name);
        check_name(simple)?;
        if name.len() > NAME_BYTES_MAX {
            return Err(format!("a full name is longer than {NAME_BYTES_MAX} bytes"));
        }

        // Register the type first, so that its fields can refer to it. Several references may define the same type.
        let id = self.push(name.clone(), Shape::Primitive, Map::new());
        if self.by_name.insert(name.clone(), id).is_some_and(|old| old >= self.first_own)
            || PRIMITIVES.contains(&simple)
        {
            return Err(format!("the type {name:?} is already defined"));
        }

        self.all[id].shape = match keyword {
            "fixed" => Shape::Fixed(take(&mut attributes, "size")?.as_u64().ok_or("a \"size\" is not a number")?),
            "enum" => Shape::Enum(symbols(&mut attributes)?),
            _ => {
                let fields = take_list(&mut attributes, "fields", |field| self.field(field, space))?;
                check_unique("field", fields.iter().map(|field| &field.name))?;
                Shape::Record { is_error: keyword == "error", fields }
            }
        };
        self.all[id].attributes = attributes;
        Ok(id)
    }

    fn field(&mut self, json: Value, space: &str) -> Result<Field, String> {
        let Value::Object(mut attributes) = json else { return Err(format!("{json} is not a field")) };
        let name = text(take(&mut attributes, "name")?)?;
        check_name(&name)?;

        let of = take(&mut attributes, "type").and_then(|json| self.add(json, space));
        Ok(Field { of: of.map_err(|reason| format!("field {name:?}: {reason}"))?, name, attributes })
    }

    fn push(&mut self, name: String, shape: Shape, attributes: Attributes) -> TypeId {
        self.all.push(Type { name, shape, attributes });
        self.all.len() - 1
    }
}

/// The other names of a type or a field.
pub fn aliases(attributes: &Attributes) -> &[Value] {
    attributes.get("aliases").and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn symbols(attributes: &mut Attributes) -> Result<Vec<String>, String> {
    let symbols = take_list(attributes, "symbols", text)?;
    symbols.iter().try_for_each(|symbol| check_name(symbol))?;
    check_unique("symbol", symbols.iter())?;

    match attributes.get("default") {
        Some(Value::String(default)) if !symbols.contains(default) => {
            Err(format!("the default {default:?} is not a symbol"))
        }
        _ => Ok(symbols),
    }
}

fn take(attributes: &mut Attributes, key: &str) -> Result<Value, String> {
    attributes.remove(key).ok_or_else(|| format!("{key:?} is missing"))
}

fn take_list<T>(
    from: &mut Attributes,
    key: &str,
    item: impl FnMut(Value) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    let Value::Array(items) = take(from, key)? else { return Err(format!("{key:?} is not an array")) };
    items.into_iter().map(item).collect()
}

fn text(json: Value) -> Result<String, String> {
    if let Value::String(text) = json { Ok(text) } else { Err(format!("expected a string, found {json}")) }
}

fn full_name(space: &str, name: &str) -> String {
    let full = if name.contains('.') { name.to_owned() } else { format!("{space}.{name}") };
    full.trim_start_matches('.').to_owned()
}

/// The namespace and the simple name.
fn split_name(full: &str) -> (&str, &str) {
    full.rsplit_once('.').unwrap_or(("", full))
}

fn check_name(name: &str) -> Result<(), String> {
    let is_word = name.chars().all(|c| c.is_alphanumeric() || c == '_') && name.starts_with(|c: char| !c.is_numeric());
    if is_word && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(format!("{name:?} is not a valid name; use letters, digits and _"))
}

fn check_unique<'n>(what: &str, mut names: impl Iterator<Item = &'n String>) -> Result<(), String> {
    let mut seen = HashSet::new();
    names.find(|name| !seen.insert(*name)).map_or(Ok(()), |name| Err(format!("the {what} {name:?} appears twice")))
}
