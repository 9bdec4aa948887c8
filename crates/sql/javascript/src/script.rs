//! The definition of a SQL function of `LANGUAGE javascript`, and its calls. Arguments and results are passed as texts.
//!
//! An *engine* is an instance of QuickJS with one compiled function. A [`Caller`] has one for a series of calls.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use thiserror::Error;

use crate::Limit;
use crate::engine::Engine;
use crate::idle_engines::IdleEngines;

/// A function that can be called from any thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// The code can be long, so it is hashed only once.
    hash: u64,
    definition: Arc<ScriptDefinition>,
}

/// Calls one function. When it is dropped, it leaves its engine to later callers.
pub struct Caller<'s> {
    script: &'s Script,
    engine: Option<Engine>,
    idle_bytes_max: usize,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct ScriptDefinition {
    /// The code can also refer to them as `$1`, `$2` and so on.
    pub parameters: Vec<(Option<String>, ValueKind)>,
    pub output: Output,
    /// The statements of the function.
    pub body: String,
    /// Whether `localeCompare` and the methods `toLocale…` ignore their locale, as they did in release 0.3.
    pub ignores_locales: bool,
}

/// What a function returns, and the text that represents it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// The text of the value.
    Value(ValueKind),
    /// A JSON array with the text of each value.
    Set(ValueKind),
    /// A JSON array of rows. Each is an array with the texts of these columns.
    Table(Vec<(String, ValueKind)>),
}

/// How the values of a SQL type appear in JavaScript.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ValueKind {
    Boolean,
    /// `smallint` and `integer`, as a number.
    Integer,
    BigInt,
    Float,
    /// A string, because a number would lose digits.
    Numeric,
    /// A string such as `2027-01-04`.
    Date,
    /// A string such as `2027-01-04T10:00:00.123456`, because a `Date` has only milliseconds.
    Timestamp,
    /// The same in UTC, with a `Z` at its end.
    TimestampTz,
    Json,
    /// A `Uint8Array`.
    Bytes,
    /// A string. Also for all other types.
    Text,
    Array(Box<ValueKind>),
}

/// Why a call has no result.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum CallError {
    /// The code is invalid or has thrown an exception. The same arguments always cause this error.
    #[error("{0}")]
    Exception(String),
    /// Another attempt or another server of the cluster could get further, so this must not be stored as the outcome of
    /// the call.
    #[error("{0}")]
    Limit(Limit),
}

impl Script {
    pub fn new(definition: ScriptDefinition) -> Self {
        let mut hasher = DefaultHasher::new();
        definition.hash(&mut hasher);
        Self { hash: hasher.finish(), definition: Arc::new(definition) }
    }

    pub fn definition(&self) -> &ScriptDefinition {
        &self.definition
    }

    /// Compiles the code without calling it.
    pub fn check(&self) -> Result<(), CallError> {
        Engine::start(&self.definition).map(drop)
    }

    /// `idle_bytes_max` limits the memory of all engines of the process that are not in use.
    pub fn caller(&self, idle_bytes_max: usize) -> Caller<'_> {
        Caller { script: self, engine: IdleEngines::of_process().take(self), idle_bytes_max }
    }
}

impl Hash for Script {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.hash.hash(state);
    }
}

impl Caller<'_> {
    /// Calls the function with one text for each parameter. `None` is NULL. A long call asks `is_canceled` repeatedly, and
    /// ends with [`Limit::Canceled`] if that returns true. The thread needs more than 1 MiB of free stack.
    pub fn call(&mut self, arguments: &[Option<&str>], is_canceled: fn() -> bool) -> Result<Option<String>, CallError> {
        let engine = self.engine.take().map_or_else(|| Engine::start(&self.script.definition), Ok)?;
        let result = engine.call(arguments, is_canceled);
        self.engine = engine.is_reusable().then_some(engine);
        result
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        let Some(engine) = self.engine.take() else { return };
        let evicted = IdleEngines::of_process().put(self.script, engine, self.idle_bytes_max);
        // They are freed after the lock is released.
        drop(evicted);
    }
}

impl std::fmt::Debug for Caller<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caller").field("script", self.script).finish_non_exhaustive()
    }
}
