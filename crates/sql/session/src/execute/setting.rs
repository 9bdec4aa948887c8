//! SET, SHOW, RESET, DISCARD and DEALLOCATE. As in PostgreSQL, a rollback undoes the changes of settings.

use daybook_text::sqlstate;

use crate::execute::done;
use crate::position::{SOURCES_TOKEN, token_lsn};
use crate::session::Session;
use crate::settings::{ROLE, Settings, TRANSACTION_READ_ONLY};
use crate::statement::{Modes, SettingStatement};
use crate::{Answer, RowsTag, SqlError, TransactionState, output};

/// The name of the column that SHOW answers with.
pub(super) fn shown_name(name: &str) -> &str {
    match name {
        "timezone" => "TimeZone",
        "datestyle" => "DateStyle",
        "intervalstyle" => "IntervalStyle",
        other => other,
    }
}

/// The settings that a session has after its open transaction.
#[derive(Clone, Debug)]
pub(crate) struct SettingsAtEnd {
    after_commit: Settings,
    after_rollback: Settings,
}

impl Session {
    pub(super) fn setting(&mut self, statement: &SettingStatement) -> Result<Answer, SqlError> {
        match statement {
            SettingStatement::Set { name, value, local } => {
                self.change_setting(name, value.as_deref(), *local)?;
                let is_ignored = *local && self.transaction.state == TransactionState::Idle;
                let notice = is_ignored.then(|| "SET LOCAL can only be used in transaction blocks".to_owned());
                Ok(Answer::Done { tag: "SET".to_owned(), notice })
            }
            SettingStatement::Reset(Some(name)) => self.change_setting(name, None, false).map(|()| done("RESET")),
            SettingStatement::Reset(None) => {
                self.edit_settings(false, |settings| {
                    // As in PostgreSQL, the role stays.
                    let role = settings.get(ROLE)?.to_owned();
                    settings.reset_all();
                    settings.set(ROLE, Some(&role))
                })?;
                Ok(done("RESET"))
            }
            SettingStatement::Show(name) => {
                let value = self.shown(name)?;
                let (schema, rows) = output::one(output::texts(&[(shown_name(name), vec![Some(value)])]));
                Ok(Answer::Rows { schema, rows, tag: RowsTag::Show })
            }
            SettingStatement::ShowAll => Ok(self.show_all()),
            SettingStatement::Deallocate(name) => self.deallocate(name.as_deref()),
            SettingStatement::DiscardAll => {
                if self.transaction.state != TransactionState::Idle {
                    return Err(SqlError::new(
                        sqlstate::ACTIVE_SQL_TRANSACTION,
                        "DISCARD ALL cannot run inside a transaction block",
                    ));
                }
                self.settings_at_end = None;
                self.settings.reset_all();
                self.settings_changed();
                self.prepared.clear();
                self.cursors.clear();
                self.remove_temporary();
                *self.at.sequences.lock() = Default::default();
                Ok(done("DISCARD ALL"))
            }
        }
    }

    /// Does what SET does. `None` restores the initial value. A local change ends with the transaction.
    pub(super) fn change_setting(&mut self, name: &str, value: Option<&str>, is_local: bool) -> Result<(), SqlError> {
        if name.eq_ignore_ascii_case("daybook.token")
            && let Some(token) = value.filter(|token| !["", SOURCES_TOKEN].contains(token))
        {
            token_lsn(&self.shared.shard, token)?;
        }

        if let Some(role) = value.filter(|_| name.eq_ignore_ascii_case(ROLE)) {
            self.prepare_role(role)?;
        }

        if name.eq_ignore_ascii_case(TRANSACTION_READ_ONLY) && self.transaction.state != TransactionState::Idle {
            let is_read_only = self.settings.value_after(name, value)? == "on";
            self.set_modes(Modes { is_read_only: Some(is_read_only), ..Modes::default() })?;
            if self.is_in_block() {
                return Ok(());
            }
        }
        self.edit_settings(is_local, |settings| settings.set(name, value))
    }

    fn edit_settings(
        &mut self,
        is_local: bool,
        edit: impl Fn(&mut Settings) -> Result<(), SqlError>,
    ) -> Result<(), SqlError> {
        let mut edited = self.settings.clone();
        edit(&mut edited)?;

        if self.transaction.state != TransactionState::Idle {
            let settings = &self.settings;
            let unchanged =
                || Box::new(SettingsAtEnd { after_commit: settings.clone(), after_rollback: settings.clone() });
            let at_end = self.settings_at_end.get_or_insert_with(unchanged);
            if !is_local {
                edit(&mut at_end.after_commit)?;
            }
        } else if is_local {
            return Ok(());
        }
        self.adopt_settings(edited);
        Ok(())
    }

    /// Ends the local settings of a transaction, and unless it is committed also its other changes of settings.
    pub(crate) fn end_settings(&mut self, is_committed: bool) {
        if let Some(at_end) = self.settings_at_end.take() {
            self.adopt_settings(if is_committed { at_end.after_commit } else { at_end.after_rollback });
        }
    }

    pub(super) fn adopt_settings(&mut self, settings: Settings) {
        let keeps_plans = self.settings.has_same_plans(&settings);
        self.settings.take_values_of(settings);
        if !keeps_plans {
            self.settings_changed();
        }
    }

    /// The settings as SHOW and queries see them.
    pub(crate) fn shown_settings(&self) -> Settings {
        self.settings.showing_read_only(self.is_read_only() || self.settings.is_standby())
    }

    fn shown(&self, name: &str) -> Result<String, SqlError> {
        let last_lsn = || self.last_lsn.unwrap_or(self.shared.shard.applied());
        if name.eq_ignore_ascii_case("daybook.lsn") {
            return Ok(last_lsn().to_string());
        }
        if name.eq_ignore_ascii_case("daybook.last_token") {
            return Ok(self.shared.shard.token(last_lsn()).to_string());
        }
        self.shown_settings().get(name).map(str::to_owned)
    }

    fn show_all(&self) -> Answer {
        let mut names = vec![];
        let mut values = vec![];
        let mut abouts = vec![];
        for (name, value, about) in self.settings.all() {
            names.push(Some(name.to_owned()));
            values.push(Some(self.shown(name).unwrap_or_else(|_| value.to_owned())));
            abouts.push(Some(about.to_owned()));
        }
        let batch = output::texts(&[("name", names), ("setting", values), ("description", abouts)]);
        let (schema, rows) = output::one(batch);
        Answer::Rows { schema, rows, tag: RowsTag::Show }
    }

    fn deallocate(&mut self, name: Option<&str>) -> Result<Answer, SqlError> {
        match name {
            None => {
                self.prepared.clear();
                Ok(done("DEALLOCATE ALL"))
            }
            Some(name) => match self.prepared.remove(name) {
                Some(_) => Ok(done("DEALLOCATE")),
                None => Err(SqlError::new(
                    sqlstate::INVALID_SQL_STATEMENT_NAME,
                    format!("prepared statement \"{name}\" does not exist"),
                )),
            },
        }
    }
}
