//! Decides whether the foreign keys and triggers in the target of a PostgreSQL sink act on its writes.
//!
//! The sink sends a row only when it changes in the input. If a trigger or a cascade changed a row in the target, that
//! row would stay wrong. So a sink of upserts bypasses them with `session_replication_role = replica`, if its user may.
//! Otherwise it refuses a table that has such actions.
//!
//! The *target* is the database to which the sink writes, and its *input* is the table or view that it copies. A sink
//! of *upserts* keeps one row for each key, whereas other sinks only append. A *parked* row is set aside for a retry.

use std::collections::BTreeSet;

use daybook_connector_api::sink::{SinkMode, TargetError, TargetSpec};

use super::catalog::{Action, ForeignKey, Trigger};
use super::connection::{BEGIN, Connection, ask_owner, field};
use super::names::quoted;
use super::table::PreparedTable;

const NAMED_PROBLEMS_MAX: usize = 50;
const GRANT: &str = "GRANT SET ON PARAMETER session_replication_role TO the sink's user";

/// The `session_replication_role` with which the sink writes.
#[derive(Clone, Copy)]
pub(super) struct Enforcement {
    pub is_replica: bool,
    /// A user can have the role as a default without the right to set it.
    is_default: bool,
}

impl Enforcement {
    /// Decides whether the sink bypasses triggers and foreign keys, from its options and its user's rights. Must run
    /// outside a transaction.
    pub async fn choose(connection: &Connection, specs: &[TargetSpec]) -> Result<Self, TargetError> {
        let choice = specs[0].options.choice("constraints", &["auto", "enforce", "skip"])?;
        let has_upserts = specs.iter().any(|spec| spec.mode == SinkMode::Upsert);
        let is_replica = choice == "skip" || choice == "auto" && has_upserts;

        let current = connection.one("SELECT current_setting('session_replication_role') = 'replica'", &[]).await?;
        let default = Self { is_replica: field(&current, 0)?, is_default: true };
        if default.is_replica == is_replica {
            return Ok(default);
        }

        let wanted = Self { is_replica, is_default: false };
        let tried = connection.run(&wanted.begin()).await;
        connection.run("ROLLBACK").await?;
        match tried {
            Ok(()) => Ok(wanted),
            Err(TargetError::Invalid(_)) if choice == "auto" => Ok(default),
            Err(error) => Err(ask_owner(error, GRANT)),
        }
    }

    /// The statements that begin a transaction.
    pub fn begin(self) -> String {
        format!("{BEGIN}; {}", self.setting())
    }

    pub fn setting(self) -> &'static str {
        match self {
            Self { is_default: true, .. } => "",
            Self { is_replica: true, .. } => "SET LOCAL session_replication_role = replica",
            Self { is_replica: false, .. } => "SET LOCAL session_replication_role = origin",
        }
    }

    /// Fails if the target could change or delete rows by itself, so that a table would differ from its input.
    pub fn check(self, tables: &[PreparedTable]) -> Result<(), TargetError> {
        let mut problems = BTreeSet::new();
        let mut first_table = None;
        for table in tables.iter().filter(|table| table.spec.mode == SinkMode::Upsert) {
            problems.extend(problems_of(table)?);
            first_table = first_table.or(table.spec.table.name.as_ref().filter(|_| !problems.is_empty()));
        }
        if problems.is_empty() {
            return Ok(());
        }

        let more = problems.len().saturating_sub(NAMED_PROBLEMS_MAX);
        let mut lines = Vec::from_iter(problems.into_iter().take(NAMED_PROBLEMS_MAX));
        lines.extend((more > 0).then(|| format!("and {more} more")));
        if !self.is_replica {
            lines.push(format!("To bypass these instead, {GRANT}, and do not set constraints = 'enforce'"));
        }
        Err(TargetError::Invalid(lines.join("\n")).of_table(first_table))
    }

    pub fn notices(self, tables: &[PreparedTable]) -> Vec<String> {
        let mut notices = Vec::new();
        if tables.iter().any(|table| table.definition.has_triggers) {
            notices.push(String::from(if self.is_replica {
                "the sink writes with session_replication_role = replica, so the target's triggers, rules, foreign keys and \
                 deferrable constraints do not act on its rows; set constraints = 'enforce' to change that"
            } else {
                "the target enforces its constraints, so the sink orders its writes by them, and parks the rows that violate them"
            }));
        }

        for table in tables {
            for column in table.columns.iter().filter(|column| column.stored.is_generated) {
                notices.push(format!(
                    "the sink does not write {}.{}, which the target generates",
                    table.name, column.quoted
                ));
            }
        }
        notices
    }
}

/// The foreign keys, rules and triggers that could change the rows of `table`, each with its remedy.
fn problems_of(table: &PreparedTable) -> Result<Vec<String>, TargetError> {
    let definition = &table.definition;
    let mut problems = Vec::new();
    for ForeignKey { name, child, .. } in definition.foreign_keys.iter().filter(|key| changes_rows(key, table)) {
        problems.push(format!(
            "the foreign key {name} of {child} has CASCADE, SET NULL or SET DEFAULT, so it could change rows that the input \
             has not changed; give it NO ACTION"
        ));
    }
    for rule in &definition.rules {
        problems.push(format!(
            "the rule {rule} would change the sink's statements; run ALTER TABLE {} DISABLE RULE {}",
            table.name,
            quoted(rule)
        ));
    }

    let allows_triggers = table.spec.options.parsed("allow_triggers")? == Some(true);
    for Trigger { name, table } in definition.triggers.iter().filter(|_| !allows_triggers) {
        problems.push(format!(
            "the trigger {name} could change the rows that the sink writes; run ALTER TABLE {table} DISABLE TRIGGER {}, or \
             set allow_triggers = 'true' if no trigger does that",
            quoted(name)
        ));
    }
    Ok(problems)
}

fn changes_rows(foreign_key: &ForeignKey, table: &PreparedTable) -> bool {
    // The sink never updates a key, except for its *spelling*, as from 1.0 to 1.00, which PostgreSQL takes as equal.
    let refers_to_key = foreign_key.parent_columns.is_subset(&table.key_names());
    let changes_on_update = match foreign_key.on_update {
        Action::None | Action::Restrict => false,
        Action::Cascade => !refers_to_key,
        Action::Set => !refers_to_key || !table.key().all(|column| column.has_one_spelling()),
    };
    matches!(foreign_key.on_delete, Action::Cascade | Action::Set) || foreign_key.is_incoming && changes_on_update
}
