//! A temporary copy of the files of a release, and today's binary running in it.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use crate::node_process::{BINARY, NodeProcess};

pub(super) const RELEASES: [&str; 4] = ["4606e55", "1480b58", "9b8fac1", "604173a"];
/// Only a test that fails waits so long.
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) fn golden(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/golden/releases")
        .join(path)
}

pub(super) fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < TIMEOUT, "timeout: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// A number that is unique in this process.
fn next_number() -> u32 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// A loopback address that only this process uses, and a port on it. The next port is for HTTP.
fn new_address() -> (String, u32) {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    (
        format!("127.{}.{middle}.{low}", high + 1),
        2_100 + 2 * next_number(),
    )
}

pub(super) struct Sandbox {
    release: &'static str,
    root: PathBuf,
}

impl Sandbox {
    pub(super) fn of(release: &'static str) -> Sandbox {
        let name = format!("marline-{release}-{}-{}", std::process::id(), next_number());
        let sandbox = Sandbox {
            release,
            root: std::env::temp_dir().join(name),
        };
        for line in sandbox.recorded("sizes.txt").lines() {
            let (name, size) = line.split_once(' ').unwrap();
            // A file that has only zeros is not stored.
            let content = fs::read(golden(release).join(name)).unwrap_or_default();
            sandbox
                .write(name, &content)
                .set_len(size.parse().unwrap())
                .unwrap();
        }
        sandbox.write("secret", "5e".repeat(32).as_bytes());
        sandbox
    }

    pub(super) fn recorded(&self, name: &str) -> String {
        fs::read_to_string(golden(self.release).join(name)).unwrap()
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    /// The first file of a directory whose name begins with `prefix`.
    pub(super) fn find(&self, directory: &str, prefix: &str) -> PathBuf {
        let entries = fs::read_dir(self.path(directory)).unwrap().flatten();
        let found = entries.filter(|it| it.file_name().to_string_lossy().starts_with(prefix));
        found.map(|entry| entry.path()).min().unwrap()
    }

    /// Writes a private file.
    pub(super) fn write(&self, name: &str, content: &[u8]) -> File {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let mut options = File::options();
        let mut file = options
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(path)
            .unwrap();
        file.write_all(content).unwrap();
        file
    }

    /// The binary with the words of `line`, of which `MARLINE_NAME=value` are variables.
    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(BINARY);
        command
            .current_dir(&self.root)
            .env_clear()
            .env("MARLINE_SQL_ENGINE", "none")
            .stdin(Stdio::null());
        for word in line.split_whitespace() {
            match word
                .split_once('=')
                .filter(|_| word.starts_with("MARLINE_"))
            {
                Some((name, value)) => command.env(name, value),
                None => command.arg(word),
            };
        }
        command
    }

    /// Runs a tool. Returns its exit code and all its output.
    pub(super) fn output(&self, line: &str) -> (Option<i32>, String) {
        let output = self.command(line).output().unwrap();
        (
            output.status.code(),
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned(),
        )
    }

    /// Runs a tool, which must exit with `code` and print `text`.
    #[track_caller]
    pub(super) fn run(&self, line: &str, code: i32, text: &str) {
        let (exit, output) = self.output(line);
        assert!(
            exit == Some(code) && output.contains(text),
            "{}: marline {line}: {exit:?}\n{output}",
            self.release
        );
    }

    fn launch(&self, (host, port): &(String, u32), options: &str) -> Node {
        let (name, http) = (format!("log-{port}"), port + 1);
        let mut command = self.command(&format!(
            "--bind {host} --port {port} --http-port {http} {options}"
        ));
        command.stderr(self.write(&name, b""));
        Node {
            process: NodeProcess::spawn(&mut command),
            address: format!("{host}:{port}"),
            http: format!("{host}:{http}"),
            log: self.path(&name),
        }
    }

    pub(super) fn node(&self, options: &str) -> Node {
        self.launch(&new_address(), options)
            .wait_for("PING", "+PONG")
    }

    /// The log of a node that must not start.
    pub(super) fn failed_start(&self, options: &str) -> String {
        let mut node = self.launch(&new_address(), options);
        eventually("the node exits", || node.process.exit_status().is_some());
        assert!(!node.process.exit_status().unwrap().success());
        node.log()
    }

    /// Starts the recorded cluster at new addresses.
    pub(super) fn cluster(&self, options: &str) -> Vec<Node> {
        let addresses = [(); 3].map(|()| new_address());
        let all = addresses
            .each_ref()
            .map(|(host, port)| format!("{host}:{port}"))
            .join(",");
        let options = format!("--cluster {all} --cluster-secret-file secret {options}");
        let nodes = [1, 2, 3]
            .map(|at| self.launch(&addresses[at - 1], &format!("--data node-{at} {options}")));
        nodes
            .map(|node| node.wait_for("CLUSTER INFO", "cluster_state:ok"))
            .into()
    }

    /// Checks that the node replies to the recorded reads as the release did.
    #[track_caller]
    pub(super) fn assert_has_all_data(&self, node: &Node) {
        let replies = exchange(&node.address, &self.recorded("reads.txt")).unwrap();
        let expected = fs::read(golden(self.release).join("replies.resp")).unwrap();
        // Small sets of integers are now returned in ascending order, as in Redis.
        let [recorded, sorted] = [[3, 1, 2], [1, 2, 3]]
            .map(|[a, b, c]| format!(r"*3\r\n$1\r\n{a}\r\n$1\r\n{b}\r\n$1\r\n{c}\r\n"));
        assert_eq!(
            replies.escape_ascii().to_string(),
            expected
                .escape_ascii()
                .to_string()
                .replace(&recorded, &sorted),
            "{}",
            self.release
        );
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.root);
    }
}

/// A node in a sandbox. If the test fails, its log is printed.
pub(super) struct Node {
    pub(super) address: String,
    http: String,
    process: NodeProcess,
    log: PathBuf,
}

impl Node {
    fn wait_for(mut self, command: &str, text: &str) -> Node {
        eventually(text, || {
            assert_eq!(self.process.exit_status(), None);
            let reply = exchange(&self.address, &format!("{command}\nQUIT\n"));
            String::from_utf8_lossy(&reply.unwrap_or_default()).contains(text)
        });
        self
    }

    /// The replies to these lines, in RESP.
    pub(super) fn call(&self, lines: &str) -> String {
        let replies = exchange(&self.address, &format!("{lines}\nQUIT\n")).unwrap();
        String::from_utf8_lossy(replies.strip_suffix(b"+OK\r\n").unwrap()).into_owned()
    }

    /// The response to a request like `GET /path`.
    pub(super) fn http(&self, request: &str) -> String {
        let request = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        String::from_utf8(exchange(&self.http, &request).unwrap()).unwrap()
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process.kill();
        if std::thread::panicking() {
            eprintln!("log of {}:\n{}", self.address, self.log());
        }
    }
}

fn exchange(address: &str, request: &str) -> std::io::Result<Vec<u8>> {
    let (mut stream, mut reply) = (TcpStream::connect(address)?, Vec::new());
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    stream.read_to_end(&mut reply)?;
    Ok(reply)
}
