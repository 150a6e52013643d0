//! The process of a node: the limit of open descriptors, and a log that is not read.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use crate::node_process::{BINARY, NodeProcess};

/// A node with a data directory. Both are removed on drop.
struct Server {
    process: NodeProcess,
    address: SocketAddr,
    home: PathBuf,
}

impl Server {
    /// Starts a node in a shell after the command `before`.
    fn start(name: &str, before: &str, log_level: &str) -> Server {
        let home = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
        let _ = fs::remove_dir_all(&home);
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("{before}; exec \"$0\" \"$@\"")])
            .args([BINARY, "--data"])
            .arg(&home);
        let (mut process, address) = NodeProcess::listen(&mut command, log_level);
        process.wait_until_loaded();
        Server {
            process,
            address,
            home,
        }
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).unwrap();
        let timeout = Some(Duration::from_secs(60));
        stream.set_read_timeout(timeout).unwrap();
        stream.set_write_timeout(timeout).unwrap();
        stream
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.process.kill();
        let _ = fs::remove_dir_all(&self.home);
    }
}

fn request(mut stream: &TcpStream, request: &str) -> String {
    stream.write_all(request.as_bytes()).unwrap();
    let mut reply = String::new();
    BufReader::new(stream).read_line(&mut reply).unwrap();
    reply
}

#[test]
fn clients_leave_descriptors_for_files() {
    let server = Server::start("descriptors", "ulimit -n 300", "info");
    let client = server.connect();
    let clients: Vec<TcpStream> = (0..400).map(|_| server.connect()).collect();
    for _ in 0..3 {
        assert_eq!(request(&client, "SET a 1\r\n"), "+OK\r\n");
        assert_eq!(request(&client, "SAVE\r\n"), "+OK\r\n");
    }
    let mut reply = [0; 64];
    let length = (&clients[160]).read(&mut reply).unwrap();
    assert_eq!(&reply[..length], b"-ERR max number of clients reached\r\n");
    assert_eq!(request(&client, "SET b 1\r\n"), "+OK\r\n");
    (&client).write_all(b"CONFIG GET maxclients\r\n").unwrap();
    let reported = BufReader::new(&client).lines().nth(4).unwrap().unwrap();
    assert_eq!(reported, "150");
}

#[test]
fn a_node_whose_log_is_not_read_goes_on() {
    let mut server = Server::start("unread-log", "true", "debug");
    let client = server.connect();
    assert!(request(&client, "HELLO LINE\r\n").starts_with("Marline"));
    // Each of these errors is logged.
    let errors = "\"\r\n".repeat(1_000);
    for _ in 0..60 {
        (&client).write_all(errors.as_bytes()).unwrap();
        let mut replies = BufReader::new(&client).lines().take(1_000);
        assert!(replies.all(|reply| reply.unwrap().starts_with("-ERR")));
    }
    let (status, log) = server.process.terminate();
    assert!(log.contains(" log lines were dropped because stderr was not read\n"));
    assert!(
        log.trim_end().ends_with("stopped"),
        "{}",
        &log[log.len() - 200..]
    );
    assert!(status.success());
}
