//! `CREATE TABLE` without `FROM TOPIC`, and `CREATE TABLE … AS`. The commit creates the topic together with the table.

use std::collections::{BTreeMap, BTreeSet};

use daybook_auth::{Operation, Resource};
use daybook_catalog::{Topic, topic_config};
use daybook_command::{CreateDefinition, DefinitionChange, DefinitionKind, DefinitionRefusal};
use daybook_relation::{CreateTable, OwnTopic, TableDefinition};
use daybook_sql_catalog::stored_text;
use daybook_text::{is_temporary, sqlstate};
use daybook_types::{TopicId, TopicName};
use daybook_write::{ROW_BYTES_MAX, assign, type_name};

use super::commit::{freed_topics, own_topic};
use super::plan::Query;
use super::rows::Run;
use super::unique_index::index_of_constraint;
use crate::define_error::refusal;
use crate::execute::define::{notice_of_kept_rows, refuse_relation_name, row_option_changes, skipped};
use crate::execute::done;
use crate::execute::pending::Change;
use crate::privileges::{INSUFFICIENT_PRIVILEGE, OWN_TOPIC_KEY, Readable};
use crate::session::Session;
use crate::statement::write::{InsertSource, OnConflict, Write, WriteAction};
use crate::statement::{NewTable, TableForm, TableOfQuery};
use crate::temporary::temporary_topic;
use crate::{Answer, RowsTag, SqlError};

const TAG: &str = "CREATE TABLE";

impl Session {
    pub(super) async fn create_table_and_topic(&mut self, text: &str, table: &NewTable) -> Result<Answer, SqlError> {
        let NewTable { name, if_not_exists, form, .. } = table;
        self.privileges.authorize(Operation::Create, Resource::view(name))?;
        refuse_relation_name(name)?;
        match self.definitions().get(name).map(|found| found.kind) {
            Some(DefinitionKind::Table) if *if_not_exists => return Ok(skipped(TAG, name)),
            Some(kind) => return Err(refusal(&DefinitionRefusal::Exists { kind, name: name.clone() })),
            None => {}
        }

        let TableForm::Result(TableOfQuery { head, names, clauses, query, has_data }) = form else {
            let (statement, comments, copied) = match form {
                TableForm::Like(like) => self.table_like(name, like)?,
                _ => (CreateTable::parse(text)?, Vec::new(), Vec::new()),
            };
            let (statement, unique) = statement.split_unique()?;
            let statement = self.resolved_table(&statement, name)?;
            self.define_with_topic(&statement).await?;

            let can_have_indexes = statement.definition.is_keyed() && !is_temporary(name);
            let copied = copied.into_iter().filter(|index| can_have_indexes || index.is_unique());
            let indexes =
                Vec::from_iter(unique.into_iter().map(index_of_constraint).chain(copied.map(|index| (None, index))));
            for index in indexes {
                self.add_index(name, index).await?;
            }
            if !comments.is_empty() {
                self.change(Change::Annotate(comments)).await?.map_err(|error| refusal(&error))?;
            }
            return Ok(done(TAG));
        };
        let query = Query::new(query.clone());
        let statement = CreateTable::of_result(head, &self.columns_of(&query, names)?, clauses)?;
        let statement = self.resolved_table(&statement, name)?;

        // The query begins first, because the new table can hide one of its inputs in the search path.
        let result = if *has_data { Some(self.query_part(&query, &[]).await?) } else { None };
        let mut run = self.define_with_topic(&statement).await.map_err(super::plan::without_position)?;
        let Some(result) = result else { return Ok(done("CREATE TABLE AS")) };

        self.insert_result(&mut run, result).await?;
        self.end_reads(&run)?;
        Ok(done(&RowsTag::Select.complete(run.count)))
    }

    /// The names and types of the columns for the result of a query. The first ones get `names`.
    fn columns_of(&mut self, query: &Query, names: &[String]) -> Result<Vec<(String, String)>, SqlError> {
        let planned = self.plan_part(query, &[])?;
        if names.len() > planned.schema.fields().len() {
            return Err(SqlError::syntax("the table has more names than the query has columns"));
        }

        let columns = planned.schema.fields().iter().enumerate().map(|(at, field)| {
            // The precision that the planner has derived must not limit later rows.
            let kind: String = type_name(field).split(['(', ')']).step_by(2).collect();
            (names.get(at).unwrap_or(field.name()).clone(), kind)
        });
        Ok(columns.collect())
    }

