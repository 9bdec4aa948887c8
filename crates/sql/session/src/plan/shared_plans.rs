//! The cache of the plans that all sessions of a node share. Each session has another one for the plans that only it can run.
//!
//! Its key is the *shape* of a query, which is its text without the constants, so `… WHERE id = 7` and `… WHERE id = 8`
//! find the same entry. An entry can have several plans, for example for users with different row policies. The cache
//! has a fixed size, and a plan is valid only for the definitions with which it was made.
//!
//! Making a shared plan costs more than running the query, so a shape gets one only when it occurs for the second time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use daybook_statement::Shape;
use hashbrown::{HashMap, HashSet};
use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::xxh3_64;

use super::shared_plan::{PlanRequest, SharedPlan};

const PLANS_MAX: usize = 1024;
const SEEN_SHAPES_MAX: usize = 16 * 1024;
/// One shape needs several plans for different policies, settings, or constants that remain in the plan. If such a constant
/// has many values, making a plan for each of them would only cost time.
const PLANS_PER_SHAPE_MAX: usize = 32;

#[derive(Debug)]
pub(crate) struct SharedPlans {
    plans_max: usize,
    /// The hashes of the shapes that have had no plan.
    seen: Mutex<HashSet<u64>>,
    shapes: RwLock<HashMap<String, PlansOfShape>>,
    made: AtomicU64,
    runs: AtomicU64,
}

#[derive(Debug, Default)]
struct PlansOfShape {
    plans: Vec<Arc<SharedPlan>>,
    /// The value of `runs` when it was last used.
    used: AtomicU64,
}

/// The work of the shared plans of an engine since it has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedPlanCounts {
    /// The plans that were made for the cache.
    pub made: u64,
    /// The queries that such a plan has answered.
    pub runs: u64,
}

pub(crate) enum Found {
    Plan(Arc<SharedPlan>),
    Missing,
    /// The plan is missing, and the shape may not get another one.
    NoRoom,
}

impl Default for SharedPlans {
    fn default() -> Self {
        Self::new(PLANS_MAX)
    }
}

impl SharedPlans {
    pub fn new(plans_max: usize) -> Self {
        let count = AtomicU64::default;
        Self { plans_max, seen: Mutex::default(), shapes: RwLock::default(), made: count(), runs: count() }
    }

    /// Notes that a query of this shape could have used a plan. Returns whether that has happened before.
    pub fn is_repeated(&self, shape: &Shape) -> bool {
        let mut seen = self.seen.lock();
        if seen.len() >= SEEN_SHAPES_MAX {
            seen.clear();
        }
        !seen.insert(xxh3_64(shape.key.as_bytes()))
    }

    /// Whether a text of this shape was parsed as a query.
    pub fn knows(&self, shape: &Shape) -> bool {
        self.shapes.read().contains_key(&shape.key)
    }

    pub fn find(&self, request: PlanRequest<'_>) -> Found {
        let shapes = self.shapes.read();
        let Some(known) = shapes.get(&request.shape.key) else { return Found::Missing };
        known.used.store(self.runs.load(Ordering::Relaxed), Ordering::Relaxed);

        match known.plans.iter().find(|plan| plan.serves(request)) {
            Some(plan) => Found::Plan(Arc::clone(plan)),
            None if known.plans.iter().filter(|plan| plan.is_current(request)).count() < PLANS_PER_SHAPE_MAX => {
                Found::Missing
            }
            None => Found::NoRoom,
        }
    }

    /// Adds the `plan` for `request`, and removes those of other definitions.
    pub fn add(&self, request: PlanRequest<'_>, plan: &Arc<SharedPlan>) {
        self.made.fetch_add(1, Ordering::Relaxed);
        let mut shapes = self.shapes.write();
        shapes.retain(|_, known| {
            known.plans.retain(|plan| plan.is_current(request));
            !known.plans.is_empty()
        });

        if shapes.values().map(|known| known.plans.len()).sum::<usize>() >= self.plans_max {
            let oldest = shapes.iter().min_by_key(|(_, known)| known.used.load(Ordering::Relaxed));
            if let Some(key) = oldest.map(|(key, _)| key.clone()) {
                shapes.remove(&key);
            }
        }

        let known = shapes.entry(request.shape.key.clone()).or_default();
        *known.used.get_mut() = self.runs.load(Ordering::Relaxed);
        // Another session can have added it meanwhile.
        if known.plans.len() < PLANS_PER_SHAPE_MAX && !known.plans.iter().any(|plan| plan.serves(request)) {
            known.plans.push(Arc::clone(plan));
        }
    }

    pub fn count_run(&self) {
        self.runs.fetch_add(1, Ordering::Relaxed);
    }

    pub fn counts(&self) -> SharedPlanCounts {
        SharedPlanCounts { made: self.made.load(Ordering::Relaxed), runs: self.runs.load(Ordering::Relaxed) }
    }
}
