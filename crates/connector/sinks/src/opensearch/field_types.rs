//! Checks that the existing fields of an OpenSearch index can hold the values of a sink's columns.
//!
//! OpenSearch cannot change the type of a field, but a migration or a replaced view can change the type of a column. The
//! server then often accepts the new values without an error. It truncates 1.5 for a field of integers, rounds a double
//! for a `float`, and compares numbers as strings in a `text`. The stored document is correct, but searches miss it. So
//! the sink refuses such an index before it writes.
//!
//! A user can also define the fields. Types that the sink never creates, such as `geo_point` or `scaled_float`, are that
//! user's choice, and are accepted. So is `keyword`, which holds any single value unchanged.
//!
//! The *shape* of a JSON column is what its query shows about its values, such as the keys of an object and their types.

use arrow::datatypes::Field;
use daybook_connector_api::sink::{TargetError, TargetSpec};
use daybook_value::{JsonShape, is_vector, type_of_field};
use serde_json::Value;

use super::nested_fields;

/// The values of a column, or of a part of a JSON column. Every field can also hold an array of its values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Values {
    Booleans,
    /// Integers of up to 32 bits, which a double holds exactly.
    SmallIntegers,
    Integers,
    Reals,
    Fractions,
    Times,
    Texts,
    Objects,
    /// JSON of any shape. The sink does not promise that searches find it.
    Unknown,
}

/// An index that the sink writes.
pub(super) struct CheckedIndex<'a> {
    pub name: &'a str,
    /// Whether it belongs to a data stream or an alias.
    pub rolls_over: bool,
}

impl CheckedIndex<'_> {
    /// Fails if a field in `mappings`, which are those of this index, cannot hold the values of its column.
    pub fn check(&self, spec: &TargetSpec, mappings: &Value) -> Result<(), TargetError> {
        for column in spec.schema.fields() {
            let name = column.name();
            let field = name.split('.').fold(mappings, |parent, part| &parent["properties"][part]);
            match (spec.json_shapes.get(name), Values::of_column(column)) {
                // A JSON column may be only stored by a user's choice, or because of a limit of the index.
                (Some(shape), _) => self.check_shape(name, field, shape, *field != nested_fields::only_stored())?,
                (None, Some(values)) => self.check_field(name, field, values)?,
                (None, None) => {}
            }
        }
        Ok(())
    }

    /// With `may_only_store`, the field is also accepted if it makes nothing searchable.
    fn check_shape(
        &self,
        path: &str,
        field: &Value,
        shape: &JsonShape,
        may_only_store: bool,
    ) -> Result<(), TargetError> {
        if *shape == JsonShape::Empty || (may_only_store && field["enabled"] == false) {
            return Ok(());
        }
        let values = Values::of_shape(shape);
        self.check_field(path, field, values)?;

        if let JsonShape::Object(parts) = shape
            && values == Values::Objects
        {
            // The sink creates only objects that are not dynamic. In another one, a user has chosen what is only stored.
            let is_of_user = field["dynamic"] != "false";
            for (key, part) in parts {
                self.check_shape(&format!("{path}.{key}"), &field["properties"][key], part, is_of_user)?;
            }
        }
        Ok(())
    }

    fn check_field(&self, path: &str, field: &Value, values: Values) -> Result<(), TargetError> {
        if field.is_null() || values.fit(field) {
            return Ok(());
        }

        let remedy = match self.rolls_over {
            true => "write to a new data stream or alias whose index template defines the field",
            false => "delete the index, so that the sink creates and fills it again",
        };
        if field["enabled"] == false {
            return Err(TargetError::Invalid(format!(
                "{path} can have {}, but its field in {} only stores values, so searches would miss them; {remedy}",
                values.description(),
                self.name
            )));
        }
        Err(TargetError::Invalid(format!(
            "{path} can have {}, but its field in {} has the type {}, so searches would miss values; cast it to that \
             type, or {remedy}",
            values.description(),
            self.name,
            type_of(field)
        )))
    }
}

/// The server omits the type of an object that has fields.
fn type_of(field: &Value) -> &str {
    field["type"].as_str().unwrap_or("object")
}

impl Values {
    /// `None` for bytes, which are only stored, and for a vector, whose form follows its field.
    fn of_column(column: &Field) -> Option<Self> {
        // The name of an array type is that of its element after an underscore.
        Some(match type_of_field(column).name().trim_start_matches('_') {
            "bool" => Self::Booleans,
            "int2" | "int4" | "oid" => Self::SmallIntegers,
            "int8" => Self::Integers,
            "float4" => Self::Reals,
            "float8" | "numeric" => Self::Fractions,
            "date" | "timestamp" | "timestamptz" => Self::Times,
            "json" | "jsonb" => Self::Unknown,
            "bytea" => return None,
            _ if is_vector(column) => return None,
            _ => Self::Texts,
        })
    }

    fn of_shape(shape: &JsonShape) -> Self {
        match shape {
            JsonShape::Bool => Self::Booleans,
            JsonShape::Integer => Self::Integers,
            JsonShape::Number => Self::Fractions,
            JsonShape::Time => Self::Times,
            JsonShape::Text => Self::Texts,
            JsonShape::Object(parts) if nested_fields::has_field_names(parts) => Self::Objects,
            JsonShape::Object(_) | JsonShape::Empty | JsonShape::Unknown => Self::Unknown,
        }
    }

    /// Whether `field` indexes these values as they are. It can still refuse some with an error, which the sink reports.
    fn fit(self, field: &Value) -> bool {
        match type_of(field) {
            "byte" | "short" | "integer" | "long" | "unsigned_long" => {
                matches!(self, Self::SmallIntegers | Self::Integers)
                    || (self == Self::Unknown && field["coerce"] == false)
            }
            _ if self == Self::Unknown => true,
            "float" => self == Self::Reals,
            "double" => matches!(self, Self::SmallIntegers | Self::Reals | Self::Fractions),
            "boolean" => self == Self::Booleans,
            // With another format, a user has defined how numbers or texts become times.
            "date" => self == Self::Times || field["format"] != "strict_date_optional_time",
            "text" => matches!(self, Self::Texts | Self::Booleans) || *field != nested_fields::text(),
            "object" => self == Self::Objects && field["enabled"] != false,
            "keyword" => self != Self::Objects,
            _ => true,
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::Booleans => "booleans",
            Self::SmallIntegers => "integers",
            Self::Integers => "integers of 64 bits",
            Self::Reals => "fractions",
            Self::Fractions => "fractions with double precision",
            Self::Times => "dates or timestamps",
            Self::Texts => "texts",
            Self::Objects => "objects",
            Self::Unknown => "any JSON value",
        }
    }
}
