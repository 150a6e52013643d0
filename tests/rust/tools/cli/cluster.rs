//! `marline leave` and `marline cli --cluster` with scripted members.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use super::{Outcome, server, tool};

/// A cluster of two scripted servers. The first one leads all shards, and leaves.
struct Pair {
    first: u16,
    second: u16,
}

/// The replies of a [`Pair`].
#[derive(Default, Clone, Copy)]
struct Script {
    /// Reply of the first member to CLUSTER LEAVE.
    leave: &'static [u8],
    /// Number of queries for which the second member reports that the first one still has replicas. After that the
    /// first one is not a member any more.
    queries: usize,
    /// Whether the second member closes every connection.
    is_failed: bool,
}

const NAMES: [&str; 2] = [
    "1111111111111111111111111111111111111111",
    "2222222222222222222222222222222222222222",
];

fn bulk(text: &str) -> Vec<u8> {
    format!("${}\r\n{text}\r\n", text.len()).into_bytes()
}

impl Pair {
    fn new(script: Script) -> Pair {
        let ports = Arc::new(OnceLock::<(u16, u16)>::new());
        let known = Arc::clone(&ports);
        let first = server(move |args| {
            let (first, second) = known.wait();
            Some(match args.join(" ").as_str() {
                "CLUSTER MYID" => bulk(NAMES[0]),
                "CLUSTER MAP" => bulk(&map(*first, *second, 5, 2)),
                "REPL STATUS" => [
                    b"*2\r\n".to_vec(),
                    bulk("shard=0 role=leader keys=7"),
                    bulk("shard=meta role=leader keys=2 lag-2=3"),
                ]
                .concat(),
                "INFO SERVER" => bulk("marline_version:0.2.0\r\nmarline_commit:1a2b3c4d\r\n"),
                "CLUSTER LEAVE" => script.leave.to_vec(),
                _ => return None,
            })
        });
        let known = Arc::clone(&ports);
        let queries = AtomicUsize::new(0);
        let second = server(move |args| {
            let (first, second) = known.wait();
            let query = queries.fetch_add(1, Ordering::Relaxed);
            Some(match args.join(" ").as_str() {
                _ if script.is_failed => return None,
                "CLUSTER MAP" if query < script.queries => bulk(&map(
                    *first,
                    *second,
                    6 + query as u64,
                    script.queries - query,
                )),
                "CLUSTER MAP" => bulk(&map(*first, *second, 6 + query as u64, 0)),
                _ => return None,
            })
        });
        ports.set((first, second)).expect("once");
        Pair { first, second }
    }

    fn leave(&self, args: &[&str]) -> Outcome {
        tool(self.first, &[&["leave"], args].concat(), b"")
    }
}

/// A cluster map in which the first member has this number of replicas; with none, it is not a member any more. It is
/// leaving from epoch 6 on.
fn map(first: u16, second: u16, epoch: u64, replicas: usize) -> String {
    let leaving = if epoch > 5 { " leaving" } else { "" };
    let [one, two] = NAMES;
    let (one, meta, shard) = match replicas {
        0 => (String::new(), "2.2", "2.2"),
        1 => (
            format!("node 1 {one} 127.0.0.1:{first}{leaving}\n"),
            "1.1",
            "2.2",
        ),
        _ => (
            format!("node 1 {one} 127.0.0.1:{first}{leaving}\n"),
            "1.1",
            "1.1",
        ),
    };
    format!(
        "cluster 00c0ffee00c0ffee\nepoch {epoch}\nshards 1\nreplicas 1\nnext-node 3\n\
         {one}node 2 {two} 127.0.0.1:{second}\nmeta {meta}\nshard 0 {shard}\n"
    )
}

