//! The temporary server on which `daybook test` runs one test of a project's SQL.
//!
//! It is a child process with its own directory. Views can depend on the time, so the server reads its clock from a
//! file, which changes only when the test sets it.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::Child;

use anyhow::{Context, ensure};
use daybook_client::addresses::Addresses;
use daybook_client::credentials::Credentials;
use daybook_client::session::Session;
use daybook_world::CLOCK_FILE_VARIABLE;
use tempfile::TempDir;

use crate::commands::child_server::{self, address};
use crate::commands::sql::Client;

/// Views take the current time from the latest entry of the log. So after the clock is set, a row is written to this
/// table, only to add an entry with the new time.
const CLOCK_TABLE: &str = "daybook_test_clock";

pub(super) struct TestServer {
    /// Signs in as an administrator.
    pub session: Session,
    process: Child,
    now_ms: i64,
    dir: TempDir,
}

impl TestServer {
    pub fn start(now_ms: i64) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("daybook-test-").tempdir()?;
        let password = uuid::Uuid::new_v4().to_string();
        write_clock(&dir, now_ms)?;

        let mut command = child_server::command(&dir.path().join("data"))?;
        command.args(["kafka", "http", "sql", "cluster"].map(|listener| format!("--{listener}=127.0.0.1:0")));
        command.args(["--set=log.level=error", "--set=wal.sync=os"]);
        command.env("DAYBOOK_SECURITY_ADMIN_PASSWORD", &password).env(CLOCK_FILE_VARIABLE, clock_file(&dir));
        let mut process = command.spawn().context("can't start the server")?;

        let ready = BufReader::new(process.stdout.take().expect("it is piped")).lines().next();
        let ready = ready.context("the server failed to start; see its message above")??;
        let addresses = Addresses {
            bootstrap: None,
            http: Some(address(&ready, "http=")?.to_string()),
            sql: Some(address(&ready, "sql=")?.to_string()),
        };
        let session = Session::new(addresses, Credentials::of_user("admin", &password), false);
        Ok(Self { session, process, now_ms, dir })
    }

    pub fn set_clock(&mut self, now_ms: i64) -> anyhow::Result<()> {
        ensure!(now_ms >= self.now_ms, "the clock cannot go back; use another file for an earlier time");
        if now_ms == self.now_ms {
            return Ok(());
        }
        self.now_ms = now_ms;
        write_clock(&self.dir, now_ms)?;

        // This uses a new connection, because that of the test can have another role, or an open transaction.
        let mut client = Client::new(&self.session)?;
        client.execute(&format!("CREATE TABLE IF NOT EXISTS {CLOCK_TABLE} (time_ms bigint)"), None)?;
        client.execute(&format!("INSERT INTO {CLOCK_TABLE} VALUES ({now_ms})"), None).map(drop)
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        // `wait` first closes the server's standard input, which makes it stop. The directory is removed afterwards.
        let _ = self.process.wait();
    }
}

/// The server can read the file at any time, so it is replaced as a whole.
fn write_clock(dir: &TempDir, now_ms: i64) -> anyhow::Result<()> {
    let next = dir.path().join("next-clock");
    std::fs::write(&next, now_ms.to_string())?;
    Ok(std::fs::rename(next, clock_file(dir))?)
}

fn clock_file(dir: &TempDir) -> PathBuf {
    dir.path().join("clock")
}
