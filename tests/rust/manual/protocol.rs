//! Compares the manual with the program. Every transcript is sent to a real server, and the list of errors is
//! compared with the sources.
//!
//! A transcript is a block fenced as `marline`; protocol.md, section Transcripts, describes its lines. One fenced as
//! `marline data` or `marline encrypted` is sent to a process with a data directory, so that it can be killed. A block
//! fenced as `hex NAME` has the bytes of a file, which are decoded as a node decodes them.

#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use marline::command::encode::{self, Change};
use marline::command::op::{Action, Op};
use marline::config::Options;
use marline::config::values::{Origin, Values};
use marline::disk::Disk;
use marline::disk::encryption::Keyring;
use marline::disk::header::{HEADER_BYTES, Header, Kind};
use marline::disk::real::RealDisk;
use marline::disk::snapshot_file::read::SnapshotReader;
use marline::disk::wal::replay;
use marline::node::Node;
use marline::reactor::mio_backend::MioBackend;
use marline::reactor::remote::Remote;
use marline::server;
use marline::shard::meta::Meta;
use marline::shard::section;
use marline::store::HashSeed;
use marline::store::database::Store;
use simulation::disk::SimDisk;

use super::{document, files, pages};
use crate::node_process::{BINARY, NodeProcess};

/// How long a line is waited for. Only a wrong transcript takes that long.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The line of a transcript at which the server has closed the connection.
const CLOSED: &str = "<closed>";
/// The line of a transcript at which the server is killed and restarted.
const KILLED: &str = "<kill -9, start>";
/// The line of a transcript that stands for the whole reply to `HELLO 3`.
const HELLO_REPLY: &str = "<the fields of HELLO>";
/// The lines of that reply, separated by blanks.
const HELLO_3: &str = "%7 $6 server $5 redis $7 version $5 8.8.0 $5 proto :3 $2 id :1 \
    $4 mode $10 standalone $4 role $6 master $7 modules *3 \
    %4 $4 name $6 ReJSON $3 ver :80800 $4 path $0  $4 args *0 \
    %4 $4 name $2 bf $3 ver :80800 $4 path $0  $4 args *0 \
    %4 $4 name $6 search $3 ver :80800 $4 path $0  $4 args *0";

/// The server of one transcript.
enum Server {
    InMemory(InMemory),
    OnDisk(OnDisk),
}

impl Server {
    fn start(transcript: &Transcript) -> Server {
        match transcript.fence.as_str() {
            "```marline" => Server::InMemory(InMemory::start()),
            fence => Server::OnDisk(OnDisk::start(
                transcript.at,
                fence == "```marline encrypted",
            )),
        }
    }

    fn address(&self) -> SocketAddr {
        match self {
            Server::InMemory(server) => server.address,
            Server::OnDisk(server) => server.address,
        }
    }

    fn restart(&mut self) {
        match self {
            Server::InMemory(_) => panic!("a server without a directory cannot be restarted"),
            Server::OnDisk(server) => server.restart(),
        }
    }
}

/// A process with a data directory. Both are removed on drop.
struct OnDisk {
    home: PathBuf,
    is_encrypted: bool,
    process: NodeProcess,
    address: SocketAddr,
}

impl OnDisk {
    fn start(at: usize, is_encrypted: bool) -> OnDisk {
        let home = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("transcript-{at}"));
        let _ = fs::remove_dir_all(&home);
        let (process, address) = OnDisk::launch(&home, is_encrypted);
        OnDisk {
            home,
            is_encrypted,
            process,
            address,
        }
    }

    /// Starts a process and waits until it has loaded its data.
    fn launch(home: &Path, is_encrypted: bool) -> (NodeProcess, SocketAddr) {
        let mut command = Command::new(BINARY);
        command.arg("--data").arg(home.join("data"));
        if is_encrypted {
            command.arg("--encryption-keys").arg(home.join("keys"));
        }
        let (mut process, address) = NodeProcess::listen(&mut command, "info");
        process.wait_until_loaded();
        (process, address)
    }

    fn restart(&mut self) {
        self.process.kill();
        (self.process, self.address) = OnDisk::launch(&self.home, self.is_encrypted);
    }
}

