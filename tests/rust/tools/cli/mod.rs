//! The command-line tools with scripted servers: exit codes and output.
//!
//! Each tool runs in its own process, which has its own stdin, stdout and exit code. The process is another instance of
//! this test binary: if [`ARGS`] is set, the test [`run_tool`] runs the tool.

#![allow(
    clippy::disallowed_methods,
    reason = "tests may use the clock and threads"
)]

mod cluster;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc;
use std::thread;

use marline::disk::header::{HEADER_BYTES, Header, Kind};
use marline::tools::Tool;
use marline::tools::subcommands;

/// The variable with the arguments of the tool, separated by [`SEPARATOR`].
const ARGS: &str = "MARLINE_TEST_CLI_ARGS";
const SEPARATOR: &str = "\u{1f}";
/// Printed before the output of the tool, to separate it from that of the test harness.
const BEGIN: &[u8] = b"\x02begin\x03";

#[test]
fn run_tool() {
    let Ok(joined) = std::env::var(ARGS) else {
        return;
    };
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(BEGIN).expect("stdout");
    stdout.flush().expect("stdout");
    drop(stdout);
    let args: Vec<String> = joined
        .split(SEPARATOR)
        .filter(|arg| !arg.is_empty())
        .map(str::to_owned)
        .collect();
    let (tool, rest) = match args.split_first() {
        Some((name, rest)) if name == "import" => (Tool::Import, rest),
        Some((name, rest)) if name == "backup" => (Tool::Backup, rest),
        Some((name, rest)) if name == "leave" => (Tool::Leave, rest),
        _ => (Tool::Cli, args.as_slice()),
    };
    std::process::exit(subcommands::run(tool, rest));
}

/// The result of a run.
#[derive(Debug)]
struct Outcome {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Outcome {
    /// Checks exit code, stdout and a part of stderr. If that part is empty, stderr must be empty.
    fn expect(&self, code: i32, stdout: &str, in_stderr: &str) {
        assert_eq!(self.code, Some(code), "{self:?}");
        assert_eq!(self.stdout, stdout, "{self:?}");
        assert!(self.stderr.contains(in_stderr), "{self:?}");
        if in_stderr.is_empty() {
            assert_eq!(self.stderr, "", "{self:?}");
        }
    }
}

fn tool(port: u16, args: &[&str], stdin: &[u8]) -> Outcome {
    let mut child = Command::new(std::env::current_exe().expect("this binary"))
        .args(["--exact", "tools::cli::run_tool", "--nocapture", "--quiet"])
        .env(ARGS, args.join(SEPARATOR))
        .env("MARLINE_PORT", port.to_string())
        .env_remove("MARLINE_HOST")
        .env_remove("MARLINE_PASSWORD_FILE")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a process");
    let mut input = child.stdin.take().expect("piped");
    let bytes = stdin.to_vec();
    let writer = thread::spawn(move || {
        // The tool may end before it has read all input.
        let _ = input.write_all(&bytes);
    });
    let output = child.wait_with_output().expect("an end");
    writer.join().expect("a thread");
    let begin = output
        .stdout
        .windows(BEGIN.len())
        .position(|window| window == BEGIN)
        .expect("the tool was started");
    Outcome {
        code: output.status.code(),
        stdout: String::from_utf8_lossy(&output.stdout[begin + BEGIN.len()..]).into_owned(),
        stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

/// Starts a server that sends the result of `respond` for each command, or closes the connection if it is `None`.
/// Returns its port. All such servers report the same cluster id.
fn server(respond: impl Fn(&[String]) -> Option<Vec<u8>> + Send + Sync + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("bound").port();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let stream = stream.expect("a client");
            let mut input = BufReader::new(stream.try_clone().expect("a handle"));
            serve(&mut input, stream, &respond);
        }
    });
    port
}

fn serve(
    input: &mut BufReader<TcpStream>,
    mut stream: TcpStream,
    respond: impl Fn(&[String]) -> Option<Vec<u8>>,
) {
    let mut out = Vec::new();
    while let Some(args) = request(input) {
        if args == ["CLUSTER", "ID"] || args == ["CLUSTER", "ID", "DETAILS"] {
            out.extend_from_slice(b"$16\r\n00c0ffee00c0ffee\r\n");
        } else if !args.is_empty() {
            let Some(reply) = respond(&args) else {
                break;
            };
            out.extend_from_slice(&reply);
        }
        if input.buffer().is_empty() || out.len() > 60_000 {
            if stream.write_all(&out).is_err() {
                return;
            }
            out.clear();
        }
    }
    let _ = stream.write_all(&out);
    // Unread input would reset the connection, and the client could lose the last replies.
    let _ = stream.shutdown(std::net::Shutdown::Write);
    let _ = std::io::copy(input, &mut std::io::sink());
}

