//! Tests of individual rules, encoding round trips, and invariants under random histories.

mod random;
mod rules;
mod stored;
