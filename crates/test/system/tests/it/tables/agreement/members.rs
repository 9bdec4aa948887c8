//! The cluster that runs the blocks of all scenarios.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use daybook_test_harness::{Cluster, Launch, Server, binary};
use rustix::process::{Signal, kill_process};
use tokio_postgres::SimpleQueryMessage;

use super::markdown::{self, Answer, Block};
use crate::tables::database::Database;
use crate::tables::sql_process::sql_process;

/// Detects a hang. It is not a performance requirement.
const WAIT_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const LIVE: u32 = 1;
const FOLLOWER: u32 = 2;
const SKIPPING: u32 = 3;

pub struct Members {
    cluster: Cluster,
    live: Database,
    follower: Database,
    skipping: Database,
}

impl Members {
    pub async fn start(data: &Path) -> Self {
        let files = data.join("files");
        let launch = |data: &Path| {
            Launch::on(data).set("cluster.election_timeout_ms", "5000").set("sinks.directory", files.to_str().unwrap())
        };
        let mut cluster = Cluster::start(launch(data), 1);
        cluster.add_with(launch(&data.join("follower")).set("sql.view_checkpoint_interval_ms", "10"));
        cluster.add_with(launch(&data.join("skipping")).set("sql.view_steps_behind_max", "1"));
        cluster.wait_for(&[LIVE, FOLLOWER, SKIPPING], &[]);
        std::fs::create_dir_all(&files).unwrap();

        let live = connect(cluster.member(LIVE)).await;
        let follower = connect(cluster.member(FOLLOWER)).await;
        let skipping = connect(cluster.member(SKIPPING)).await;
        Self { cluster, live, follower, skipping }
    }

    pub async fn run(&mut self, Block { info, text, .. }: &Block) -> Result<(), String> {
        match &info.split_whitespace().collect::<Vec<_>>()[..] {
            ["sql"] => self.execute(text).await?,
            ["sql", "fails", words @ ..] => {
                for statement in markdown::statements(text) {
                    compare(statement, &ask(&self.live, statement).await, &Err(words.join(" ")))?;
                }
            }
            ["records"] => self.write(text).await,
            ["sh"] => self.shell(text)?,
            ["result", view, flags @ ..] => self.check_view(view, flags, markdown::answer(text)).await?,
            ["query", flags @ ..] => {
                let (query, rows) = text.split_once('\n').ok_or("the query is missing")?;
                self.check_query(query, flags, &markdown::answer(rows).ok_or("the result is missing")?).await?;
            }
            ["restart"] => {
                self.cluster.take(FOLLOWER).terminate();
                self.cluster.restart(&[FOLLOWER]);
                self.follower = connect(self.cluster.member(FOLLOWER)).await;
            }
            ["text"] => {}
            _ => return Err(format!("{info:?} is not a kind of block")),
        }
        Ok(())
    }

    /// Removes all definitions and topics, and starts a new session and producer.
    pub async fn clear(&mut self) {
        self.live = connect(self.cluster.member(LIVE)).await;

        for sink in self.column("SELECT name FROM daybook.sinks").await {
            ask(&self.live, &format!("DROP SINK {sink}")).await.unwrap();
        }
        let newest = "SELECT kind || ' ' || name FROM daybook.definitions ORDER BY created_lsn DESC LIMIT 1";
        while let Some(definition) = self.column(newest).await.pop() {
            ask(&self.live, &format!("DROP {definition} CASCADE")).await.unwrap();
        }
        for topic in self.topics().await.iter().filter(|topic| !topic.starts_with("__")) {
            self.shell(&format!("daybook topic delete --force {topic}")).unwrap();
        }
    }

    pub fn has_skipped(&self) -> bool {
        self.cluster.member(SKIPPING).log().contains("view skips to the latest position")
    }

    async fn execute(&self, text: &str) -> Result<(), String> {
        for statement in markdown::statements(text) {
            let topic = statement.split_once("FROM TOPIC").and_then(|(_, rest)| rest.split_whitespace().next());
            if let Some(topic) = topic
                && !self.topics().await.iter().any(|known| known == topic)
            {
                self.shell(&format!("daybook topic create {topic} --partitions 1"))?;
            }
            ask(&self.live, statement).await.map_err(|error| format!("{statement}\n{error}"))?;
        }
        Ok(())
    }

    async fn write(&self, records: &str) {
        // Otherwise the records could become part of the first build. A view may have an error at this point.
        for view in self.column("SELECT name FROM daybook.views").await {
            for member in [&self.live, &self.follower, &self.skipping] {
                let _ = ask(member, &format!("SELECT * FROM {view}")).await;
            }
        }

        let process = sql_process(self.cluster.member(SKIPPING));
        kill_process(process, Signal::STOP).unwrap();
        for (topic, line) in records.lines().map(markdown::record) {
            self.live.produce(topic, &[line]).await;
        }
        kill_process(process, Signal::CONT).unwrap();
    }