/// Reads the next request, inline or RESP. Returns `None` at the end.
fn request(input: &mut BufReader<TcpStream>) -> Option<Vec<String>> {
    let first = line(input)?;
    let Some(count) = first.strip_prefix('*') else {
        return Some(first.split_whitespace().map(str::to_owned).collect());
    };
    (0..count.parse::<usize>().ok()?)
        .map(|_| {
            let length: usize = line(input)?.strip_prefix('$')?.parse().ok()?;
            let mut text = vec![0; length + 2];
            input.read_exact(&mut text).ok()?;
            text.truncate(length);
            Some(String::from_utf8_lossy(&text).into_owned())
        })
        .collect()
}

fn line(input: &mut BufReader<TcpStream>) -> Option<String> {
    let mut line = String::new();
    (input.read_line(&mut line).ok()? > 0).then(|| line.trim_end().to_owned())
}

/// A minimal Redis. `close` closes the connection, and `ignore` has no reply.
fn redis(args: &[String]) -> Option<Vec<u8>> {
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let reply = match args.as_slice() {
        ["get", "k"] => "$8\r\na\r\n\tb\0c\n\r\n".to_owned(),
        ["get", _] => "$-1\r\n".to_owned(),
        ["set" | "SET", ..] => "+OK\r\n".to_owned(),
        ["mget", ..] => "*3\r\n$1\r\na\r\n$-1\r\n*1\r\n:7\r\n".to_owned(),
        ["incr", _] => ":1\r\n".to_owned(),
        ["close"] => return None,
        ["ignore"] => String::new(),
        ["subscribe", _] => "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n\
             *3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$2\r\nhi\r\n"
            .to_owned(),
        ["AUTH", "me", "secret"] => "+OK\r\n".to_owned(),
        ["AUTH", ..] => "-WRONGPASS no\r\n".to_owned(),
        ["HELLO", "JSON"] => "{\"proto\":\"json\"}\n".to_owned(),
        ["json", text] => format!("{text}\n"),
        ["echo" | "ECHO", text] => format!("${}\r\n{text}\r\n", text.len()),
        [verb, ..] => format!("-ERR unknown command '{verb}'\r\n"),
        [] => String::new(),
    };
    Some(reply.into_bytes())
}

#[test]
fn one_command_has_an_exit_code_for_its_reply() {
    let port = server(redis);
    tool(port, &["get", "k"], b"").expect(0, "a\r\n\tb\0c\n", "");
    tool(port, &["-r", "2", "get", "k"], b"").expect(0, "a\r\n\tb\0c\n\na\r\n\tb\0c\n\n", "");
    tool(port, &["get", "none"], b"").expect(3, "", "");
    tool(port, &["set", "k", "v"], b"").expect(0, "OK\n", "");
    tool(port, &["incr", "-5"], b"").expect(0, "1\n", "");
    tool(port, &["mget", "a"], b"").expect(0, "a\n\n7\n", "");
    let formatted = "1) \"a\"\n2) (nil)\n3) 1) (integer) 7\n";
    tool(port, &["--no-raw", "mget", "a"], b"").expect(0, formatted, "");
    tool(port, &["bogus"], b"").expect(1, "", "ERR unknown command 'bogus'\n");
}

#[test]
fn the_last_argument_is_read_from_stdin() {
    let port = server(redis);
    tool(port, &["-x", "echo"], b"from stdin\n").expect(0, "from stdin\n\n", "");
    tool(port, &["-x", "echo"], b"").expect(0, "\n", "");
}

