//! Evaluates the option `check` of a webhook source: a condition in SQL that decides whether a request is authentic. It is
//! planned like a `CHECK` constraint of a table with one row, except that NULL refuses the request.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use datafusion::arrow::array::{ArrayRef, BinaryArray, RecordBatch, StringArray, TimestampMicrosecondArray};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use daybook_account::{Account, Owner};
use daybook_connector_statements::source::RequestCheck;
use daybook_query::{SqlError, parse_expression};
use daybook_table::Check;
use daybook_value::PG_TYPE_KEY;

use crate::context::check_constraints::Checks;
use crate::context::engine_context::EngineContext;
use crate::context::running_statement::RunningStatement;
use crate::session::engine::Sql;

const TIMEOUT: Duration = Duration::from_secs(5);

static REQUEST: LazyLock<SchemaRef> = LazyLock::new(|| {
    let json = HashMap::from([(PG_TYPE_KEY.to_owned(), "json".to_owned())]);
    Arc::new(Schema::new(vec![
        Field::new("body", DataType::Utf8, true),
        Field::new("body_bytes", DataType::Binary, true),
        Field::new("headers", DataType::Utf8, true).with_metadata(json),
        Field::new("secret", DataType::Utf8, true),
        Field::new("received_at", DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())), true),
    ]))
});

impl Sql {
    /// Whether the condition is true for the request.
    ///
    /// # Errors
    ///
    /// If the condition fails. The message can quote the secret.
    pub async fn check_request(&self, request: &RequestCheck) -> Result<bool, SqlError> {
        let columns: Vec<ArrayRef> = vec![
            Arc::new(StringArray::from(vec![str::from_utf8(&request.body).ok()])),
            Arc::new(BinaryArray::from_vec(vec![&request.body[..]])),
            Arc::new(StringArray::from(vec![request.headers.as_str()])),
            Arc::new(StringArray::from(vec![request.secret.as_deref()])),
            Arc::new(TimestampMicrosecondArray::from(vec![request.received_ms * 1000]).with_timezone("UTC")),
        ];
        let row =
            RecordBatch::try_new(Arc::clone(&REQUEST), columns).expect("the columns have the types of the schema");
        let check = async {
            let checks = self.shared.request_check(&request.source, &request.condition)?;
            Ok(checks.first_violation(&row).await?.is_none())
        };

        let account = Account::open(Owner::Statement { pid: 0, user: "(webhooks)".into(), socket: None });
        account.set_timeout(Some(TIMEOUT));
        RunningStatement::new(account, Arc::default()).run(pin!(check)).await
    }
}

impl EngineContext {
    /// The planned condition of `source`. Fails if it is invalid.
    pub fn request_check(&self, source: &str, condition: &str) -> Result<Arc<Checks>, SqlError> {
        let planned = parse_expression(condition).and_then(|_| {
            let expression = format!("({condition}\n) IS TRUE");
            let check = Check { name: "check".to_owned(), expression, is_validated: true };
            self.checks.of_rows(source, Arc::clone(&REQUEST), vec![check])
        });
        planned.map_err(|error| {
            SqlError::new(error.sqlstate, format!("the option check is invalid: {}", error.message))
                .with_hint("It is a condition on body, body_bytes, headers, secret and received_at.")
        })
    }
}
