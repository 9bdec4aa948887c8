//! `CREATE TOPIC`, with which a dump creates the topics that its definitions read.

use daybook_auth::Resource;
use daybook_catalog::topic_config;
use daybook_command::{CreateTopic, TopicRefusal};
use daybook_query::SqlError;
use daybook_statement::NewTopic;
use daybook_text::sqlstate;
use daybook_types::{TopicId, TopicName};

use crate::context::define_error::propose;
use crate::execute::answer::{Answer, done};
use crate::execute::session_state::SessionState;

const TAG: &str = "CREATE TOPIC";
/// The same as for a request of Kafka.
const PARTITIONS_MAX: i32 = 10_000;

pub(crate) async fn create_topic(session: &mut SessionState, topic: &NewTopic) -> Result<Answer, SqlError> {
    session
        .transaction
        .refuse_in_transaction(TAG)
        .map_err(|error| error.with_detail("ROLLBACK would not delete the topic"))?;
    let name = TopicName::new(&topic.name).map_err(|error| SqlError::invalid_parameter(error.to_string()))?;
    if session.shared.shard.catalog().is_reserved(&topic.name) {
        let message = format!("only the server can create the topic \"{name}\"");
        return Err(SqlError::new(sqlstate::RESERVED_NAME, message));
    }

    let mut configs = topic.options.clone();
    let Ok(partitions @ 1..=PARTITIONS_MAX) = configs.remove("partitions").map_or(Ok(1), |count| count.parse()) else {
        return Err(SqlError::invalid_parameter(format!("partitions must be a number from 1 to {PARTITIONS_MAX}")));
    };
    let checked = configs.iter().try_for_each(|(name, value)| topic_config::check(name, value));
    checked.and_then(|()| topic_config::check_together(&configs)).map_err(|error| {
        SqlError::invalid_parameter(error.to_string())
            .with_hint("the options are partitions, and the configs of a topic")
    })?;

    let create = CreateTopic { id: TopicId(uuid::Uuid::new_v4()), name, partitions, configs: Vec::from_iter(configs) };
    let applied = session.shared.shard.propose(create).await.map_err(|error| propose(&error))?;
    session.saw(applied.lsn).await;

    match applied.answer {
        Ok(()) => {
            session.privileges.identity.audit_change("create_topic", Resource::topic(&topic.name), None);
            Ok(done(TAG))
        }
        Err(error @ TopicRefusal::Exists { .. }) if topic.if_not_exists => {
            Ok(Answer::Done { tag: TAG.to_owned(), notice: Some(format!("{error}, skipping")) })
        }
        Err(error @ TopicRefusal::Exists { .. }) => Err(SqlError::new(sqlstate::DUPLICATE_OBJECT, error.to_string())),
        Err(error) => Err(SqlError::invalid_parameter(error.to_string())),
    }
}