#[test]
fn errors_before_the_reply_have_their_exit_codes() {
    let port = server(redis);
    for args in [
        &["--bogus"][..],
        &["-p", "x", "ping"],
        &["-x"],
        &["--pipe", "ping"],
    ] {
        tool(port, args, b"").expect(2, "", "--help");
    }
    let help = tool(port, &["--help"], b"");
    assert_eq!(help.code, Some(0));
    assert!(help.stdout.contains("Exit codes"), "{help:?}");

    let closed = TcpListener::bind("127.0.0.1:0").expect("a port");
    let unused = closed.local_addr().expect("bound").port();
    drop(closed);
    let message = format!("127.0.0.1:{unused}: cannot connect");
    tool(unused, &["ping"], b"").expect(4, "", &message);
    tool(unused, &[], b"ping\n").expect(4, "", "-p PORT");
    tool(unused, &["--pipe"], b"ping\n").expect(4, "", "MARLINE_PORT");

    tool(port, &["close"], b"").expect(4, "", "closed the connection");
    tool(port, &["--timeout", "0.2", "ignore"], b"").expect(4, "", "within 0.2 s");
}

#[test]
fn wait_repeats_the_connection_until_the_node_is_ready() {
    let attempts = AtomicU32::new(0);
    let port = server(move |args| match args[0].as_str() {
        "DBSIZE" if attempts.fetch_add(1, Ordering::Relaxed) < 2 => {
            Some(b"-LOADING the dataset\r\n".to_vec())
        }
        "DBSIZE" => Some(b":0\r\n".to_vec()),
        _ => redis(args),
    });
    tool(port, &["--wait", "60", "incr", "k"], b"").expect(0, "1\n", "");
    let port = server(|_| Some(b"-LOADING the dataset\r\n".to_vec()));
    let outcome = tool(port, &["--wait", "0.01", "incr", "k"], b"");
    assert_ne!(outcome.code, Some(0), "{outcome:?}");
    assert_eq!(outcome.stdout, "");
}

#[test]
fn the_first_node_that_accepts_the_connection_is_used() {
    let port = server(redis);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let closed = listener.local_addr().expect("bound").port();
    drop(listener);
    let nodes = format!("127.0.0.1:{closed},127.0.0.1:{port}");
    tool(port, &["-h", &nodes, "incr", "k"], b"").expect(0, "1\n", "");
}

#[test]
fn the_binary_survives_a_closed_pipe_and_suggests_the_cli() {
    let marline = env!("CARGO_BIN_EXE_marline");
    for option in ["--print-config", "--help", "--version"] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let output = Command::new(marline).arg(option).stdout(writer).output();
        let output = output.expect("a process");
        assert_eq!(output.status.code(), Some(0), "{option}: {output:?}");
        assert!(output.stderr.is_empty(), "{option}: {output:?}");
    }
    let output = Command::new(marline)
        .args(["set", "a", "two words"])
        .output();
    let output = output.expect("a process");
    assert_eq!(output.status.code(), Some(2));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        text.contains("Try: marline cli set a 'two words'\n"),
        "{text}"
    );
}

#[test]
fn passwords_are_read_from_files() {
    let port = server(redis);
    let file = std::env::temp_dir().join(format!("marline-cli-test-{}", std::process::id()));
    let path = file.to_str().expect("readable");
    std::fs::write(&file, "secret\n").expect("a file");
    let named = ["--user", "me", "--password-file", path, "incr", "a"];
    tool(port, &named, b"").expect(0, "1\n", "");
    tool(port, &named[2..], b"").expect(1, "", "WRONGPASS");
    std::fs::remove_file(&file).expect("removed");
    tool(port, &named, b"").expect(2, "", "cannot read");
}

#[test]
fn lines_of_stdin_are_run_in_order() {
    let port = server(redis);
    let script =
        b"set k 1\n# a comment\n\nincr k\nget none\nbogus\nset \"open\necho 'a b'\nquit\nincr k";
    let outcome = tool(port, &[], script);
    outcome.expect(
        1,
        "OK\n1\n\na b\n",
        "line 6: ERR unknown command 'bogus'\nline 7: unbalanced quotes\n",
    );
    tool(port, &[], b"incr a\necho last").expect(0, "1\nlast\n", "");
    tool(port, &[], b"incr a\nclose\nincr a\n").expect(4, "1\n", "closed the connection");
    let many = "incr a\n".repeat(50_000);
    tool(port, &[], many.as_bytes()).expect(0, &"1\n".repeat(50_000), "");
}

#[test]
fn streams_are_printed_until_the_server_closes_the_connection() {
    let port = server(redis);
    let script = b"subscribe c\nclose\n";
    let streamed = "subscribe\nc\n1\nmessage\nc\nhi\n";
    tool(port, &[], script).expect(0, streamed, "");
    let after_error = b"bogus\nsubscribe c\nclose\n";
    tool(port, &[], after_error).expect(1, streamed, "line 1: ERR unknown");
}