#[test]
fn leave_waits_until_the_node_is_not_a_member() {
    let ok = b"+OK\r\n".as_slice();
    let pair = Pair::new(Script {
        leave: ok,
        queries: 4,
        ..Script::default()
    });
    let message = format!(
        "node 1 (127.0.0.1:{}) has left: its process may be stopped, and its data directory removed\n",
        pair.first
    );
    pair.leave(&[]).expect(
        0,
        &message,
        "marline leave: 2 replicas to move\nmarline leave: 1 replica to move\n",
    );
    // The node itself is not notified of the removal, but the other member knows.
    pair.leave(&[])
        .expect(1, "", "has already left its cluster");

    let endless = Pair::new(Script {
        leave: ok,
        queries: usize::MAX,
        ..Script::default()
    });
    let outcome = endless.leave(&["--wait", "0.3"]);
    outcome.expect(1, "", "still has 2 replicas\nThe removal continues.");
    let hint = format!("marline cli -h 127.0.0.1:{} --cluster", endless.second);
    assert!(outcome.stderr.contains(&hint), "{outcome:?}");
}

#[test]
fn leave_reports_why_a_node_cannot_leave() {
    let rejected = Pair::new(Script {
        leave: b"-CLUSTERDOWN no leader\r\n",
        queries: 9,
        ..Script::default()
    });
    rejected
        .leave(&[])
        .expect(1, "", "CLUSTER LEAVE failed: CLUSTERDOWN no leader");
    let unknown = Pair::new(Script {
        leave: b"-UNKNOWN the leader was lost\r\n",
        queries: 9,
        ..Script::default()
    });
    unknown
        .leave(&[])
        .expect(1, "", "CLUSTER LEAVE failed: UNKNOWN the leader was lost");
    let standalone =
        server(|_| Some(b"-ERR This instance has cluster support disabled\r\n".to_vec()));
    tool(standalone, &["leave"], b"").expect(1, "", "is not in a cluster: ERR This instance");
    tool(standalone, &["--cluster"], b"").expect(1, "", "is not in a cluster: ERR This instance");
    let other = server(|_| Some(b":1\r\n".to_vec()));
    tool(other, &["leave"], b"").expect(4, "", "unexpected reply to CLUSTER MYID");
    let silent = server(|_| Some(Vec::new()));
    tool(silent, &["leave", "--timeout", "0.2"], b"").expect(4, "", "within 0.2 s");
    tool(1, &["leave"], b"").expect(4, "", "cannot connect");
    tool(1, &["leave", "a", "b"], b"").expect(2, "", "marline leave --help");
    let help = tool(1, &["leave", "--help"], b"");
    assert!(
        help.code == Some(0) && help.stdout.contains("--wait"),
        "{help:?}"
    );
}

#[test]
fn the_cluster_table_contains_unreachable_members() {
    let pair = Pair::new(Script {
        is_failed: true,
        ..Script::default()
    });
    let (first, second) = (pair.first, pair.second);
    let width = format!("127.0.0.1:{}", first.max(second)).len();
    let address = |port: u16| format!("{:width$}", format!("127.0.0.1:{port}"));
    let table = format!(
        "node  name      {:width$}  state        leads  replicas  keys  largest lag     version\n\
         1     11111111  {}  up           2      2         7     -               0.2.0 (1a2b3c4d)\n\
         2     22222222  {}  unreachable  -      -         -     3 (shard meta)  -\n\n\
         cluster 00c0ffee00c0ffee, epoch 5, 1 shard, 7 keys: every shard has a leader; \
         no replicas to move\n",
        "address",
        address(first),
        address(second)
    );
    tool(first, &["--cluster"], b"").expect(0, &table, "");
    let json = tool(first, &["--cluster", "--json"], b"");
    assert_eq!(json.code, Some(0), "{json:?}");
    assert!(
        json.stdout
            .starts_with("{\"cluster\":\"00c0ffee00c0ffee\",\"epoch\":5,"),
        "{json:?}"
    );
    assert_eq!(json.stdout.lines().count(), 1);
    tool(1, &["--cluster"], b"").expect(4, "", "cannot connect");
    tool(1, &["--cluster", "ping"], b"").expect(
        2,
        "",
        "--cluster cannot be combined with a command",
    );
}

