//! Converts SQL errors and notices into PostgreSQL's messages `ErrorResponse` and `NoticeResponse`, with the SQLSTATE,
//! the message, and any detail, hint and position.

use daybook_session::SqlError;
use daybook_text::{ErrorCause, PUBLIC, Rule};
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};

/// An error that leaves the connection open.
pub fn error(error: &SqlError) -> PgWireBackendMessage {
    PgWireBackendMessage::ErrorResponse(ErrorResponse::new(fields("ERROR", error)))
}

/// An error that ends the connection.
pub fn fatal(error: &SqlError) -> PgWireBackendMessage {
    PgWireBackendMessage::ErrorResponse(ErrorResponse::new(fields("FATAL", error)))
}

pub fn notice(notice: &SqlError) -> PgWireBackendMessage {
    PgWireBackendMessage::NoticeResponse(NoticeResponse::new(fields("NOTICE", notice)))
}

fn fields(severity: &str, error: &SqlError) -> Vec<(u8, String)> {
    let mut fields = vec![
        (b'S', severity.to_owned()),
        (b'V', severity.to_owned()),
        (b'C', error.sqlstate.to_owned()),
        (b'M', error.message.clone()),
    ];
    fields.extend(error.detail.clone().map(|detail| (b'D', detail)));
    fields.extend(error.hint.clone().map(|hint| (b'H', hint)));
    fields.extend(error.position.map(|position| (b'P', position.to_string())));
    match error.cause.as_deref() {
        Some(ErrorCause::Violation { table, rule }) => {
            let (schema, table) = table.split_once('.').unwrap_or((PUBLIC, table));
            fields.extend([(b's', schema.to_owned()), (b't', table.to_owned())]);
            fields.push(match rule {
                Rule::Constraint(name) => (b'n', name.clone()),
                Rule::NotNull(column) => (b'c', column.clone()),
            });
        }
        // By this name of a routine of PostgreSQL, drivers know that they can prepare the statement again.
        Some(ErrorCause::ChangedResultType) => fields.push((b'R', "RevalidateCachedQuery".to_owned())),
        Some(ErrorCause::UnfitRow) | None => {}
    }
    // A zero byte would end the field early, and the rest would be read as another field.
    for (_, text) in &mut fields {
        text.retain(|c| c != '\0');
    }
    fields
}
