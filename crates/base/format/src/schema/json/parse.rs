//! Parses a JSON Schema into a graph of constraints, which the registry uses to check compatibility.
//!
//! It refuses keywords of the wrong form, such as a `required` that is not a list. Clients choose the schema, so the
//! parser keeps a list of pending subschemas instead of recursing, and deep nesting cannot overflow the stack.
//!
//! Each subschema becomes an `AllOf` node of its constraints. A keyword whose effect the check does not compute, such
//! as `if`, becomes an `Opaque` node. It lists the subschemas that a new version must not change (`fixed`), and those
//! that may accept more (`widening`).
//!
//! A `Typed` node has the keywords for one type, in which `others` is the schema of additional properties or items.
//! `Documents` resolves a `$ref` within the schema and the schemas that it refers to.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use daybook_types::SchemaSource;
use serde_json::Value;

use super::references::{Documents, Subschema};
use super::{ANYTHING, FORMATS, Graph, LIMITS, NOTHING, Node, NodeId, Opaque, Typed, text_of};

/// Each type, and the keywords besides limits that imply it if `type` is missing.
const TYPES: [(&str, &[&str]); 7] = [
    (
        "object",
        &[
            "properties",
            "required",
            "patternProperties",
            "additionalProperties",
            "unevaluatedProperties",
            "dependencies",
            "dependentRequired",
            "dependentSchemas",
            "propertyNames",
        ],
    ),
    ("array", &["items", "prefixItems", "additionalItems", "unevaluatedItems", "uniqueItems", "contains"]),
    ("string", &["pattern"]),
    ("number", &["multipleOf"]),
    ("integer", &[]),
    ("boolean", &[]),
    ("null", &[]),
];

/// The keywords that apply further subschemas to the same value. They decide which of its parts are "unevaluated".
const APPLICATORS: [&str; 10] = [
    "allOf",
    "anyOf",
    "oneOf",
    "$ref",
    "$dynamicRef",
    "$recursiveRef",
    "if",
    "dependencies",
    "dependentSchemas",
    "contains",
];

/// Returns the graph of the schema, and its text with sorted keys.
pub(crate) fn parse(source: &SchemaSource) -> Result<(Graph, String), String> {
    let read = |text| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
    let mut own = read(&source.schema.text)?;
    own.sort_all_objects();
    let others = source.dependencies.iter().map(|(name, schema)| Ok((name, read(&schema.text)?)));
    let others = others.collect::<Result<Vec<_>, String>>()?;

    // The first two nodes are `ANYTHING` and `NOTHING`, the schemas `true` and `false`.
    let nodes = vec![Node::AllOf(Vec::new()), Node::Union { branches: Vec::new(), is_exclusive: false }];
    let mut builder = Builder { nodes, ..Builder::default() };
    builder.documents.add("", &own);
    others.iter().for_each(|(name, document)| builder.documents.add(name, document));

    let root = builder.node(Subschema { json: &own, document: &own })?;
    while let Some((id, subschema)) = builder.pending.pop() {
        builder.nodes[id] = Node::AllOf(builder.parts(subschema)?);
    }
    Ok((Graph { nodes: builder.nodes, root }, own.to_string()))
}

#[derive(Default)]
struct Builder<'j> {
    documents: Documents<'j>,
    nodes: Vec<Node>,
    ids: HashMap<*const Value, NodeId>,
    /// Nodes that have an id, but no content yet.
    pending: Vec<(NodeId, Subschema<'j>)>,
    /// The node that lists all dynamic anchors.
    dynamic_anchors: Option<NodeId>,
}

impl<'j> Builder<'j> {
    fn node(&mut self, subschema: Subschema<'j>) -> Result<NodeId, String> {
        match subschema.json {
            Value::Bool(true) => Ok(ANYTHING),
            Value::Bool(false) => Ok(NOTHING),
            Value::Object(_) => Ok(*self.ids.entry(subschema.json).or_insert_with(|| {
                self.pending.push((self.nodes.len(), subschema));
                self.nodes.push(Node::AllOf(Vec::new()));
                self.nodes.len() - 1
            })),
            other => Err(format!("a schema must be an object or a boolean, not {other}")),
        }
    }

