//! The client library with real nodes, and with scripted servers that fail: they close connections, do not reply, or
//! send invalid replies. The tests check which outcome the client reports, and how often it sends a command.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "tests may use the clock and threads, and fail by panicking"
)]

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use marline::client::Client;
use marline::client::cluster_id::WrongCluster;
use marline::client::error::{Cause, Error};
use marline::wire::decode::Value;
use socket2::{Domain, Socket, Type};

use crate::node_process::{BINARY, NodeProcess};

/// Upper limit for every call in these tests.
const LONG: Duration = Duration::from_secs(60);

/// The usual reply of a scripted server to `CLUSTER ID`.
const ID: &str = "$16\r\n00c0ffee00c0ffee\r\n";

/// A real node without a data directory.
struct Node {
    process: NodeProcess,
    address: String,
}

impl Node {
    fn start() -> Node {
        let mut command = Command::new(BINARY);
        command.args(["--data", "none"]);
        let (process, address) = NodeProcess::listen(&mut command, "info");
        let address = address.to_string();
        Node { process, address }
    }
}

/// How a scripted server handles a request.
enum Action {
    Reply(&'static str),
    /// Sends this text, which can be empty, and closes the connection.
    Close(&'static str),
    Ignore,
}

/// A scripted server.
struct Fake {
    address: String,
    /// All requests that were received, except `CLUSTER ID`.
    requests: Arc<Mutex<Vec<String>>>,
}

impl Fake {
    /// `act` receives the number of previous requests, and the request.
    fn start(act: impl Fn(usize, &str) -> Action + Send + Sync + 'static) -> Fake {
        Fake::with_id(ID, act)
    }

    /// `id`: the reply to `CLUSTER ID`.
    fn with_id(
        id: &'static str,
        act: impl Fn(usize, &str) -> Action + Send + Sync + 'static,
    ) -> Fake {
        Fake::on(TcpListener::bind("127.0.0.1:0").unwrap(), id, act)
    }

    fn on(
        listener: TcpListener,
        id: &'static str,
        act: impl Fn(usize, &str) -> Action + Send + Sync + 'static,
    ) -> Fake {
        let address = listener.local_addr().unwrap().to_string();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let (log, act) = (Arc::clone(&requests), Arc::new(act));
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (log, act, stream) = (Arc::clone(&log), Arc::clone(&act), stream.unwrap());
                thread::spawn(move || serve(stream, id, &log, &*act));
            }
        });
        Fake { address, requests }
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

fn serve(
    mut stream: TcpStream,
    id: &str,
    log: &Mutex<Vec<String>>,
    act: &dyn Fn(usize, &str) -> Action,
) {
    let mut input = BufReader::new(stream.try_clone().unwrap());
    while let Some(request) = request(&mut input) {
        if request.starts_with("CLUSTER ID") {
            let _ = stream.write_all(id.as_bytes());
            continue;
        }
        let before = {
            let mut log = log.lock().unwrap();
            log.push(request.clone());
            log.len() - 1
        };
        match act(before, &request) {
            Action::Reply(text) => stream.write_all(text.as_bytes()).unwrap(),
            Action::Ignore => {}
            Action::Close(text) => {
                let _ = stream.write_all(text.as_bytes());
                let _ = stream.shutdown(Shutdown::Both);
                return;
            }
        }
    }
}

/// Reads the next request, and joins its words with spaces.
fn request(input: &mut impl BufRead) -> Option<String> {
    let count: usize = line(input)?.strip_prefix('*')?.parse().ok()?;
    let words: Option<Vec<String>> = (0..count)
        .map(|_| {
            let length: usize = line(input)?.strip_prefix('$')?.parse().ok()?;
            let mut text = vec![0; length + 2];
            input.read_exact(&mut text).ok()?;
            Some(String::from_utf8_lossy(&text[..length]).into_owned())
        })
        .collect();
    words.map(|words| words.join(" "))
}

fn line(input: &mut impl BufRead) -> Option<String> {
    let mut line = String::new();
    match input.read_line(&mut line) {
        Ok(count) if count > 0 => Some(line.trim_end().to_owned()),
        _ => None,
    }
}

/// A bound socket that does not listen yet. No other process can get its port.
fn bound() -> (Socket, SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
    socket.bind(&any.into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address)
}

fn client(nodes: &[&Fake]) -> Client {
    let nodes = nodes.iter().map(|fake| fake.address.as_str());
    Client::builder().nodes(nodes).connect().unwrap()
}

fn simple(text: &str) -> Value {
    Value::Simple(text.as_bytes().to_vec())
}

/// The cause of a `NotApplied` error.
fn not_applied<T: std::fmt::Debug>(result: Result<T, Error>) -> Cause {
    match result {
        Err(Error::NotApplied { cause, .. }) => cause,
        other => panic!("{other:?}"),
    }
}

/// The cause of an `UnknownOutcome` error, and the replies before it.
fn unknown<T: std::fmt::Debug>(result: Result<T, Error>) -> (Cause, Vec<Value>) {
    match result {
        Err(Error::UnknownOutcome { cause, replies, .. }) => (cause, replies),
        other => panic!("{other:?}"),
    }
}

#[test]
fn common_commands_have_typed_results() {
    fn require_send<T: Send>(client: T) -> T {
        client
    }
    let node = Node::start();
    let mut client = require_send(Client::connect(&[&node.address]).unwrap());
    client.ping().unwrap();
    assert_eq!(client.get("a").unwrap(), None);
    client.set("a", b"\x00\r\n").unwrap();
    assert_eq!(client.get(b"a").unwrap(), Some(b"\x00\r\n".to_vec()));
    assert_eq!(client.incr("n").unwrap(), 1);
    client.mset(&[("b", "2"), ("c", "3")]).unwrap();
    assert_eq!(
        client.mget(&["b", "nothing", "c"]).unwrap(),
        [Some(b"2".to_vec()), None, Some(b"3".to_vec())]
    );
    assert_eq!(client.exists(&["a", "b", "nothing"]).unwrap(), 2);
    assert!(client.expire("b", LONG).unwrap());
    assert!(!client.expire("nothing", LONG).unwrap());
    let Value::Int(ttl) = client.call(&["TTL", "b"]).unwrap() else {
        panic!("TTL is an integer");
    };
    assert!((1..=60).contains(&ttl));
    assert_eq!(client.del(&["b", "c", "nothing"]).unwrap(), 2);
    let Err(Error::Rejected { node: by, text }) = client.incr("a") else {
        panic!("the value is not an integer");
    };
    assert_eq!((by.as_str(), &text[..4]), (client.node(), &b"ERR "[..]));
    assert!(matches!(
        not_applied(client.call(&["SUBSCRIBE", "news"])),
        Cause::Unsupported(_)
    ));
}

#[test]
fn a_script_that_writes_and_returns_the_error_of_an_unready_node_runs_once() {
    let node = Node::start();
    let mut client = Client::connect(&[&node.address]).unwrap();
    let script = "redis.call('INCR', 'count') return {err = ARGV[1]}";
    let errors = [
        "TRYAGAIN later",
        "OOM no memory",
        "ERR the node is stopping",
        "ERR max number of clients reached",
    ];
    for error in errors {
        let result = client.call(&["EVAL", script, "0", error]);
        assert!(
            matches!(&result, Err(Error::Rejected { text, .. }) if text == error.as_bytes()),
            "{result:?}"
        );
        let replies = client
            .pipeline()
            .add(&["EVAL", script, "0", error])
            .run()
            .unwrap();
        assert_eq!(replies, [Value::Error(error.into())]);
    }
    assert_eq!(client.get("count").unwrap(), Some(b"8".to_vec()));
    let without_effect = ["EVAL", "return {err = ARGV[1]}", "0", errors[3]];
    let replies = client
        .pipeline()
        .add(&without_effect)
        .add(&["INCR", "count"])
        .run()
        .unwrap();
    assert_eq!(replies, [Value::Error(errors[3].into()), Value::Int(9)]);
    client.call(&["CONFIG", "SET", "maxmemory", "1"]).unwrap();
    not_applied(client.call(&["EVAL", script, "0", "unused"]));
}

#[test]
fn the_client_continues_with_the_next_node_when_one_dies() {
    let (mut first, mut second) = (Node::start(), Node::start());
    let nodes = [first.address.clone(), second.address.clone()];
    let mut client = Client::builder()
        .nodes(&nodes)
        .retries(1)
        .connect()
        .unwrap();
    assert_eq!(client.incr("n").unwrap(), 1);
    assert_eq!(client.node(), nodes[0]);
    first.process.kill();
    // The kernel may report the closed connection only after the command is sent. A read-only command is then repeated.
    assert_eq!(client.get("n").unwrap(), None);
    assert_eq!(client.incr("n").unwrap(), 1);
    assert_eq!(client.node(), nodes[1]);
    second.process.kill();
    assert!(matches!(not_applied(client.get("n")), Cause::Connect(_)));
    let begun = Instant::now();
    let error = client.incr("n").unwrap_err().to_string();
    assert!(error.contains("cannot connect") && error.ends_with("nothing was changed"));
    assert!(begun.elapsed() < LONG);
}

/// The reason for which a client has not used its nodes.
fn wrong_cluster<T: std::fmt::Debug>(result: Result<T, Error>) -> WrongCluster {
    let Cause::Connect(error) = not_applied(result) else {
        panic!("the client has connected");
    };
    error.downcast().unwrap()
}

const OTHER_ID: &str = "$16\r\n0badcafe0badcafe\r\n";

#[test]
fn the_client_sends_nothing_to_a_node_of_another_cluster() {
    let mut node = Node::start();
    let other = Fake::with_id(OTHER_ID, |_, _| Action::Reply(":7\r\n"));
    let nodes = [&other.address, &node.address, &node.address];
    let mut client = Client::builder().nodes(nodes).connect().unwrap();
    assert_eq!(client.incr("n").unwrap(), 1);
    let expected = client.cluster_id().unwrap();

    let two = Client::builder().nodes([&other.address, &node.address]);
    let ambiguous = wrong_cluster(two.clone().connect());
    assert!(matches!(ambiguous, WrongCluster::Ambiguous(ids) if ids.len() == 2));
    let mut named = two.clone().cluster_id(expected).connect().unwrap();
    assert_eq!(named.incr("n").unwrap(), 2);

    node.process.kill();
    let found = "0badcafe0badcafe".parse().ok();
    assert_eq!(
        wrong_cluster(client.get("n")),
        WrongCluster::Foreign { expected, found }
    );
    assert!(other.requests().is_empty());
    assert_eq!(two.any_cluster().connect().unwrap().incr("n").unwrap(), 7);
}

#[test]
fn a_server_without_cluster_ids_gets_no_password_if_a_cluster_is_named() {
    for reply in ["-ERR unknown subcommand 'ID'\r\n", "-NOAUTH log in\r\n"] {
        let fake = Fake::with_id(reply, |_, _| Action::Reply(":1\r\n"));
        let client = Client::builder()
            .nodes([&fake.address])
            .login(None, b"secret")
            .cluster_id("00c0ffee00c0ffee".parse().unwrap())
            .connect();
        assert!(client.and_then(|mut it| it.incr("n")).is_err(), "{reply}");
        assert!(fake.requests().is_empty(), "{reply}");
    }
}

#[test]
fn a_node_without_an_id_gets_commands_only_while_no_cluster_is_known() {
    let loading = Fake::with_id("-LOADING wait\r\n", |_, _| Action::Reply(":7\r\n"));
    let member = Fake::start(|_, _| Action::Reply(":1\r\n"));
    assert_eq!(client(&[&loading, &member]).incr("n").unwrap(), 1);
    let builder = Client::builder().nodes([&loading.address]);
    let named = builder.cluster_id("00c0ffee00c0ffee".parse().unwrap());
    let mut named = named
        .reply_timeout(Duration::from_secs(2))
        .connect()
        .unwrap();
    assert!(
        matches!(not_applied(named.incr("n")), Cause::ErrorReply(text) if text == b"LOADING wait")
    );
    assert!(loading.requests().is_empty());
    assert_eq!(client(&[&loading]).incr("n").unwrap(), 7);
}

#[test]
fn the_client_reconnects_to_a_node_that_has_returned() {
    let (socket, address) = bound();
    let builder = Client::builder().nodes([address.to_string()]).retries(0);
    let unreachable = builder.clone().connect();
    assert!(matches!(not_applied(unreachable), Cause::Connect(_)));
    socket.listen(16).unwrap();
    let fake = Fake::on(socket.into(), ID, |before, _| match before {
        0 => Action::Close(":1\r\n"),
        _ => Action::Reply(":2\r\n"),
    });
    let mut client = builder.connect().unwrap();
    assert_eq!(client.incr("n").unwrap(), 1);
    // The client then knows before sending that the connection is closed, and the outcome is not unknown.
    thread::sleep(Duration::from_millis(200));
    assert_eq!(client.incr("n").unwrap(), 2);
    assert_eq!(fake.requests().len(), 2);
}

#[test]
fn pipelines_of_any_size_receive_all_replies() {
    let node = Node::start();
    let mut client = Client::connect(&[&node.address]).unwrap();
    let (count, big, small) = (20_000, vec![b'x'; 3 << 20], vec![b'y'; 1000]);
    let mut pipeline = client.pipeline();
    pipeline.add(&[b"SET", &b"big"[..], &big]);
    for at in 0..count {
        pipeline.add(&[b"SET", at.to_string().as_bytes(), &small]);
        pipeline.add(&["GET", &at.to_string()]);
    }
    pipeline.add(&["INCR", "big"]).add(&["STRLEN", "big"]);
    let replies = pipeline.run().unwrap();
    assert_eq!(replies.len(), 2 * count + 3);
    assert_eq!(replies[0], simple("OK"));
    assert_eq!(replies[2 * count], Value::Bulk(small));
    assert!(matches!(&replies[2 * count + 1], Value::Error(text) if text.starts_with(b"ERR ")));
    assert_eq!(replies[2 * count + 2], Value::Int(3 << 20));
    assert_eq!(pipeline.run().unwrap(), [], "the pipeline is empty again");
}

#[test]
fn transactions_are_executed_completely_or_not_at_all() {
    let node = Node::start();
    let mut client = Client::connect(&[&node.address]).unwrap();
    let mut transaction = client.transaction();
    transaction.add(&["SET", "a", "x"]).add(&["INCR", "a"]);
    let replies = transaction.run().unwrap();
    assert_eq!(replies[0], simple("OK"));
    assert!(matches!(replies[1], Value::Error(_)));
    transaction.add(&["SET", "a", "y"]).add(&["NONESUCH"]);
    let Err(Error::Rejected { text, .. }) = transaction.run() else {
        panic!("the command does not exist");
    };
    assert!(text.starts_with(b"ERR unknown command"));
    assert_eq!(client.get("a").unwrap(), Some(b"x".to_vec()));
}

#[test]
fn the_outcome_of_a_transaction_without_a_reply_is_unknown() {
    let lost = || {
        Fake::start(|_, request| match request {
            "EXEC" => Action::Close(""),
            "MULTI" => Action::Reply("+OK\r\n"),
            _ => Action::Reply("+QUEUED\r\n"),
        })
    };
    let (first, second) = (lost(), lost());
    let mut client = client(&[&first, &second]);
    let (cause, replies) = unknown(client.transaction().add(&["INCR", "n"]).run());
    assert!(matches!(cause, Cause::Lost(_)) && replies.is_empty());
    assert_eq!(first.requests(), ["MULTI", "INCR n", "EXEC"]);
    assert!(second.requests().is_empty());
}

/// A client whose first node handles every request like this, and whose second node replies.
fn with_bad_first(act: fn() -> Action) -> (Fake, Fake, Client) {
    let bad = Fake::start(move |_, _| act());
    let good = Fake::start(|_, _| Action::Reply("$2\r\nok\r\n"));
    let nodes = [&bad.address, &good.address];
    let client = Client::builder()
        .nodes(nodes)
        .reply_timeout(Duration::from_secs(2))
        .reply_bytes_max(100_000)
        .connect()
        .unwrap();
    (bad, good, client)
}

#[test]
fn only_read_only_commands_are_repeated_after_a_missing_reply() {
    let acts: [fn() -> Action; 5] = [
        || Action::Close(""),
        || Action::Close("$2\r\no"),
        || Action::Close("HTTP/1.1 400 Bad Request\r\n"),
        || Action::Ignore,
        || Action::Reply("*2\r\n$1\r\na\r\n"),
    ];
    for (number, act) in acts.into_iter().enumerate() {
        let (bad, good, mut client) = with_bad_first(act);
        assert_eq!(client.get("a").unwrap(), Some(b"ok".to_vec()), "{number}");
        assert_eq!(
            (bad.requests().len(), good.requests().len()),
            (1, 1),
            "{number}"
        );
        assert_eq!(client.node(), good.address);

        for command in [&["INCR", "a"][..], &["SET", "a", "1"], &["NONESUCH"]] {
            let (bad, good, mut client) = with_bad_first(act);
            let (cause, replies) = unknown(client.call(command));
            let is_expected = matches!(
                cause,
                Cause::Lost(_) | Cause::Timeout(_) | Cause::Protocol(_)
            );
            assert!(is_expected && replies.is_empty(), "{number}: {cause}");
            assert_eq!(bad.requests(), [command.join(" ")], "{number}");
            assert!(good.requests().is_empty(), "{number}");
            assert_eq!(client.get("a").unwrap(), Some(b"ok".to_vec()), "{number}");
        }
    }
}

#[test]
fn the_length_of_a_reply_is_limited() {
    for reply in ["$100001\r\n", "*999999\r\n"] {
        let endless: &'static str = format!("{reply}{}", ":1\r\n".repeat(100_000)).leak();
        let fake = Fake::start(move |_, _| Action::Close(endless));
        let mut client = Client::builder()
            .nodes([&fake.address])
            .reply_bytes_max(100_000)
            .connect()
            .unwrap();
        assert!(matches!(
            not_applied(client.get("a")),
            Cause::ReplyTooLong(100_000)
        ));
        assert_eq!(fake.requests().len(), 1, "the reply would be as long again");
        assert!(matches!(
            unknown(client.incr("a")).0,
            Cause::ReplyTooLong(_)
        ));
    }
}

#[test]
fn answered_commands_of_a_pipeline_are_not_repeated() {
    let bad = || {
        Fake::start(|before, _| match before {
            0 => Action::Reply(":1\r\n"),
            _ => Action::Close(""),
        })
    };
    let (first, good) = (bad(), Fake::start(|_, _| Action::Reply(":2\r\n")));
    let replies = client(&[&first, &good])
        .pipeline()
        .add(&["INCR", "a"])
        .add(&["STRLEN", "a"])
        .add(&["STRLEN", "b"])
        .run();
    assert_eq!(
        replies.unwrap(),
        [Value::Int(1), Value::Int(2), Value::Int(2)]
    );
    assert_eq!(good.requests(), ["STRLEN a", "STRLEN b"]);

    let first = bad();
    let replies = client(&[&first, &good])
        .pipeline()
        .add(&["INCR", "a"])
        .add(&["STRLEN", "a"])
        .add(&["INCR", "b"])
        .run();
    let text = replies.as_ref().unwrap_err().to_string();
    assert!(text.contains("1 command was answered"), "{text}");
    let (cause, replies) = unknown(replies);
    assert!(matches!(cause, Cause::Lost(_)));
    assert_eq!(replies, [Value::Int(1)]);
    assert_eq!(good.requests().len(), 2, "nothing was sent to it");
}

#[test]
fn commands_are_retried_while_a_node_is_not_ready() {
    for text in [
        "-LOADING Marline is loading the dataset in memory\r\n",
        "-CLUSTERDOWN there is no majority\r\n",
        "-TRYAGAIN the shard is moving\r\n",
        "-ERR the node is stopping\r\n",
    ] {
        let fake = Fake::start(move |before, _| match before {
            0..3 => Action::Reply(text),
            _ => Action::Reply(":1\r\n"),
        });
        assert_eq!(client(&[&fake]).incr("n").unwrap(), 1, "{text}");
        assert_eq!(fake.requests().len(), 4);

        let never = Fake::start(move |_, _| Action::Reply(text));
        let good = Fake::start(|_, _| Action::Reply(":1\r\n"));
        assert_eq!(client(&[&never, &good]).incr("n").unwrap(), 1, "{text}");

        let begun = Instant::now();
        let builder = Client::builder()
            .nodes([&never.address])
            .reply_timeout(Duration::from_millis(300));
        let result = builder.connect().unwrap().incr("n");
        assert!(begun.elapsed() < LONG);
        assert!(
            matches!(not_applied(result), Cause::ErrorReply(error) if text.as_bytes()[1..].starts_with(&error))
        );
    }
}

#[test]
fn a_transaction_is_retried_while_a_node_is_not_ready() {
    let fake = Fake::start(|before, _| {
        Action::Reply(match before {
            0 | 3 => "+OK\r\n",
            1 => "-LOADING wait\r\n",
            2 => "-EXECABORT Transaction discarded because of previous errors.\r\n",
            4 => "+QUEUED\r\n",
            _ => "*1\r\n:1\r\n",
        })
    });
    let replies = client(&[&fake]).transaction().add(&["INCR", "n"]).run();
    assert_eq!(replies.unwrap(), [Value::Int(1)]);
    assert_eq!(fake.requests().len(), 6);
}

#[test]
fn the_client_leaves_a_node_with_too_many_clients() {
    let full = Fake::start(|_, _| Action::Close("-ERR max number of clients reached\r\n"));
    let good = Fake::start(|_, _| Action::Reply(":1\r\n"));
    let mut client = client(&[&full, &good]);
    assert_eq!(client.incr("n").unwrap(), 1);
    assert_eq!(client.node(), good.address);
}

#[test]
fn errors_contain_the_node_the_cause_and_the_outcome() {
    let fake = Fake::start(|_, request| {
        Action::Reply(match request {
            "INCR full" => "-NOSPACE the disk is full\r\n",
            "INCR lost" => "-UNKNOWN the leader was lost\r\n",
            "INCR text" => "-ERR value is not an integer or out of range\r\n",
            _ => "+what\r\n",
        })
    });
    let mut client = client(&[&fake]);
    let mut error = |key: &str| client.incr(key).unwrap_err().to_string();
    let node = &fake.address;
    assert_eq!(
        error("full"),
        format!("{node}: NOSPACE the disk is full; nothing was changed")
    );
    assert_eq!(
        error("lost"),
        format!(
            "{node}: UNKNOWN the leader was lost; the command may or may not have been executed"
        )
    );
    assert_eq!(
        error("text"),
        format!("{node}: ERR value is not an integer or out of range")
    );
    let other = error("other");
    assert!(other.starts_with(&format!("{node}: the reply has an unexpected type")));
    assert!(other.ends_with("the command may or may not have been executed"));
    assert_eq!(fake.requests().len(), 4);
    let none = Client::connect(&[]).unwrap_err();
    assert_eq!(
        none.to_string(),
        "the client has no nodes; nothing was changed"
    );
}

#[test]
fn the_client_skips_a_node_that_does_not_accept_in_time() {
    let (slow, address) = bound();
    slow.listen(0).unwrap();
    let mut waiting = Vec::new();
    // No connection is accepted. When the queue is full, the kernel ignores connection attempts.
    while let Ok(stream) = TcpStream::connect_timeout(&address, Duration::from_millis(100)) {
        waiting.push(stream);
        assert!(waiting.len() < 100, "the queue is limited");
    }
    let good = Fake::start(|_, _| Action::Reply("+PONG\r\n"));
    let begun = Instant::now();
    let mut client = Client::builder()
        .nodes([address.to_string(), good.address.clone()])
        .connect_timeout(Duration::from_millis(200))
        .connect()
        .unwrap();
    client.ping().unwrap();
    assert_eq!(client.node(), good.address);
    assert!(begun.elapsed() < LONG);
}
