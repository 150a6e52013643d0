//! `marline feed`: appends the lines of stdin, of a growing file or of connections to a stream.
//!
//! ```text
//!   file ───────────────────────────────────────▶ Appender ─▶ stream, position of the file
//!   stdin, connections ─ a thread each ─ queue ──▶ Appender ─▶ stream
//! ```
//!
//! The queue is short: if the cluster is slow or unavailable, the sources are not read, and their programs wait.

use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

use getopts::Matches;
use signal_hook::consts::{SIGINT, SIGTERM};
use socket2::{SockRef, TcpKeepalive};

use super::appender::{Appender, Target};
use super::arguments::{self, Help};
use super::lines::read_lines;
use super::log_file::LogFile;
use super::retry::RetryingClient;
use super::{Failure, host_name};
use crate::tools::compression;

/// How often a file without new lines, and the request to stop, are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Blocks of lines that wait to be appended.
const BLOCKS_MAX: usize = 16;
/// A batch of blocks is appended when it has this length, or when no block waits.
const BATCH_BYTES: usize = 256 << 10;
/// Connections that are served at the same time; more of them wait.
const CONNECTIONS_MAX: usize = 1000;
/// Idle time after which the peer of a connection is checked.
const KEEPALIVE: Duration = Duration::from_secs(60);

#[rustfmt::skip]
const HELP: Help = Help {
    options: &[
        ("file", "PATH", "append the lines of this file as it grows"),
        ("allow-loss", "", "let --file continue with a warning if it cannot find the next lines"),
        ("listen", "[ADDRESS:]PORT", "append lines from TCP connections (default address: 127.0.0.1)"),
        ("insecure", "", "let --listen accept other machines, whose clients need no password"),
        ("maxlen", "N", "keep only the newest N entries of the stream"),
        ("from", "NAME", "add a field `from` with this text to each entry"),
    ],
    usage: "\
Usage: marline feed [options] KEY

Appends each line of stdin, of a growing file (--file) or of TCP connections (--listen) to the stream KEY,
as the field `line` of an entry.",
    notes: "
If the cluster is slow or unavailable, the input is not read until it is back: no line is dropped.

--file continues through rotation, by renaming or by truncation, and stores its position in the cluster
together with the lines: it can be stopped, killed and started again without losing or repeating a line.
If a rotated file is gone or out of order, it exits instead of skipping lines.

--listen accepts lines from many connections, for example of `nc` or a syslog daemon. When a client closes
its sending side, it receives the number of its lines as soon as all of them are stored:
  nc -N 127.0.0.1 5140 < lines.txt
Its clients do not log in, so any other address than a loopback one needs --insecure.

A line may have up to 16 MiB. It is stored as UTF-8, without LF, CRLF or a byte order mark. stdin and rotated
files may be compressed with gzip, bzip2, xz or zstd.

Exit codes: 0 end of stdin, Ctrl-C or SIGTERM · 1 the input cannot be read, a line is too long or
was read in part, or the cluster rejects the lines · 2 usage.

Environment: MARLINE_HOST, MARLINE_PORT, MARLINE_USER, MARLINE_PASSWORD_FILE, MARLINE_TLS_CA,
MARLINE_TLS_CLIENT_CERT, MARLINE_TLS_CLIENT_KEY.

Examples:
  journalctl -f -o cat | marline feed journal
  marline feed access --file /var/log/nginx/access.log --maxlen 10000000
  marline feed syslog --listen 5140
",
};

/// Where the lines come from.
enum Source {
    Stdin,
    File { path: PathBuf, allows_loss: bool },
    Connections(Vec<SocketAddr>),
}

/// Lines of stdin or a connection.
struct Block {
    /// Complete lines, or empty.
    lines: Vec<u8>,
    /// Receives a message when these lines and those before them are stored.
    stored: Option<SyncSender<()>>,
}

/// Runs `marline feed` until its input ends or it is stopped.
pub(super) fn run(args: &[String]) -> Result<(), Failure> {
    let matches = arguments::parse(args, &HELP)?;
    let (target, source) = options(&matches)?;
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&stop))?;
    }
    let client = RetryingClient::new(&arguments::client(&matches)?, &stop);
    match source {
        Source::File { path, allows_loss } => feed_file(&path, allows_loss, client, target, &stop),
        Source::Stdin => feed_stdin(client, target, &stop),
        Source::Connections(addresses) => feed_connections(&addresses, client, target, &stop),
    }
}

