//! Decides whether one JSON Schema accepts every value that another accepts. The schema registry asks this before it
//! accepts a new version, so that consumers can still read the records.
//!
//! As in Confluent's registry, a required property with a default may be absent, the branches of a `oneOf` are assumed not
//! to overlap, and a keyword such as `properties` implies its type. Apart from that, a change is refused unless a rule
//! shows that it is compatible.
//!
//! Each schema is a graph of `Node`s, in which `ANYTHING` and `NOTHING` are the schemas `true` and `false`. The
//! *reader* must accept all values of the *writer*. In a `Typed` node, `others` is the schema of the additional
//! properties or items. An `Opaque` node is a keyword such as `if`, whose effect is not computed: its `fixed`
//! subschemas must be equal, and its `widening` ones may accept more. `Search` ends cycles and limits the work. In
//! *lenient* mode, optional properties can be added and removed whatever `additionalProperties` says.

use std::collections::{BTreeSet, HashMap};

use regex::{Regex, RegexBuilder};

use super::{ANYTHING, Graph, LIMITS, NOTHING, Node, NodeId, Opaque, Typed, structure};
use crate::schema::incompatibility::{Incompatibility, Search, Verdict};

const TYPE_CHANGED: &str = "TYPE_CHANGED";
const NOT_COMPARED: &str = "NOT_COMPARED";
const REGEX_BYTES_MAX: usize = 256 * 1024;
/// The cost of compiling a pattern. It also limits the memory of all patterns.
const REGEX_STEPS: usize = 10_000;

pub(crate) fn compare(reader: &Graph, writer: &Graph, is_lenient: bool) -> Verdict {
    let (search, patterns) = Default::default();
    let mut comparison = Comparison { reader, writer, is_lenient, search, patterns };
    comparison.accepts(reader.root, writer.root)
}

struct Comparison<'g> {
    reader: &'g Graph,
    writer: &'g Graph,
    is_lenient: bool,
    search: Search,
    patterns: HashMap<&'g str, Option<Regex>>,
}

impl<'g> Comparison<'g> {
    fn accepts(&mut self, reader: NodeId, writer: NodeId) -> Verdict {
        // Addresses identify the nodes, because `not` swaps the graphs.
        // `begin` is false for a pair that was seen before and has not failed. A recursive schema thus counts as
        // compatible unless some other part of it is not.
        if !self.search.begin((address(&self.reader.nodes[reader]), address(&self.writer.nodes[writer])))? {
            return Ok(());
        }
        let verdict = match (self.nodes(reader, writer), &self.reader.nodes[reader]) {
            (Err(problem), Node::Opaque(read)) if problem.rule == TYPE_CHANGED && problem.field.is_empty() => {
                Err(not_compared(read.keyword))
            }
            (verdict, _) => verdict,
        };
        self.search.end(verdict)
    }

    /// Succeeds if two subschemas have the same keywords and values, apart from annotations.
    fn equals(&mut self, reader: NodeId, writer: NodeId) -> Verdict {
        let read = &self.reader.nodes[reader];
        let written = &self.writer.nodes[writer];
        // No node has an odd address, so this differs from the pairs of `accepts`.
        if !self.search.begin((address(read) + 1, address(written)))? {
            return Ok(());
        }

        let verdict = self.search.spend(structure::size(read) + structure::size(written)).and_then(|()| {
            let children = structure::children_to_compare(read, written).ok_or_else(allows_less)?;
            children.into_iter().try_for_each(|(reader, writer)| self.equals(reader, writer))
        });
        self.search.end(verdict)
    }