#[test]
fn json_replies_are_printed_as_lines() {
    let port = server(redis);
    let value = "[1,{\"a\":null}]";
    tool(port, &["--json", "json", value], b"").expect(0, &format!("{value}\n"), "");
    tool(port, &["--json", "json", "null"], b"").expect(3, "null\n", "");
    let error = "{\"error\":\"ERR no\"}";
    tool(port, &["--json", "json", error], b"").expect(1, &format!("{error}\n"), "");
    let old = server(|_| Some(b"-ERR Protocol version is not an integer\r\n".to_vec()));
    tool(old, &["--json", "incr", "a"], b"").expect(
        1,
        "",
        "HELLO JSON (--json requires a Marline node) failed",
    );
}

fn summary(outcome: &Outcome) -> &str {
    outcome.stdout.lines().last().unwrap_or_default()
}

#[test]
fn pipe_counts_one_reply_for_each_command() {
    let port = server(redis);
    let resp = "*2\r\n$4\r\nincr\r\n$1\r\na\r\n";
    let fine = "SET key value\r\n".repeat(100_000) + resp + "incr a";
    let outcome = tool(port, &["--pipe"], fine.as_bytes());
    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    assert_eq!(summary(&outcome), "errors: 0, replies: 100002");
    assert!(outcome.stdout.starts_with("All data transferred."));
    assert_eq!(outcome.stderr, "");

    let empty = tool(port, &["--pipe"], b"");
    assert_eq!(empty.code, Some(0));
    assert_eq!(summary(&empty), "errors: 0, replies: 0");
}

#[test]
fn pipe_prints_the_first_errors_with_their_numbers() {
    let port = server(redis);
    let outcome = tool(port, &["--pipe"], b"incr a\nbogus\nincr a\nworse\nincr a\n");
    assert_eq!(outcome.code, Some(1));
    assert_eq!(summary(&outcome), "errors: 2, replies: 5");
    assert_eq!(
        outcome.stderr,
        "reply 2: ERR unknown command 'bogus'\nreply 4: ERR unknown command 'worse'\n"
    );
    let many = tool(port, &["--pipe"], "bogus\n".repeat(1000).as_bytes());
    assert_eq!(many.code, Some(1));
    assert_eq!(summary(&many), "errors: 1000, replies: 1000");
    assert_eq!(many.stderr.lines().count(), 6, "{many:?}");
    assert!(many.stderr.ends_with("and 995 more errors\n"), "{many:?}");
}

#[test]
fn pipe_fails_if_replies_are_missing() {
    let port = server(redis);
    let outcome = tool(port, &["--pipe"], b"incr a\nclose\nincr a\n");
    assert_eq!(outcome.code, Some(4));
    assert_eq!(summary(&outcome), "errors: 0, replies: 1");
    assert!(!outcome.stdout.contains("All data"), "{outcome:?}");

    let queues_all = server(|_| Some(b"+QUEUED\r\n".to_vec()));
    let outcome = tool(queues_all, &["--timeout", "0.3", "--pipe"], b"multi\n");
    assert_eq!(outcome.code, Some(4), "{outcome:?}");
    assert_eq!(summary(&outcome), "errors: 0, replies: 2");
    assert!(outcome.stderr.contains("is every MULTI followed by EXEC?"));
}

#[test]
fn pipe_sends_no_part_of_a_command() {
    let input = b"*2\r\n$4\r\nincr\r\n$1\r\na\r\n*2\r\n$4\r\nincr\r\n$8\r\nabcdefgh\r\n";
    let first = b"*2\r\n$4\r\nincr\r\n$1\r\na\r\n".len();
    let port = server(redis);
    for len in first + 1..input.len() {
        let outcome = tool(port, &["--pipe"], &input[..len]);
        assert_eq!(outcome.code, Some(1), "{len}: {outcome:?}");
        assert_eq!(outcome.stdout, "errors: 0, replies: 1\n", "{len}");
        assert!(outcome.stderr.contains("the input ends within a command"));
    }
}

