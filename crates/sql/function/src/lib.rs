//! PostgreSQL functions that DataFusion lacks or implements differently. The design is described in
//! `docs/design/queries.md` and `docs/design/functions.md`.
//!
//! [`register`] adds those that a query calls by name. The other exports are for the planner, which inserts calls for casts,
//! operators and comparison keys. This crate reads no syntax trees or plans. Its functions are tested through SQL, in
//! `crates/sql/query/src/tests`.
//!
//! Where to look:
//!
//! - Adding a function: one for times, JSON or strings is a row in a table of signatures, see `overloads`. Others use
//!   `builder`. `work_limit` limits the work of one call, and `large_constants` the copies of its constants.
//!   `value_sizes` measures such copies.
//! - Corrections of DataFusion's functions: `corrected` and `aggregates`.
//! - Strings: `text`, `strings`, `lengths` and `regexp`. Hashes of names: `lock_keys`.
//! - Numbers: `numeric` with `small_numerics`, `numbers`, and `checked` for overflow.
//! - Times: `time`. Time windows and joins at a time: `tumble_hop`, `calendar_periods`, `session_window` and `as_of`.
//! - Formatting: `to_char`, `to_char_number`, `to_timestamp` and their `patterns`.
//! - JSON and arrays: `json` and `expand_array`.
//! - Casts: `conversions`, `number_casts` and `input`. `fields` marks the types that Arrow lacks.
//! - The forms in which a scan can return texts, uuids and numbers: `forms`.
//! - Comparisons: `keys`, `collation`, `compared_text` and `quantified`.
//! - What enums, ranges, `hstore`, network addresses and vectors allow: `captured_types`.
//! - Full-text search and trigrams: `search`. The distances of vectors: `vectors`.
//! - Further aggregates: `ordered_sets`, and `user_aggregates` for `CREATE AGGREGATE`.
//! - Functions of `LANGUAGE javascript`: `javascript`.
//! - Information about the session: `session`.
//! - Calls that only change the name or the nullability of a value in a plan: `labeled` and `optional`.

mod aggregates;
mod as_of;
mod bounded_windows;
mod builder;
mod calendar_periods;
mod captured_types;
mod checked;
mod collation;
mod compared_text;
mod constants;
mod conversions;
mod corrected;
mod error;
mod expand_array;
mod fields;
mod forms;
mod input;
mod javascript;
mod json;
mod keys;
mod labeled;
mod large_constants;
mod lengths;
mod lock_keys;
mod number_casts;
mod numbers;
mod numeric;
mod optional;
mod ordered_sets;
mod overloads;
mod patterns;
mod quantified;
mod regexp;
mod row_counts;
mod search;
mod session;
mod session_window;
mod small_numerics;
mod strings;
mod text;
mod time;
mod to_char;
mod to_char_number;
mod to_timestamp;
mod tumble_hop;
mod user_aggregates;
mod value_sizes;
mod vectors;
mod work_limit;

use datafusion::execution::FunctionRegistry;
use datafusion::execution::session_state::SessionState;

pub use aggregates::{NUMERIC_SUM, ORDERED_AGGREGATES, accurate, spread};
pub use as_of::{ASOF_MARK, SYSTEM_TIME_MARK, latest, unless_unfit, unless_unknown};
pub use bounded_windows::{WindowResults, bounded_window};
pub use builder::Function;
pub use calendar_periods::{CalendarLength, CalendarPeriods};
pub use captured_types::{CAPTURED_INPUT, COMPARED_WITH_CONSTANTS, accepts_every_type, change_of_case, read_as};
pub use checked::checked_operator;
pub use collation::{COLLATE, COLLATION_KEY, TEXT_OF_COLLATION_KEY, collation_key, text_of_collation_key};
pub use compared_text::{ComparedText, comparison_refused};
pub use constants::{constant, evaluate};
pub use conversions::{cast_literal_arguments, converted, correct_conversion};
pub use daybook_javascript::{Output, Script, ScriptDefinition, ValueKind};
pub use error::{external, failure};
pub use expand_array::{positions, rectangular};
pub use fields::{STAND_IN, jsonb_field, uuid_field};
pub use forms::Form;
pub use input::{bytea_of_text, uuid_input};
pub use javascript::ScriptFunction;
pub use json::KeyPath;
pub use keys::{
    chosen_by_key, comparison_key, exact_key, float_of_sortable, has_key, has_sort_key, interval_of_sortable,
    representative, representative_in_set, row_hash, sort_key, sortable_float, sortable_interval, sorted_elements,
    value_of_exact_key,
};
pub use large_constants::{bound_constants, large_constant_bytes, piece_rows};
pub use lengths::PADDED_KEY;
pub use number_casts::number_cast;
pub use numbers::round_to_even;
pub use numeric::{numeric_call, numeric_operation, numeric_order, packed_numeric_call, sum_of_array};
pub use optional::{UNTYPED, optional, single_outer_row, single_row};
pub use overloads::{
    Parameter, Type, adds_time_zone, argument_types, bind, check_texts, function as overloaded, move_to_utc,
    operator_function, parameter_types, parameters,
};
pub use quantified::QUANTIFIED;
pub use row_counts::{WITH_TIES_MARK, last_row, skipped_rows};
pub use search::{SearchTest, TermKind, searched_document, use_newer_stems};
pub use session::{FunctionSettings, VERSION};
pub use session_window::{SESSION_END, SESSION_START};
pub use text::{AS_VARCHAR, texts, to_text};
pub use time::{NOW_FUNCTIONS, time_input_error};
pub use tumble_hop::{fixed_length_us, tumble_end, whole_months};
pub use user_aggregates::{FOLD_INPUT, FOLD_RESULT, Fold, FoldPlan, fold_of_window};
pub use value_sizes::{copied_bytes, repeated_bytes_max};
pub use vectors::{distance_of_points, distances, metric_of, points_of};

/// Adds the functions that a query can call by name. `state` must have DataFusion's functions, some of which are replaced.
pub fn register(state: &mut SessionState, settings: FunctionSettings<'_>) {
    let all = [
        captured_types::functions(),
        corrected::FUNCTIONS.clone(),
        as_of::functions(),
        collation::functions(),
        numeric::functions(),
        regexp::functions(),
        expand_array::functions(),
        user_aggregates::functions(),
        input::functions(),
        labeled::functions(),
        lengths::functions(),
        numbers::functions(),
        optional::functions(),
        ordered_sets::functions(),
        quantified::functions(),
        row_counts::functions(),
        session::functions(settings),
        text::functions(),
        time::functions(settings.time_zone),
        overloads::functions(settings.time_zone),
        tumble_hop::functions(),
    ];
    for function in all.into_iter().flatten() {
        state.register_udf(function).expect("a state takes every scalar function");
    }

    for function in session_window::functions() {
        state.register_udwf(function).expect("a state takes every window function");
    }
    aggregates::register(state);
}
