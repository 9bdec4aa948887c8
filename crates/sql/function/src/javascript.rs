//! A function of `LANGUAGE javascript` as a scalar function from texts to a text. The planner adds the casts.
//!
//! An exception is an error of its row, which a materialized view stores while it continues with the other rows. A call
//! that exceeds a limit, such as that on time or memory, gets a SQLSTATE of the class 53 (insufficient resources). A
//! view stops on such an error, because another run could succeed.

use std::sync::Arc;

use datafusion::arrow::array::StringBuilder;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility};
use daybook_javascript::{CallError, Caller, Limit, Script};
use daybook_text::{SqlError, sqlstate};
use xxhash_rust::xxh3::xxh3_128;

use crate::external;
use crate::work_limit::{Argument, check_growth, check_interruption};

/// The results of a batch are compared with the available memory each time they have grown by this much.
const UNCHECKED_BYTES_MAX: usize = 1 << 20;
/// The engines that are not in use may have the memory of the process divided by this.
const IDLE_ENGINES_SHARE: usize = 16;
/// How much of an argument an error shows.
const SHOWN_BYTES_MAX: usize = 100;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ScriptFunction {
    /// The name in SQL, for errors.
    sql_name: String,
    call_name: String,
    signature: Signature,
    script: Script,
    is_strict: bool,
}

impl ScriptFunction {
    /// `definition` has everything on which a result depends. The name in plans is its digest, so that a view does not
    /// continue with state that other code has computed.
    pub fn new(name: &str, definition: &str, script: Script, is_strict: bool) -> Self {
        let signature = match script.definition().parameters.len() {
            0 => Signature::nullary(Volatility::Immutable),
            count => Signature::exact(vec![DataType::Utf8; count], Volatility::Immutable),
        };
        let call_name = format!("javascript_{:032x}", xxh3_128(definition.as_bytes()));
        Self { sql_name: name.to_owned(), call_name, signature, script, is_strict }
    }

    /// The name in plans.
    pub fn call_name(&self) -> &str {
        &self.call_name
    }

    /// Fails with SQLSTATE 42P13 if the code does not compile.
    pub fn check(&self) -> Result<(), SqlError> {
        self.script.check().map_err(|error| {
            let message = format!("cannot compile function \"{}\": {error}", self.sql_name);
            SqlError::new(sqlstate::INVALID_FUNCTION_DEFINITION, message)
        })
    }

    fn call(&self, caller: &mut Caller<'_>, arguments: &[Option<&str>]) -> Result<Option<String>, SqlError> {
        if self.is_strict && arguments.contains(&None) {
            return Ok(None);
        }

        // The engine looks for an interruption only in a call with many steps.
        check_interruption()?;

        // The JavaScript engine is kept after the statement has ended, so its memory must not count for the user who
        // happens to make this call.
        let result = daybook_account::for_all_users(|| caller.call(arguments, || check_interruption().is_err()));
        result.map_err(|error| match error {
            CallError::Exception(message) => {
                let message = format!("function \"{}\" failed: {message}", self.sql_name);
                SqlError::new(sqlstate::EXTERNAL_ROUTINE_EXCEPTION, message)
            }
            CallError::Limit(Limit::Canceled) => {
                SqlError::new(sqlstate::QUERY_CANCELED, "the computation was canceled")
            }
            CallError::Limit(limit) => {
                let message = format!("the call {}({}) has reached {limit}", self.sql_name, shown(arguments));
                SqlError::new(sqlstate::CONFIGURATION_LIMIT_EXCEEDED, message)
                    .with_hint("correct the code with CREATE OR REPLACE FUNCTION")
            }
        })
    }
}

impl ScalarUDFImpl for ScriptFunction {
    fn name(&self) -> &str {
        &self.call_name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _arguments: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = (0..args.args.len()).map(|at| Argument::texts(&args, at)).collect::<Result<Vec<_>>>()?;

        let mut caller = self.script.caller(daybook_account::process_bytes_max() / IDLE_ENGINES_SHARE);
        let mut results = StringBuilder::new();
        let mut arguments = Vec::with_capacity(columns.len());
        let mut checked_bytes = 0;
        for row in 0..args.number_rows {
            arguments.clear();
            arguments.extend(columns.iter().map(|column| column.text(row)));
            results.append_option(self.call(&mut caller, &arguments).map_err(external)?);

            let bytes = results.values_slice().len();
            if bytes > checked_bytes + UNCHECKED_BYTES_MAX {
                check_growth(&self.sql_name, [bytes]).map_err(external)?;
                checked_bytes = bytes;
            }
        }
        Ok(ColumnarValue::Array(Arc::new(results.finish())))
    }
}

fn shown(arguments: &[Option<&str>]) -> String {
    let texts = arguments.iter().map(|argument| match argument {
        Some(text) if text.len() > SHOWN_BYTES_MAX => {
            format!("'{}…'", &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)])
        }
        Some(text) => format!("'{text}'"),
        None => "NULL".to_owned(),
    });
    Vec::from_iter(texts).join(", ")
}