#[test]
fn damaged_utf16_ends_the_input_before_its_line() {
    let units = "\u{feff}incr a\nincr caf".encode_utf16();
    let text = Vec::from_iter(units.flat_map(u16::to_le_bytes).chain([0xe9]));
    let port = server(redis);
    let piped = tool(port, &["--pipe"], &text);
    assert_eq!(summary(&piped), "errors: 0, replies: 1");
    let typed = tool(port, &[], &text);
    assert_eq!(typed.stdout.lines().count(), 1, "{typed:?}");
    for outcome in [piped, typed] {
        assert_eq!(outcome.code, Some(1), "{outcome:?}");
        assert!(outcome.stderr.contains("line 2 is damaged UTF-16"));
    }
}

/// A temporary file with a dump.
struct Dump(std::path::PathBuf);

impl Dump {
    fn new(name: &str, bytes: &[u8]) -> Dump {
        let path = std::env::temp_dir().join(format!("marline-{name}-{}", std::process::id()));
        std::fs::write(&path, bytes).expect("a file");
        Dump(path)
    }

    fn import(&self, port: u16, args: &[&str]) -> Outcome {
        let path = self.0.to_str().expect("readable");
        tool(port, &[&["import"], args, &[path]].concat(), b"")
    }
}

impl Drop for Dump {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Strings, of which one expired in 1970 and one expires in the year 5138, a list, and keys of the databases 20 and 3.
const DUMP: &[u8] = b"REDIS0010\xfe\x00\x00\x01a\x011\x00\x06exists\xc0\x05\
    \xfc\x01\x00\x00\x00\x00\x00\x00\x00\x00\x03old\x01x\
    \xfc\x00\x40\x7a\x10\xf3\x5a\x00\x00\x00\x05later\x00\
    \x01\x01l\x01\x01e\x00\x07refused\x01x\xfe\x14\x00\x01b\x01x\
    \xfe\x03\x00\x01b\x01x\xff\0\0\0\0\0\0\0\0";

#[test]
fn import_writes_keys_and_counts_what_it_skips() {
    let port = server(|args| {
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        let reply = match args.as_slice() {
            ["SET", "a", "1"] | ["SET", "exists", "5"] | ["SET", "a", "1", "NX"] => "+OK\r\n",
            ["SET", "later", "", "PXAT", "100000000000000"] => "+OK\r\n",
            ["SET", "later", "", "PXAT", "100000000000000", "NX"] => "+OK\r\n",
            ["SET", "exists", "5", "NX"] => "$-1\r\n",
            ["SELECT", "3"] | ["SET", "b", "x", ..] => "+OK\r\n",
            ["RESTORE", "l", "0", _, "ABSTTL", "REPLACE"] => "+OK\r\n",
            ["RESTORE", "l", "0", _, "ABSTTL"] => "-BUSYKEY Target key name already exists.\r\n",
            ["SET", "refused", "x", ..] => "-OOM no memory\r\n",
            _ => "-ERR not expected\r\n",
        };
        Some(reply.as_bytes().to_vec())
    });
    let dump = Dump::new("import", DUMP);
    let skipped = "skipped 1: key of database 20\n";
    dump.import(port, &["--overwrite"]).expect(
        1,
        &format!("{skipped}imported: 5, expired: 1, existing: 0, failed: 1, skipped: 1\n"),
        "\"refused\": OOM no memory\n",
    );
    dump.import(port, &["--no-overwrite"]).expect(
        1,
        &format!("{skipped}imported: 3, expired: 1, existing: 2, failed: 1, skipped: 1\n"),
        "OOM no memory",
    );
}

#[test]
fn import_sends_many_keys_in_batches() {
    let mut bytes = b"REDIS0010".to_vec();
    for number in 0..25_000u32 {
        bytes.extend([b"\x00\xc2".as_slice(), &number.to_le_bytes(), b"\xc0\x07"].concat());
    }
    bytes.extend(b"\x00\x03big\x80\x00\x10\x00\x00");
    bytes.extend(vec![b'x'; 1 << 20]);
    bytes.extend(b"\xff\0\0\0\0\0\0\0\0");
    let dump = Dump::new("import-many", &bytes);
    let summary = "imported: 25001, expired: 0, existing: 0, failed: 0, skipped: 0\n";
    dump.import(server(redis), &[]).expect(0, summary, "");
    let errors = server(|_| Some(format!("-ERR {}\r\n", "no ".repeat(30)).into_bytes()));
    let failed = "imported: 0, expired: 0, existing: 0, failed: 25001, skipped: 0\n";
    dump.import(errors, &[])
        .expect(1, failed, "and 24996 more errors\n");
}

#[test]
fn import_sends_nothing_of_a_damaged_dump() {
    let port = server(|_| panic!("nothing is sent"));
    let cut = Dump::new("import-cut", &DUMP[..DUMP.len() - 20]);
    let place = format!("at byte {}: the file ends here", DUMP.len() - 20);
    cut.import(port, &[]).expect(1, "", &place);
    let mut changed = DUMP.to_vec();
    *changed.last_mut().expect("bytes") = 1;
    let changed = Dump::new("import-changed", &changed);
    changed.import(port, &[]).expect(1, "", "checksum mismatch");
    let other = Dump::new("import-other", b"SET a 1\nSET b 2\n");
    other
        .import(port, &[])
        .expect(1, "", "not a dump of Redis or Valkey");
    tool(port, &["import", "/no/such/dump"], b"").expect(1, "", "cannot read /no/such/dump");
    tool(port, &["import"], b"").expect(2, "", "marline import --help");
    let help = tool(port, &["import", "--help"], b"");
    assert!(
        help.code == Some(0) && help.stdout.contains("--no-overwrite"),
        "{help:?}"
    );
}

#[test]
fn import_fails_if_the_node_does_not_reply() {
    let dump = Dump::new("import-hang", DUMP);
    // The checks before the first write get a reply.
    let failing = |reply: Option<Vec<u8>>| {
        server(move |args| match args[0].as_str() {
            "INFO" | "CLUSTER" | "DBSIZE" | "SENTINEL" | "REPL" => redis(args),
            "SELECT" if args[1] != "3" => Some(b"+OK\r\n".to_vec()),
            "SCAN" | "FUNCTION" => Some(b"-NOPERM no permission\r\n".to_vec()),
            _ => reply.clone(),
        })
    };
    dump.import(server(|_| None), &["--timeout", "0.2"])
        .expect(4, "", "connection lost");
    let closing = failing(None);
    let summary = "skipped 1: key of database 20\n\
                   imported: 0, expired: 1, existing: 0, failed: 0, skipped: 1\n";
    dump.import(closing, &["--timeout", "0.2"])
        .expect(4, summary, "connection lost");
    let silent = failing(Some(Vec::new()));
    dump.import(silent, &["--timeout", "0.2"])
        .expect(4, summary, "within 0.2 s");
}

/// A directory for fetched backups, and the backup that the node returns.
struct Fetching {
    home: std::path::PathBuf,
    backup: Vec<u8>,
}

impl Fetching {
    fn new(name: &str) -> Fetching {
        let home = std::env::temp_dir().join(format!("marline-{name}-{}", std::process::id()));
        let _ = std::fs::remove_dir_all(&home);
        std::fs::create_dir(&home).expect("a directory");
        let golden = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/golden/snapshot-1/encrypted.snapshot"
        );
        let mut backup = std::fs::read(golden).expect("a file");
        let header = Header::decode(&backup, Kind::Snapshot, "file").expect("a snapshot file");
        // One shard, of one.
        let number = 1 << 32 | 1;
        backup[..HEADER_BYTES].copy_from_slice(&Header { number, ..header }.encode());
        Fetching { home, backup }
    }

