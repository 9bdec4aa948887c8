//! Checks that a table may begin to keep all versions of its rows.
//!
//! The option `history` ends the retention and the compaction of the table's topic, so it needs the right to do that.

use daybook_auth::{Operation, Resource};
use daybook_query::SqlError;
use daybook_table::TableDefinition;
use daybook_text::sqlstate;
use daybook_types::{Lsn, RulesVersion};

use crate::context::define_error::permission_denied;
use crate::execute::session_state::SessionState;

pub(super) fn check_history(session: &SessionState, table: &TableDefinition) -> Result<(), SqlError> {
    let shard = &session.shared.shard;
    let refused = |message: String| SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message);
    if shard.rules() < RulesVersion::TABLE_HISTORY {
        return Err(refused("the option history needs a newer release on all members".to_owned())
            .with_hint("complete the upgrade of the cluster"));
    }
    if table.own_topic.is_none() {
        let allowed = session.privileges.identity.authorize(Operation::AlterConfigs, Resource::topic(&table.topic));
        allowed.map_err(|denied| permission_denied(&denied))?;
    }

    // The rows of a new table are those of the remaining records.
    let topic = shard.catalog().topic(&table.topic).map(|topic| topic.id).filter(|_| table.created > Lsn(0));
    if topic.is_some_and(|topic| shard.topic_history(topic).trimmed > table.stored_since()) {
        return Err(refused(format!("topic \"{}\" no longer has the records of all rows", table.topic))
            .with_hint("copy the rows to a new table that has the option history"));
    }
    Ok(())
}
