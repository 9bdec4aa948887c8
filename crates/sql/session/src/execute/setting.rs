//! Executes `SET`, `SHOW`, `RESET`, `DISCARD` and `DEALLOCATE`. As in PostgreSQL, a rollback undoes the changes of
//! settings, and `SET LOCAL` ends with its transaction. So a transaction that changes a setting also keeps the values
//! that apply after its end.
//!
//! Some settings need more than their value:
//!
//! - `daybook.token` names a write that later queries must see, and is checked when it is set. Its special value
//!   `sources` makes them wait for the sources instead.
//! - `daybook.lsn` and `daybook.last_token` show the position of the session's last result.
//! - `role` changes the rights of the session, and `transaction_read_only` the mode of the open transaction.

use daybook_query::SqlError;
use daybook_statement::{Modes, ROLE, SettingStatement};
use daybook_text::sqlstate;

use super::temporary::remove_temporary;
use crate::context::client_connection::ClientConnection;
use crate::context::define_error::permission_denied;
use crate::context::engine_context::EngineContext;
use crate::context::output;
use crate::context::settings::{AffectedPlans, Settings, TRANSACTION_READ_ONLY};
use crate::context::transaction_state::TransactionState;
use crate::execute::answer::{Answer, RowsTag, done};
use crate::execute::open_transaction::SettingsAtEnd;
use crate::execute::prepared_statements::PreparedStatements;
use crate::execute::role::lookup::unknown_role;
use crate::execute::session_state::SessionState;
use crate::execute::transaction::lifecycle::set_modes;
use crate::read::choose_read_lsn::{SOURCES_TOKEN, token_lsn};

/// The name of the column that SHOW answers with.
pub(crate) fn shown_name(name: &str) -> &str {
    match name {
        "timezone" => "TimeZone",
        "datestyle" => "DateStyle",
        "intervalstyle" => "IntervalStyle",
        other => other,
    }
}

pub(crate) fn execute_setting(
    session: &mut SessionState,
    prepared: &mut PreparedStatements,
    statement: &SettingStatement,
) -> Result<Answer, SqlError> {
    match statement {
        SettingStatement::Set { name, value, local } => {
            change_setting(session, name, value.as_deref(), *local)?;
            let is_ignored = *local && session.transaction.state == TransactionState::Idle;
            let notice = is_ignored.then(|| "SET LOCAL can only be used in transaction blocks".to_owned());
            Ok(Answer::Done { tag: "SET".to_owned(), notice })
        }
        SettingStatement::Reset(Some(name)) => change_setting(session, name, None, false).map(|()| done("RESET")),
        SettingStatement::Reset(None) => {
            edit_settings(session, false, |settings| {
                // As in PostgreSQL, the role stays.
                let role = settings.get(ROLE)?.to_owned();
                settings.reset_all();
                settings.set(ROLE, Some(&role))
            })?;
            Ok(done("RESET"))
        }
        SettingStatement::Show(name) => {
            let value = shown(session, name)?;
            let (schema, rows) = output::one(output::texts(&[(shown_name(name), vec![Some(value)])]));
            Ok(Answer::Rows { schema, rows, tag: RowsTag::Show })
        }
        SettingStatement::ShowAll => Ok(show_all(session)),
        SettingStatement::Deallocate(name) => prepared.deallocate(name.as_deref()),
        SettingStatement::DiscardAll => {
            if session.transaction.state != TransactionState::Idle {
                return Err(SqlError::new(
                    sqlstate::ACTIVE_SQL_TRANSACTION,
                    "DISCARD ALL cannot run inside a transaction block",
                ));
            }
            session.settings_at_end = None;
            session.settings.reset_all();
            session.settings_changed();
            prepared.clear();
            session.cursors.clear();
            session.locks.release_of_session();
            remove_temporary(&session.at);
            *session.at.sequences.lock() = Default::default();
            Ok(done("DISCARD ALL"))
        }
    }
}

