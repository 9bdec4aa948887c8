//! Handles PostgreSQL's extended query protocol, which drivers use for statements with parameters.
//!
//! `Parse` creates a *prepared statement* from a text. `Bind` adds the values of its parameters, which gives a
//! *portal*. `Execute` runs the portal, and returns all or some of its rows. `Describe` reports the types of parameters
//! and columns, and `Close` frees a statement or a portal.
//!
//! `guard` wraps each wait for the engine or for the client, and ends it if the statement is cancelled, the client
//! disconnects, or the server stops. `Answer::Changes` is the result of `SUBSCRIBE`, whose rows continue to arrive.

use std::sync::Arc;

use daybook_session::{Answer, DefinitionsMark, Described, RowsTag, SqlError, check_columns};
use daybook_text::sqlstate;
use daybook_value::{Zone, data_type_of, type_for_clients, type_of_oid};
use pgwire::messages::PgWireBackendMessage;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete, PortalSuspended,
    TARGET_TYPE_BYTE_PORTAL, TARGET_TYPE_BYTE_STATEMENT,
};
use postgres_types::Type;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::connection::Connection;
use crate::data_row::Format;
use crate::parameter::{self, Bound};
use crate::portal::{FetchOutcome, Rows};
use crate::prepared::{Parameter, Portal, PortalState, Prepared};
use crate::row_description::row_description;
use crate::termination::{End, Failure};

