//! Keeps the engines that are not in use, because starting one takes milliseconds.
//!
//! All threads share them. A function therefore has one engine, unless several threads have called it at the same time.

use std::collections::{BTreeMap, HashMap};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use crate::Script;
use crate::engine::Engine;

static IDLE: LazyLock<Mutex<IdleEngines>> = LazyLock::new(Mutex::default);

#[derive(Default)]
pub(crate) struct IdleEngines {
    /// By a number that increases with each engine that is put here.
    engines: BTreeMap<u64, (Script, Engine)>,
    /// Ascending.
    numbers: HashMap<Script, Vec<u64>>,
    next_number: u64,
    bytes: usize,
}

impl IdleEngines {
    pub fn of_process() -> MutexGuard<'static, Self> {
        IDLE.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The engine of `script` that was used last.
    pub fn take(&mut self, script: &Script) -> Option<Engine> {
        let number = *self.numbers.get(script)?.last()?;
        Some(self.remove(number))
    }

    /// Returns the engines that have been idle longest, as far as all together exceed `bytes_max`.
    pub fn put(&mut self, script: &Script, engine: Engine, bytes_max: usize) -> Vec<Engine> {
        self.bytes += engine.heap_bytes();
        self.numbers.entry(script.clone()).or_default().push(self.next_number);
        self.engines.insert(self.next_number, (script.clone(), engine));
        self.next_number += 1;

        let mut evicted = Vec::new();
        while self.bytes > bytes_max
            && let Some((oldest, _)) = self.engines.first_key_value()
        {
            evicted.push(self.remove(*oldest));
        }
        evicted
    }

    fn remove(&mut self, number: u64) -> Engine {
        let (script, engine) = self.engines.remove(&number).expect("each listed engine is idle");
        let numbers = self.numbers.get_mut(&script).expect("each idle engine is listed");
        numbers.retain(|other| *other != number);
        if numbers.is_empty() {
            self.numbers.remove(&script);
        }
        self.bytes -= engine.heap_bytes();
        engine
    }
}