impl Drop for OnDisk {
    fn drop(&mut self) {
        self.process.kill();
        let _ = fs::remove_dir_all(&self.home);
    }
}

/// A server in a thread, stopped when dropped.
struct InMemory {
    address: SocketAddr,
    remote: Remote<Node>,
    thread: Option<JoinHandle<()>>,
}

impl InMemory {
    #[expect(
        clippy::disallowed_methods,
        reason = "the server of a test runs outside of any reactor"
    )]
    fn start() -> InMemory {
        let (sender, receiver) = std::sync::mpsc::channel();
        let thread = thread::spawn(move || {
            let mut values = Values::default();
            values.set("port", "0", Origin::Flag).unwrap();
            values.set("data", "none", Origin::Flag).unwrap();
            let options = Options::read(&values).unwrap();
            let backend = MioBackend::with_threads(1, 1).unwrap();
            let (mut reactor, address) =
                server::start(backend, Node::new(values, options, 1)).unwrap();
            sender.send((address, reactor.remote())).unwrap();
            reactor.run().unwrap();
        });
        let (address, remote) = receiver.recv().unwrap();
        let thread = Some(thread);
        InMemory {
            address,
            remote,
            thread,
        }
    }
}

impl Drop for InMemory {
    fn drop(&mut self) {
        self.remote.call(|cx| cx.net.stop());
        let ended = self.thread.take().unwrap().join();
        assert!(ended.is_ok() || thread::panicking(), "the server panicked");
    }
}

/// One client: `A` sends the lines after `>`, `B` those after `B>`, and so on.
struct Client {
    name: char,
    stream: BufReader<TcpStream>,
    /// Whether replies end in LF without CR (HELLO LINE, HELLO JSON).
    plain_lines: bool,
}

impl Client {
    fn connect(name: char, address: SocketAddr) -> Client {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(READ_TIMEOUT)).unwrap();
        stream.set_nodelay(true).unwrap();
        Client {
            name,
            stream: BufReader::new(stream),
            plain_lines: false,
        }
    }

    /// The next line, without its end.
    fn line(&mut self) -> Result<String, String> {
        let mut line = Vec::new();
        match self.stream.read_until(b'\n', &mut line) {
            Ok(0) => return Ok(CLOSED.to_owned()),
            Ok(_) => {}
            Err(error) => return Err(format!("no complete line ({error}), only {line:?}")),
        }
        if line.pop() != Some(b'\n') {
            return Err(format!("the last line is incomplete: {line:?}"));
        }
        if line.last() == Some(&b'\r') {
            if self.plain_lines {
                return Err(format!("a plain line ends in CR: {line:?}"));
            }
            line.pop();
        }
        Ok(String::from_utf8_lossy(&line).into_owned())
    }
}

/// Lines that one client sends at once, and the lines that it then receives.
#[derive(Debug)]
struct Step {
    client: char,
    /// Its line in the document.
    at: usize,
    sent: Vec<u8>,
    expected: Vec<String>,
}

struct Transcript {
    at: usize,
    /// The first line of its block.
    fence: String,
    steps: Vec<Step>,
}

/// The client and the text of a line that a client sends: `> text`, `B> text`, or a prompt alone.
fn prompt(line: &str) -> Option<(char, Option<&str>)> {
    let client = line.chars().next().filter(char::is_ascii_uppercase);
    let rest = match client {
        Some(_) => &line[1..],
        None => line,
    };
    let text = rest.strip_prefix('>')?;
    match text {
        "" => Some((client.unwrap_or('A'), None)),
        text => Some((client.unwrap_or('A'), Some(text.strip_prefix(' ')?))),
    }
}

