//! The state of the schema registry: schemas by id, and subjects with their versions and settings.
//!
//! Schemas are opaque text here. An id keeps its schema permanently, and references are bound to ids when a schema is first
//! stored. So a record decodes in the same way on every member and at every later time.
//!
//! Files:
//! - `subjects.rs`: the state and its reads.
//! - `change.rs`: deciding a change.
//! - `stored.rs`: the encoding in checkpoints.

mod change;
mod stored;
mod subjects;

pub use change::{SCHEMA_BYTES_MAX, check_name};
pub use subjects::{StoredSchema, SubjectState, SubjectVersion, Subjects, WHOLE_REGISTRY};

#[cfg(test)]
mod tests;