    /// The constraints of one subschema. A value must satisfy all of them.
    fn parts(&mut self, subschema: Subschema<'j>) -> Result<Vec<NodeId>, String> {
        let json = subschema.json;
        let mut parts = self.list(subschema, "allOf")?;
        if let Some(reference) = keyword(json, "$ref", Value::as_str)? {
            let target = self.documents.find(reference, subschema);
            parts.push(
                self.node(target.ok_or_else(|| format!("{reference:?} is not defined, here or in a reference"))?)?,
            );
        }

        for key in ["$dynamicRef", "$recursiveRef"] {
            if let Some(reference) = keyword(json, key, Value::as_str)? {
                parts.push(self.dynamic_reference(key, reference, subschema)?);
            }
        }

        let types = types_of(json)?;
        // A format does not imply a type, because both strings and numbers have formats.
        for (key, text) in formats(json).filter(|_| types.is_empty()) {
            parts.push(self.opaque(key, text, Vec::new(), Vec::new()));
        }

        let mut branches = Vec::new();
        for name in types {
            let typed = self.typed(subschema, name)?;
            branches.push(self.push(Node::Typed(Box::new(typed))));
        }
        let unions =
            [(branches, false), (self.list(subschema, "anyOf")?, false), (self.list(subschema, "oneOf")?, true)];
        for (branches, is_exclusive) in unions {
            match branches.len() {
                0 | 1 => parts.extend(branches),
                _ => parts.push(self.push(Node::Union { branches, is_exclusive })),
            }
        }

        let listed = keyword(json, "enum", Value::as_array)?.map(Vec::as_slice);
        for values in json.get("const").map(std::slice::from_ref).into_iter().chain(listed) {
            parts.push(self.push(Node::Values(values.iter().map(Value::to_string).collect())));
        }
        if let Some(excluded) = json.get("not") {
            let excluded = self.node(subschema.at(excluded))?;
            parts.push(self.push(Node::Not(excluded)));
        }
        if json.get("if").is_some() {
            let condition = self.child(subschema, "if")?;
            let outcomes = vec![self.child(subschema, "then")?, self.child(subschema, "else")?];
            parts.push(self.opaque("if", String::new(), vec![condition], outcomes));
        }

        for key in ["unevaluatedProperties", "unevaluatedItems"] {
            if json.get(key).is_some() && has_applicators(json) {
                let others = self.child(subschema, key)?;
                parts.push(self.opaque(key, String::new(), parts.clone(), vec![others]));
            }
        }
        Ok(parts)
    }

    /// With several dynamic anchors, the target depends on the path by which a validator reaches the reference.
    fn dynamic_reference(
        &mut self,
        key: &'static str,
        reference: &'j str,
        from: Subschema<'j>,
    ) -> Result<NodeId, String> {
        let target = self.documents.find(reference, from).map(|target| self.node(target)).transpose()?;
        if let Some(target) = target.filter(|_| self.documents.dynamic_anchors.len() <= 1) {
            return Ok(target);
        }

        if self.dynamic_anchors.is_none() {
            let (names, anchors): (Vec<_>, Vec<_>) = self.documents.dynamic_anchors.iter().copied().unzip();
            let anchors = anchors.into_iter().map(|anchor| self.node(anchor)).collect::<Result<_, _>>()?;
            self.dynamic_anchors = Some(self.opaque("$dynamicAnchor", names.join(" "), anchors, Vec::new()));
        }
        let fixed = target.into_iter().chain(self.dynamic_anchors).collect();
        Ok(self.opaque(key, reference.to_owned(), fixed, Vec::new()))
    }

    fn typed(&mut self, subschema: Subschema<'j>, name: &'static str) -> Result<Typed, String> {
        let json = subschema.json;
        let family = if name == "integer" { "number" } else { name };
        let is_connect_bytes = text_of(json, "connect.type") == Some("bytes");
        let mut typed = Typed { name, is_connect_bytes, limits: limits(json, family)?, ..Typed::default() };
        if matches!(family, "string" | "number") {
            typed.formats = formats(json).collect();
        }

        match family {
            "string" => typed.pattern = keyword(json, "pattern", Value::as_str)?.map(str::to_owned),
            "number" => typed.multiple_of = keyword(json, "multipleOf", Value::as_f64)?,
            "array" => {
                let (first, others) =
                    if json["items"].is_array() { ("items", "additionalItems") } else { ("prefixItems", "items") };
                typed.first_items = self.list(subschema, first)?;
                self.add_others(&mut typed, subschema, others, "unevaluatedItems")?;
                if json.get("contains").is_some() {
                    typed.contains = Some(self.child(subschema, "contains")?);
                    typed.limits.entry("minContains").or_insert(1.0);
                }
                typed.has_unique_items = keyword(json, "uniqueItems", Value::as_bool)?.unwrap_or(false);
            }
            "object" => {
                typed.properties = self.map(subschema, "properties")?;
                typed.pattern_properties = self.map(subschema, "patternProperties")?;
                typed.property_names = self.child(subschema, "propertyNames")?;
                self.add_others(&mut typed, subschema, "additionalProperties", "unevaluatedProperties")?;
                typed.required =
                    keyword(json, "required", |names| required(names, &json["properties"]))?.unwrap_or_default();
                typed.dependencies = self.dependencies(subschema)?;
            }
            _ => {}
        }
        Ok(typed)
    }

