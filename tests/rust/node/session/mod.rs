//! Client sessions in a simulated network, with unusual or hostile input.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test; one case measures time"
)]

mod access;
mod authentication;
mod people;
mod tokens;

use std::net::SocketAddr;
use std::time::Duration;

use marline::config::Options;
use marline::config::values::{Origin, Values};
use marline::node::Node;
use marline::reactor::Reactor;
use marline::reactor::backend::{Backend, Raw};
use marline::server;
use marline::testing::buggify::{self, Size};
use marline::wire::reply::{Reply, ReplyFormat};
use simulation::net::{Faults, SimBackend, SimNet};

/// A node in a simulated network.
struct World {
    net: SimNet,
    server: Reactor<SimBackend, Node>,
    address: SocketAddr,
}

impl World {
    fn new() -> World {
        World::with(&[])
    }

    fn with(settings: &[(&str, &str)]) -> World {
        World::start(settings, |node| node)
    }

    fn start(settings: &[(&str, &str)], prepare: impl FnOnce(Node) -> Node) -> World {
        let net = SimNet::new(1, Faults::calm());
        let mut values = Values::default();
        values.set("port", "0", Origin::Flag).unwrap();
        values.set("data", "none", Origin::Flag).unwrap();
        for (name, text) in settings {
            values.set(name, text, Origin::Flag).unwrap();
        }
        let options = Options::read(&values).unwrap();
        let node = prepare(Node::new(values, options, 1));
        let backend = net.node();
        let ip = [10, 0, 0, 1].into();
        net.set_ip(backend.node(), ip);
        let (server, mut address) = server::start(backend, node).unwrap();
        if address.ip().is_unspecified() {
            address.set_ip(ip);
        }
        World {
            net,
            server,
            address,
        }
    }

    fn client(&mut self) -> Client {
        let mut backend = self.net.node();
        let raw = backend.connect(self.address, 1).unwrap();
        self.run_for(Duration::from_millis(5));
        Client { backend, raw }
    }

    /// Runs the node for `time`.
    fn run_for(&mut self, time: Duration) {
        const STEP: Duration = Duration::from_micros(200);
        for _ in 0..time.as_micros() / STEP.as_micros() {
            self.server.turn(None).unwrap();
            self.net.run_for(STEP);
        }
    }

    /// Sends a request and returns the replies received.
    fn request(&mut self, client: &mut Client, requests: &str) -> String {
        self.send(client, requests.as_bytes());
        client.received()
    }

    fn send(&mut self, client: &mut Client, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            match client.backend.write(client.raw, bytes) {
                Ok(sent) => bytes = &bytes[sent..],
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock),
            }
            self.run_for(Duration::from_millis(1));
        }
        self.run_for(Duration::from_millis(5));
    }
}

struct Client {
    backend: SimBackend,
    raw: Raw,
}

impl Client {
    fn received(&mut self) -> String {
        let (mut replies, mut piece) = (Vec::new(), [0; 4096]);
        while let Ok(read @ 1..) = self.backend.read(self.raw, &mut piece) {
            replies.extend_from_slice(&piece[..read]);
        }
        String::from_utf8(replies).unwrap()
    }
}

#[test]
fn a_discarded_line_uses_no_memory() {
    let mut world = World::with(&[("client-query-buffer-limit", "1mb")]);
    let (mut sender, mut other) = (world.client(), world.client());
    world.request(&mut sender, "HELLO LINE\r\n");
    for _ in 0..48 {
        world.send(&mut sender, &[b'a'; 64 << 10]);
        // Other connections do not use the parser that discards the line.
        assert_eq!(world.request(&mut other, "PING\r\n"), "+PONG\r\n");
    }
    assert_eq!(
        world.request(&mut sender, "\nPING\r\n"),
        "-ERR Protocol error: too big inline request\nPONG\n"
    );
}

