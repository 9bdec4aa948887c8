//! PostgreSQL functions that DataFusion lacks or implements differently.

mod checked;
mod conversions;
mod corrected;
mod expand_array;
mod input;
mod json;
mod keys;
mod labeled;
mod lengths;
mod number_casts;
mod numbers;
mod numeric;
mod optional;
mod ordered_sets;
mod overloads;
mod patterns;
mod quantified;
mod regexp;
mod session;
mod session_window;
mod strings;
mod text;
mod time;
mod to_char;
mod to_char_number;
mod to_timestamp;
mod tumble_hop;

use std::borrow::Cow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::FunctionRegistry;
use datafusion::execution::session_state::SessionState;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};

use crate::{QuerySettings, SqlError};

pub(crate) use checked::checked_operator;
pub(crate) use conversions::{PostgresConversions, converted};
pub(crate) use expand_array::{positions, rectangular};
pub use input::bytea_of_text;
pub(crate) use input::uuid_input;
pub(crate) use keys::{
    chosen_by_key, comparison_key, exact_key, float_of_sortable, has_key, has_sort_key, interval_of_sortable,
    representative, representative_in_set, row_hash, sort_key, sortable_float, sortable_interval, sorted_elements,
    value_of_exact_key,
};
pub(crate) use lengths::PADDED_KEY;
pub(crate) use number_casts::{number_cast, numeric_failure, numerics_of};
pub(crate) use numbers::round_to_even;
pub(crate) use numeric::{numeric_call, sum_of_array};
pub(crate) use optional::{optional, single_outer_row, single_row};
pub(crate) use overloads::{Type, bind, check_texts, function as overloaded, parameters};
pub(crate) use quantified::QUANTIFIED;
pub use session::VERSION;
#[cfg(test)]
pub(crate) use text::texts;
pub(crate) use time::time_input_error;

pub(crate) fn register(state: &mut SessionState, settings: &QuerySettings) {
    let all = [
        corrected::FUNCTIONS.clone(),
        numeric::functions(),
        regexp::functions(),
        expand_array::functions(),
        input::functions(),
        labeled::functions(),
        lengths::functions(),
        numbers::functions(),
        optional::functions(),
        ordered_sets::functions(),
        quantified::functions(),
        session::functions(settings),
        text::functions(),
        time::functions(&settings.time_zone),
        overloads::functions(&settings.time_zone),
        tumble_hop::functions(),
    ];
    for function in all.into_iter().flatten() {
        state.register_udf(function).expect("a state takes every scalar function");
    }
    state.register_udwf(session_window::session_start()).expect("a state takes every window function");
}

pub(crate) fn failure(sqlstate: &'static str, message: impl Into<String>) -> DataFusionError {
    crate::provider::external(SqlError::new(sqlstate, message))
}

type Returns = fn(&ReturnFieldArgs<'_>, &str) -> Result<FieldRef>;
type Call = fn(ScalarFunctionArgs, &str) -> Result<ColumnarValue>;
type Simplify = fn(Vec<Expr>, &SimplifyContext) -> Result<ExprSimplifyResult>;

/// A builder for scalar functions.
#[derive(Clone)]
pub(crate) struct Function {
    name: Cow<'static, str>,
    aliases: Vec<String>,
    signature: Signature,
    /// The session setting that the function depends on, passed to `returns` and `call`.
    setting: String,
    returns: Returns,
    call: Call,
    simplify: Simplify,
}

impl Function {
    pub(crate) fn new(name: &'static str, signature: Signature, returns: Returns, call: Call) -> Self {
        let simplify: Simplify = |arguments, _| Ok(ExprSimplifyResult::Original(arguments));
        Self { name: name.into(), aliases: vec![], signature, setting: String::new(), returns, call, simplify }
    }

    pub(crate) fn aliased(mut self, names: &[&str]) -> Self {
        self.aliases = names.iter().map(|name| (*name).to_owned()).collect();
        self
    }

    pub(crate) fn with_setting(mut self, setting: &str) -> Self {
        setting.clone_into(&mut self.setting);
        self
    }

    pub(crate) fn simplified(mut self, simplify: Simplify) -> Self {
        self.simplify = simplify;
        self
    }

    pub(crate) fn build(self) -> Arc<ScalarUDF> {
        Arc::new(ScalarUDF::new_from_impl(self))
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Function").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.setting) == (&other.name, &other.setting)
    }
}

impl Eq for Function {}

impl Hash for Function {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.name, &self.setting).hash(state);
    }
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &str {
        &self.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        datafusion::common::internal_err!("the return type of {} must be derived from its field", self.name)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        (self.returns)(&args, &self.setting)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        (self.call)(args, &self.setting)
    }

    fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        (self.simplify)(args, info)
    }
}
