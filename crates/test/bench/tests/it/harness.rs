//! Runs `daybook-bench` against a server, and captures its output.

use std::path::Path;
use std::process::{Command, Output};

use daybook_test_harness::{Launch, binary};
use serde_json::Value;
use tempfile::TempDir;

pub struct Server(daybook_test_harness::Server);

impl Server {
    pub fn start(data: &Path) -> Self {
        Self(Launch::on(data).start().expect("the server starts"))
    }

    /// Runs a benchmark that must succeed, and returns its report.
    pub fn json(&self, args: &[&str]) -> Value {
        let output = bench(&[args, &["--json", "--bootstrap", self.0.kafka()]].concat());
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).expect("the report is JSON")
    }

    /// Runs a benchmark that must fail with exit code 1, and returns its error output.
    pub fn fail(&self, args: &[&str]) -> String {
        let output = bench(&[args, &["--bootstrap", self.0.kafka()]].concat());
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        String::from_utf8(output.stderr).expect("messages are text")
    }

    /// Runs a command of `daybook` that must succeed, and returns its output.
    pub fn daybook(&self, args: &[&str]) -> Vec<u8> {
        let output = run(binary(), &[args, &["--bootstrap", self.0.kafka()]].concat());
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }
}

pub fn bench(args: &[&str]) -> Output {
    run(Path::new(env!("CARGO_BIN_EXE_daybook-bench")), args)
}

pub fn dir() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// Runs a program without the settings in the user's environment.
fn run(program: &Path, args: &[&str]) -> Output {
    let environment = std::env::vars_os().filter(|(name, _)| !name.as_encoded_bytes().starts_with(b"DAYBOOK_"));
    Command::new(program).env_clear().envs(environment).args(args).output().expect("the program starts")
}