    /// Starts a node that returns `backup` in pieces of 100 bytes. Returns its port, and a channel with its requests.
    fn node(&self, backup: &[u8]) -> (u16, mpsc::Receiver<String>) {
        let (sender, requests) = mpsc::channel();
        let sender = std::sync::Mutex::new(sender);
        let backup = backup.to_vec();
        let port = server(move |args| {
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            let sender = sender.lock().expect("a lock");
            let _ = sender.send(args.join(" "));
            match args.as_slice() {
                ["BACKUP", "READ", _, offset, "1048576"] => {
                    let rest = &backup[offset.parse::<usize>().expect("a number")..];
                    let piece = &rest[..rest.len().min(100)];
                    let head = format!("${}\r\n", piece.len());
                    Some([head.as_bytes(), piece, b"\r\n"].concat())
                }
                ["CLUSTER", "MAP"] => Some(b"-ERR this node is not in a cluster\r\n".to_vec()),
                _ => Some(b"+OK\r\n".to_vec()),
            }
        });
        (port, requests)
    }

    fn run(&self, port: u16, args: &[&str]) -> Outcome {
        let node = format!("127.0.0.1:{port}");
        let file = self.home.join("file");
        let file = file.to_str().expect("readable");
        tool(1, &[&["backup"], args, &[&node, file]].concat(), b"")
    }