fn options(matches: &Matches) -> Result<(Target, Source), Failure> {
    let [stream] = matches.free.as_slice() else {
        return Err(Failure::usage(
            "expected one argument: the KEY of the stream",
        ));
    };
    let length_max = arguments::number(matches, "maxlen")?;
    if length_max == Some(0) {
        return Err(Failure::usage("--maxlen: at least one entry is kept"));
    } else if length_max > Some(i64::MAX.cast_unsigned()) {
        return Err(Failure::usage("--maxlen: the number is too large"));
    }
    let allows_loss = matches.opt_present("allow-loss");
    if allows_loss && !matches.opt_present("file") {
        return Err(Failure::usage("--allow-loss requires --file"));
    }
    let source = match (matches.opt_str("file"), matches.opt_str("listen")) {
        (None, None) => Source::Stdin,
        (Some(path), None) => Source::File {
            path: PathBuf::from(path),
            allows_loss,
        },
        (None, Some(address)) => Source::Connections(addresses(&address).map_err(Failure::usage)?),
        (Some(_), Some(_)) => {
            return Err(Failure::usage("--file cannot be combined with --listen"));
        }
    };
    let is_insecure = matches.opt_present("insecure");
    match &source {
        Source::Connections(addresses) if !is_insecure => require_loopback(addresses)?,
        Source::Stdin | Source::File { .. } if is_insecure => {
            return Err(Failure::usage("--insecure requires --listen"));
        }
        _ => {}
    }
    let target = Target {
        stream: stream.clone(),
        length_max,
        from: matches.opt_str("from"),
    };
    Ok((target, source))
}

/// Checks that other machines reach none of the addresses. Clients do not log in, and append with the permissions of
/// this process.
fn require_loopback(addresses: &[SocketAddr]) -> Result<(), Failure> {
    let is_reachable = |address: &&SocketAddr| !address.ip().to_canonical().is_loopback();
    match addresses.iter().find(is_reachable) {
        Some(address) => Err(Failure::usage(format!(
            "--listen: other machines could append lines at {address} without a password; use a loopback address, \
             run marline feed on those machines, or add --insecure"
        ))),
        None => Ok(()),
    }
}

/// The addresses of `PORT` or `ADDRESS:PORT`.
fn addresses(text: &str) -> Result<Vec<SocketAddr>, String> {
    let resolved = match text.parse::<u16>() {
        Ok(port) => ("127.0.0.1", port).to_socket_addrs(),
        Err(_) => text.to_socket_addrs(),
    };
    let resolved = resolved.map_err(|error| format!("--listen: '{text}': {error}"))?;
    Ok(resolved.collect())
}

/// Appends the lines of a file until `stop` is set.
fn feed_file(
    path: &Path,
    allows_loss: bool,
    client: RetryingClient,
    target: Target,
    stop: &AtomicBool,
) -> Result<(), Failure> {
    let failed = |error: io::Error| Failure::error(format!("{}: {error}", path.display()));
    let path = &std::path::absolute(path).map_err(failed)?;
    let source = format!("{}:{}", host_name(), path.display());
    let mut appender = Appender::resume(client, target, &source)?;
    let open =
        |position: &str| LogFile::open(path, position.parse().ok(), allows_loss).map_err(failed);
    let mut log = open(appender.position())?;
    while !stop.load(Ordering::Relaxed) {
        // The first position is stored also without a line: the log may be rotated before the next run.
        let first = appender.position().is_empty().then(Vec::new);
        let Some(lines) = log.read().map_err(failed)?.or(first) else {
            thread::sleep(POLL_INTERVAL);
            continue;
        };
        if !appender.append(&lines, &log.position().to_string())? {
            log::warn!(
                "{}: another process has changed the position",
                path.display()
            );
            log = open(appender.position())?;
        }
    }
    Ok(())
}

/// Appends the lines of stdin until it ends or `stop` is set.
fn feed_stdin(
    client: RetryingClient,
    target: Target,
    stop: &Arc<AtomicBool>,
) -> Result<(), Failure> {
    let appender = Appender::begin(client, target)?;
    let (sender, blocks) = sync_channel(BLOCKS_MAX);
    let is_within_line = Arc::new(AtomicBool::new(false));
    let (is_stopping, has_rest) = (Arc::clone(stop), Arc::clone(&is_within_line));
    let reader = thread::spawn(move || {
        let mut stdin = compression::content(io::stdin().lock())?;
        read_lines(&mut stdin, &is_stopping, |lines, is_continued| {
            has_rest.store(is_continued, Ordering::Relaxed);
            pass(&sender, lines);
        })
    });
    append_blocks(appender, &blocks, stop)?;
    if stop.load(Ordering::Relaxed) {
        return match is_within_line.load(Ordering::Relaxed) {
            true => Err(Failure::error(
                "stopped within a line of stdin, which is not stored",
            )),
            false => Ok(()),
        };
    }
    match reader.join() {
        Ok(Err(error)) => Err(Failure::error(format!("stdin: {error}"))),
        _ => Ok(()),
    }
}

