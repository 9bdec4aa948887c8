//! Collects the values of a table's columns while an Avro or Protobuf value is decoded.
//!
//! Each column has a path, such as `$.customer.name`, and a *slot* that receives the part at this path. The decoder
//! calls the `Extractor` for each part that it meets, and parts that no column needs are skipped.
//!
//! The columns get the same values as if the value were converted to JSON and scanned. JSON is only written for an object
//! or array that a column takes as a whole.

use std::fmt::Write as _;

use daybook_types::codec::write_json_string;

use crate::error::Mismatch;
use crate::json::{self, FieldSet, Kind, Slot, WantedPaths};
use crate::typed::Typed;

/// A few bytes can expand to many items and names, so the size of a value is limited. This is the allowance per input byte.
const SIZE_PER_BYTE: usize = 256;
/// The fixed allowance per value.
const SIZE_MIN: usize = 1024 * 1024;
/// What a field or element counts in addition to its strings: the least that it needs in JSON.
const ITEM_SIZE: usize = 2;

/// What happens to one part of a value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Target<'w> {
    /// It is only validated.
    Skip,
    /// Columns need it, or something inside it. `WantedPaths` is the tree of their paths from this part on.
    Slots(&'w WantedPaths),
    /// It is appended to the text as JSON.
    Json,
}

#[derive(Debug)]
pub(crate) struct Extractor<'s> {
    /// The text that the slots refer to.
    pub text: String,
    /// Whether the value is an object. The outermost container is the last one that is closed.
    pub is_object: bool,
    slots: &'s mut [Slot],
    /// Includes the parts that are skipped.
    size: usize,
    size_max: usize,
}

/// An object or array that is being read.
pub(crate) struct Container<'w> {
    kind: Kind,
    target: Target<'w>,
    is_json: bool,
    start: usize,
    items: usize,
    /// The wanted fields that have occurred with their exact name, so that another case of it does not replace them.
    exact: FieldSet,
}

impl<'s> Extractor<'s> {
    /// Clears `slots` and starts an extraction. Its output is limited in proportion to `bytes`, the size of the encoded
    /// value.
    pub fn new(slots: &'s mut [Slot], bytes: usize) -> Self {
        slots.fill(Slot::default());
        let size_max = SIZE_MIN + bytes * SIZE_PER_BYTE;
        Self { text: String::new(), is_object: false, slots, size: 0, size_max }
    }

    pub fn is_too_large(&self) -> bool {
        self.size > self.size_max
    }

    pub fn null(&mut self, to: Target<'_>) {
        self.word(to, Kind::Null, "null");
    }

    pub fn boolean(&mut self, to: Target<'_>, value: bool) {
        if value { self.word(to, Kind::True, "true") } else { self.word(to, Kind::False, "false") }
    }

    #[inline]
    pub fn typed(&mut self, to: Target<'_>, value: Typed) {
        match to {
            Target::Skip => {}
            Target::Slots(wanted) => wanted.fill(self.slots, Slot { kind: Kind::Typed(value), start: 0, end: 0 }),
            Target::Json => {
                let quote = if value.is_number() { "" } else { "\"" };
                let _ = write!(self.text, "{quote}{value}{quote}");
            }
        }
    }

    pub fn string(&mut self, to: Target<'_>, value: &str) {
        self.size += value.len();
        match to {
            Target::Json => write_json_string(&mut self.text, value),
            _ => self.word(to, Kind::Plain, value),
        }
    }

    /// A part that is stored as JSON text.
    pub fn json(&mut self, to: Target<'_>, text: &str) -> Result<(), Mismatch> {
        const INVALID: &str = "the text is not valid JSON";
        self.size += text.len();

        let start = self.text.len();
        if !matches!(to, Target::Skip) {
            self.text.push_str(text);
        }
        match to {
            Target::Slots(wanted) => json::scan_from(&self.text, start, wanted, self.slots).map_err(|_| INVALID.into()),
            _ => json::whole(text).map(drop).ok_or_else(|| INVALID.into()),
        }
    }

    /// A string of `prefix` and hexadecimal digits.
    pub fn hexadecimal(&mut self, to: Target<'_>, prefix: &str, bytes: &[u8]) {
        if let Target::Skip = to {
            self.size += prefix.len() + 2 * bytes.len();
            return;
        }
        let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let digits = digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]));
        self.string(to, &prefix.chars().chain(digits).collect::<String>());
    }

    /// Begins an object or an array at `target`. `kind` is `Object` or `Array`.
    #[inline]
    pub fn open<'w>(&mut self, target: Target<'w>, kind: Kind) -> Container<'w> {
        let start = self.text.len();
        let is_json = matches!(target, Target::Json | Target::Slots(WantedPaths { needs_text: true, .. }));
        if is_json {
            self.text.push(if kind == Kind::Object { '{' } else { '[' });
        }
        Container { kind, target, is_json, start, items: 0, exact: FieldSet::default() }
    }

    /// Begins a field, and returns the target of its value.
    #[inline]
    pub fn field<'w>(&mut self, object: &mut Container<'w>, name: &str) -> Target<'w> {
        self.size += name.len();
        match self.item(object) {
            Target::Skip => Target::Skip,
            Target::Slots(wanted) => {
                let below = wanted.field(name.as_bytes(), &mut object.exact);
                below.inspect(|below| below.clear_below(self.slots)).map_or(Target::Skip, Target::Slots)
            }
            Target::Json => {
                write_json_string(&mut self.text, name);
                self.text.push(':');
                Target::Json
            }
        }
    }

    /// Begins an element, and returns its target.
    pub fn element<'w>(&mut self, array: &mut Container<'w>) -> Target<'w> {
        match self.item(array) {
            Target::Slots(wanted) => wanted.element(array.items - 1).map_or(Target::Skip, Target::Slots),
            other => other,
        }
    }

    pub fn close(&mut self, container: Container<'_>) -> Result<(), Mismatch> {
        let Container { kind, target, is_json, start, .. } = container;
        self.is_object = kind == Kind::Object;
        if is_json {
            self.text.push(if self.is_object { '}' } else { ']' });
        }
        match target {
            // The scan finds the paths inside the text. It also ensures that columns can read the text.
            Target::Slots(wanted) if is_json => {
                json::scan_from(&self.text, start, wanted, self.slots).map_err(|_| "the value is too deeply nested")?
            }
            Target::Slots(wanted) => wanted.fill(self.slots, Slot { kind, start, end: start }),
            Target::Skip | Target::Json => {}
        }
        Ok(())
    }

    #[inline]
    fn item<'w>(&mut self, container: &mut Container<'w>) -> Target<'w> {
        self.size += ITEM_SIZE;
        container.items += 1;
        if !container.is_json {
            return container.target;
        }
        if container.items > 1 {
            self.text.push(',');
        }
        Target::Json
    }

    fn word(&mut self, to: Target<'_>, kind: Kind, word: &str) {
        let start = self.text.len();
        match to {
            Target::Skip => return,
            Target::Slots(wanted) => wanted.fill(self.slots, Slot { kind, start, end: start + word.len() }),
            Target::Json => {}
        }
        self.text.push_str(word);
    }
}
