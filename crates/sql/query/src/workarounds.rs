//! Corrections for queries on which DataFusion fails or returns a wrong result. The planning stages call them.
//!
//! Each workaround shows such a query in an `sql` block. The last line of the block has the correct rows, or the SQLSTATE of the
//! correct error. A test runs all blocks. After an upgrade of DataFusion, disable a workaround and run the tests to see whether
//! it is still needed.

pub(crate) mod barriers;
pub(crate) mod computed_lists;
pub(crate) mod dependencies;
pub(crate) mod except_intersect;
pub(crate) mod failing_constants;
pub(crate) mod filter_constants;
pub(crate) mod function_scans;
pub(crate) mod guarded_calls;
pub(crate) mod in_subqueries;
pub(crate) mod late_projections;
pub(crate) mod nested_keys;
pub(crate) mod range_frames;
pub(crate) mod recursive_annotations;
pub(crate) mod removed_rules;
pub(crate) mod repeated_sort_keys;
pub(crate) mod restricted_rules;
pub(crate) mod sorted_limits;
pub(crate) mod subqueries_in_values;
pub(crate) mod union_names;
pub(crate) mod with_queries;