#[test]
fn writes_that_need_memory_are_rejected_while_a_store_is_full() {
    buggify::set(Size::StorePages, Some(1));
    let mut world = World::new();
    let mut client = world.client();
    // Entries of different lengths are in different pages.
    let long = format!("SET {} 1\r\nSET a 1\r\n", "k".repeat(200));
    assert_eq!(world.request(&mut client, &long), "+OK\r\n+OK\r\n");
    world.run_for(Duration::from_millis(300));
    let rejected = world.request(&mut client, "SET b 1\r\n");
    assert!(rejected.starts_with("-OOM "), "{rejected}");
    let others = world.request(&mut client, "GET a\r\nDEL a\r\nFLUSHALL\r\n");
    assert_eq!(others, "$1\r\n1\r\n:1\r\n+OK\r\n");
    world.run_for(Duration::from_millis(300));
    assert_eq!(world.request(&mut client, "SET b 1\r\n"), "+OK\r\n");
    buggify::set(Size::StorePages, None);
}

#[test]
fn watching_many_keys_takes_linear_time() {
    let mut world = World::new();
    let mut client = world.client();
    let keys: String = (0..100_000)
        .map(|key| format!("$7\r\nk{key:06}\r\n"))
        .collect();
    let began = std::time::Instant::now();
    world.send(
        &mut client,
        format!("*100001\r\n$5\r\nWATCH\r\n{keys}").as_bytes(),
    );
    assert_eq!(world.request(&mut client, "UNWATCH\r\n"), "+OK\r\n+OK\r\n");
    // With a linear search per key this took a minute.
    assert!(!crate::settings::is_timed() || began.elapsed() < Duration::from_secs(10));
}

#[test]
fn the_reply_format_cannot_change_inside_a_transaction() {
    let mut world = World::new();
    for requests in [
        "HELLO 2",
        "HELLO JSON",
        "CLIENT REPLY OFF",
        "CLIENT REPLY SKIP",
    ] {
        for format in ["LINE", "JSON"] {
            let mut client = world.client();
            let replies = world.request(
                &mut client,
                &format!("HELLO {format}\r\nMULTI\r\n{requests}\r\nPING\r\nEXEC\r\nPING\r\n"),
            );
            let lines: Vec<&str> = replies.lines().collect();
            assert_eq!(lines.len(), 6, "{replies}");
            assert!(lines[2].contains("not allowed inside a transaction"));
            assert!(lines[4].contains("EXECABORT") && lines[5].contains("PONG"));
        }
    }
}

#[test]
fn client_reply_off_suppresses_delayed_replies() {
    let mut world = World::new();
    let mut client = world.client();
    let waits = "WAIT 1 1\r\nDEBUG SLEEP 0.001\r\n";
    let replies = world.request(
        &mut client,
        &format!("CLIENT REPLY OFF\r\n{waits}CLIENT REPLY ON\r\n"),
    );
    assert_eq!(replies, "+OK\r\n");
    let replies = world.request(&mut client, "CLIENT REPLY SKIP\r\nWAIT 1 1\r\nPING\r\n");
    assert_eq!(replies, "+PONG\r\n");
}

#[test]
fn client_reply_off_suppresses_errors() {
    let mut world = World::new();
    let mut client = world.client();
    let refused = "NOSUCH\r\nGET\r\nEXEC x\r\n";
    let replies = world.request(
        &mut client,
        &format!("CLIENT REPLY OFF\r\n{refused}CLIENT REPLY ON\r\n"),
    );
    assert_eq!(replies, "+OK\r\n");
    let replies = world.request(&mut client, "CLIENT REPLY SKIP\r\nNOSUCH\r\nPING\r\n");
    assert_eq!(replies, "+PONG\r\n");
}

#[test]
fn a_queued_transaction_is_limited_by_the_query_buffer_limit() {
    let mut world = World::with(&[("client-query-buffer-limit", "1mb")]);
    let mut client = world.client();
    world.request(&mut client, "MULTI\r\n");
    let set = format!("SET k {}\r\n", "v".repeat(30_000));
    let mut replies = String::new();
    for _ in 0..40 {
        let _ = client.backend.write(client.raw, set.as_bytes());
        world.run_for(Duration::from_millis(5));
        replies.push_str(&client.received());
    }
    assert!(replies.ends_with("larger than client-query-buffer-limit\r\n"));
}

