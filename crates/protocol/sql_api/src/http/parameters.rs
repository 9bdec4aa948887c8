//! Converts the JSON values that an HTTP client gives for `$1`, `$2` and so on into the parameters of a statement.
//!
//! Each value becomes PostgreSQL's text format, and the statement determines its type. So the rules are the same as for
//! a PostgreSQL client that sends text.

use datafusion::arrow::datatypes::Field;
use datafusion::scalar::ScalarValue;
use daybook_session::{Session, SqlError, Statement};
use daybook_value::type_of_field;
use postgres_types::{Kind, Type};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::data_row::Format;
use crate::parameter::{Bound, decode};

/// Keeps the text of the value, so that a number keeps all its digits.
#[derive(Deserialize)]
pub(super) struct JsonParameter(Box<RawValue>);

/// Converts `given` to the types that `statement` needs. Fails if their number is wrong or a value is invalid.
pub(super) async fn bind(
    session: &mut Session,
    statement: &Statement,
    given: &[JsonParameter],
) -> Result<Vec<ScalarValue>, SqlError> {
    // If parameters are missing, the statement reports that.
    if given.is_empty() {
        return Ok(Vec::new());
    }

    let fields = session.describe(statement, &[]).await?.parameters;
    if fields.len() != given.len() {
        let message = format!("the request has {} parameters, but the statement needs {}", given.len(), fields.len());
        return Err(SqlError::invalid_parameter(message).with_hint("refer to them as $1, $2 and so on"));
    }
    let values = given.iter().zip(&fields).map(|(value, field)| value.decode(field, session.time_zone()));
    session.accept_parameters(given.iter().map(|value| value.0.get().len()).sum(), values)
}

impl JsonParameter {
    fn decode(&self, field: &Field, time_zone: &str) -> Result<ScalarValue, SqlError> {
        let pg_type = type_of_field(field);
        let text = self.text(&pg_type)?;
        let bound = Bound { pg_type: &pg_type, format: Format::Text, bytes: text.as_deref().map(str::as_bytes) };
        decode(bound, field.data_type(), time_zone)
    }

    /// The value in PostgreSQL's text format, or `None` for NULL.
    fn text(&self, pg_type: &Type) -> Result<Option<String>, SqlError> {
        let json = self.0.get();
        match pg_type.kind() {
            Kind::Array(element) if json.starts_with('[') => self.array_text(element).map(Some),
            _ if json == "null" || json.starts_with('"') => self.parse(),
            _ => Ok(Some(json.to_owned())),
        }
    }

    fn array_text(&self, element: &Type) -> Result<String, SqlError> {
        let mut items = Vec::new();
        for item in self.parse::<Vec<Self>>()? {
            items.push(match item.text(element)? {
                Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
                None => "NULL".to_owned(),
            });
        }
        Ok(format!("{{{}}}", items.join(",")))
    }

    fn parse<T: DeserializeOwned>(&self) -> Result<T, SqlError> {
        serde_json::from_str(self.0.get())
            .map_err(|error| SqlError::invalid_parameter(format!("a parameter is not valid JSON: {error}")))
    }
}
