//! `daybook serve --members N`: a cluster of child processes on this machine.
//!
//! A child stops when its standard input closes, so none outlives this process. A child that ends is not restarted.
//!
//! Each child is a *member* of the cluster, and prints a *ready line* with its addresses once it serves clients. This
//! process prints one combined ready line, but only after enough members have become voters of the Raft group, so that
//! a script can stop a member at once without stopping the cluster.

use std::io::{BufRead, BufReader, Lines};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daybook_client::output::print_line;
use daybook_node::member::{NODE_FILE, Port, join_token, voters_of};
use daybook_settings::{Address, SettingValue, Settings};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::commands::config::SettingFlags;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

struct LocalCluster<'a> {
    flags: &'a SettingFlags,
    settings: &'a Settings,
    members: Vec<MemberProcess>,
    /// What the first member prints after its ready line: the number of working voters, repeatedly.
    voter_counts: Option<Lines<BufReader<ChildStdout>>>,
}

struct MemberProcess {
    number: u8,
    child: Child,
    /// Copies the child's log to standard error.
    log: JoinHandle<()>,
    ready_line: String,
}

pub async fn run(flags: &SettingFlags, settings: &Settings, count: u8) -> anyhow::Result<()> {
    let data = settings.data.display();
    ensure!(
        !settings.data.join(NODE_FILE).exists(),
        "{data} is the directory of a single node; use another --data, or move its contents to {data}/member-1 to keep them"
    );
    let mut cluster = LocalCluster { flags, settings, members: Vec::new(), voter_counts: None };
    let stop = daybook_node::stop_requested(false)?;
    let result = tokio::select! {
        biased;
        () = stop => Ok(()),
        result = cluster.serve(count) => result,
    };
    cluster.members.iter_mut().for_each(|member| member.child.stdin = None);
    for mut member in cluster.members {
        member.child.wait()?;
        let _ = member.log.join();
    }
    result
}

impl LocalCluster<'_> {
    async fn serve(&mut self, count: u8) -> anyhow::Result<()> {
        let exists = |number: &u8| self.directory(*number).join(NODE_FILE).exists();
        let (existing, new): (Vec<u8>, Vec<u8>) = (1..=count).partition(exists);
        ensure!(
            !exists(&(count + 1)),
            "{} holds more than {count} members; raise --members",
            self.settings.data.display()
        );
        // Existing members become ready only together. New ones join in turn, so that their node ids are in order.
        existing.into_iter().try_for_each(|number| self.spawn(number, None))?;
        self.read_ready_lines().await?;
        for number in new {
            let token = self.members.first().map(|first| join_token(&self.directory(first.number))).transpose()?;
            self.spawn(number, token)?;
            self.read_ready_lines().await?;
        }
        self.members.sort_by_key(|member| member.number);
        while self.working_voters().await? < voters_of(count.into()) {}
        self.voter_counts = None;
        let fields = Port::ALL.map(|port| {
            let addresses: Vec<_> = self.members.iter().map(|member| member.address(port)).collect();
            format!("{}={}", port.name(), addresses.join(","))
        });
        print_line(&format!("daybook ready {} data={}", fields.join(" "), self.settings.data.display()))?;
        let notifier = daybook_node::Notifier::from_environment()?;
        tokio::spawn(async move { notifier.report_readiness(|| None).await });

        while !self.members.is_empty() {
            sleep(POLL_INTERVAL).await;
            self.members.retain_mut(|member| {
                let Ok(Some(status)) = member.child.try_wait() else { return true };
                log(member.number, &format!("ended with {status}"));
                false
            });
        }
        bail!("all members have ended")
    }

    fn spawn(&mut self, number: u8, token: Option<String>) -> anyhow::Result<()> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", "--supervised", "--data"]).arg(self.directory(number));
        if let Some(file) = self.flags.config_file() {
            command.arg("--config").arg(file);
        }
        command.args(self.flags.assignments().iter().map(|(key, value, _)| format!("--set={key}={value}")));
        // The configured ports belong to the first member. The others get port 0, so the system chooses free ones.
        for port in Port::ALL.into_iter().filter(|_| number > 1) {
            let (listen, advertised) = port.configured(self.settings);
            for (key, address) in [("listen", Some(listen)), ("advertised", advertised)] {
                command.args(
                    address.map(|address| {
                        format!("--set={}.{key}={}", port.name(), Address { port: 0, ..address.clone() })
                    }),
                );
            }
        }
        if number > 1 {
            let mut extras = self.settings.kafka.extra_listeners.clone();
            let addresses = extras.iter_mut().flat_map(|extra| extra.advertised.iter_mut().chain([&mut extra.listen]));
            addresses.for_each(|address| address.port = 0);
            command.arg(format!("--set=kafka.extra_listeners={}", extras.print()));

            let end_users = self.settings.http.end_user_listen.clone().map(|address| Address { port: 0, ..address });
            command.args(end_users.map(|address| format!("--set=http.end_user_listen={address}")));
        }
        // The token for joining contains the cluster's secret. Other users can read arguments, but not the environment.
        command.envs(token.map(|token| ("DAYBOOK_CLUSTER_JOIN", token)));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("can't start member {number}"))?;
        log(number, &format!("started with pid {}", child.id()));
        let lines = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        let log = std::thread::Builder::new()
            .spawn(move || lines.map_while(Result::ok).for_each(|line| log(number, &line)))?;
        self.members.push(MemberProcess { number, child, log, ready_line: String::new() });
        Ok(())
    }

    /// Fails as soon as any member ends, because the others may be waiting for it.
    async fn read_ready_lines(&mut self) -> anyhow::Result<()> {
        let mut reads = tokio::task::JoinSet::new();
        for (index, member) in self.members.iter_mut().enumerate() {
            if let Some(output) = member.child.stdout.take() {
                let mut lines = BufReader::new(output).lines();
                reads.spawn_blocking(move || (index, lines.next(), lines));
            }
        }
        while let Some((index, line, rest)) = reads.join_next().await.transpose()? {
            self.voter_counts.get_or_insert(rest);
            let member = &mut self.members[index];
            member.ready_line =
                line.with_context(|| format!("member {} failed to start; see its log above", member.number))??;
        }
        Ok(())
    }

    async fn working_voters(&mut self) -> anyhow::Result<usize> {
        for member in &mut self.members {
            ensure!(
                member.child.try_wait()?.is_none(),
                "member {} ended during the start; see its log above",
                member.number
            );
        }
        let mut counts = self.voter_counts.take().context("no member has started")?;
        let (count, counts) = spawn_blocking(move || (counts.next(), counts)).await?;
        self.voter_counts = Some(counts);
        Ok(count.context("a member ended during the start; see its log above")??.parse()?)
    }

    fn directory(&self, number: u8) -> PathBuf {
        self.settings.data.join(format!("member-{number}"))
    }
}

impl MemberProcess {
    fn address(&self, port: Port) -> &str {
        self.ready_line
            .split(' ')
            .find_map(|field| field.strip_prefix(port.name())?.strip_prefix('='))
            .unwrap_or_default()
    }
}

fn log(number: u8, line: &str) {
    crate::standard_error::write(format!("member-{number} {line}\n"));
}