    fn shell(&self, script: &str) -> Result<(), String> {
        let member = self.cluster.member(LIVE);
        let mut shell = Command::new("sh");
        shell.arg("-ec").arg(format!("daybook() {{ \"$0\" \"$@\"; }}\n{script}")).arg(binary());
        shell.env("DAYBOOK_BOOTSTRAP", member.kafka()).env("DAYBOOK_HTTP", member.http());

        let output = shell.env("DAYBOOK_SQL", member.sql()).output().unwrap();
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
    }

    async fn check_view(&self, view: &str, flags: &[&str], expected: Option<Answer>) -> Result<(), String> {
        let read = format!("SELECT * FROM {view}");
        let expected = match expected {
            Some(expected) => expected,
            None => Ok(ask(&self.live, &read).await?),
        };

        self.check_query(&read, flags, &expected).await?;
        compare("the view on a follower", &ask(&self.follower, &read).await, &expected)?;
        compare("the view that skipped", &ask(&self.skipping, &read).await, &expected)?;
        if flags.contains(&"stored") {
            return Ok(());
        }

        let definition = format!("SELECT definition FROM daybook.definitions WHERE name = '{view}'");
        let definition = self.column(&definition).await.concat().replace("AS\n", "AS ").replace("\nAS", " AS");
        let (head, select) = definition.split_once(" AS ").ok_or("the definition has no AS")?;
        let zone = head.split_once("time_zone = '").and_then(|(_, rest)| rest.split('\'').next()).unwrap_or("UTC");
        ask(&self.live, &format!("SET TIME ZONE '{zone}'")).await?;
        compare("the batch query", &ask(&self.live, select).await, &expected)?;
        ask(&self.live, "SET TIME ZONE 'UTC'").await?;

        let skip = if head.contains("'skip'") { ", on_error = 'skip'" } else { "" };
        let options = format!("WITH (time_zone = '{zone}'{skip})");
        ask(&self.live, &format!("CREATE MATERIALIZED VIEW rebuilt_copy {options} AS {select}")).await?;
        compare("the rebuilt view", &ask(&self.live, "SELECT * FROM rebuilt_copy").await, &expected)?;
        ask(&self.live, "DROP MATERIALIZED VIEW rebuilt_copy").await.map(drop)
    }

    async fn check_query(&self, query: &str, flags: &[&str], expected: &Answer) -> Result<(), String> {
        let began = Instant::now();
        loop {
            let compared = compare(query, &ask(&self.live, query).await, expected);
            if compared.is_ok() || !flags.contains(&"eventually") || began.elapsed() > WAIT_MAX {
                return compared;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn topics(&self) -> Vec<String> {
        self.column("SELECT name FROM daybook.topics").await
    }

    async fn column(&self, query: &str) -> Vec<String> {
        self.live.rows(query).await.unwrap().into_iter().flatten().flatten().collect()
    }
}

async fn connect(member: &Server) -> Database {
    let database = Database::connect(member).await;
    database.rows(&format!("SET daybook.wait_ms = {}", WAIT_MAX.as_millis())).await.unwrap();
    database
}

async fn ask(database: &Database, sql: &str) -> Answer {
    let messages = database.client.simple_query(sql).await.map_err(|error| match error.as_db_error() {
        Some(error) => {
            let parts = [Some(error.message()), error.detail(), error.hint()];
            format!("{}: {}", error.code().code(), parts.into_iter().flatten().collect::<Vec<_>>().join(" "))
        }
        None => error.to_string(),
    })?;

    let mut header = String::new();
    let mut rows = Vec::new();
    for message in messages {
        if let SimpleQueryMessage::RowDescription(columns) = &message {
            header = columns.iter().map(|column| column.name()).collect::<Vec<_>>().join(" | ");
        } else if let SimpleQueryMessage::Row(row) = &message {
            rows.push((0..row.len()).map(|at| row.get(at).unwrap_or("NULL")).collect::<Vec<_>>().join(" | "));
        }
    }

    rows.sort();
    rows.insert(0, header);
    Ok(rows)
}

fn compare(what: &str, seen: &Answer, expected: &Answer) -> Result<(), String> {
    let show = |answer: &Answer| answer.as_ref().map_or_else(|error| format!("ERROR: {error}"), |rows| rows.join("\n"));
    match (seen, expected) {
        (Ok(seen), Ok(expected)) if seen == expected => Ok(()),
        (Err(seen), Err(expected)) if seen.contains(expected) => Ok(()),
        _ => Err(format!("{what} returned\n{}\ninstead of\n{}", show(seen), show(expected))),
    }
}
