//! A real PostgreSQL with a data directory and a port of its own, for tests.
//!
//! PostgreSQL must be installed from system packages. A test that starts it belongs to the long tier.
//! `DAYBOOK_POSTGRES` selects another version's program directory. The suite `postgres-versions` fetches several
//! versions and runs the capture tests with each.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// PostgreSQL doesn't run as root; Debian's packages make this user for it.
const USER: &str = "postgres";
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// A running cluster. It stops when this value is dropped or the process ends.
#[derive(Debug)]
pub struct Postgres {
    programs: PathBuf,
    directory: TempDir,
    port: u16,
    settings: Vec<String>,
}

impl Postgres {
    /// With `settings` as `name=value`, on top of logical replication.
    pub fn start(settings: &[&str]) -> Self {
        let postgres = Self::without_data(settings.iter().map(|setting| (*setting).to_owned()).collect());

        let initdb =
            ["--auth=trust", "--no-sync", "--encoding=UTF8", "--locale=C.UTF-8", "--username=postgres", "--pgdata"];
        run(postgres.command("initdb").args(initdb).arg(postgres.data()));
        if postgres.settings.iter().any(|setting| setting == "ssl=on") {
            postgres.make_certificate();
        }

        postgres.launch();
        postgres
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// The libpq connection string.
    pub fn connection(&self) -> String {
        format!("host=127.0.0.1 port={} user=postgres dbname=postgres", self.port)
    }

    /// A command for a PostgreSQL client program, configured for this cluster.
    pub fn program(&self, name: &str) -> Command {
        let mut command = self.command(name);
        command.env("PGHOST", "127.0.0.1").env("PGPORT", self.port.to_string()).env("PGUSER", "postgres");
        command
    }

    /// Runs a client program and returns its output.
    pub fn run(&self, name: &str, arguments: &[&str]) -> String {
        run(self.program(name).args(arguments))
    }

    /// Stops all PostgreSQL processes abruptly, as in a crash, and restarts the cluster.
    pub fn crash(&self) {
        run(self.command("pg_ctl").args(["stop", "--mode=immediate", "--silent", "--pgdata"]).arg(self.data()));
        self.launch();
    }

    /// Shuts the cluster down cleanly, so that its standbys receive everything.
    pub fn stop(&self) {
        run(self.command("pg_ctl").args(["stop", "--mode=fast", "--silent", "--pgdata"]).arg(self.data()));
    }

    /// Starts a second cluster from a copy of the disk, with the replication slots. This one restarts for that.
    pub fn copy(&self) -> Self {
        let copy = self.copy_disk();
        copy.launch();
        copy
    }

    /// Like [`Self::copy`], but the second cluster follows this one until it is promoted.
    pub fn standby(&self) -> Self {
        let mut standby = self.copy_disk();
        run(self.command("/usr/bin/touch").arg(standby.data().join("standby.signal")));
        standby.settings.push(format!("primary_conninfo={}", self.connection()));
        standby.launch();
        standby
    }

    /// The server's self-signed certificate for 127.0.0.1, used with `ssl=on`.
    pub fn certificate(&self) -> PathBuf {
        self.data().join("server.crt")
    }

    fn without_data(settings: Vec<String>) -> Self {
        let programs = programs().expect("PostgreSQL is installed (apt-get install postgresql)");
        let directory =
            tempfile::Builder::new().prefix("daybook-postgres-").tempdir().expect("a directory can be made");
        if is_root() {
            run(Command::new("chown").arg(USER).arg(directory.path()));
        }
        Self { programs, directory, port: crate::reserved_port(), settings }
    }

    fn copy_disk(&self) -> Self {
        let copy = Self::without_data(self.settings.clone());
        self.stop();
        run(Command::new("cp").arg("--archive").arg(self.data()).arg(copy.data()));
        self.launch();
        copy
    }

    fn make_certificate(&self) {
        const REQUEST: &str = "[req]\ndistinguished_name = name\nx509_extensions = more\n[name]\n[more]\n\
            subjectAltName = IP:127.0.0.1\nbasicConstraints = CA:FALSE\n";
        let request = self.data().join("request.cnf");
        std::fs::write(&request, REQUEST).expect("a file can be written");
        let mut openssl = self.command("/usr/bin/openssl");
        openssl
            .args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=postgres", "-config"])
            .arg(request);
        run(openssl.arg("-keyout").arg(self.data().join("server.key")).arg("-out").arg(self.certificate()));
    }

    fn data(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn launch(&self) {
        let mut command = self.command("postgres");
        command.arg("-D").arg(self.data()).arg("-p").arg(self.port.to_string());
        let ours = ["listen_addresses=127.0.0.1", "unix_socket_directories=", "wal_level=logical", "fsync=off"];
        for setting in ours.into_iter().chain(self.settings.iter().map(String::as_str)) {
            command.args(["-c", setting]);
        }
        let log = std::fs::File::create(self.directory.path().join("log")).expect("a file can be made");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        // The child gets a signal when the thread that started it ends, so that thread waits for the child.
        std::thread::spawn(move || command.spawn().expect("postgres can be started").wait());
        let deadline = Instant::now() + START_TIMEOUT;
        let mut ready = self.command("pg_isready");
        ready.args(["--quiet", "--host=127.0.0.1", "--port"]).arg(self.port.to_string());
        while !ready.status().expect("pg_isready can be started").success() {
            let log = || std::fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
            assert!(Instant::now() < deadline, "PostgreSQL did not start; its log:\n{}", log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// A command that runs as a user that PostgreSQL accepts and ends with this process.
    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]);
        if is_root() {
            command.args(["--reuid", USER, "--regid", USER, "--clear-groups"]);
        }
        command.arg("--").arg(self.programs.join(program)).current_dir("/");
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let mut stop = self.command("pg_ctl");
        stop.args(["stop", "--mode=immediate", "--silent", "--pgdata"]).arg(self.data());
        // Errors cannot be reported from a destructor.
        let _ = stop.output();
    }
}

/// Where the chosen version has its programs, or the newest that is installed.
fn programs() -> Option<PathBuf> {
    if let Some(chosen) = std::env::var_os("DAYBOOK_POSTGRES") {
        return Some(chosen.into());
    }
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().filter_map(Result::ok);
    let number = |path: &Path| path.file_name().and_then(OsStr::to_str).and_then(|name| name.parse::<u32>().ok());
    let newest = versions.map(|version| version.path()).max_by_key(|path| number(path));
    newest.map(|version| version.join("bin")).filter(|programs| programs.join("postgres").exists())
}

fn is_root() -> bool {
    let id = Command::new("id").arg("-u").output().map(|output| output.stdout);
    id.is_ok_and(|id| id.trim_ascii() == b"0")
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} ended with {}:\n{errors}", output.status);
    String::from_utf8_lossy(&output.stdout).into_owned()
}
