//! SET, SHOW, RESET, DISCARD and DEALLOCATE.

use daybook_text::sqlstate;

use crate::execute::done;
use crate::position::token_lsn;
use crate::session::Session;
use crate::statement::SettingStatement;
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

impl Session {
    pub(super) fn setting(&mut self, statement: &SettingStatement) -> Result<Answer, SqlError> {
        match statement {
            SettingStatement::Set { name, value, local } => {
                if name.eq_ignore_ascii_case("daybook.token")
                    && let Some(token) = value.as_deref().filter(|token| !token.is_empty())
                {
                    token_lsn(&self.shared.shard, token)?;
                }
                let is_open = self.transaction.state == TransactionState::Open;
                if *local && !is_open {
                    let notice = Some("SET LOCAL can only be used in transaction blocks".to_owned());
                    return Ok(Answer::Done { tag: "SET".to_owned(), notice });
                }
                if *local && self.transaction.outer_settings.is_none() {
                    self.transaction.outer_settings = Some(self.settings.clone());
                }
                self.settings.set(name, value.as_deref())?;
                if planning_depends_on(name) {
                    self.settings_changed();
                }
                Ok(done("SET"))
            }
            SettingStatement::Reset(Some(name)) => {
                self.settings.set(name, None)?;
                self.settings_changed();
                Ok(done("RESET"))
            }
            SettingStatement::Reset(None) => {
                self.settings.reset_all();
                self.settings_changed();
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
                self.settings.reset_all();
                self.settings_changed();
                self.prepared.clear();
                self.cursors.clear();
                Ok(done("DISCARD ALL"))
            }
        }
    }

    fn shown(&self, name: &str) -> Result<String, SqlError> {
        if name.eq_ignore_ascii_case("daybook.lsn") {
            return Ok(self.last_lsn.unwrap_or(self.shared.shard.applied()).to_string());
        }
        self.settings.get(name).map(str::to_owned)
    }

    fn show_all(&self) -> Answer {
        let (mut names, mut values, mut abouts) = (vec![], vec![], vec![]);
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

/// Whether plans or their functions depend on the setting. The token changes with every client write and is not part of
/// any plan.
fn planning_depends_on(name: &str) -> bool {
    !name.eq_ignore_ascii_case("daybook.token")
}
