//! `ERASE FROM table WHERE …` permanently removes the records of the matching rows, usually those of one person. This
//! file finds their keys or offsets, and passes only those to the node, which carries out the erasure.
//!
//! Invariant: the condition stays in this session. The node, the log and the audit topic get nothing of it.
//!
//! The search also covers deleted rows and the earlier versions of rows, which a table can retain as its *history*.

mod condition;

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Schema, SchemaRef};
use datafusion::scalar::ScalarValue;
use daybook_auth::Resource;
use daybook_catalog::Topic;
use daybook_handle::DefinitionKind;
use daybook_query::SqlError;
use daybook_sql_catalog::CatalogItem;
use daybook_statement::query::types_of;
use daybook_statement::{Erase, EraseOptions};
use daybook_table::FoundRecords;
use daybook_table::write::in_background;
use daybook_text::{is_temporary, sqlstate};
use daybook_types::Offset;

use self::condition::Condition;
use crate::authorize::privileges::Privileges;
use crate::context::define_error::{permission_denied, propose};
use crate::context::erase_control::{ErasedRecords, RecordsToErase};
use crate::execute::answer::{Answer, Described};
use crate::execute::session_state::SessionState;
use crate::execute::sink::results::result;
use crate::plan::catalog::system_table::{bigint, number, text, texts};

pub(crate) fn describe(
    session: &SessionState,
    erase: &Erase,
    given: &[Option<DataType>],
) -> Result<Described, SqlError> {
    session.privileges.identity.authorize_administrator("ERASE").map_err(|denied| permission_denied(&denied))?;
    let item = target(session, erase)?;
    let condition = Condition::plan(erase, item.table()?, session.settings.time_zone(), given)?;
    Ok(Described { parameters: condition.parameters, schema: Some(schema()) })
}

pub(crate) async fn execute_erase(
    session: &mut SessionState,
    erase: &Erase,
    parameters: &[ScalarValue],
) -> Result<Answer, SqlError> {
    let in_transaction = |error: SqlError| error.with_detail("ROLLBACK cannot undo an erasure");
    session.transaction.refuse_in_transaction("ERASE").map_err(in_transaction)?;
    let item = target(session, erase)?;
    let table = item.table()?;
    let condition = Condition::plan(erase, table, session.settings.time_zone(), &types_of(parameters))?;
    let condition = condition.with_values(parameters)?;

    let topic = session.shared.shard.catalog().topic(&table.topic).cloned();
    let topic = topic.ok_or_else(|| {
        SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("the topic \"{}\" does not exist", table.topic))
    })?;
    let views = session.shared.views.clone();
    let searched = Arc::clone(&topic);
    let found = in_background(move || daybook_view::erasure::search_rows(&views, &item, &searched, &condition)).await;

    let remarks = found.as_ref().map(|found| remarks(session, &topic, found)).unwrap_or_default();
    // It continues if the client cancels the statement, so that each erasure has its audit record.
    let erased = tokio::spawn(erase_found(session.privileges.clone(), topic, found, erase.options.clone()));
    let erased = erased.await.map_err(|error| SqlError::internal(error.to_string()))??;
    if let Some(lsn) = erased.lsn {
        session.saw(lsn).await;
        session.shared.access.flush_audit().await.map_err(|error| propose(&error))?;
    }

    remarks.into_iter().for_each(|remark| session.at.notices.push(remark));
    result(&schema(), rows_of(erased, erase.options.is_dry_run))
}

fn target(session: &SessionState, erase: &Erase) -> Result<Arc<CatalogItem>, SqlError> {
    let (schema, name) = &erase.table;
    let name = session.search_path().resolve(schema.as_deref(), name);
    let item = session.named_definition(&name).ok_or_else(|| SqlError::unknown_relation(&name))?;

    let (kind, hint) = if is_temporary(&name) {
        ("temporary table or view".to_owned(), "drop it")
    } else if item.shown_kind() == DefinitionKind::Table {
        return Ok(item);
    } else {
        (item.shown_kind().to_string(), "erase from the table that has the rows; that also cleans its views and sinks")
    };
    Err(SqlError::new(sqlstate::WRONG_OBJECT_TYPE, format!("cannot erase from {kind} \"{name}\"")).with_hint(hint))
}