/// The port of a leader whose follower lags by `lag`, and whose log grows by `growth` with each query.
fn replicated(lag: usize, growth: usize, leader: &'static str, link: &'static str) -> u16 {
    let map = Arc::new(OnceLock::<String>::new());
    let [first, second] = [0, 1].map(|at| {
        let (map, index) = (Arc::clone(&map), AtomicUsize::new(50));
        server(move |args| {
            Some(match args.join(" ").as_str() {
                "CLUSTER MYID" => bulk(NAMES[at]),
                "CLUSTER MAP" => bulk(map.wait()),
                "CLUSTER NODES" if link == "closed" => return None,
                "CLUSTER NODES" if link.starts_with('-') => format!("{link}\r\n").into_bytes(),
                "CLUSTER NODES" => bulk(&format!("{} :0@0 master - 0 0 1 {link}\n", NAMES[1 - at])),
                "REPL STATUS" => {
                    let index = index.fetch_add(growth, Ordering::Relaxed);
                    let state = match at {
                        0 => format!("role=leader leader=1 index={index} lag-2={lag}"),
                        _ => format!("role=follower leader={leader}"),
                    };
                    let line = |shard| bulk(&format!("shard={shard} keys=0 {state}"));
                    [b"*2\r\n".to_vec(), line("0"), line("meta")].concat()
                }
                _ => b"-NOPERM not for this user\r\n".to_vec(),
            })
        })
    });
    let [one, two] = NAMES;
    let text = format!(
        "cluster 00c0ffee00c0ffee\nepoch 1\nshards 1\nreplicas 3\nnext-node 3\n\
         node 1 {one} 127.0.0.1:{first}\nnode 2 {two} 127.0.0.1:{second}\nmeta 1.1 2.1\nshard 0 1.1 2.1\n"
    );
    map.set(text).expect("once");
    first
}

#[test]
fn wait_ends_when_all_followers_keep_up_and_have_their_links() {
    for (lag, growth, leader, link, problem) in [
        (0, 0, "1", "connected", ""),
        (6, 4, "1", "connected", ""),
        (
            6,
            0,
            "1",
            "connected",
            "node 2 at * lacks entries of shard 0",
        ),
        (0, 0, "-", "connected", "node 2 at * has no contact"),
        (
            0,
            0,
            "1",
            "disconnected",
            "node 1 at * has no link to node 2 at *",
        ),
        (0, 0, "1", "closed", "node 1 at * is unreachable"),
        (0, 0, "1", "-LOADING data", "node 1 at * is unreachable"),
        (0, 0, "1", "-NOPERM not for this user", ""),
    ] {
        let (seconds, code) = if problem.is_empty() {
            ("30", 0)
        } else {
            ("0.3", 1)
        };
        let port = replicated(lag, growth, leader, link);
        let outcome = tool(port, &["--cluster", "--json", "--wait", seconds], b"");
        assert_eq!(outcome.code, Some(code), "{}", outcome.stderr);
        let report: serde_json::Value = serde_json::from_str(&outcome.stdout).unwrap();
        let expected = (0..2).fold(problem.to_owned(), |text, at| {
            let address = report["nodes"][at]["address"].as_str().unwrap();
            text.replace(
                &format!("{} at *", at + 1),
                &format!("{} at {address}", at + 1),
            )
        });
        assert!(outcome.stderr.contains(&expected), "{}", outcome.stderr);
        assert_eq!(report["ok"], problem.is_empty(), "{report}");
    }
}

#[test]
fn the_shortest_wait_accepts_a_busy_follower() {
    let port = replicated(3, 4, "1", "connected");
    let outcome = tool(port, &["--cluster", "--wait", "0.001"], b"");
    assert_eq!(outcome.code, Some(0), "{}", outcome.stderr);
}
