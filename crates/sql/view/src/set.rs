//! All relations of a member: which ones run, and how they follow changed definitions. It begins at `views.rs`.

pub(crate) mod check;
pub(crate) mod cycles;
pub(crate) mod draft;
pub mod erasure;
pub(crate) mod input_retention;
pub(crate) mod offline;
pub(crate) mod placement;
pub(crate) mod replay_table;
pub(crate) mod scrub;
pub(crate) mod sink_input;
pub(crate) mod view_states;
pub(crate) mod views;
pub(crate) mod watermarks;
