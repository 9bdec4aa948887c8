//! Several servers that form a cluster. Members are named by their node ids, which start at 1.
//!
//! Every method panics if the cluster does not do what is asked.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::{Launch, Server, eventually, http_get};

/// Detects a hang. It is not a performance requirement.
const WAIT_MAX: Duration = Duration::from_secs(90);

/// The running members are killed when this is dropped.
#[derive(Debug)]
pub struct Cluster {
    template: Launch,
    launches: BTreeMap<u32, Launch>,
    running: BTreeMap<u32, Server>,
}

impl Cluster {
    /// Starts an odd number of members, and waits until all vote. They use the settings of `template`, and the
    /// directories `member-1` and so on in its data directory.
    pub fn start(template: Launch, members: u32) -> Self {
        let mut cluster = Self { template, launches: BTreeMap::new(), running: BTreeMap::new() };
        let nodes: Vec<_> = (0..members).map(|_| cluster.add()).collect();
        cluster.wait_for(&nodes, &[]);
        cluster
    }

    /// Starts a new member, waits until it is ready, and returns its node id.
    pub fn add(&mut self) -> u32 {
        let data = self.template.data().join(format!("member-{}", self.launches.len() + 1));
        let launch = self.template.clone().with_data(&data);
        // A member remembers its ports, and takes others if they are in use. The first may remain a single node, which does not.
        self.add_with(if self.launches.is_empty() { launch.reserve_ports() } else { launch })
    }

    /// Like [`Self::add`], with the directory, addresses and settings of `launch`.
    pub fn add_with(&mut self, launch: Launch) -> u32 {
        let node = self.launches.len() as u32 + 1;
        let server = started(&launch.clone().set("cluster.join", &self.addresses(Server::cluster)));
        self.launches.insert(node, launch);
        self.running.insert(node, server);
        node
    }

    pub fn member(&self, node: u32) -> &Server {
        &self.running[&node]
    }

    /// The running members.
    pub fn members(&self) -> impl Iterator<Item = &Server> {
        self.running.values()
    }

    /// One address of each running member, separated by commas.
    pub fn addresses(&self, address: fn(&Server) -> &str) -> String {
        self.members().map(address).collect::<Vec<_>>().join(",")
    }

    /// How a member is restarted.
    pub fn launch(&mut self, node: u32) -> &mut Launch {
        self.launches.get_mut(&node).expect("the member was added")
    }

    /// Takes a member out of the running ones, for the caller to stop it.
    pub fn take(&mut self, node: u32) -> Server {
        self.running.remove(&node).expect("the member is running")
    }

    /// Starts stopped members at the same time, and waits until they are ready.
    pub fn restart(&mut self, nodes: &[u32]) {
        std::thread::scope(|scope| {
            let launches = nodes.iter().map(|node| &self.launches[node]);
            let starting: Vec<_> = launches.map(|launch| scope.spawn(|| started(launch))).collect();
            let servers = starting.into_iter().map(|thread| thread.join().expect("the member starts"));
            self.running.extend(nodes.iter().copied().zip(servers));
        });
    }

    /// Waits until a running member leads, and returns its node id.
    pub fn leader(&self) -> u32 {
        eventually("a leader", WAIT_MAX, || self.leader_status()).0
    }

    /// The member to kill in round `round`: the leader, or in every third round the next member.
    pub fn victim(&self, round: u64) -> u32 {
        let leader = self.leader();
        if round % 3 == 2 { leader % self.launches.len() as u32 + 1 } else { leader }
    }

    /// Waits until the leader reports exactly these members, and all running ones as ready.
    pub fn wait_for(&self, voters: &[u32], learners: &[u32]) {
        eventually(&format!("voters {voters:?} and learners {learners:?}"), WAIT_MAX, || {
            let (_, status) = self.leader_status()?;
            let members = status["members"].as_array().expect("it is a list");
            let is_listed = |node: &u32, is_learner| {
                members.iter().any(|member| {
                    let is_ready = member["problem"].is_null() || !self.running.contains_key(node);
                    member["node"] == *node
                        && (member["role"] != "leader" && member["role"] != "follower") == is_learner
                        && is_ready
                })
            };
            let is_expected = members.len() == voters.len() + learners.len()
                && voters.iter().all(|node| is_listed(node, false))
                && learners.iter().all(|node| is_listed(node, true));
            if is_expected && status["changing"] == false { Ok(()) } else { Err(status.to_string()) }
        });
    }

    /// Stops all running members with SIGTERM, and checks that they exit successfully.
    pub fn terminate(&mut self) {
        while let Some((node, server)) = self.running.pop_last() {
            let exit = server.terminate();
            assert!(
                exit.status.success() && !exit.stderr.contains("panicked"),
                "node {node} ended with {}:\n{}",
                exit.status,
                exit.stderr
            );
        }
    }

    fn leader_status(&self) -> Result<(u32, Value), String> {
        let status =
            |server: &Server| serde_json::from_str::<Value>(&http_get(server.http(), "/cluster").ok()?.body).ok();
        let mut statuses = self.running.iter().filter_map(|(node, server)| Some((*node, status(server)?)));
        statuses.find(|(node, status)| status["leader"] == *node).ok_or_else(|| "no running member leads".to_owned())
    }
}

fn started(launch: &Launch) -> Server {
    launch.start().unwrap_or_else(|error| panic!("{}: {error}", launch.data().display()))
}