/// Does what SET does. `None` restores the initial value. A local change ends with the transaction.
pub(super) fn change_setting(
    session: &mut SessionState,
    name: &str,
    value: Option<&str>,
    is_local: bool,
) -> Result<(), SqlError> {
    if name.eq_ignore_ascii_case("daybook.token")
        && let Some(token) = value.filter(|token| !["", SOURCES_TOKEN].contains(token))
    {
        token_lsn(&session.shared.shard, token)?;
    }

    if let Some(role) = value.filter(|_| name.eq_ignore_ascii_case(ROLE)) {
        prepare_role(&session.shared, &mut session.client, role)?;
    }

    if name.eq_ignore_ascii_case(TRANSACTION_READ_ONLY) && session.transaction.state != TransactionState::Idle {
        let is_read_only = session.settings.value_after(name, value)? == "on";
        set_modes(session, Modes { is_read_only: Some(is_read_only), ..Modes::default() })?;
        if session.transaction.is_in_block() {
            return Ok(());
        }
    }
    edit_settings(session, is_local, |settings| settings.set(name, value))
}

fn edit_settings(
    session: &mut SessionState,
    is_local: bool,
    edit: impl Fn(&mut Settings) -> Result<(), SqlError>,
) -> Result<(), SqlError> {
    let mut edited = session.settings.clone();
    edit(&mut edited)?;

    if session.transaction.state != TransactionState::Idle {
        let settings = &session.settings;
        let unchanged = || Box::new(SettingsAtEnd { after_commit: settings.clone(), after_rollback: settings.clone() });
        let at_end = session.settings_at_end.get_or_insert_with(unchanged);
        if !is_local {
            edit(&mut at_end.after_commit)?;
        }
    } else if is_local {
        return Ok(());
    }
    adopt_settings(session, edited);
    Ok(())
}

/// Ends the local settings of a transaction, and unless it is committed also its other changes of settings.
pub(crate) fn end_settings(session: &mut SessionState, is_committed: bool) {
    if let Some(at_end) = session.settings_at_end.take() {
        adopt_settings(session, if is_committed { at_end.after_commit } else { at_end.after_rollback });
    }
}

pub(super) fn adopt_settings(session: &mut SessionState, settings: Settings) {
    let affected = session.settings.affected_plans(&settings);
    session.settings.take_values_of(settings);
    match affected {
        AffectedPlans::None => {}
        AffectedPlans::WithSettings => session.plans.forget_settings(),
        AffectedPlans::All => session.settings_changed(),
    }
}

fn shown(session: &SessionState, name: &str) -> Result<String, SqlError> {
    let last_lsn = || session.last_lsn.unwrap_or(session.shared.shard.applied());
    if name.eq_ignore_ascii_case("daybook.lsn") {
        return Ok(last_lsn().to_string());
    }
    if name.eq_ignore_ascii_case("daybook.last_token") {
        return Ok(session.shared.shard.token(last_lsn().max(session.token_lsn_min)).to_string());
    }
    session.shown_settings().get(name).map(str::to_owned)
}

fn show_all(session: &SessionState) -> Answer {
    let mut names = vec![];
    let mut values = vec![];
    let mut abouts = vec![];
    for (name, value, about) in session.settings.all() {
        names.push(Some(name.to_owned()));
        values.push(Some(shown(session, name).unwrap_or_else(|_| value.to_owned())));
        abouts.push(Some(about.to_owned()));
    }
    let batch = output::texts(&[("name", names), ("setting", values), ("description", abouts)]);
    let (schema, rows) = output::one(batch);
    Answer::Rows { schema, rows, tag: RowsTag::Show }
}

/// Checks a new value of the setting `role`, and stores the identity of that role in `client.roles`. The session takes
/// its rights from there whenever the setting changes, also by a rollback.
fn prepare_role(shared: &EngineContext, client: &mut ClientConnection, role: &str) -> Result<(), SqlError> {
    let own = &client.backend.identity;
    let access = &shared.access;
    let is_known = access.state().knows(role);
    // On an *open* node, which has no users, a client chooses its name freely. An unknown role then changes nothing.
    if role == "none" || role == own.name() || (access.is_open() && !is_known) {
        client.roles.remove(role);
        return Ok(());
    }
    if !is_known && own.is_administrator() {
        return Err(unknown_role(role));
    }

    let acting = own.acting_as(role).map_err(|denied| permission_denied(&denied))?;
    client.roles.insert(role.to_owned(), acting);
    Ok(())
}
