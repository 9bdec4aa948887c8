//! Finds the subschema that a `$ref` in a JSON Schema means, such as `#/definitions/address` or `customer.json`.
//!
//! The target can be in the same document, or in another registered schema that this one lists as a reference. Nothing
//! is ever downloaded, even if the reference is a URL.

use std::collections::HashMap;

use percent_encoding::percent_decode_str;
use serde_json::Value;

use super::text_of;

/// A subschema, and the document that `#` means in it.
#[derive(Clone, Copy)]
pub(super) struct Subschema<'j> {
    pub json: &'j Value,
    pub document: &'j Value,
}

#[derive(Default)]
pub(super) struct Documents<'j> {
    by_uri: HashMap<&'j str, &'j Value>,
    /// By the last segment of the URI, for relative references. `None` if that is ambiguous.
    by_file: HashMap<&'j str, Option<&'j Value>>,
    anchors: HashMap<(*const Value, &'j str), &'j Value>,
    /// The subschemas that a `$dynamicRef` or a `$recursiveRef` can mean, with the names of their anchors.
    pub dynamic_anchors: Vec<(&'j str, Subschema<'j>)>,
}

impl<'j> Documents<'j> {
    pub fn add(&mut self, name: &'j str, document: &'j Value) {
        let mut pending = vec![document];
        while let Some(json) = pending.pop() {
            let id = text_of(json, "$id").or_else(|| text_of(json, "id"));
            if let Some(uri) = id.filter(|id| !id.starts_with('#')) {
                self.name(uri.trim_end_matches('#'), json);
            }

            let anchors =
                [id.and_then(|id| id.strip_prefix('#')), text_of(json, "$anchor"), text_of(json, "$dynamicAnchor")];
            self.anchors.extend(anchors.into_iter().flatten().map(|name| ((std::ptr::from_ref(document), name), json)));

            let dynamic = text_of(json, "$dynamicAnchor").or((json["$recursiveAnchor"] == true).then_some(""));
            self.dynamic_anchors.extend(dynamic.map(|name| (name, Subschema { json, document })));

            pending.extend(json.as_array().into_iter().flatten());
            pending.extend(json.as_object().into_iter().flat_map(|object| object.values()));
        }
        self.name(name, document);
    }

    pub fn find(&self, reference: &'j str, from: Subschema<'j>) -> Option<Subschema<'j>> {
        let (uri, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let document = match self.by_uri.get(uri).or_else(|| self.by_uri.get(uri.trim_start_matches(['.', '/']))) {
            _ if uri.is_empty() => from.document,
            Some(document) => document,
            // The schemas of the specification itself.
            None if uri.contains("://json-schema.org/") => return Some(from.at(&Value::Bool(true))),
            None => (*self.by_file.get(file_of(uri))?)?,
        };

        let anchor = || self.anchors.get(&(std::ptr::from_ref(document), fragment)).copied();
        let json = document.pointer(&percent_decode_str(fragment).decode_utf8_lossy()).or_else(anchor)?;
        Some(Subschema { json, document })
    }

    fn name(&mut self, uri: &'j str, json: &'j Value) {
        self.by_uri.insert(uri, json);
        self.by_file.entry(file_of(uri)).or_insert(Some(json)).take_if(|other| !std::ptr::eq(*other, json));
    }
}

impl<'j> Subschema<'j> {
    pub fn at(self, json: &'j Value) -> Self {
        Self { json, ..self }
    }
}

fn file_of(uri: &str) -> &str {
    uri.rsplit_once('/').map_or(uri, |(_, file)| file)
}
