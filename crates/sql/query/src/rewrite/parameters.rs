//! Parameter types declared by casts.

use std::collections::BTreeMap;

use datafusion::sql::sqlparser::ast::{DataType, ExactNumberInfo, Expr, Query, Value};

use crate::visit_expressions;

/// The types to which parameters are cast, by their numbers: `$1::uuid` says that the first is a uuid.
pub fn cast_parameters(query: &Query) -> BTreeMap<usize, DataType> {
    let mut casts = BTreeMap::new();
    visit_expressions(&mut query.clone(), &mut |expr| {
        if let Expr::Cast { expr, data_type, .. } = expr
            && let Expr::Value(value) = &**expr
            && let Value::Placeholder(name) = &value.value
            && let Some(number) = name.strip_prefix('$').and_then(|number| number.parse().ok())
            && let Some(data_type) = unbounded(data_type)
        {
            casts.entry(number).or_insert(data_type);
        }
    });
    casts
}

/// Removes length and precision, which parameter types do not have. Catalog name types become text.
fn unbounded(data_type: &DataType) -> Option<DataType> {
    match data_type {
        DataType::Numeric(_) | DataType::Decimal(_) | DataType::Dec(_) => {
            Some(DataType::Numeric(ExactNumberInfo::None))
        }
        DataType::Varchar(_) | DataType::CharacterVarying(_) | DataType::Char(_) | DataType::Character(_) => {
            Some(DataType::Text)
        }
        DataType::Regclass => None,
        DataType::Custom(name, _) if name.to_string().to_lowercase().contains("reg") => None,
        other => Some(other.clone()),
    }
}
