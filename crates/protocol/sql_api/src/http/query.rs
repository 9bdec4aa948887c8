//! `POST /sql`: runs statements as one simple query of PostgreSQL does. Values are text, so that no number is rounded.
//!
//! Each request has its own session, and the response has the result of the last statement. A *token* is not a
//! credential here. It is a position in the log that a write has returned, and a request that passes it waits until
//! that write is visible (read-your-writes).
//!
//! `listed_statements` enforces a claim of a JWT that limits its holder to certain SQL texts, and forbids it to query
//! the past with `AS OF`.

use axum::Extension;
use bytes::BytesMut;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::temporal_conversions::timestamp_ms_to_datetime;
use daybook_handle::Token;
use daybook_listen::route::{Client, Json, Problem};
use daybook_session::{Answer, RowsTag, Session, SqlError, Statement, TransactionState, to_sql_error};
use daybook_text::sqlstate;
use daybook_value::{Cells, EncodeError, Zone, type_of_field, write_text};
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::parameters::{JsonParameter, bind};
use super::{Api, configure, problem, run};
use crate::listed_statements;

const ROWS_DEFAULT: usize = 1000;
const ROWS_MAX: usize = 10_000;
/// A result ends with the row that exceeds this size.
const RESULT_BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SqlRequest {
    #[schema(example = "SELECT * FROM daybook.topics")]
    query: String,
    /// The values of `$1`, `$2` and so on. The query must then be one statement.
    #[serde(default)]
    #[schema(value_type = Vec<Value>)]
    parameters: Vec<JsonParameter>,
    /// The maximum number of rows: 1000 by default.
    #[schema(minimum = 1, maximum = 10_000)]
    limit: Option<usize>,
    /// Adds AS OF LSN to the last statement.
    as_of_lsn: Option<u64>,
    /// Adds AS OF TIMESTAMP to the last statement.
    as_of_time_ms: Option<i64>,
    /// Computes a view from the log if the position is outside its history.
    #[serde(default)]
    rebuild: bool,
    /// Accepts only one SELECT, SHOW, DESCRIBE or EXPLAIN, and no function that changes anything.
    #[serde(default)]
    read_only: bool,
    /// Wait until the write that returned this token is applied. `sources` waits for the captured databases.
    token: Option<String>,
    time_zone: Option<String>,
}

#[derive(Default, Serialize, ToSchema)]
pub(super) struct SqlResult {
    columns: Vec<SqlColumn>,
    /// In PostgreSQL's text format.
    rows: Vec<Vec<Option<String>>>,
    /// There are more rows.
    truncated: bool,
    /// For example `INSERT 0 2`.
    tag: String,
    /// The LSN at which the rows were read.
    lsn: Option<u64>,
    /// A read or a subscription that is given this token includes the writes of this request.
    token: Option<String>,
    notices: Vec<SqlNotice>,
    #[serde(skip)]
    bytes: usize,
}

#[derive(Serialize, ToSchema)]
pub(super) struct SqlColumn {
    pub name: String,
    pub r#type: String,
}

#[derive(Serialize, ToSchema)]
struct SqlNotice {
    message: String,
    hint: Option<String>,
}

pub(super) async fn run_all(
    Extension(api): Extension<Api>,
    client: Client,
    Json(request): Json<SqlRequest>,
) -> Result<Json<SqlResult>, Problem> {
    listed_statements::authorize(&client, &request.query).map_err(|error| problem(&error))?;
    if request.rebuild || request.as_of_lsn.is_some() || request.as_of_time_ms.is_some() {
        listed_statements::authorize_history(&client).map_err(|error| problem(&error))?;
    }
    api.in_session(&client, |session| execute(session, request)).await.map(Json)
}

async fn execute(mut session: Session, request: SqlRequest) -> Result<SqlResult, SqlError> {
    let limit = request.limit.unwrap_or(ROWS_DEFAULT);
    if !(1..=ROWS_MAX).contains(&limit) {
        return Err(SqlError::invalid_parameter(format!("limit is {limit}, but must be from 1 to {ROWS_MAX}")));
    }

    let statements = parse(&session, &request)?;
    if request.read_only {
        session.restrict_to_reading(&statements)?;
    }
    session.check_request(&statements)?;
    configure(&mut session, &request.token, &request.time_zone).await?;
    if request.rebuild {
        run(&mut session, "SET daybook.rebuild = on").await?;
    }

    let mut result = SqlResult::default();
    let mut notices = Vec::new();
    for (at, statement) in statements.iter().enumerate() {
        session.set_pipelined(at + 1 < statements.len());
        let parameters = bind(&mut session, statement, &request.parameters).await?;
        let answer = session.execute(statement, parameters).await?;
        result = SqlResult::collect(answer, limit, Zone::named(session.time_zone())).await?;

        notices.append(&mut result.notices);
        notices.extend(queued_notices(&session));
    }

    session.end_pipeline().await?;
    notices.extend(queued_notices(&session));
    if session.transaction_state() != TransactionState::Idle {
        let error =
            SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, "the transaction was still open, and was rolled back");
        return Err(error.with_hint("send BEGIN and COMMIT in the same request"));
    }

    let token = last_token(&mut session).await;
    let lsn = token.map(|token| token.entry.lsn.0);
    Ok(SqlResult { notices, lsn, token: token.map(|token| token.to_string()), ..result })
}