/// Adds lines to the queue, whose receiver ends with the process.
fn pass(blocks: &SyncSender<Block>, lines: Option<Vec<u8>>) {
    if let Some(lines) = lines {
        let stored = None;
        let _ = blocks.send(Block { lines, stored });
    }
}

/// Appends the lines of connections until `stop` is set.
fn feed_connections(
    addresses: &[SocketAddr],
    client: RetryingClient,
    target: Target,
    stop: &Arc<AtomicBool>,
) -> Result<(), Failure> {
    let failed = |error| Failure::error(format!("cannot listen on {addresses:?}: {error}"));
    let listener = TcpListener::bind(addresses).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    let appender = Appender::begin(client, target)?;
    log::info!("waiting for lines on {address}");
    let (sender, blocks) = sync_channel(BLOCKS_MAX);
    let is_stopping = Arc::clone(stop);
    thread::spawn(move || accept(&listener, &sender, &is_stopping));
    append_blocks(appender, &blocks, stop)
}

/// Serves each connection on a thread of its own.
fn accept(listener: &TcpListener, blocks: &SyncSender<Block>, stop: &Arc<AtomicBool>) {
    let count = Arc::new(AtomicUsize::new(0));
    loop {
        let stream = match listener.accept() {
            Ok((stream, _)) => stream,
            Err(error) => {
                log::warn!("cannot accept a connection: {error}");
                thread::sleep(POLL_INTERVAL);
                continue;
            }
        };
        while count.load(Ordering::Relaxed) >= CONNECTIONS_MAX {
            thread::sleep(POLL_INTERVAL);
        }
        count.fetch_add(1, Ordering::Relaxed);
        let (blocks, stop, count) = (blocks.clone(), Arc::clone(stop), Arc::clone(&count));
        thread::spawn(move || {
            if let Err(error) = serve(&stream, &blocks, &stop) {
                let peer = stream
                    .peer_addr()
                    .map_or(String::new(), |peer| format!(" of {peer}"));
                log::warn!("closing the connection{peer}: {error}");
            }
            count.fetch_sub(1, Ordering::Relaxed);
        });
    }
}

/// Passes on the lines of a connection, and reports their number at the end.
///
/// Each answer is one write, because many clients read it with a single call.
fn serve(mut stream: &TcpStream, blocks: &SyncSender<Block>, stop: &AtomicBool) -> io::Result<()> {
    SockRef::from(stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE))?;
    let count = read_lines(&mut stream, stop, |lines, _| pass(blocks, lines));
    let count = count.inspect_err(|error| {
        // The log has the error even if the client does not receive it.
        let _ = stream.write_all(format!("ERR {error}\n").as_bytes());
    })?;
    let (sender, stored) = sync_channel(1);
    let end = Block {
        lines: Vec::new(),
        stored: Some(sender),
    };
    if blocks.send(end).is_ok() && stored.recv().is_ok() {
        stream.write_all(format!("{count}\n").as_bytes())?;
    }
    Ok(())
}

/// Appends blocks until their senders have ended, or until `stop` is set, which ends them, and no block waits.
fn append_blocks(
    mut appender: Appender,
    blocks: &Receiver<Block>,
    stop: &AtomicBool,
) -> Result<(), Failure> {
    loop {
        let first = match blocks.recv_timeout(POLL_INTERVAL) {
            Ok(block) => block,
            Err(RecvTimeoutError::Timeout) if !stop.load(Ordering::Relaxed) => continue,
            Err(_) => return appender.finish(),
        };
        let (mut lines, mut stored) = (first.lines, Vec::from_iter(first.stored));
        while lines.len() < BATCH_BYTES
            && let Ok(block) = blocks.try_recv()
        {
            lines.extend_from_slice(&block.lines);
            stored.extend(block.stored);
        }
        if let Err(error) = appender.append_next(&lines) {
            log::error!(
                "the last lines that were read are not stored: {} bytes",
                lines.len()
            );
            return Err(error);
        }
        for stored in stored {
            // The connection may have ended.
            let _ = stored.send(());
        }
    }
}