    fn nodes(&mut self, reader: NodeId, writer: NodeId) -> Verdict {
        match (&self.reader.nodes[reader], &self.writer.nodes[writer]) {
            (Node::AllOf(parts), _) => parts.iter().try_for_each(|part| self.accepts(*part, writer)),
            (_, Node::AllOf(parts)) if parts.len() == 1 => self.accepts(reader, parts[0]),
            (Node::Union { is_exclusive: true, .. }, Node::Union { is_exclusive: false, .. }) if writer != NOTHING => {
                fail("COMBINED_TYPE_CHANGED", "the data may match several branches of the reader's oneOf")
            }
            (_, Node::Union { branches, .. }) => branches.iter().try_for_each(|branch| self.accepts(reader, *branch)),
            (Node::Union { branches, .. }, Node::AllOf(parts)) => {
                let by_branch = branches.iter().map(|branch| (*branch, writer));
                self.any(by_branch.chain(parts.iter().map(|part| (reader, *part))))
            }
            (Node::Union { branches, .. }, _) => self.any(branches.iter().map(|branch| (*branch, writer))),
            (_, Node::AllOf(parts)) => self.any(parts.iter().map(|part| (reader, *part))),
            // The reader's `not` accepts all that the writer's does if it excludes no more, so the roles are reversed.
            (Node::Not(read), Node::Not(written)) => {
                std::mem::swap(&mut self.reader, &mut self.writer);
                let verdict = self.accepts(*written, *read);
                std::mem::swap(&mut self.reader, &mut self.writer);
                verdict.or_else(|_| fail("NOT_TYPE_EXTENDED", "the reader's \"not\" excludes more values"))
            }
            (Node::Values(read), Node::Values(written)) => {
                self.search.spend(read.len() + written.len())?;
                let Some(missing) = written.difference(read).next() else { return Ok(()) };
                fail("ENUM_ARRAY_NARROWED", format!("the reader does not allow the value {missing:.200}"))
            }
            (Node::Typed(read), Node::Typed(written)) => self.typed(read, written),
            (Node::Opaque(read), Node::Opaque(written)) if read.keyword == written.keyword => {
                self.opaque(read, written)
            }
            _ => Err(allows_less()),
        }
    }

    fn opaque(&mut self, read: &Opaque, written: &Opaque) -> Verdict {
        let is_equal = read.text == written.text
            && read.fixed.len() == written.fixed.len()
            && read.fixed.iter().zip(&written.fixed).all(|(reader, writer)| self.equals(*reader, *writer).is_ok());
        if !is_equal {
            return Err(not_compared(read.keyword));
        }
        read.widening.iter().zip(&written.widening).try_for_each(|(reader, writer)| self.accepts(*reader, *writer))
    }

    /// If no pair is compatible, reports one whose types match.
    fn any(&mut self, pairs: impl Iterator<Item = (NodeId, NodeId)>) -> Verdict {
        let mut closest = allows_less();
        for (reader, writer) in pairs {
            let Err(problem) = self.accepts(reader, writer) else { return Ok(()) };
            // Spends nothing, but fails if the limit of work is exceeded, so that no further pair is tried.
            self.search.spend(0)?;

            if problem.rule != TYPE_CHANGED || !problem.field.is_empty() {
                closest = problem;
            }
        }
        Err(closest)
    }

    fn typed(&mut self, read: &'g Typed, written: &'g Typed) -> Verdict {
        if read.name != written.name && (read.name, written.name) != ("number", "integer") {
            if read.is_connect_bytes && written.is_connect_bytes {
                return Ok(());
            }
            return fail(TYPE_CHANGED, format!("{} cannot be read as {}", written.name, read.name));
        }
        if let Some(keyword) = stricter_keyword(read, written) {
            return narrowed(keyword);
        }

        match read.name {
            "object" => self.objects(read, written),
            "array" => self.arrays(read, written),
            _ => Ok(()),
        }
    }

    fn arrays(&mut self, read: &Typed, written: &Typed) -> Verdict {
        if let Some(reader) = read.contains {
            // If more items match, there can be more than the maximum.
            let compare = if read.limits.contains_key("maxContains") { Self::equals } else { Self::accepts };
            if written.contains.is_none_or(|writer| compare(self, reader, writer).is_err()) {
                return narrowed("contains");
            }
        }

        for index in 0..read.first_items.len().max(written.first_items.len()) {
            let item = |of: &Typed| of.first_items.get(index).copied().unwrap_or(of.others);
            self.accepts(item(read), item(written)).map_err(|problem| problem.within(&format!("[{index}]")))?;
        }
        self.accepts(read.others, written.others).map_err(|problem| problem.within("[]"))
    }