fn transcripts(document: &str) -> Vec<Transcript> {
    let mut found: Vec<Transcript> = Vec::new();
    let mut inside = false;
    for (number, line) in document.lines().enumerate() {
        let at = number + 1;
        if line.starts_with("```") {
            inside = ["```marline", "```marline data", "```marline encrypted"].contains(&line);
            if inside {
                found.push(Transcript {
                    at,
                    fence: line.to_owned(),
                    steps: Vec::new(),
                });
            }
        } else if inside {
            add_line(&mut found.last_mut().unwrap().steps, at, line);
        }
    }
    found
}

/// In place of a client: the step restarts the server.
const RESTART: char = '!';

fn add_line(steps: &mut Vec<Step>, at: usize, line: &str) {
    if line == KILLED {
        return steps.push(Step {
            client: RESTART,
            at,
            sent: Vec::new(),
            expected: Vec::new(),
        });
    }
    let Some((client, text)) = prompt(line) else {
        let step = steps
            .last_mut()
            .expect("a transcript begins with a request");
        return match line {
            HELLO_REPLY => step.expected.extend(HELLO_3.split(' ').map(String::from)),
            line => step.expected.push(line.to_owned()),
        };
    };
    let mut sent = Vec::new();
    if let Some(text) = text {
        sent = text.replace('␍', "\r").into_bytes();
        sent.push(b'\n');
    }
    match steps.last_mut() {
        Some(step) if step.client == client && step.expected.is_empty() => step.sent.extend(sent),
        _ => steps.push(Step {
            client,
            at,
            sent,
            expected: Vec::new(),
        }),
    }
}

