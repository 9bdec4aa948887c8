//! [`Function`] builds a scalar function for DataFusion from a name, a signature and two closures: one returns the
//! field of the result, and one computes a batch. That saves a struct and a trait implementation for each of our many
//! small functions.
//!
//! The closures cannot capture anything. Instead, both receive the *setting* of the function, a text that is fixed when
//! it is built, such as the time zone of the session or the name of an operator. Two functions are equal if their names
//! and settings are. Each call first checks whether its statement was cancelled.

use std::borrow::Cow;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::Result;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
};

use crate::external;
use crate::work_limit::check_interruption;

pub(crate) type Returns = fn(&ReturnFieldArgs<'_>, &str) -> Result<FieldRef>;
pub(crate) type Call = fn(ScalarFunctionArgs, &str) -> Result<ColumnarValue>;
type Simplify = fn(Vec<Expr>, &SimplifyContext) -> Result<ExprSimplifyResult>;

/// A builder for scalar functions.
#[derive(Clone)]
pub struct Function {
    pub(crate) name: Cow<'static, str>,
    aliases: Vec<String>,
    signature: Signature,
    /// The second argument of `returns` and `call`.
    pub(crate) setting: String,
    returns: Returns,
    call: Call,
    simplify: Simplify,
}

impl Function {
    pub fn new(name: &'static str, signature: Signature, returns: Returns, call: Call) -> Self {
        let simplify: Simplify = |arguments, _| Ok(ExprSimplifyResult::Original(arguments));
        Self { name: name.into(), aliases: vec![], signature, setting: String::new(), returns, call, simplify }
    }

    pub fn aliased(mut self, names: &[&str]) -> Self {
        self.aliases = names.iter().map(|name| (*name).to_owned()).collect();
        self
    }

    pub fn with_setting(mut self, setting: &str) -> Self {
        setting.clone_into(&mut self.setting);
        self
    }

    pub fn simplified(mut self, simplify: Simplify) -> Self {
        self.simplify = simplify;
        self
    }

    pub fn build(self) -> Arc<ScalarUDF> {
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
        check_interruption().map_err(external)?;
        (self.call)(args, &self.setting)
    }

    fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> Result<ExprSimplifyResult> {
        (self.simplify)(args, info)
    }
}