    fn dependencies(&mut self, subschema: Subschema<'j>) -> Result<BTreeMap<String, NodeId>, String> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        for key in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, json) in keyword(subschema.json, key, Value::as_object)?.into_iter().flatten() {
                all.entry(name.clone()).or_default().push(match required(json, &Value::Null) {
                    Some(required) => {
                        self.push(Node::Typed(Box::new(Typed { name: "object", required, ..Typed::default() })))
                    }
                    None => self.node(subschema.at(json))?,
                });
            }
        }
        Ok(all.into_iter().map(|(name, parts)| (name, self.push(Node::AllOf(parts)))).collect())
    }

    /// Without applicators, the keyword `unevaluated` has the same meaning as `additional`.
    fn add_others(
        &mut self,
        typed: &mut Typed,
        subschema: Subschema<'j>,
        additional: &str,
        unevaluated: &str,
    ) -> Result<(), String> {
        let json = subschema.json;
        let key = if json.get(additional).is_some() || has_applicators(json) { additional } else { unevaluated };
        typed.others = self.child(subschema, key)?;
        typed.declares_others = json.get(key).is_some();
        Ok(())
    }

    /// Accepts everything if the keyword is missing.
    fn child(&mut self, subschema: Subschema<'j>, key: &str) -> Result<NodeId, String> {
        subschema.json.get(key).map_or(Ok(ANYTHING), |json| self.node(subschema.at(json)))
    }

    fn opaque(&mut self, keyword: &'static str, text: String, fixed: Vec<NodeId>, widening: Vec<NodeId>) -> NodeId {
        self.push(Node::Opaque(Box::new(Opaque { keyword, text, fixed, widening })))
    }

    fn list(&mut self, subschema: Subschema<'j>, key: &str) -> Result<Vec<NodeId>, String> {
        keyword(subschema.json, key, Value::as_array)?
            .into_iter()
            .flatten()
            .map(|json| self.node(subschema.at(json)))
            .collect()
    }

    fn map(&mut self, subschema: Subschema<'j>, key: &str) -> Result<BTreeMap<String, NodeId>, String> {
        let members = keyword(subschema.json, key, Value::as_object)?.into_iter().flatten();
        members.map(|(name, json)| Ok((name.clone(), self.node(subschema.at(json))?))).collect()
    }

    fn push(&mut self, node: Node) -> NodeId {
        self.nodes.push(node);
        self.nodes.len() - 1
    }
}

fn has_applicators(json: &Value) -> bool {
    APPLICATORS.iter().any(|key| json.get(key).is_some())
}

fn formats(json: &Value) -> impl Iterator<Item = (&'static str, String)> {
    FORMATS.into_iter().filter_map(move |key| Some((key, json.get(key)?.to_string())))
}

fn types_of(json: &Value) -> Result<BTreeSet<&'static str>, String> {
    let Some(declared) = json.get("type") else {
        let by_keyword = TYPES.iter().filter(|(_, keys)| keys.iter().any(|key| json.get(key).is_some()));
        let by_limit = LIMITS.iter().filter(|(key, ..)| json.get(key).is_some());
        return Ok(by_keyword.map(|(name, _)| *name).chain(by_limit.map(|(_, name, _)| *name)).collect());
    };

    let known = |name: &Value| TYPES.iter().map(|(known, _)| *known).find(|known| name == known);
    let names = declared.as_array().map_or(std::slice::from_ref(declared), Vec::as_slice);
    names.iter().map(|name| known(name).ok_or_else(|| format!("{name} is not a type of JSON Schema"))).collect()
}

fn limits(json: &Value, family: &str) -> Result<BTreeMap<&'static str, f64>, String> {
    let mut limits = BTreeMap::new();
    for (key, _, is_upper) in LIMITS.into_iter().filter(|(_, of, _)| *of == family) {
        let limit = match json[key] {
            // In draft 4, these keywords modify `maximum` and `minimum`.
            Value::Bool(is_set) if key.starts_with("exclusive") => {
                json[if is_upper { "maximum" } else { "minimum" }].as_f64().filter(|_| is_set)
            }
            _ => keyword(json, key, Value::as_f64)?,
        };
        limits.extend(limit.map(|limit| (key, limit)));
    }
    Ok(limits)
}

fn required(names: &Value, properties: &Value) -> Option<BTreeMap<String, bool>> {
    let entry = |name: &str| (name.to_owned(), properties[name].get("default").is_some());
    names.as_array()?.iter().map(|name| name.as_str().map(entry)).collect()
}

fn keyword<'j, T>(json: &'j Value, key: &str, read: impl Fn(&'j Value) -> Option<T>) -> Result<Option<T>, String> {
    json.get(key).map(|value| read(value).ok_or_else(|| format!("{key:?} cannot be {value}"))).transpose()
}