#[test]
fn a_client_with_too_many_unread_pubsub_messages_is_disconnected() {
    let mut world = World::new();
    let mut client = world.client();
    world.request(&mut client, "HELLO 3\r\n");
    // The patterns are all different and all match.
    let patterns: String = (1..=400)
        .map(|len| format!(" {}", "*".repeat(len)))
        .collect();
    world.request(
        &mut client,
        &format!("PSUBSCRIBE{}\r\n", &patterns[..60_000]),
    );
    let message = "m".repeat(1 << 20);
    let publish = format!("*3\r\n$7\r\nPUBLISH\r\n$1\r\na\r\n$1048576\r\n{message}\r\n");
    world.send(&mut client, publish.as_bytes());
    for _ in 0..2_000 {
        world.run_for(Duration::from_millis(1));
        client.received();
    }
    let mut other = world.client();
    let clients = world.request(&mut other, "CLIENT LIST\r\n");
    assert_eq!(clients.matches("id=").count(), 1, "{clients}");
}

#[test]
fn overlapping_client_pauses_end_at_the_right_time() {
    let mut world = World::new();
    let (mut a, mut b) = (world.client(), world.client());
    assert_eq!(world.request(&mut a, "CLIENT PAUSE 50\r\n"), "+OK\r\n");
    assert_eq!(world.request(&mut b, "PING\r\nMULTI\r\nSET k v\r\n"), "");
    // A longer pause for writes only keeps the stricter mode of the earlier pause, for its own duration.
    assert_eq!(
        world.request(&mut a, "CLIENT PAUSE 100 WRITE\r\nCLIENT PAUSE 1\r\n"),
        "+OK\r\n+OK\r\n"
    );
    world.run_for(Duration::from_millis(60));
    assert_eq!(b.received(), "");
    world.run_for(Duration::from_millis(60));
    assert_eq!(b.received(), "+PONG\r\n+OK\r\n+QUEUED\r\n");
    // The timer of a cancelled pause does not end the next one.
    world.request(
        &mut a,
        "CLIENT PAUSE 20\r\nCLIENT UNPAUSE\r\nCLIENT PAUSE 80\r\n",
    );
    assert_eq!(world.request(&mut b, "EXEC\r\n"), "");
    world.run_for(Duration::from_millis(40));
    assert_eq!(b.received(), "");
    world.run_for(Duration::from_millis(60));
    assert_eq!(b.received(), "*1\r\n+OK\r\n");
}

#[test]
fn a_client_that_disconnects_while_blocked_is_removed() {
    let mut world = World::new();
    let mut watcher = world.client();
    for requests in [
        "WAIT 1 0\r\n",
        "WAIT 1 100000000\r\n",
        "CLIENT PAUSE 50\r\nPING\r\n",
    ] {
        let mut client = world.client();
        world.request(&mut client, requests);
        client.backend.close(client.raw, true);
        world.run_for(Duration::from_millis(100));
        let clients = world.request(&mut watcher, "CLIENT LIST\r\n");
        assert_eq!(clients.matches("id=").count(), 1, "{requests}: {clients}");
    }
    let mut client = world.client();
    world.request(&mut client, "WAIT 1 0\r\n");
    client.backend.shutdown_write(client.raw);
    world.run_for(Duration::from_millis(100));
    let clients = world.request(&mut watcher, "CLIENT LIST\r\n");
    assert_eq!(clients.matches("id=").count(), 1, "{clients}");
}