    /// Returns an insert into the new table.
    async fn define_with_topic(&mut self, statement: &CreateTable) -> Result<Run, SqlError> {
        let (statement, row_options) = statement.split_row_options()?;
        let row_options = row_option_changes(&statement.definition, row_options)?;
        let temporary =
            is_temporary(&statement.definition.name).then(|| temporary_topic(&statement.definition)).transpose()?;
        let statement = self.with_schemas(&statement)?;
        let table = statement.definition.clone();
        let options =
            table.own_topic.as_deref().ok_or_else(|| SqlError::syntax("FROM TOPIC cannot be combined with AS"))?;
        let topic = temporary.map_or_else(|| self.choose_topic(&table, options), Ok)?;
        let configs = configs(&table, options)?;

        let statement = if options.is_named { statement } else { statement.with_topic(topic.as_str())? };
        let text = stored_text(statement.text(), &table.scope);
        let uses = self.uses_of_table(&table);
        let create = CreateDefinition { kind: DefinitionKind::Table, name: table.name.clone(), text, uses };
        self.create(create, false, TAG, None).await?;
        if is_temporary(&table.name) {
            self.create_temporary_rows(&table, topic);
        } else {
            let topic = Topic::new(TopicId(uuid::Uuid::new_v4()), topic, options.partitions, configs);
            if self.shared.views.stores_attributes() {
                let name = table.name.clone();
                let key = OWN_TOPIC_KEY.to_owned();
                let value = Some(topic.id.0.to_string());
                self.extend_last_change(vec![DefinitionChange::SetProperty { name, key, value, must_exist: vec![] }])?;
            }
            self.extend_last_change(row_options)?;
            if let Some(notice) = notice_of_kept_rows(&table, &topic) {
                self.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
            }
            self.with_writes(|writes| writes.create_topic(topic));
        }

        // A table that cannot be written, or an invalid default, is reported now.
        let run = self.start_run(&insert(table.name), &[]).await?;
        for (at, column) in table.columns.iter().enumerate() {
            if column.default.is_some() {
                assign(&self.defaults(&run, at, 1).await?, column, run.zone)?;
            }
        }
        Ok(run)
    }

    /// A renamed table keeps its topic. A new table with the former name then gets a topic with a number.
    fn choose_topic(&mut self, table: &TableDefinition, options: &OwnTopic) -> Result<TopicName, SqlError> {
        let definitions = self.definitions();
        let catalog = self.shared.shard.catalog();
        let owned: BTreeSet<_> = definitions.all().filter_map(own_topic).collect();
        let mut names =
            [table.topic.clone()].into_iter().chain((2..).map(|number: usize| format!("{}_{number}", table.topic)));
        let mut name = names.find(|name| options.is_named || !owned.contains(name)).unwrap_or_default();

        let needed = [Operation::Create, Operation::Read, Operation::Write];
        let may_have_name =
            needed.iter().all(|operation| self.privileges.identity.allows(*operation, Resource::topic(&name)));
        if may_have_name || options.is_named || !self.privileges.creates_in_schema(&table.name) {
            self.require(Operation::Create, &name)?;
            self.require(Operation::Write, &name)?;
            self.authorize_inputs(vec![Readable::Topic(name.clone())])?;
        } else {
            name = self.unclaimed_topic(&table.topic, options)?;
        }

        let exists = catalog.topic(&name).is_some() && !freed_topics(self.draft().base(), &definitions).contains(&name);
        if exists || owned.contains(&name) || catalog.is_reserved(&name) {
            let hint =
                format!("add FROM TOPIC '{name}' to use its records, or WITH (topic = '…') to create another topic");
            return Err(
                SqlError::new(sqlstate::DUPLICATE_TABLE, format!("topic \"{name}\" already exists")).with_hint(hint)
            );
        }

        if name != table.name && !options.is_named {
            let notice = format!("the topic of table \"{}\" is \"{name}\"", table.name);
            self.at.notices.push(SqlError::new(sqlstate::SUCCESSFUL_COMPLETION, notice));
        }
        TopicName::new(&name).map_err(|error| SqlError::invalid_parameter(error.to_string()))
    }

    /// The topic of a user who may create only the table. Producers could later expect any name that this user can choose,
    /// and the table would then show their records. So the name has a random part.
    fn unclaimed_topic(&self, wanted: &str, options: &OwnTopic) -> Result<String, SqlError> {
        // Such configs can name other topics and subjects, or make the topic a category of streams.
        if let Some(config) = options.configs.keys().find(|config| config.starts_with("daybook.")) {
            let message = format!("permission denied: the option {config} needs CREATE, READ and WRITE on the topic");
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, message).with_hint("omit the option"));
        }

        let name = format!("{wanted}.{:012x}", uuid::Uuid::new_v4().as_u64_pair().0 >> 16);
        if self.privileges.identity.denies(Operation::Create, &[Resource::topic(&name)]) {
            self.privileges.authorize(Operation::Create, Resource::topic(&name))?;
        }
        Ok(name)
    }
}

/// The defaults of the brokers must not remove rows, so these are set on the topic.
fn configs(table: &TableDefinition, options: &OwnTopic) -> Result<BTreeMap<String, String>, SqlError> {
    let defaults = [
        ("cleanup.policy", if table.replaces_by_key() { "compact" } else { "delete" }),
        ("retention.ms", "-1"),
        ("retention.bytes", "-1"),
        ("max.message.bytes", &ROW_BYTES_MAX.to_string()),
    ];
    let defaults = defaults.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
    let configs: BTreeMap<_, _> = defaults.chain(options.configs.clone()).collect();

    let checked = configs.iter().try_for_each(|(name, value)| topic_config::check(name, value));
    checked.and_then(|()| topic_config::check_together(&configs)).map_err(|error| {
        SqlError::invalid_parameter(error.to_string())
            .with_hint("the options are retain, members, topic, partitions, and the configs of a topic")
    })?;
    Ok(configs)
}

fn insert(table: String) -> Write {
    Write::new(
        (Some("public".to_owned()), table),
        WriteAction::Insert { columns: None, source: InsertSource::Copy, conflict: OnConflict::default() },
    )
}
