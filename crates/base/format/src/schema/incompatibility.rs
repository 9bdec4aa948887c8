//! What the compatibility checks of Avro, JSON Schema and Protobuf share.
//!
//! `Incompatibility` is their answer to a client whose new schema is refused: the rule, the field and the reason.
//! `Search` tracks which pairs of types were already compared. Types can contain themselves, and clients choose the
//! schemas, so it ends cycles and limits the depth and the work.

use std::collections::HashSet;
use std::fmt;

const STEPS_MAX: usize = 2_000_000;
/// References make a schema much deeper than its text.
const DEPTH_MAX: usize = 2_000;
/// 32 KiB for each level. Only the used part takes memory.
const STACK_BYTES: usize = 64 * 1024 * 1024;
const PATH_BYTES_MAX: usize = 1024;

/// One reason why a reader's schema cannot read data that was written with a writer's schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The name of the rule, such as `TYPE_MISMATCH`.
    pub rule: &'static str,
    /// Field names, separated by dots. Empty for the whole value.
    pub field: String,
    pub reason: String,
}

pub(crate) type Verdict = Result<(), Incompatibility>;

impl Incompatibility {
    pub(crate) fn new(rule: &'static str, reason: impl Into<String>) -> Self {
        Self { rule, field: String::new(), reason: reason.into() }
    }

    pub(crate) fn within(mut self, field: &str) -> Self {
        if self.field.len() < PATH_BYTES_MAX {
            let dot = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
            self.field = format!("{field:.200}{dot}{}", self.field);
        }
        self
    }
}

impl fmt::Display for Incompatibility {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.field.is_empty() {
            write!(f, "at '{}', ", self.field)?;
        }
        write!(f, "{} ({})", self.reason, self.rule)
    }
}

/// The pairs of types that a comparison has visited. A pair is assumed to be compatible while it is being compared. If
/// it is not, all that was concluded meanwhile is forgotten.
#[derive(Default)]
pub(crate) struct Search {
    compatible: HashSet<Pair>,
    /// `compatible` in the order of insertion.
    trail: Vec<Pair>,
    /// For each open comparison, the length of `trail` before it.
    open: Vec<usize>,
    steps: usize,
}

type Pair = (usize, usize);

impl Search {
    /// Whether the pair must be compared. If so, call [`Self::end`] afterwards.
    pub fn begin(&mut self, pair: Pair) -> Result<bool, Incompatibility> {
        self.spend(if self.open.len() < DEPTH_MAX { 1 } else { STEPS_MAX })?;

        let is_new = self.compatible.insert(pair);
        if is_new {
            self.open.push(self.trail.len());
            self.trail.push(pair);
        }
        Ok(is_new)
    }

    pub fn end(&mut self, verdict: Verdict) -> Verdict {
        if let (Some(start), Err(_)) = (self.open.pop(), &verdict) {
            for pair in self.trail.drain(start..) {
                self.compatible.remove(&pair);
            }
        }
        self.spend(0).and(verdict)
    }

    pub fn spend(&mut self, steps: usize) -> Verdict {
        self.steps = self.steps.saturating_add(steps);
        if self.steps <= STEPS_MAX {
            return Ok(());
        }
        Err(Incompatibility::new("TOO_COMPLEX", "the schemas are too complex to compare"))
    }
}

pub(crate) fn on_large_stack(compare: impl FnOnce() -> Verdict + Send) -> Verdict {
    let builder = std::thread::Builder::new().name("compare-schemas".to_owned()).stack_size(STACK_BYTES);
    let found = std::thread::scope(|scope| builder.spawn_scoped(scope, compare).ok()?.join().ok());
    found.unwrap_or_else(|| Err(Incompatibility::new("NOT_COMPARED", "the comparison could not run")))
}