    fn objects(&mut self, read: &'g Typed, written: &'g Typed) -> Verdict {
        self.search.spend(read.required.len() + read.properties.len() + written.properties.len())?;
        for (name, has_default) in &read.required {
            if !has_default && !written.required.contains_key(name) {
                let reason = "the property is required and has no default, but the data may lack it";
                return Err(Incompatibility::new("REQUIRED_ATTRIBUTE_ADDED", reason).within(name));
            }
        }

        for name in read.properties.keys().chain(written.properties.keys()).collect::<BTreeSet<_>>() {
            self.property(name, read, written).map_err(|problem| problem.within(name))?;
        }

        for (name, condition) in &read.dependencies {
            if self.accepts(*condition, written.dependencies.get(name).copied().unwrap_or(ANYTHING)).is_err() {
                let reason = "the reader demands more of objects that have the property";
                return Err(Incompatibility::new("DEPENDENCY_ADDED", reason).within(name));
            }
        }

        if self.accepts(read.property_names, written.property_names).is_err() {
            return narrowed("propertyNames");
        }

        for (pattern, reader) in &read.pattern_properties {
            let verdict = match written.pattern_properties.get(pattern) {
                Some(writer) => self.accepts(*reader, *writer),
                None => self.added_pattern(pattern, *reader, written),
            };
            verdict.map_err(|problem| problem.within(pattern))?;
        }

        // The properties of a removed pattern become additional properties.
        let may_remove = self.is_lenient && read.others == NOTHING;
        for (pattern, writer) in &written.pattern_properties {
            if !may_remove && !read.pattern_properties.contains_key(pattern) {
                let reason = "the reader lacks this pattern, and does not accept its properties as additional ones";
                let verdict =
                    self.accepts(read.others, *writer).or_else(|_| fail("PATTERN_PROPERTIES_REMOVED", reason));
                verdict.map_err(|problem| problem.within(pattern))?;
            }
        }

        match self.accepts(read.others, written.others) {
            Err(problem) if read.others != NOTHING && written.others != ANYTHING => Err(problem.within("*")),
            Err(_) if !self.is_lenient => {
                fail("ADDITIONAL_PROPERTIES_REMOVED", "the reader allows fewer additional properties")
            }
            _ => Ok(()),
        }
    }

    /// The schema of a new pattern must accept each property of the writer whose name can match it.
    fn added_pattern(&mut self, pattern: &'g str, reader: NodeId, written: &'g Typed) -> Verdict {
        for (name, writer) in &written.properties {
            if self.is_match(pattern, name)? {
                self.accepts(reader, *writer)?;
            }
        }

        for (other, writer) in &written.pattern_properties {
            self.search.spend(pattern.len() + other.len())?;
            if !are_disjoint(pattern, other) && self.accepts(reader, *writer).is_err() {
                return fail(NOT_COMPARED, format!("a name may match both this new pattern and {other:.200}"));
            }
        }

        if self.is_lenient && written.others == ANYTHING {
            return Ok(());
        }
        let reason = "the data may have additional properties that match this new pattern, but not its schema";
        self.accepts(reader, written.others).or_else(|_| fail("PATTERN_PROPERTIES_ADDED", reason))
    }

    fn property(&mut self, name: &str, read: &'g Typed, written: &'g Typed) -> Verdict {
        let reader = self.schema_of(name, read)?;
        let writer = self.schema_of(name, written)?;
        let Err(problem) = self.accepts(reader, writer) else { return Ok(()) };

        let is_added = writer == ANYTHING && !written.properties.contains_key(name);
        let is_removed = reader == NOTHING && !read.properties.contains_key(name);
        match (is_added, is_removed) {
            (false, false) => Err(problem),
            _ if self.is_lenient => Ok(()),
            (true, _) => fail(
                "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                "the data may have any value, because its schema allows additional properties; \
                 the compatibilityPolicy LENIENT accepts this",
            ),
            _ => fail("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", "the reader does not allow the property"),
        }
    }

