//! Ends a child when the test process ends.
//!
//! A killed or panicking test process runs no destructors, and returning from `main` drops no statics. Its files are
//! always closed, however, so a shell reading from a pipe detects the exit and kills the child.

use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};

#[derive(Debug)]
pub(crate) struct Guard {
    shell: Child,
}

impl Guard {
    /// `remove` is a directory to be removed then.
    pub(crate) fn over(pid: u32, remove: Option<&Path>) -> io::Result<Self> {
        let shell = Command::new("sh")
            .args(["-c", r#"read -r line; kill -9 "$1"; if [ -n "$2" ]; then while kill -0 "$1"; do sleep 0.05; done; rm -rf "$2"; fi"#, "guard"])
            .arg(pid.to_string())
            .arg(remove.unwrap_or(Path::new("")))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { shell })
    }
}

/// Must run before the child is reaped, so that its process id cannot have been reused.
impl Drop for Guard {
    fn drop(&mut self) {
        // Both fail only if the shell is gone, which is what is wanted.
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}
