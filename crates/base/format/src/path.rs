//! Parses and prints paths such as `$.customer.addresses[0]."zip code"`.
//!
//! A path says where in a record's value a column is, or which field an erasure removes. It is a list of field names
//! and array indexes, without wildcards. The same paths apply to Avro and Protobuf values.

use std::fmt;

/// A location in a JSON value. The empty path is the value itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct JsonPath {
    pub steps: Vec<PathStep>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum PathStep {
    Field(String),
    Element(usize),
}

impl JsonPath {
    /// The path to a field of the value itself.
    pub fn field(name: &str) -> Self {
        Self { steps: vec![PathStep::Field(name.to_owned())] }
    }

    /// The same path within a field of that name.
    pub fn below(&self, name: &str) -> Self {
        let mut steps = vec![PathStep::Field(name.to_owned())];
        steps.extend(self.steps.iter().cloned());
        Self { steps }
    }

    /// The path of only the first step, if there are more.
    pub fn first_of_several(&self) -> Option<Self> {
        (self.steps.len() > 1).then(|| Self { steps: self.steps[..1].to_vec() })
    }

    /// Reads `$`, then any of `.name`, `."any name"`, `['any name']` and `[0]`. The error says what is wrong.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut rest = text.strip_prefix('$').ok_or_else(|| format!("the path {text:?} does not begin with $"))?;
        let mut steps = Vec::new();
        while !rest.is_empty() {
            let (step, after) = step(rest).ok_or_else(|| format!("the path {text:?} is invalid at {rest:?}"))?;
            steps.push(step);
            rest = after;
        }
        Ok(Self { steps })
    }
}

fn step(rest: &str) -> Option<(PathStep, &str)> {
    if let Some(rest) = rest.strip_prefix('[') {
        if rest.starts_with(['\'', '"']) {
            let (name, rest) = quoted(rest)?;
            return Some((PathStep::Field(name), rest.strip_prefix(']')?));
        }
        let (index, rest) = rest.split_once(']')?;
        return Some((PathStep::Element(index.trim().parse().ok()?), rest));
    }
    let rest = rest.strip_prefix('.')?;
    if rest.starts_with('"') {
        let (name, rest) = quoted(rest)?;
        return Some((PathStep::Field(name), rest));
    }
    let end = rest.find(['.', '[']).unwrap_or(rest.len());
    let (name, rest) = rest.split_at(end);
    (!name.is_empty()).then(|| (PathStep::Field(name.to_owned()), rest))
}

/// A quoted name, in which a backslash escapes the next character.
fn quoted(rest: &str) -> Option<(String, &str)> {
    let mut characters = rest.char_indices();
    let (_, quote) = characters.next()?;
    let mut name = String::new();
    while let Some((at, character)) = characters.next() {
        match character {
            '\\' => name.push(characters.next()?.1),
            character if character == quote => return Some((name, &rest[at + character.len_utf8()..])),
            character => name.push(character),
        }
    }
    None
}

impl fmt::Display for JsonPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("$")?;
        for step in &self.steps {
            match step {
                PathStep::Element(index) => write!(f, "[{index}]")?,
                PathStep::Field(name) if name.contains(['.', '[', '"', '\\']) || name.is_empty() => {
                    write!(f, ".\"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""))?;
                }
                PathStep::Field(name) => write!(f, ".{name}")?,
            }
        }
        Ok(())
    }
}
