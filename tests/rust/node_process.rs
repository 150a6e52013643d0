//! A node in a process of its own, for all tests that run the binary as a server.
//!
//! A test builds the command itself, because options, environment and log destination are part of what it checks.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::process::{Child, ChildStderr, Command, ExitStatus, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// The path of the binary under test.
pub(crate) const BINARY: &str = env!("CARGO_BIN_EXE_marline");
/// The text of the log that precedes the node's address.
const LISTENING: &str = " listens on ";
/// The text that a node logs when it has loaded its data directory.
const LOADED: &str = "ready: ";

/// The process of a node, killed when dropped.
pub(crate) struct NodeProcess {
    child: Child,
    /// The node's stderr, if it is a pipe. It is read only on demand, so that a test can let it fill up.
    log: Option<BufReader<ChildStderr>>,
}

impl NodeProcess {
    /// Starts a node without waiting for it. The nodes of a cluster become ready only together.
    pub(crate) fn spawn(command: &mut Command) -> NodeProcess {
        let mut child = command.spawn().unwrap();
        let log = child.stderr.take().map(BufReader::new);
        NodeProcess { child, log }
    }

    /// Starts a node on a free port, and returns its address once it listens. `log_level` is `info` or `debug`,
    /// because the address is read from the log.
    pub(crate) fn listen(command: &mut Command, log_level: &str) -> (NodeProcess, SocketAddr) {
        command
            .args(["--port", "0"])
            .env("MARLINE_LOG", log_level)
            .stderr(Stdio::piped());
        let mut process = NodeProcess::spawn(command);
        let log = process.read_log_until(LISTENING);
        // Otherwise `wait_until_loaded` would wait forever.
        assert!(!log.contains(LOADED), "loaded before listening:\n{log}");
        let (_, rest) = log.split_once(LISTENING).unwrap();
        let address = rest.split(' ').next().unwrap();
        (process, address.parse().unwrap())
    }

    /// Waits until a node that was started by `listen` has loaded its data directory. It must have one.
    pub(crate) fn wait_until_loaded(&mut self) {
        self.read_log_until(LOADED);
    }

    /// Returns the next lines of the log, up to and including the first that contains `text`.
    fn read_log_until(&mut self, text: &str) -> String {
        let log = self.log.as_mut().expect("stderr is a pipe");
        let mut lines = String::new();
        while !lines.contains(text) {
            let length = log.read_line(&mut lines).unwrap();
            assert!(length > 0, "the node has ended:\n{lines}");
        }
        lines
    }

    /// Returns the exit status, or `None` while the node runs.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    /// Stops a node that was started by `listen` with SIGTERM. Returns its exit status and the rest of its log.
    pub(crate) fn terminate(&mut self) -> (ExitStatus, String) {
        let id = Pid::from_raw(self.child.id().try_into().unwrap());
        kill(id, Signal::SIGTERM).unwrap();
        // Read before waiting: the node writes its last lines only if the pipe has space for them.
        let log = self.log.as_mut().expect("stderr is a pipe");
        let mut rest = String::new();
        log.read_to_string(&mut rest).unwrap();
        (self.child.wait().unwrap(), rest)
    }

    /// Sends SIGKILL and waits for the end, after which the node's ports and data directory are free.
    pub(crate) fn kill(&mut self) {
        // Errors are ignored because this also runs while a failed test unwinds.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
    }
}