/// Whether `line` matches the line of a transcript, in which `…` stands for any characters.
fn matches(line: &str, shown: &str) -> bool {
    let mut parts = shown.split('…');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = line.strip_prefix(first) else {
        return false;
    };
    let mut parts: Vec<&str> = parts.collect();
    let Some(last) = parts.pop() else {
        return rest.is_empty();
    };
    for part in parts {
        match rest.find(part) {
            Some(found) => rest = &rest[found + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

/// Sends the lines of a step and compares the replies.
///
/// # Errors
/// The first difference.
fn run_step(step: &Step, client: &mut Client) -> Result<(), String> {
    client
        .stream
        .get_mut()
        .write_all(&step.sent)
        .map_err(|error| error.to_string())?;
    let sent = String::from_utf8_lossy(&step.sent).to_ascii_uppercase();
    for shown in &step.expected {
        let line = client.line()?;
        if !matches(&line, shown) {
            return Err(format!("expected {shown:?}\n  received {line:?}"));
        }
        if sent.starts_with("HELLO ") || sent.starts_with("RESET") {
            client.plain_lines = sent.starts_with("HELLO LINE") || sent.starts_with("HELLO JSON");
        }
    }
    Ok(())
}

/// What a client receives after the last line of the transcript.
fn remaining_output(client: &mut Client) -> String {
    let mut rest = Vec::new();
    let stream = client.stream.get_mut();
    // The server may have closed first.
    let _ = stream.shutdown(Shutdown::Write);
    let _ = client.stream.read_to_end(&mut rest);
    String::from_utf8_lossy(&rest).into_owned()
}

fn run(transcript: &Transcript) -> Result<(), String> {
    let mut server = Server::start(transcript);
    let mut clients: Vec<Client> = Vec::new();
    for step in &transcript.steps {
        if step.client == RESTART {
            clients.clear();
            server.restart();
            continue;
        }
        if !clients.iter().any(|client| client.name == step.client) {
            clients.push(Client::connect(step.client, server.address()));
        }
        let mut found = clients
            .iter_mut()
            .filter(|client| client.name == step.client);
        run_step(step, found.next().unwrap()).map_err(|why| format!("{}: {why}", step.at))?;
    }
    for client in &mut clients {
        let rest = remaining_output(client);
        if !rest.is_empty() {
            return Err(format!(
                "{}: client {} also received {rest:?}",
                transcript.at, client.name
            ));
        }
    }
    Ok(())
}

#[test]
fn transcripts_of_all_pages_match_the_server() {
    let (mut count, mut failed) = (0, Vec::new());
    for page in pages() {
        for transcript in transcripts(&document(&page)) {
            count += 1;
            failed.extend(run(&transcript).err().map(|why| format!("{page}:{why}")));
        }
    }
    assert!(failed.is_empty(), "\n{}", failed.join("\n"));
    assert!(count >= 50, "only {count} transcripts were found");
}

#[test]
fn hello_2_returns_the_maps_of_hello_3_as_arrays() {
    let reply = HELLO_3.replace("%7", "*14").replace("%4", "*8");
    let lines = reply.replace(":3", ":2").replace(' ', "\n");
    let page = format!("```marline\n> HELLO 2 SETNAME reader\n{lines}\n```");
    assert_eq!(run(&transcripts(&page)[0]), Ok(()));
}

/// The constant beginnings of the error texts in a source file, without its tests.
fn error_texts(source: &str, codes: &[&str]) -> Vec<String> {
    let code = source.split("#[cfg(test)]").next().unwrap_or_default();
    code.split('"')
        .map(|text| text.trim_start_matches('-'))
        .filter(|text| text.split_once(' ').is_some_and(|it| codes.contains(&it.0)))
        .map(|text| {
            text.split(['{', '\\', '\n'])
                .next()
                .unwrap_or_default()
                .trim_end()
                .to_owned()
        })
        .filter(|text| text.len() > "EXECABORT ".len())
        .collect()
}

#[test]
fn every_error_is_documented() {
    // Bars are escaped in table cells.
    let page = document("docs/errors.md").replace("\\|", "|");
    let section = page.split("\n## ").find(|it| it.starts_with("Codes"));
    let first_cells = section
        .unwrap()
        .lines()
        .filter_map(|line| line.split(" | ").next());
    let codes: Vec<&str> = first_cells
        .flat_map(|it| it.split('`').skip(1).step_by(2))
        .collect();
    let mut texts: Vec<String> = [
        "daemon",
        "protocol/command",
        "protocol/script",
        "storage/store",
    ]
    .iter()
    .flat_map(|module| files(&format!("src/{module}")))
    .filter(|name| !name.ends_with("/tests.rs"))
    .flat_map(|name| error_texts(&document(&name), &codes))
    .collect();
    texts.sort();
    texts.dedup();
    assert!(texts.len() > 50, "too few errors found: {texts:?}");
    texts.retain(|text| !page.contains(text.as_str()));
    assert!(texts.is_empty(), "docs/errors.md lacks {texts:#?}");
}

#[test]
fn transcripts_are_parsed_into_steps() {
    let document = "```marline\n> SET a b\n> *1␍\n+OK\nB> GET a\nB>\n…x\n```\n```sh\n> no\n```\n";
    let parsed = transcripts(document);
    let steps: Vec<_> = parsed[0]
        .steps
        .iter()
        .map(|step| (step.client, step.sent.as_slice(), step.expected.len()))
        .collect();
    let expected: [(char, &[u8], usize); 2] = [('A', b"SET a b\n*1\r\n", 1), ('B', b"GET a\n", 1)];
    assert_eq!((parsed.len(), steps.as_slice()), (1, expected.as_slice()));
    assert!(matches("abcabd", "a…d") && matches("ab", "a…b…") && matches("x", "x"));
    assert!(!matches("abc", "a…d") && !matches("ab", "a") && !matches("ab", "b…"));
}

/// The bytes of the block fenced as `hex name`. Its lines have an offset, at most 16 bytes, and their meaning.
fn hex(name: &str) -> Vec<u8> {
    let fence = format!("```hex {name}");
    let document = document("docs/internals/file-formats.md");
    let lines = document.lines().skip_while(|line| *line != fence).skip(1);
    let mut bytes = Vec::new();
    for line in lines.take_while(|line| *line != "```") {
        let (at, rest) = line.split_once("  ").unwrap();
        assert_eq!(usize::from_str_radix(at, 16), Ok(bytes.len()), "{line}");
        let digits = rest.split("  ").next().unwrap();
        bytes.extend(
            digits
                .split(' ')
                .map(|two| u8::from_str_radix(two, 16).unwrap()),
        );
    }
    assert!(!bytes.is_empty(), "the page lacks the bytes of {name}");
    bytes
}

#[test]
fn the_documented_log_is_valid() {
    const NAME: &str = "wal-0000000000000001";
    let (mut bytes, disk) = (hex(NAME), SimDisk::new(1));
    let header = Header::decode(&bytes, Kind::Segment, NAME).unwrap();
    assert_eq!(header.encode(), bytes[..HEADER_BYTES]);
    assert_eq!((header.key_id, header.number), (0, 1));
    bytes.resize(16 << 20, 0);
    disk.install(NAME, &bytes);

    let mut store = Store::new(HashSeed(1, 2));
    let mut changes = Vec::new();
    let end = replay::replay(&disk, &|_| None, &mut |record| {
        for entry in section::read(record.payload)?
            .iter()
            .flat_map(|section| &section.entries)
        {
            if let Some((_, body)) = section::body(entry.data)? {
                changes.extend_from_slice(body);
            }
        }
        Ok(())
    })
    .unwrap();
    assert_eq!((end.sequence, end.torn), (6, None));
    let (change, used) = encode::decode(&changes).unwrap();
    assert_eq!(
        (used, changes.as_slice()),
        (6, b"\x01\x01k\x00\x01v".as_slice())
    );
    let Change::One(op) = &change else {
        panic!("{change:?}")
    };
    assert!(matches!(op, Op { db: 0, key: b"k", action: Action::Set(set) } if set.value == b"v"));
    let mut reply = Vec::new();
    let mut reply =
        marline::wire::reply::Reply::new(&mut reply, marline::wire::reply::ReplyFormat::Resp2);
    store.apply(op, 1, &mut reply);
    assert_eq!(store.lookup(b"k", 1).unwrap().read().value, b"v");
    let mut again = Vec::new();
    encode::encode(&change, &mut again);
    assert_eq!(again, changes);
}

#[test]
fn the_documented_backup_is_valid() {
    let (bytes, disk) = (hex("backups/one"), SimDisk::new(1));
    assert_eq!(
        Header::decode(&bytes, Kind::Snapshot, "one")
            .unwrap()
            .encode(),
        bytes[..HEADER_BYTES]
    );
    disk.install("one", &bytes);
    let disk: Arc<dyn Disk> = Arc::new(disk);
    let (mut reader, meta) = SnapshotReader::open(disk, "one", &|_| None).unwrap();
    let meta = Meta::decode(&meta).unwrap();
    let [part] = &meta.parts[..] else {
        panic!("{meta:?}")
    };
    assert_eq!(
        (meta.shards, part.shard, part.applied.index, part.keys),
        (1, 0, 2, 1)
    );
    let mut block = Vec::new();
    assert_eq!(reader.next(&mut block).unwrap(), Some(0));
    let mut store = Store::new(HashSeed(1, 2));
    assert_eq!(store.load(&block, part.applied.at_ms), Ok(1));
    assert_eq!(store.lookup(b"k", 1).unwrap().read().value, b"v");
    assert_eq!(reader.next(&mut block).unwrap(), None);
}

#[test]
fn the_documented_keyring_is_the_golden_file() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/snapshot-1");
    let text = fs::read_to_string(golden.join("keys")).unwrap();
    assert!(document("docs/internals/file-formats.md").contains(&format!("```text\n{text}```")));
    let keyring = Keyring::open(&RealDisk::open(&golden).unwrap(), "keys").unwrap();
    assert_eq!(keyring.active().0, 2);
}