/// Begins the erasure, and writes the audit record of the statement. The result has no records if nothing was found.
async fn erase_found(
    privileges: Privileges,
    topic: Arc<Topic>,
    found: Result<FoundRecords, SqlError>,
    options: EraseOptions,
) -> Result<ErasedRecords, SqlError> {
    let EraseOptions { is_dry_run: dry_run, is_now: now, assumes_deleted: assume_deleted, rebuild, keep } = options;
    let erased = async {
        let found = found?;
        if is_empty(&found) {
            return Ok(ErasedRecords { lsn: None, records: vec![(topic.name.to_string(), 0)], effects: Vec::new() });
        }

        let control = privileges.shared.erasures.get();
        let control = control.ok_or_else(|| SqlError::unsupported("this server cannot erase"))?;
        let user = privileges.identity.name().to_owned();
        let topic_id = topic.id;
        let topic = topic.name.to_string();
        control
            .erase(RecordsToErase {
                user,
                topic,
                topic_id,
                found: found.into(),
                rebuild,
                keep,
                now,
                assume_deleted,
                dry_run,
            })
            .await
    };
    let erased: Result<ErasedRecords, SqlError> = erased.await;

    let begins_nothing = dry_run || erased.as_ref().is_ok_and(|erased| erased.lsn.is_none());
    let action = if begins_nothing { "plan_erasure" } else { "erase" };
    let error = erased.as_ref().err().map(|error| &error.message as _);
    privileges.identity.audit_change(action, Resource::topic(topic.name.as_str()), error);
    erased
}

fn is_empty(found: &FoundRecords) -> bool {
    found.keys.is_empty() && found.offsets.is_empty()
}

/// A mistyped condition must not look like an erased person, and neither must data that the search cannot read.
fn remarks(session: &SessionState, topic: &Topic, found: &FoundRecords) -> Vec<SqlError> {
    let warning = |message: String| SqlError::new(sqlstate::WARNING, message);
    let name = &topic.name;

    let mut remarks = Vec::new();
    if is_empty(found) {
        let remark = warning("no row matches, also among the deleted rows and earlier versions".to_owned());
        let mut ends = topic.partition_ids().filter_map(|id| session.shared.shard.partition(id));
        remarks.push(match ends.any(|ends| ends.start_offset > Offset(0)) {
            true => remark
                .with_detail(format!("topic {name} has lost records, whose data can still be in views and files"))
                .with_hint("if you know their key, use daybook erase"),
            false => remark,
        });
    }
    if found.unreadable > 0 {
        let message =
            format!("{} records of topic {name} do not fit the table, and were not searched", found.unreadable);
        remarks.push(warning(message).with_hint(format!("search records('{name}'), and use daybook erase")));
    }
    remarks
}

fn rows_of(erased: ErasedRecords, is_dry_run: bool) -> Vec<Vec<ScalarValue>> {
    let ErasedRecords { lsn, records, effects } = erased;
    let has_none = lsn.is_none() && effects.is_empty() && records.iter().all(|(_, count)| *count == 0);
    let effect = match lsn {
        _ if has_none => "nothing matches, so nothing is erased",
        None if is_dry_run => "the records would be erased",
        _ => "the records are erased",
    };

    let optional = |value: Option<u64>| value.map_or(ScalarValue::Int64(None), number);
    let row = |place: &str, count: Option<u64>, effect: &str| {
        vec![optional(lsn.map(|lsn| lsn.0)), texts(place), optional(count), texts(effect)]
    };
    let own = format!("topic {}", records.first().map_or("", |(topic, _)| topic));
    let of_topics = records.iter().map(|(topic, count)| row(&format!("topic {topic}"), Some(*count), effect));
    let of_effects = effects.iter().map(|line| line.split_once(": ").unwrap_or((&own, line)));
    of_topics.chain(of_effects.map(|(place, effect)| row(place, None, effect))).collect()
}

fn schema() -> SchemaRef {
    Arc::new(Schema::new(vec![bigint("erasure"), text("place"), bigint("records"), text("effect")]))
}
