//! A real S3 server: SeaweedFS, from `PATH`. A test that starts it belongs to the long tier.
//!
//! Every method panics if the server does not do what is asked.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::{Launch, Process, binary, wait_until};

const ACCESS_KEY: &str = "tester";
const SECRET_KEY: &str = "secret-of-the-test-bucket";
/// Detects a hang. It is not a performance requirement.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Killed when it is dropped.
#[derive(Debug)]
pub struct S3Server {
    dir: PathBuf,
    /// HTTP and gRPC of each component, beginning with S3; then HTTPS of S3.
    ports: Vec<u16>,
    process: Option<Process>,
}

impl S3Server {
    /// The value of `tier.url`.
    pub const URL: &str = "s3://data/daybook";

    pub fn start(dir: &Path) -> Self {
        let ports = std::iter::repeat_with(crate::reserved_port).take(9).collect();

        std::fs::create_dir_all(dir).expect("the directory can be created");
        Command::new(binary()).env_clear().args(["cert", "dev"]).current_dir(dir).output().expect("daybook runs");

        let mut server = Self { dir: dir.to_owned(), ports, process: None };
        server.restart();
        server
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn restart(&mut self) {
        let mut command = Command::new("weed");
        command.args("-logtostderr server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -s3 -s3.port.iceberg=0".split(' '));
        command.args("-master.peers=none -master.telemetry=false -volume.max=100 -volume.minFreeSpace=0".split(' '));
        for (name, ports) in ["s3", "filer", "volume", "master"].iter().zip(self.ports.chunks(2)) {
            command.arg(format!("-{name}.port={}", ports[0])).arg(format!("-{name}.port.grpc={}", ports[1]));
        }
        command.args(["-s3.cert.file=certs/node.crt", "-s3.key.file=certs/node.key"]);
        command.arg(format!("-s3.port.https={}", self.ports[8]));
        command.env_clear().env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        // One volume instead of seven. In any case, SeaweedFS delays writes for 15 seconds after its start.
        command.env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1");
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.current_dir(&self.dir).stdout(Stdio::piped()).stderr(Stdio::piped());
        self.process = Some(Process::spawn(&mut command, None).expect("weed (SeaweedFS) is in PATH"));
        let listens = || std::net::TcpStream::connect(("127.0.0.1", self.ports[0])).ok();
        // The first object creates the bucket.
        let stores = || listens().and_then(|_| self.request("/ready", &["-X", "PUT", "-d", "yes"]));
        wait_until(START_TIMEOUT, stores).expect("SeaweedFS accepts an object");
    }

    /// The keys and values that connect to the bucket.
    pub fn settings(&self) -> [(&'static str, String); 4] {
        [
            ("tier.url", Self::URL.to_owned()),
            ("tier.endpoint", format!("http://127.0.0.1:{}", self.ports[0])),
            ("tier.access_key_id", ACCESS_KEY.to_owned()),
            ("tier.secret_access_key", SECRET_KEY.to_owned()),
        ]
    }

    /// The `tier.endpoint` with TLS, and the file of its CA.
    pub fn https(&self) -> (String, PathBuf) {
        (format!("https://127.0.0.1:{}", self.ports[8]), self.dir.join("certs/ca.crt"))
    }

    pub fn configure(&self, launch: Launch) -> Launch {
        self.settings().iter().fold(launch, |launch, (key, value)| launch.set(key, value))
    }

    /// The key and size of the objects whose key contains `part`. The bucket must have fewer than 1,000.
    pub fn objects(&self, part: &str) -> Vec<(String, u64)> {
        let listing = self.request("?list-type=2", &[]).expect("the bucket can be listed");
        let object = |text: &str| {
            let element = |start: &str| Some(text.split_once(start)?.1.split_once('<')?.0.to_owned());
            Some((element("<Key>").filter(|key| key.contains(part))?, element("<Size>")?.parse().ok()?))
        };
        String::from_utf8_lossy(&listing).split("<Contents>").filter_map(object).collect()
    }

    pub fn get(&self, key: &str) -> Option<Vec<u8>> {
        self.request(&format!("/{key}"), &[])
    }

    pub fn overwrite(&self, key: &str) {
        self.request(&format!("/{key}"), &["-X", "PUT", "-d", "damaged"]).expect("the object is written");
    }

    pub fn delete(&self, key: &str) {
        self.request(&format!("/{key}"), &["-X", "DELETE"]).expect("the object is deleted");
    }

    fn request(&self, path: &str, arguments: &[&str]) -> Option<Vec<u8>> {
        let mut curl = Command::new("curl");
        curl.args(
            "-sf -m 60 --noproxy * --aws-sigv4 aws:amz:us-east-1:s3 -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
                .split(' '),
        );
        curl.args(arguments).arg("-u").arg(format!("{ACCESS_KEY}:{SECRET_KEY}"));
        let output = curl.arg(format!("http://127.0.0.1:{}/data{path}", self.ports[0])).output().expect("curl runs");
        output.status.success().then_some(output.stdout)
    }
}
