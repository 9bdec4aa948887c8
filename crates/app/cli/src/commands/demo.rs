//! `daybook demo` starts a server with a small shop that keeps producing data, so that a new user has something to look
//! at in the console.
//!
//! The server is a child process, and the shop uses it as any other client would. This file starts both, and repeats
//! the work of each part of the shop until it is interrupted. The parts are in `demo/`.

mod consumers;
mod setup;
mod shipping;
mod shop;

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use daybook_client::addresses::Addresses;
use daybook_client::credentials::Credentials;
use daybook_client::error_advice;
use daybook_client::http::Client;
use daybook_client::output::print_line;
use daybook_client::session::Session;
use tokio::time::{MissedTickBehavior, interval, sleep};

use self::consumers::Consumer;
use self::shipping::Shipping;
use self::shop::Shop;
use super::child_server::{self, address};
use crate::standard_error;

/// Names and passwords.
const ADMINISTRATOR: (&str, &str) = ("admin", "demo-admin-password");
const VIEWER: (&str, &str) = ("viewer", "demo-viewer-password");

const PAYMENTS: &str = "payments";
const PAGE_VIEWS: &str = "page-views";
/// How often each part of the shop works.
const STEP: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub struct DemoArguments {
    /// Create an administrator and a read-only user, and require signing in.
    #[arg(long)]
    sign_in: bool,
    /// Keep the data in this new directory. By default, it is deleted at the end.
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Address for Kafka clients; port 0 picks a free one.
    #[arg(long, value_name = "ADDR")]
    kafka: Option<String>,
    /// Address for HTTP and the console; port 0 picks a free one.
    #[arg(long, value_name = "ADDR")]
    http: Option<String>,
    /// Address for SQL clients; port 0 picks a free one.
    #[arg(long, value_name = "ADDR")]
    sql: Option<String>,
    /// Address for other members.
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:0")]
    cluster: Option<String>,
    /// Set any setting of the server; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    sets: Vec<String>,
}

pub async fn run(arguments: &DemoArguments) -> anyhow::Result<()> {
    let stop = daybook_node::stop_requested(false)?;
    let temporary = tempfile::Builder::new().prefix("daybook-demo-").tempdir()?;
    let data = arguments.data.as_deref().unwrap_or(temporary.path());
    let has_files = data.read_dir().is_ok_and(|mut files| files.next().is_some());
    ensure!(!has_files, "{} is not empty; use a new directory, or open this one with `daybook serve`", data.display());

    let mut server = start_server(arguments, data)?;
    let result = tokio::select! {
        biased;
        () = stop => Ok(()),
        result = run_shop(&mut server, arguments.sign_in) => result,
    };

    // This closes its standard input first.
    server.wait()?;
    result
}

fn start_server(arguments: &DemoArguments, data: &Path) -> anyhow::Result<Child> {
    let mut command = child_server::command(data)?;
    command.args([
        "--set=log.level=warn",
        "--set=distance.interval_ms=1000",
        "--set=checkpoint.interval_ms=10000",
        "--set=cleaner.retention_interval_ms=5000",
    ]);
    command.args(arguments.sets.iter().map(|set| format!("--set={set}")));

    let DemoArguments { kafka, http, sql, cluster, .. } = arguments;
    for (flag, address) in [("kafka", kafka), ("http", http), ("sql", sql), ("cluster", cluster)] {
        command.args(address.iter().map(|address| format!("--{flag}={address}")));
    }

    command.envs(arguments.sign_in.then_some(("DAYBOOK_SECURITY_ADMIN_PASSWORD", ADMINISTRATOR.1)));
    command.spawn().context("can't start the server")
}

async fn run_shop(server: &mut Child, signs_in: bool) -> anyhow::Result<()> {
    let mut output = BufReader::new(server.stdout.take().expect("it is piped")).lines();
    let ready = tokio::task::spawn_blocking(move || output.next()).await?;
    let ready = ready.context("the server failed to start; see its message above")??;
    let kafka = address(&ready, "kafka=")?;
    let http = address(&ready, "http=")?;
    let sql = address(&ready, "sql=")?;
    let is_local = [kafka, http, sql].iter().all(|address| address.ip().is_loopback());
    ensure!(is_local || !signs_in, "the passwords of --sign-in are public; use it only with loopback addresses");
    print_line(&ready)?;

    let credentials =
        if signs_in { Credentials::of_user(ADMINISTRATOR.0, ADMINISTRATOR.1) } else { Credentials::default() };
    let addresses = Addresses { bootstrap: Some(kafka.to_string()), http: Some(http.to_string()), sql: None };
    let session = Session::new(addresses, credentials, false);
    let client = Client::new(&session)?;
    if signs_in {
        setup::create_viewer(&client)?;
    }

    let mut shop = Shop::open(&session, client, sql).await?;
    let shipping = Shipping::create(&session, http).await?;
    let mut billing = Consumer::connect(&session, "billing", PAYMENTS, usize::MAX).await?;
    let mut slow = Consumer::connect(&session, "recommendations", PAGE_VIEWS, shop::PAGE_VIEWS_PER_STEP / 2).await?;
    billing.step().await?;
    slow.step().await?;
    announce(http, signs_in)?;

    let parts = async {
        tokio::join!(
            repeat("the shop", async || shop.step().await),
            repeat("shipping", async || shipping.consume().await),
            repeat("billing", async || billing.step().await),
            repeat("recommendations", async || slow.step().await),
        )
    };
    tokio::select! {
        _ = parts => Ok(()),
        result = watch(server) => result,
    }
}

fn announce(http: SocketAddr, signs_in: bool) -> anyhow::Result<()> {
    print_line(&format!("console: http://{http}/"))?;

    for (user, password) in [ADMINISTRATOR, VIEWER].into_iter().filter(|_| signs_in) {
        standard_error::write(format!("Sign in as {user} with the password {password}\n"));
    }
    standard_error::write("The shop is running. Try `daybook status` and `daybook check`. Ctrl-C stops it.\n");
    Ok(())
}

/// Never returns. The user may delete what a part needs, and the other parts should continue.
async fn repeat(name: &str, mut step: impl AsyncFnMut() -> anyhow::Result<()>) {
    let mut ticks = interval(STEP);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);

    let mut failures = 0_u64;
    loop {
        ticks.tick().await;
        let result = step().await;
        failures = if result.is_ok() { 0 } else { failures + 1 };

        // One failure is normal, as when retention removes the next record of the slow consumer.
        if let (Err(error), 2) = (result, failures) {
            standard_error::write(format!("{name} has failed and keeps trying: {}\n", error_advice::causes(&error)));
        }
    }
}

async fn watch(server: &mut Child) -> anyhow::Result<()> {
    loop {
        match server.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => bail!("the server ended with {status}; see its log above"),
            None => sleep(STEP).await,
        }
    }
}
