//! The process of a node: the limit of open descriptors, and a log that is not read.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, ChildStderr, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A running node, killed when dropped.
struct Server {
    process: Child,
    address: SocketAddr,
    log: BufReader<ChildStderr>,
    home: PathBuf,
}

impl Server {
    /// Starts a node in a shell after the command `before`.
    fn start(name: &str, before: &str, log_level: &str) -> Server {
        let home = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
        let _ = fs::remove_dir_all(&home);
        let mut process = Command::new("sh")
            .args(["-c", &format!("{before}; exec \"$0\" \"$@\"")])
            .arg(env!("CARGO_BIN_EXE_marline"))
            .args(["--port", "0", "--data"])
            .arg(&home)
            .env("MARLINE_LOG", log_level)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap());
        let (mut address, mut line) = (None, String::new());
        while !line.contains("ready: ") {
            line.clear();
            assert!(log.read_line(&mut line).unwrap() > 0, "the node has ended");
            if let Some((_, rest)) = line.split_once(" listens on ") {
                address = rest.split(' ').next().map(|text| text.parse().unwrap());
            }
        }
        let address = address.unwrap();
        Server {
            process,
            address,
            log,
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
        let _ = self.process.kill();
        let _ = self.process.wait();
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
    let id = Pid::from_raw(server.process.id().try_into().unwrap());
    kill(id, Signal::SIGTERM).unwrap();
    let mut log = String::new();
    server.log.read_to_string(&mut log).unwrap();
    assert!(log.contains(" log lines were dropped because stderr was not read\n"));
    assert!(
        log.trim_end().ends_with("stopped"),
        "{}",
        &log[log.len() - 200..]
    );
    assert!(server.process.wait().unwrap().success());
}
