//! Prints an Avro schema in a canonical form, so that the registry recognizes the same schema in another spelling.
//!
//! Standard attributes have the order of Avro's Java library, and others are sorted. The types of referenced schemas
//! can be included, which gives a text that is complete by itself.

use std::collections::HashSet;

use serde_json::Value;

use super::{Attributes, Field, Shape, Type, TypeId, Types, split_name};

/// Only inlined references can exceed it.
const DEPTH_MAX: usize = 128;

pub(crate) fn print(types: &Types, inlines_references: bool) -> Result<String, String> {
    let first_printed = if inlines_references { 0 } else { types.first_own };
    Printer { types, first_printed, defined: HashSet::new() }.any(types.root, "", 0)
}

struct Printer<'t> {
    types: &'t Types,
    /// The types before this one are from referenced schemas, and are printed only by their names.
    first_printed: TypeId,
    defined: HashSet<&'t str>,
}

impl Printer<'_> {
    fn any(&mut self, id: TypeId, outer: &str, depth: usize) -> Result<String, String> {
        if depth > DEPTH_MAX {
            return Err(format!("types are nested more than {DEPTH_MAX} levels deep"));
        }

        let Type { name, shape, attributes } = &self.types.all[id];
        let (space, simple) = split_name(name);
        let is_named = self.types.all[id].is_named();
        if is_named && (id < self.first_printed || !self.defined.insert(name)) {
            return Ok(quoted(if space == outer { simple } else { name }));
        }

        let (keyword, content) = match shape {
            Shape::Union(branches) => return list(branches.iter().map(|id| self.any(*id, outer, depth + 1))),
            Shape::Primitive if attributes.is_empty() => return Ok(quoted(name)),
            Shape::Primitive => (simple, String::new()),
            Shape::Array(items) => (simple, member("items", self.any(*items, outer, depth + 1)?)),
            Shape::Map(values) => (simple, member("values", self.any(*values, outer, depth + 1)?)),
            Shape::Fixed(size) => ("fixed", member("size", size)),
            Shape::Enum(symbols) => ("enum", member("symbols", Value::from(&symbols[..]))),
            Shape::Record { is_error, fields } => {
                let fields = list(fields.iter().map(|field| self.field(field, space, depth + 1)))?;
                (if *is_error { "error" } else { "record" }, member("fields", fields))
            }
        };

        let mut head = format!("\"type\":\"{keyword}\"");
        head.extend(is_named.then(|| member("name", quoted(simple))));
        head.extend((is_named && space != outer).then(|| member("namespace", quoted(space))));
        Ok(object(&head, &content, attributes))
    }

    fn field(&mut self, field: &Field, space: &str, depth: usize) -> Result<String, String> {
        let head = format!("\"name\":{},\"type\":{}", quoted(&field.name), self.any(field.of, space, depth)?);
        Ok(object(&head, "", &field.attributes))
    }
}

fn object(head: &str, content: &str, attributes: &Attributes) -> String {
    let doc = attributes.get("doc").map(|doc| member("doc", doc)).unwrap_or_default();

    let mut others: Vec<_> = attributes.iter().filter(|(key, _)| *key != "doc").collect();
    others.sort_by_key(|(key, _)| (*key != "default", *key != "order", *key));
    let others: String = others.into_iter().map(|(key, value)| member(key, value)).collect();
    format!("{{{head}{doc}{content}{others}}}")
}

fn list(items: impl Iterator<Item = Result<String, String>>) -> Result<String, String> {
    Ok(format!("[{}]", items.collect::<Result<Vec<_>, _>>()?.join(",")))
}

fn member(key: &str, json: impl std::fmt::Display) -> String {
    format!(",{}:{json}", quoted(key))
}

fn quoted(text: &str) -> String {
    Value::from(text).to_string()
}