#[test]
fn client_unblock_ends_wait_and_nothing_else() {
    let mut world = World::new();
    let [mut blocked, mut other] = [world.client(), world.client()];
    let id = world.request(&mut blocked, "CLIENT ID\r\n");
    let id = id.trim_start_matches(':').trim_end().to_owned();
    let error = "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n+PONG\r\n";
    for (command, reason, count, reply) in [
        ("WAIT 1 0", "", 1, ":0\r\n+PONG\r\n"),
        ("WAIT 1 50", "TIMEOUT", 1, ":0\r\n+PONG\r\n"),
        ("WAIT 1 100000", "ERROR", 1, error),
        ("DEBUG SLEEP 0.02", "", 0, ""),
        ("PING", "", 0, "+PONG\r\n+PONG\r\n"),
    ] {
        let received = world.request(&mut blocked, &format!("{command}\r\nPING\r\n"));
        let unblock = format!("CLIENT UNBLOCK {id} {reason}\r\n");
        assert_eq!(
            world.request(&mut other, &unblock),
            format!(":{count}\r\n"),
            "{command}"
        );
        world.run_for(Duration::from_millis(1));
        assert_eq!(received + &blocked.received(), reply, "{command}");
        // The timer of the ended command does not end the next one.
        world.run_for(Duration::from_millis(40));
        blocked.received();
    }
    let received = world.request(&mut blocked, "WAIT 1 0\r\nWAIT 1 20\r\n");
    let unblock = format!("CLIENT UNBLOCK {id}\r\n").repeat(2);
    assert_eq!(world.request(&mut other, &unblock), ":1\r\n:0\r\n");
    assert_eq!(received + &blocked.received(), ":0\r\n");
}

#[test]
fn concurrent_acl_changes_are_all_kept() {
    let mut world = World::new();
    let mut clients: Vec<Client> = (0..8).map(|_| world.client()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let change = |round| format!("ACL SETUSER u{number}-{round} on\r\n");
        let changes: String = (0..8).map(change).collect();
        client
            .backend
            .write(client.raw, changes.as_bytes())
            .unwrap();
    }
    world.run_for(Duration::from_millis(100));
    for client in &mut clients {
        assert_eq!(client.received(), "+OK\r\n".repeat(8));
    }
    let users = world.request(&mut clients[0], "ACL USERS\r\n");
    assert!(users.starts_with("*65\r\n"), "{users}");
}

#[test]
fn requests_before_a_half_close_are_all_answered() {
    for requests in [
        "WAIT 1 20\r\nPING\r\n",
        "DEBUG SLEEP 0.02\r\nPING\r\n",
        "CLIENT PAUSE 20\r\nPING\r\n",
    ] {
        let mut world = World::new();
        let mut client = world.client();
        world.send(&mut client, requests.as_bytes());
        client.backend.shutdown_write(client.raw);
        world.run_for(Duration::from_millis(50));
        let replies = client.received();
        assert!(replies.ends_with("+PONG\r\n"), "{requests}: {replies}");
        let mut other = world.client();
        let clients = world.request(&mut other, "CLIENT LIST\r\n");
        assert_eq!(clients.matches("id=").count(), 1, "{requests}: {clients}");
    }
}

#[test]
fn a_reply_above_the_output_limit_is_not_built() {
    let mut world = World::with(&[("client-output-limit", "1mb")]);
    let mut client = world.client();
    world.request(&mut client, &format!("SET k {}\r\n", "v".repeat(60_000)));
    let keys = " k".repeat(10_000);
    let reply = world.request(&mut client, &format!("MGET{keys}\r\n"));
    assert!(reply.contains("its reply is too long"), "{reply:.100}");

    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, ReplyFormat::Line).with_bytes_max(10_000);
    reply.array(1_000);
    (0..1_000).for_each(|_| reply.bulk(&[b'v'; 1_000]));
    assert!(reply.is_over_limit() && reply.is_complete());
    assert!(bytes.len() < 20_000);
}

