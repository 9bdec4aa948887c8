//! A JSON Schema (drafts 4 to 2020-12) in the form in which the registry compares two versions.
//!
//! The text becomes a graph. Each node has the constraints of one subschema, and a `$ref` is an edge, so a recursive
//! schema is a cycle. `json/parse.rs` builds the graph, and `json/compare.rs` decides whether one accepts all values of
//! another.

mod compare;
mod parse;
mod references;
mod structure;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

pub(crate) use self::compare::compare;
pub(crate) use self::parse::parse;

type NodeId = usize;

// Every graph starts with these two nodes.
const ANYTHING: NodeId = 0;
const NOTHING: NodeId = 1;

/// The keywords that limit a number or a size: the type that each applies to, and whether it is an upper limit.
const LIMITS: [(&str, &str, bool); 12] = [
    ("maxLength", "string", true),
    ("minLength", "string", false),
    ("maximum", "number", true),
    ("minimum", "number", false),
    ("exclusiveMaximum", "number", true),
    ("exclusiveMinimum", "number", false),
    ("maxItems", "array", true),
    ("minItems", "array", false),
    ("maxContains", "array", true),
    ("minContains", "array", false),
    ("maxProperties", "object", true),
    ("minProperties", "object", false),
];

/// The keywords that say how a string or a number is written. Some validators check them, and deserializers depend on them.
const FORMATS: [&str; 3] = ["format", "contentEncoding", "contentMediaType"];

pub(crate) struct Graph {
    nodes: Vec<Node>,
    root: NodeId,
}

enum Node {
    /// Without parts, it accepts everything.
    AllOf(Vec<NodeId>),
    /// Without branches, it accepts nothing.
    Union {
        branches: Vec<NodeId>,
        is_exclusive: bool,
    },
    Not(NodeId),
    /// `enum` or `const`, as JSON texts.
    Values(BTreeSet<String>),
    Typed(Box<Typed>),
    Opaque(Box<Opaque>),
}

/// A keyword whose effect is not computed, such as `if`. It accepts only the data of a schema that has the same keyword.
struct Opaque {
    keyword: &'static str,
    /// The value, unless it is a schema.
    text: String,
    /// The subschemas that must not change.
    fixed: Vec<NodeId>,
    /// The subschemas that may accept more.
    widening: Vec<NodeId>,
}

/// The constraints for the values of one type.
#[derive(Clone, Default, PartialEq)]
struct Typed {
    name: &'static str,
    limits: BTreeMap<&'static str, f64>,
    pattern: Option<String>,
    /// Those of [`FORMATS`] that are present, with their values as JSON texts.
    formats: BTreeMap<&'static str, String>,
    multiple_of: Option<f64>,
    has_unique_items: bool,
    /// Kafka Connect has described decimals with different types, which all have this mark.
    is_connect_bytes: bool,

    properties: BTreeMap<String, NodeId>,
    pattern_properties: BTreeMap<String, NodeId>,
    /// With whether the property has a default.
    required: BTreeMap<String, bool>,
    /// What an object must also satisfy if it has a property.
    dependencies: BTreeMap<String, NodeId>,
    property_names: NodeId,
    first_items: Vec<NodeId>,
    contains: Option<NodeId>,
    /// For all other properties or items.
    others: NodeId,
    /// If so, `unevaluatedProperties` or `unevaluatedItems` of an enclosing schema does not apply to them.
    declares_others: bool,
}

/// `text` must be valid JSON.
pub(crate) fn without_spaces(text: &str) -> String {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let is_kept = |character: &char| {
        is_in_string ^= *character == '"' && !is_escaped;
        is_escaped = *character == '\\' && !is_escaped;
        is_in_string || !character.is_ascii_whitespace()
    };
    text.chars().filter(is_kept).collect()
}

fn text_of<'j>(json: &'j Value, key: &str) -> Option<&'j str> {
    json.get(key)?.as_str()
}