    fn schema_of(&mut self, property: &str, object: &'g Typed) -> Result<NodeId, Incompatibility> {
        if let Some(declared) = object.properties.get(property) {
            return Ok(*declared);
        }

        for (pattern, schema) in &object.pattern_properties {
            if self.is_match(pattern, property)? {
                return Ok(*schema);
            }
        }
        Ok(object.others)
    }

    fn is_match(&mut self, pattern: &'g str, property: &str) -> Result<bool, Incompatibility> {
        let compiling = if self.patterns.contains_key(pattern) { 0 } else { REGEX_STEPS };
        self.search.spend(1 + compiling + pattern.len() + property.len())?;

        let compile =
            || RegexBuilder::new(pattern).size_limit(REGEX_BYTES_MAX).dfa_size_limit(REGEX_BYTES_MAX).build().ok();
        match self.patterns.entry(pattern).or_insert_with(compile) {
            Some(regex) => Ok(regex.is_match(property)),
            None => Err(Incompatibility::new(NOT_COMPARED, format!("the pattern {pattern:.200} is not supported"))),
        }
    }
}

/// True for patterns that demand different beginnings, such as `^int_` and `^text_`. False if that is not known.
fn are_disjoint(one: &str, other: &str) -> bool {
    beginning(one).bytes().zip(beginning(other).bytes()).any(|(one, other)| one != other)
}

/// A text with which every match of the pattern begins. It can be empty.
fn beginning(pattern: &str) -> &str {
    let rest = pattern.strip_prefix('^').filter(|rest| !rest.contains('|')).unwrap_or_default();
    let is_literal = |character: char| character.is_ascii_alphanumeric() || matches!(character, '_' | '-');
    let length = rest.len() - rest.trim_start_matches(is_literal).len();
    let is_last_optional = rest[length..].starts_with(['?', '*', '{']);
    &rest[..length.saturating_sub(usize::from(is_last_optional))]
}

fn address(node: &Node) -> usize {
    std::ptr::from_ref(node).addr()
}

fn stricter_keyword(read: &Typed, written: &Typed) -> Option<&'static str> {
    let limits = LIMITS.map(|(keyword, _, is_upper)| match (read.limits.get(keyword), written.limits.get(keyword)) {
        (Some(read), Some(written)) => (keyword, if is_upper { read < written } else { read > written }),
        (read, _) => (keyword, read.is_some()),
    });

    // Decimal fractions are not exact in binary.
    let is_whole = |ratio: f64| (ratio - ratio.round()).abs() <= ratio.abs() * 1e-12;
    let divides = |step| written.multiple_of.is_some_and(|written| written == step || is_whole(written / step));
    let others = [
        ("multipleOf", !read.multiple_of.is_none_or(divides)),
        ("pattern", read.pattern.is_some() && read.pattern != written.pattern),
        ("uniqueItems", read.has_unique_items && !written.has_unique_items),
    ];
    let formats = read.formats.iter().map(|(keyword, value)| (*keyword, written.formats.get(keyword) != Some(value)));
    limits.into_iter().chain(others).chain(formats).find_map(|(keyword, is_stricter)| is_stricter.then_some(keyword))
}

fn narrowed(keyword: &str) -> Verdict {
    fail("CONSTRAINT_NARROWED", format!("the data may violate the reader's {keyword}"))
}

fn not_compared(keyword: &str) -> Incompatibility {
    let reason = format!(
        "the reader's {keyword:?} is new, or a schema that it depends on has changed, and the registry cannot \
         determine the effect; if the data fits, register this version with the compatibility level NONE"
    );
    Incompatibility::new(NOT_COMPARED, reason)
}

fn allows_less() -> Incompatibility {
    Incompatibility::new(TYPE_CHANGED, "the data may have a type or value that the reader does not allow")
}

fn fail(rule: &'static str, reason: impl Into<String>) -> Verdict {
    Err(Incompatibility::new(rule, reason))
}