#[test]
fn a_reply_above_the_output_limit_is_an_error_after_a_write_of_its_pipeline() {
    let mut world = World::with(&[("client-output-limit", "1mb")]);
    let mut client = world.client();
    let text = "x".repeat(1_100_000);
    let echo = format!("*2\r\n$4\r\nECHO\r\n${}\r\n{text}\r\n", text.len());
    let mut replies = world.request(&mut client, &format!("INCR n\r\n{echo}INCR n\r\n"));
    for _ in 0..200 {
        world.run_for(Duration::from_millis(1));
        replies.push_str(&client.received());
    }
    let too_long = "-ERR the command was executed, but its reply is too long";
    assert_eq!(replies, format!(":1\r\n{too_long}\r\n:2\r\n"));

    let requests = format!("INCR n\r\nCLIENT REPLY SKIP\r\n{echo}INCR n\r\n");
    let mut replies = world.request(&mut client, &requests);
    world.run_for(Duration::from_millis(200));
    replies.push_str(&client.received());
    assert_eq!(replies, ":3\r\n:4\r\n");
}

#[test]
fn a_transaction_that_kills_its_own_client_still_replies() {
    for change in ["GET k", "SET k v"] {
        let mut world = World::new();
        let mut client = world.client();
        let requests =
            format!("MULTI\r\n{change}\r\nCLIENT KILL SKIPME no\r\nECHO end\r\nEXEC\r\n");
        let replies = world.request(&mut client, &requests);
        assert!(replies.ends_with("\r\n:1\r\n$3\r\nend\r\n"), "{replies}");
    }
}

#[test]
fn long_replies_after_a_write_wait_for_the_client_to_read() {
    let mut world = World::with(&[("client-output-limit", "16mb")]);
    let mut client = world.client();
    let value = "v".repeat(200_000);
    world.send(
        &mut client,
        format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$200000\r\n{value}\r\n").as_bytes(),
    );
    assert_eq!(client.received(), "+OK\r\n");
    // A write to another key, and one to the key that is read.
    for first in ["SET x 1", "APPEND k v"] {
        let requests = format!("{first}\r\n{}PING\r\n", "GET k\r\n".repeat(200));
        let mut replies = world.request(&mut client, &requests);
        for _ in 0..2_000 {
            world.run_for(Duration::from_millis(1));
            replies.push_str(&client.received());
        }
        assert!(
            replies.ends_with("+PONG\r\n"),
            "{first}: {} bytes",
            replies.len()
        );
        assert!(replies.len() > 200 * 200_000);
    }
}

#[test]
fn a_transaction_above_the_size_limit_changes_nothing() {
    let mut world = World::new();
    let (mut client, mut other) = (world.client(), world.client());
    let asked = format!("SETRANGE k {} x\r\n", 330 << 20);
    world.request(&mut client, &asked);
    world.request(
        &mut client,
        "MULTI\r\nSET a 1\r\nBITOP OR b k\r\nBITOP OR c k\r\n",
    );
    // Writes of another client are in the same batch, before and after the transaction.
    let write = |client: &mut Client, requests: &[u8]| {
        client.backend.write(client.raw, requests).unwrap();
    };
    write(&mut other, b"SET a 2\r\n");
    write(&mut client, b"EXEC\r\nEXISTS b c\r\nGET a\r\n");
    write(&mut other, b"APPEND a 3\r\n");
    world.run_for(Duration::from_millis(5));
    let replies = client.received();
    assert!(
        replies.starts_with("-ERR the changes of one command or transaction take more"),
        "{replies}"
    );
    assert!(replies.contains(":0\r\n$"), "{replies}");
    assert_eq!(
        world.request(&mut other, "GET a\r\n"),
        "+OK\r\n:2\r\n$2\r\n23\r\n"
    );
    assert_eq!(world.request(&mut client, "SET a 4\r\n"), "+OK\r\n");
}