impl<R, W> Connection<R, W>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    pub(crate) async fn parse(&mut self, message: Parse) -> Result<(), Failure> {
        let name = message.name.unwrap_or_default();
        self.statements.check_free(&name)?;
        let prepared = self.prepare(&message.query, &message.type_oids).await?;
        self.statements.insert(name, Arc::new(prepared));
        self.output.push(&PgWireBackendMessage::ParseComplete(ParseComplete::new()))
    }

    async fn prepare(&mut self, text: &str, oids: &[u32]) -> Result<Prepared, Failure> {
        let mut statements = self.session.parse(text)?;
        let Some(statement) = statements.pop() else {
            return Ok(Prepared::default());
        };
        if !statements.is_empty() {
            return Err(SqlError::syntax("cannot insert multiple commands into a prepared statement").into());
        }
        // Unspecified and unsupported parameter types are inferred.
        let given: Vec<Option<Type>> =
            oids.iter().map(|oid| type_of_oid(*oid).filter(|pg_type| *pg_type != Type::UNKNOWN)).collect();
        let time_zone = self.session.time_zone().to_owned();
        let wanted: Vec<_> = given
            .iter()
            .map(|pg_type| pg_type.as_ref().and_then(|pg_type| data_type_of(pg_type, &time_zone)))
            .collect();
        let mut checked = DefinitionsMark::default();
        self.session.renew(&mut checked);
        self.guard.begin();
        let described = self.guard.run(self.session.describe(&statement, &wanted)).await??;
        let Described { parameters, schema } = described;
        let parameters = parameters.into_iter().enumerate().map(|(at, field)| {
            let given = given.get(at).cloned().flatten();
            Parameter {
                pg_type: given.unwrap_or_else(|| type_for_clients(&field)),
                data_type: field.data_type().clone(),
            }
        });
        Ok(Prepared { statement: Some(statement), parameters: parameters.collect(), schema, checked: checked.into() })
    }

    /// Fails if a migration has changed the columns of the result. `Execute` checks that too, but postgres.js prepares the
    /// statement again only after an error of `Bind`. Other errors are left to `Execute`.
    async fn check_result(&mut self, prepared: &Prepared) -> Result<(), Failure> {
        let (Some(statement), Some(known)) = (&prepared.statement, &prepared.schema) else { return Ok(()) };
        if !self.session.renew(&mut prepared.checked.lock()) {
            return Ok(());
        }

        let given = Vec::from_iter(prepared.parameters.iter().map(|parameter| Some(parameter.data_type.clone())));
        self.guard.begin();
        let described = self.guard.run(Box::pin(self.session.describe(statement, &given))).await?;
        let Ok(Described { schema: Some(schema), .. }) = described else { return Ok(()) };
        // An outdated statement must fail at each further `Bind` too.
        let checked = check_columns(Some(known), &schema);
        Ok(checked.inspect_err(|_| *prepared.checked.lock() = DefinitionsMark::default())?)
    }

    pub(crate) async fn bind(&mut self, message: Bind) -> Result<(), Failure> {
        let statement_name = message.statement_name.as_deref().unwrap_or_default();
        let portal_name = message.portal_name.clone().unwrap_or_default();
        self.portals.check_free(&portal_name)?;
        let prepared = Arc::clone(self.statements.get(statement_name)?);
        let has = message.parameters.len();
        let needs = prepared.parameters.len();
        if has != needs {
            let text = format!(
                "bind message supplies {has} parameters, but prepared statement \"{statement_name}\" requires {needs}"
            );
            return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, text).into());
        }
        self.check_result(&prepared).await?;
        let parameter_formats = formats(&message.parameter_format_codes, needs, "parameter")?;
        let columns = prepared.schema.as_ref().map_or(0, |schema| schema.fields().len());
        let formats = match prepared.schema {
            Some(_) => formats(&message.result_column_format_codes, columns, "result")?,
            None => Vec::new(),
        };
        let time_zone = self.session.time_zone();
        let parameters = prepared.parameters.iter().enumerate().map(|(at, wanted)| {
            let bytes = message.parameters[at].as_deref();
            let bound = Bound { pg_type: &wanted.pg_type, format: parameter_formats[at], bytes };
            parameter::decode(bound, &wanted.data_type, time_zone)
        });
        let bytes = message.parameters.iter().flatten().map(|value| value.len()).sum();
        // The values are decoded only now, after their size was checked against the limit of the user.
        let parameters = self.session.accept_parameters(bytes, parameters)?;
        self.portals.insert(portal_name, Portal { prepared, parameters, formats, state: PortalState::Ready });
        self.output.push(&PgWireBackendMessage::BindComplete(BindComplete::new()))
    }

    pub(crate) fn describe(&mut self, message: Describe) -> Result<(), Failure> {
        let name = message.name.as_deref().unwrap_or_default();
        let (prepared, formats) = match message.target_type {
            TARGET_TYPE_BYTE_STATEMENT => {
                let prepared = Arc::clone(self.statements.get(name)?);
                let oids = prepared.parameters.iter().map(|parameter| parameter.pg_type.oid()).collect();
                self.output.push(&PgWireBackendMessage::ParameterDescription(ParameterDescription::new(oids)))?;
                (prepared, Vec::new())
            }
            TARGET_TYPE_BYTE_PORTAL => {
                // A cursor that DECLARE opened is a portal too.
                if let Some(schema) = self.session.cursor_schema(name) {
                    return self.output.push(&row_description(&schema, &[]));
                }
                let portal = self.portals.get(name)?;
                (Arc::clone(&portal.prepared), portal.formats.clone())
            }
            other => return Err(End::protocol(format!("invalid DESCRIBE message subtype {other}")).into()),
        };
        self.output.push(&match &prepared.schema {
            Some(schema) => row_description(schema, &formats),
            None => PgWireBackendMessage::NoData(NoData::new()),
        })
    }

    pub(crate) async fn execute(&mut self, message: Execute) -> Result<(), Failure> {
        let name = message.name.unwrap_or_default();
        self.guard.begin();
        if let PortalState::Exhausted(rows) = &self.portals.get(&name)?.state {
            let tag = rows.tag().complete(0);
            return self.complete(tag);
        }
        if let Some(answer) = self.start(&name).await? {
            self.answer_without_rows(answer).await?;
            return self.report_settings();
        }
        self.fetch(&name, usize::try_from(message.max_rows).ok().filter(|max| *max > 0)).await
    }

    /// Runs `MOVE` on a portal, which is a cursor too. `max` is `None` for all rows.
    pub(crate) async fn move_portal(&mut self, name: &str, max: Option<usize>) -> Result<(), Failure> {
        if self.portals.get(name)?.prepared.schema.is_none() {
            let text = format!("portal \"{name}\" returns no rows");
            return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, text).into());
        }
        self.start(name).await?;

        let portal = self.portals.get(name)?;
        let mut moved = 0;
        // A portal is finished if reading its rows fails.
        if let PortalState::Running(mut rows) | PortalState::Exhausted(mut rows) =
            std::mem::replace(&mut portal.state, PortalState::Done)
        {
            moved = rows.skip(&mut self.guard, &mut self.output, max.unwrap_or(usize::MAX)).await?;
            portal.state = PortalState::Running(rows);
        }
        self.complete(format!("MOVE {moved}"))
    }

    /// Runs the statement of a portal, unless it has begun. Returns its answer if that has no rows to fetch.
    async fn start(&mut self, name: &str) -> Result<Option<Answer>, Failure> {
        let portal = self.portals.get(name)?;
        let Some(statement) = &portal.prepared.statement else { return Ok(Some(Answer::Empty)) };
        if !matches!(portal.state, PortalState::Ready) {
            self.session.check_not_aborted()?;
        }
        match portal.state {
            PortalState::Running(_) | PortalState::Exhausted(_) => return Ok(None),
            PortalState::Done => {
                let text = format!("portal \"{name}\" cannot be run");
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, text).into());
            }
            PortalState::Ready => portal.state = PortalState::Done,
        }

        self.meter.statements.increment(1);
        if let Some(answer) = self.statements.deallocate(statement, &self.session)? {
            return Ok(Some(answer));
        }
        // Statements that the client sends before one `Sync` share a transaction, as in PostgreSQL.
        self.session.set_pipelined(!self.guard.input.is_sync_next());
        let binary_columns = portal.formats.iter().map(|format| matches!(format, Format::Binary)).collect();
        self.session.set_described(portal.prepared.schema.clone(), binary_columns);
        let parameters = std::mem::take(&mut portal.parameters);
        let answer =
            self.guard.run_with_notices(&mut self.output, self.session.execute(statement, parameters)).await??;
        answer.check_types(portal.prepared.schema.as_ref())?;
        let (stream, tag) = match answer {
            Answer::Rows { rows, tag, .. } => (rows, tag),
            Answer::Changes { rows, .. } => (rows, RowsTag::Select),
            other => return Ok(Some(other)),
        };
        portal.state = PortalState::Running(Rows::new(stream, tag));
        Ok(None)
    }

    async fn fetch(&mut self, name: &str, max: Option<usize>) -> Result<(), Failure> {
        let zone = Zone::named(self.session.time_zone());
        let portal = self.portals.get(name)?;
        // A portal is finished if reading its rows fails.
        let PortalState::Running(mut rows) = std::mem::replace(&mut portal.state, PortalState::Done) else {
            return Ok(());
        };
        let progress = rows.send(&mut self.guard, &mut self.output, &portal.formats, zone, max).await?;
        match progress {
            FetchOutcome::Suspended => {
                portal.state = PortalState::Running(rows);
                self.output.push(&PgWireBackendMessage::PortalSuspended(PortalSuspended::new()))
            }
            FetchOutcome::Complete(count) => {
                let tag = rows.tag().complete(count);
                portal.state = PortalState::Exhausted(rows);
                self.meter.rows.increment(count as u64);
                self.complete(tag)?;
                self.report_settings()
            }
        }
    }

    /// Closing a statement or portal that does not exist is not an error.
    pub(crate) fn close(&mut self, message: Close) -> Result<(), Failure> {
        let name = message.name.as_deref().unwrap_or_default();
        match message.target_type {
            TARGET_TYPE_BYTE_STATEMENT => self.statements.remove(name),
            TARGET_TYPE_BYTE_PORTAL => self.portals.remove(name),
            other => return Err(End::protocol(format!("invalid CLOSE message subtype {other}")).into()),
        }
        self.output.push(&PgWireBackendMessage::CloseComplete(CloseComplete::new()))
    }
}

/// No codes means text for all values, and one code applies to all. Otherwise there must be one code per value.
fn formats(codes: &[i16], count: usize, what: &str) -> Result<Vec<Format>, SqlError> {
    let format = |code: &i16| match code {
        0 => Ok(Format::Text),
        1 => Ok(Format::Binary),
        code => Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, format!("unsupported format code: {code}"))),
    };
    match codes {
        [] => Ok(vec![Format::Text; count]),
        [one] => Ok(vec![format(one)?; count]),
        each if each.len() == count => each.iter().map(format).collect(),
        _ => {
            let has = codes.len();
            Err(SqlError::new(
                sqlstate::PROTOCOL_VIOLATION,
                format!("bind message has {has} {what} formats but there are {count} of them"),
            ))
        }
    }
}
