//! Parses and runs one test file of `daybook test`, which checks the views of a project on a temporary server. The file
//! has SQL statements, and three statements that only tests have: `SET CLOCK`, `APPEND` and `EXPECT`.
//!
//! ```sql
//! SET CLOCK '2027-01-04 10:00';
//! INSERT INTO orders VALUES (1, 'tea', 4.50);
//! APPEND TO 'order-1' TYPE 'OrderPaid' DATA '{"amount": 4.5}';
//! EXPECT revenue VALUES ('tea', 4.50);
//! EXPECT (SELECT * FROM revenue WHERE total < 0) EMPTY;
//! ```

use std::path::Path;

use anyhow::{Context, anyhow, ensure};
use chrono::{DateTime, NaiveDate, NaiveDateTime};
use daybook_client::http;
use daybook_client::sql::ServerError;
use daybook_text::{SqlError, Token, TokenCursor};
use daybook_world::{Clock, RealClock};
use serde_json::{Value, json};

use super::expectation::Expectation;
use super::folder::{Folder, explained};
use super::test_server::TestServer;
use crate::commands::sql::Client;

#[derive(Default)]
pub(super) struct TestFile {
    statements: Vec<TestStatement>,
}

struct TestStatement {
    /// The path of the file and the number of the line.
    location: String,
    text: String,
    action: Action,
}

enum Action {
    Sql,
    SetClock { time_ms: i64 },
    Append { stream: String, event: Value },
    Expect(Expectation),
}

impl TestFile {
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("can't read {}", path.display()))?;
        let words = daybook_text::tokenize(&text).map_err(|error| anyhow!("{}: {}", path.display(), error.message))?;

        let mut statements = Vec::new();
        for words in words.split(|word| word.token == Token::SemiColon) {
            let Some((first, last)) = words.first().zip(words.last()) else { continue };
            let location = format!("{}:{}", path.display(), text[..first.start].matches('\n').count() + 1);
            let action = read_action(TokenCursor::new(&text[..last.end], words));
            let action = action.map_err(|error| anyhow!("{location}: {}", error.message))?;
            statements.push(TestStatement { location, text: text[first.start..last.end].to_owned(), action });
        }
        Ok(Self { statements })
    }

    /// Starts a server with the definitions of `folder`, and runs the test on it. The error explains the first failure.
    pub fn run(&self, folder: &Folder, setup: Option<&Self>) -> anyhow::Result<()> {
        let has_expectation = self.statements.iter().any(|statement| matches!(statement.action, Action::Expect(_)));
        ensure!(has_expectation || self.statements.is_empty(), "the file has no EXPECT statement, so it tests nothing");

        // The clock cannot go back, so it begins at the first time that the test names.
        let mut all = setup.iter().flat_map(|setup| &setup.statements).chain(&self.statements);
        let first_time =
            all.find_map(|each| if let Action::SetClock { time_ms } = each.action { Some(time_ms) } else { None });
        let mut server = TestServer::start(first_time.unwrap_or_else(|| RealClock.now_ms()))?;
        let mut client = Client::new(&server.session)?;

        setup.map_or(Ok(()), |setup| setup.run_statements(&mut server, &mut client))?;
        folder.run(&mut client, "WITHOUT CONNECTORS")?;
        self.run_statements(&mut server, &mut client)
    }

    fn run_statements(&self, server: &mut TestServer, client: &mut Client) -> anyhow::Result<()> {
        for TestStatement { location, text, action } in &self.statements {
            let outcome = match action {
                Action::Sql => client.execute(text, None).map(drop),
                Action::SetClock { time_ms } => server.set_clock(*time_ms),
                Action::Append { stream, event } => append(server, stream, event),
                Action::Expect(expectation) => expectation.check(client),
            };

            outcome.map_err(|error| match error.downcast_ref::<ServerError>() {
                Some(refusal) => explained(refusal, Some((location, text.lines().next().unwrap_or_default()))),
                None => error.context(location.clone()),
            })?;
        }
        Ok(())
    }
}

fn append(server: &TestServer, stream: &str, event: &Value) -> anyhow::Result<()> {
    let path = format!("/streams/{}", http::encoded(stream));
    http::Client::new(&server.session)?.post::<Value>(&path, &json!([event]).to_string())?;
    Ok(())
}

fn read_action(mut words: TokenCursor<'_>) -> Result<Action, SqlError> {
    let action = if words.accept(&["SET", "CLOCK"]) {
        let invalid =
            || SqlError::syntax("the time must be written as in '2027-01-04 10:00'; without an offset, it is in UTC");
        Action::SetClock { time_ms: parse_time_ms(&words.string()?).ok_or_else(invalid)? }
    } else if words.accept(&["APPEND", "TO"]) {
        let stream = words.string()?;
        let event_type = words.expect("TYPE").and_then(|()| words.string())?;
        let data = if words.accept(&["DATA"]) { words.string()? } else { "{}".to_owned() };
        let data: Value =
            serde_json::from_str(&data).map_err(|error| SqlError::syntax(format!("DATA is not JSON: {error}")))?;
        Action::Append { stream, event: json!({ "type": event_type, "data": data }) }
    } else if words.accept(&["EXPECT"]) {
        return Expectation::read(words).map(Action::Expect);
    } else {
        return Ok(Action::Sql);
    };
    words.expect_end().map(|()| action)
}

fn parse_time_ms(text: &str) -> Option<i64> {
    let text = text.replace('T', " ");
    let text = text.trim_end_matches('Z');
    let with_offset = ["%F %T%.f%#z", "%F %R%#z"].iter().find_map(|format| DateTime::parse_from_str(text, format).ok());
    let in_utc = || {
        let time = ["%F %T%.f", "%F %R"].iter().find_map(|format| NaiveDateTime::parse_from_str(text, format).ok());
        time.or_else(|| NaiveDate::parse_from_str(text, "%F").ok()?.and_hms_opt(0, 0, 0))
    };
    let time = with_offset.map(|time| time.naive_utc()).or_else(in_utc)?;
    Some(time.and_utc().timestamp_millis()).filter(|time_ms| *time_ms > 0)
}