fn queued_notices(session: &Session) -> Vec<SqlNotice> {
    let queued = std::iter::from_fn(|| session.notices().pop());
    queued.map(|SqlError { message, hint, .. }| SqlNotice { message, hint }).collect()
}

fn parse(session: &Session, request: &SqlRequest) -> Result<Vec<Statement>, SqlError> {
    let mut statements = session.parse(&request.query)?;
    statements.retain(|statement| !statement.is_empty());
    if !request.parameters.is_empty() && statements.len() != 1 {
        return Err(SqlError::syntax("a request with parameters must have exactly one statement")
            .with_hint("send each statement in its own request, or use a PostgreSQL client for a transaction"));
    }

    let position = match (request.as_of_lsn, request.as_of_time_ms.map(timestamp_ms_to_datetime)) {
        (None, None) => return Ok(statements),
        (Some(lsn), None) => format!("LSN {lsn}"),
        (None, Some(Some(time))) => format!("TIMESTAMP '{time}+00'"),
        (None, Some(None)) => return Err(SqlError::invalid_parameter("as_of_time_ms is out of range")),
        (Some(_), Some(_)) => return Err(SqlError::invalid_parameter("give either as_of_lsn or as_of_time_ms")),
    };

    if let Some(last) = statements.pop() {
        // The spaces keep the positions of errors, and the newline ends a comment.
        statements.extend(session.parse(&format!("{}{}\nAS OF {position}", " ".repeat(last.offset()), last.text()))?);
    }
    Ok(statements)
}

/// `None` if a statement has ended the sign-in, for example by changing the password.
async fn last_token(session: &mut Session) -> Option<Token> {
    let answer = run(session, "SHOW daybook.last_token").await.ok()?;
    SqlResult::collect(answer, 1, Zone::named("UTC")).await.ok()?.rows.pop()?.pop()??.parse().ok()
}

impl SqlResult {
    async fn collect(answer: Answer, limit: usize, zone: Zone) -> Result<Self, SqlError> {
        let (schema, mut batches, tag) = match answer {
            Answer::Rows { schema, rows, tag } => (schema, rows, tag),
            Answer::Empty => return Ok(Self::default()),
            Answer::Done { tag, notice } => {
                let notices = Vec::from_iter(notice.map(|message| SqlNotice { message, hint: None }));
                return Ok(Self { tag, notices, ..Self::default() });
            }
            Answer::Changes { .. } | Answer::CopyOut { .. } | Answer::CopyIn(_) => {
                let error = SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, "this route cannot run SUBSCRIBE or COPY");
                return Err(error.with_hint("use GET /sql/subscribe, or a PostgreSQL client"));
            }
        };

        let columns = schema
            .fields()
            .iter()
            .map(|field| SqlColumn { name: field.name().clone(), r#type: type_of_field(field).name().to_owned() });
        let mut result = Self { columns: columns.collect(), ..Self::default() };
        let mut count = 0;
        while let Some(batch) = batches.try_next().await.map_err(to_sql_error)? {
            result.add(&schema, &batch, limit, zone).map_err(SqlError::from)?;
            count += batch.num_rows();

            // The tag of a write must count all its rows.
            if result.truncated && tag == RowsTag::Select {
                count = result.rows.len();
                break;
            }
        }
        Ok(Self { tag: tag.complete(count), ..result })
    }

    fn add(&mut self, schema: &Schema, batch: &RecordBatch, limit: usize, zone: Zone) -> Result<(), EncodeError> {
        let columns = schema.fields().iter().zip(batch.columns()).map(|(field, column)| Cells::of(field, column));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;

        for row in 0..batch.num_rows() {
            if self.rows.len() == limit || self.bytes > RESULT_BYTES_MAX {
                self.truncated = true;
                break;
            }

            let values = columns.iter().map(|cells| text_of(cells, row, zone)).collect::<Result<Vec<_>, _>>()?;
            self.bytes += size_of_val(&values[..]) + values.iter().flatten().map(String::len).sum::<usize>();
            self.rows.push(values);
        }
        Ok(())
    }
}

fn text_of(cells: &Cells, row: usize, zone: Zone) -> Result<Option<String>, EncodeError> {
    if cells.is_null(row) {
        return Ok(None);
    }

    let mut text = BytesMut::new();
    write_text(&mut text, cells, row, zone)?;
    Ok(Some(String::from_utf8_lossy(&text).into_owned()))
}
