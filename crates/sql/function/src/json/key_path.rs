//! A chain of constant keys in a `jsonb` column, such as `props -> 'utm' ->> 'source'`.
//!
//! Such a value is often a column in all but name. Computing it cannot fail, so a scan may do that for all its rows, and
//! keep the result.

use std::fmt;

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::common::{Column, Result, ScalarValue, internal_datafusion_err};
use datafusion::logical_expr::Expr;
use daybook_value::{JsonKey, JsonText};

use super::{KERNEL_STEPS_MAX, Output, collect_parts};
use crate::{Type, argument_types};

/// A path is kept in memory for each chunk that has been asked for it.
const KEY_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyPath {
    keys: Vec<String>,
    /// Whether the last operator is `->>`.
    pub is_text: bool,
}

impl KeyPath {
    /// The column and the path, if `value` is such a chain.
    pub fn of(mut value: &Expr) -> Option<(&Column, Self)> {
        let is_text = matches!(value, Expr::ScalarFunction(call) if call.name() == "jsonb_get_text");
        let mut keys = Vec::new();
        while let Expr::ScalarFunction(call) = value {
            let name = if is_text && keys.is_empty() { "jsonb_get_text" } else { "jsonb_get" };
            let [document, Expr::Literal(ScalarValue::Utf8(Some(key)), _)] = &call.args[..] else { return None };
            let is_step = call.name() == name && argument_types(call)? == [Type::Jsonb, Type::Text];
            if !is_step || key.len() > KEY_BYTES_MAX || keys.len() == KERNEL_STEPS_MAX {
                return None;
            }
            keys.insert(0, key.clone());
            value = document;
        }
        value.try_as_col().filter(|_| !keys.is_empty()).map(|column| (column, Self { keys, is_text }))
    }

    /// The value in each of the `documents`.
    pub fn values(&self, documents: &ArrayRef) -> Result<ArrayRef> {
        let keys = Vec::from_iter(self.keys.iter().map(|key| JsonKey::new(key)));
        let find = |document| keys.iter().try_fold(JsonText::of_jsonb(document?), JsonText::field);
        let parts = documents.as_string::<i32>().iter().map(find);
        collect_parts(parts, Output { is_jsonb: true, is_text: self.is_text })
            .ok_or_else(|| internal_datafusion_err!("the parts of documents are larger than a batch"))
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, key) in self.keys.iter().enumerate() {
            let operator = if self.is_text && at + 1 == self.keys.len() { "->>" } else { "->" };
            write!(f, "{operator}{key:?}")?;
        }
        Ok(())
    }
}