/// Prefetching keys of a pipeline must not change any reply, whatever requests follow a read.
#[test]
fn a_pipeline_returns_the_same_replies_as_single_requests() {
    let seed = crate::settings::seed();
    let mut rng = fastrand::Rng::with_seed(seed);
    let mut world = World::new();
    let mut loader = world.client();
    // More keys than fit into the CPU cache.
    for first in (0..20_000).step_by(500) {
        let pairs: String = (first..first + 500)
            .map(|key| format!(" k{key} {key}"))
            .collect();
        assert_eq!(
            world.request(&mut loader, &format!("MSET{pairs}\r\n")),
            "+OK\r\n"
        );
    }
    let long = "x".repeat(70_000);
    for _ in 0..200 {
        let requests: Vec<String> = (0..rng.usize(2..40))
            .map(|_| {
                let key = format!("k{}", rng.u32(..25_000));
                match rng.u8(..16) {
                    0 => format!("MGET {key} k1 nothing {key}\r\n"),
                    1 => format!("SET written-{key} new\r\n"),
                    2 => format!("GETRANGE {key} 0 1\r\n"),
                    3 => "GET\r\n".to_owned(),
                    4 => "\r\n".to_owned(),
                    5 => format!("*2\r\n$3\r\nGET\r\n${}\r\n{long}\r\n", long.len()),
                    6 => "LCS k1 k2 LEN\r\n".to_owned(),
                    7 => "NOSUCH a b c\r\n".to_owned(),
                    _ => format!("*2\r\n$3\r\nGET\r\n${}\r\n{key}\r\n", key.len()),
                }
            })
            .collect();
        let [mut apart, mut together] = [(); 2].map(|()| world.client());
        let one_by_one: String = (requests.iter())
            .map(|request| world.request(&mut apart, request))
            .collect();
        // The writes return the same replies the second time, and no request reads those keys.
        assert_eq!(world.request(&mut together, &requests.concat()), one_by_one);
    }
}

fn bulk_set(key: &str, bytes: usize) -> Vec<u8> {
    let head = format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${bytes}\r\n", key.len());
    [head.into_bytes(), vec![b'v'; bytes], b"\r\n".to_vec()].concat()
}

/// Sends everything before it reads a reply. Returns the replies.
fn send_all_then_read(world: &mut World, client: &mut Client, requests: &[u8]) -> String {
    let mut rest = requests;
    for _ in 0..200_000 {
        if let Ok(sent) = client.backend.write(client.raw, rest) {
            rest = &rest[sent..];
        }
        if rest.is_empty() {
            break;
        }
        world.run_for(Duration::from_micros(200));
    }
    assert!(
        rest.is_empty(),
        "the node stopped reading: {} bytes are left",
        rest.len()
    );
    let mut replies = String::new();
    loop {
        world.run_for(Duration::from_millis(1));
        let received = client.received();
        if received.is_empty() {
            return replies;
        }
        replies.push_str(&received);
    }
}

#[test]
fn a_pipeline_that_is_sent_before_its_replies_are_read_is_answered() {
    let mut world = World::new();
    let mut client = world.client();
    let long = 2 << 20;
    world.send(&mut client, &bulk_set("k", long));
    assert_eq!(client.received(), "+OK\r\n");
    let requests = [
        b"GET k\r\n".to_vec(),
        bulk_set("k", long),
        b"STRLEN k\r\n".to_vec(),
    ]
    .concat();
    let replies = send_all_then_read(&mut world, &mut client, &requests);
    assert!(replies.ends_with(&format!("v\r\n+OK\r\n:{long}\r\n")));
    assert!(replies.len() > long);

    world.request(
        &mut client,
        "SET k 0123456789012345678901234567890123456789\r\n",
    );
    let requests = "GET k\r\n".repeat(100_000) + "PING\r\n";
    let replies = send_all_then_read(&mut world, &mut client, requests.as_bytes());
    assert_eq!(replies.matches("$40\r\n").count(), 100_000);
    assert!(replies.ends_with("+PONG\r\n"));
}

#[test]
fn a_client_that_sends_too_much_without_reading_gets_an_error() {
    let mut world = World::with(&[("client-query-buffer-limit", "1mb")]);
    let mut client = world.client();
    world.request(&mut client, &format!("SET k {}\r\n", "v".repeat(60_000)));
    let requests = "GET k\r\n".repeat(200_000);
    let mut rest = requests.as_bytes();
    for _ in 0..20_000 {
        let sent = client.backend.write(client.raw, rest).unwrap_or(0);
        rest = &rest[sent..];
        world.run_for(Duration::from_micros(200));
    }
    let mut replies = String::new();
    for _ in 0..1_000 {
        replies.push_str(&client.received());
        world.run_for(Duration::from_millis(1));
    }
    assert!(replies.ends_with("-ERR unprocessed requests exceed client-query-buffer-limit\r\n"));
}