    fn names(&self) -> Vec<String> {
        let entries = std::fs::read_dir(&self.home).expect("a directory");
        let name = |entry: std::io::Result<std::fs::DirEntry>| entry.expect("an entry").file_name();
        let names = entries.map(|entry| name(entry).to_string_lossy().into_owned());
        let mut names: Vec<String> = names.collect();
        names.sort();
        names
    }
}

impl Drop for Fetching {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.home);
    }
}

#[test]
fn backup_fetches_a_file_and_never_replaces_one() {
    let fetching = Fetching::new("backup-fetched");
    // It belongs to the user.
    std::fs::write(fetching.home.join("file.tmp"), [b'x'; 9000]).expect("a file");
    let (port, requests) = fetching.node(&fetching.backup);
    let outcome = fetching.run(port, &[]);
    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    assert!(
        outcome
            .stdout
            .contains("440 bytes, 1 shard, encrypted with key 2, "),
        "{outcome:?}"
    );
    assert_eq!(fetching.names(), ["file", "file.tmp"]);
    let other = std::fs::read(fetching.home.join("file.tmp")).expect("a file");
    assert_eq!(other, [b'x'; 9000]);
    let fetched = std::fs::read(fetching.home.join("file")).expect("a file");
    assert_eq!(fetched, fetching.backup);
    let requests: Vec<String> = requests.try_iter().collect();
    assert_eq!(requests[..2], ["CLUSTER MAP", "CLUSTER MYID"]);
    let name = requests[2]
        .strip_prefix("BACKUP ")
        .expect("a backup is made");
    assert_eq!(requests.len(), 3 + 6 + 2, "{requests:?}");
    assert_eq!(requests[5], format!("BACKUP READ {name} 200 1048576"));
    assert_eq!(requests[9], format!("BACKUP REMOVE {name}"));
    assert!(requests[10].starts_with("BACKUP STORED AGE "));

    // The file exists now.
    let outcome = fetching.run(port, &[]);
    outcome.expect(1, "", "already exists");
}

#[test]
fn a_failed_backup_leaves_no_files() {
    let fetching = Fetching::new("backup-fails");
    let mut changed = fetching.backup.clone();
    changed[300] ^= 1;
    let (port, requests) = fetching.node(&changed);
    (fetching.run(port, &[])).expect(1, "", "/file at byte");
    assert_eq!(fetching.names().len(), 0);
    assert!(
        requests
            .try_iter()
            .any(|request| request.starts_with("BACKUP REMOVE")),
        "the backup is removed from the node"
    );

    let failing = server(|_| Some(b"-ERR there are no files\r\n".to_vec()));
    let outcome = fetching.run(failing, &[]);
    outcome.expect(1, "", "BACKUP failed: ERR there are no files");
    assert!(
        !outcome.stderr.contains("its copy"),
        "there is no copy: {outcome:?}"
    );

    let closing = server(|args| match args[1].as_str() {
        "READ" => None,
        "MAP" => Some(b"-ERR\r\n".to_vec()),
        _ => Some(b"+OK\r\n".to_vec()),
    });
    let hint = format!("127.0.0.1:{closing} may still have its copy");
    (fetching.run(closing, &[])).expect(4, "", &hint);
    let silent = server(|args| match args[1].as_str() {
        "READ" => Some(Vec::new()),
        "MAP" => Some(b"-ERR\r\n".to_vec()),
        _ => Some(b"+OK\r\n".to_vec()),
    });
    (fetching.run(silent, &["--timeout", "0.2"])).expect(4, "", "within 0.2 s");
    fetching.run(1, &[]).expect(4, "", "cannot connect");
    assert_eq!(fetching.names().len(), 0);
    tool(1, &["backup", "127.0.0.1:1", "/no/such/file"], b"").expect(1, "", "no such directory");
    tool(1, &["backup"], b"").expect(2, "", "marline backup --help");
    let help = tool(1, &["backup", "--help"], b"");
    assert!(
        help.code == Some(0) && help.stdout.contains("--verify"),
        "{help:?}"
    );
}