#[test]
fn the_largest_client_is_closed_when_all_exceed_the_memory_limit() {
    let mut world = World::with(&[("maxmemory-clients", "4mb")]);
    let mut watcher = world.client();
    for key in 0..20 {
        world.send(&mut watcher, &bulk_set(&format!("k{key}"), 1 << 20));
        assert_eq!(watcher.received(), "+OK\r\n");
    }
    let readers: Vec<Client> = (0..20)
        .map(|key| {
            let mut client = world.client();
            world.send(&mut client, format!("GET k{key}\r\n").as_bytes());
            client
        })
        .collect();
    world.run_for(Duration::from_millis(200));
    let info = world.request(&mut watcher, "INFO\r\n");
    let field = |name: &str| -> usize {
        let value = info.lines().find_map(|line| line.strip_prefix(name));
        value
            .unwrap_or_else(|| panic!("{name} in {info}"))
            .parse()
            .unwrap()
    };
    assert!(field("mem_clients_normal:") <= 4 << 20);
    assert_eq!(
        field("connected_clients:"),
        1 + readers.len() - field("evicted_clients:")
    );
    assert!((10..20).contains(&field("evicted_clients:")));
}

#[test]
fn the_number_of_patterns_is_limited() {
    let mut world = World::new();
    let mut client = world.client();
    let mut replies = String::new();
    for first in (0..=100_000).step_by(10_000) {
        let mut request = String::from("*10001\r\n$10\r\nPSUBSCRIBE\r\n");
        for pattern in first..first + 10_000 {
            request.push_str(&format!("$8\r\n{pattern:07}*\r\n"));
        }
        assert!(!replies.contains("-ERR"));
        replies = send_all_then_read(&mut world, &mut client, request.as_bytes());
    }
    let error = "-ERR the clients of this node would subscribe to more than 100000 patterns\r\n";
    assert_eq!(replies, error);
}

#[test]
fn a_value_that_many_clients_read_counts_once() {
    let mut world = World::with(&[("maxmemory-clients", "4mb")]);
    let mut writer = world.client();
    world.send(&mut writer, &bulk_set("k", 1 << 20));
    assert_eq!(writer.received(), "+OK\r\n");
    let mut readers: Vec<Client> = (0..20).map(|_| world.client()).collect();
    for reader in &mut readers {
        world.send(reader, b"GET k\r\n");
    }
    // Only the readers have the old value now.
    assert_eq!(world.request(&mut writer, "SET k new\r\n"), "+OK\r\n");
    world.run_for(Duration::from_millis(200));
    for reader in &mut readers {
        let mut reply = String::new();
        while reply.len() < (1 << 20) + 12 {
            world.run_for(Duration::from_millis(1));
            reply.push_str(&reader.received());
        }
        assert!(reply.ends_with("vvv\r\n"));
    }
}

#[test]
fn a_client_that_is_never_evicted_does_not_cause_the_eviction_of_others() {
    let mut world = World::with(&[("maxmemory-clients", "4mb")]);
    let (mut reader, mut other) = (world.client(), world.client());
    let exempt = world.request(&mut reader, "CLIENT NO-EVICT ON\r\n");
    assert_eq!(exempt, "+OK\r\n");
    world.send(&mut reader, &bulk_set("k", 6 << 20));
    assert_eq!(reader.received(), "+OK\r\n");
    world.send(&mut reader, b"GET k\r\n");
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.request(&mut other, "PING\r\n"), "+PONG\r\n");
    let clients = world.request(&mut other, "CLIENT LIST\r\n");
    assert_eq!(clients.matches("id=").count(), 2, "{clients}");
}
