//! Refuses the first start with a `redis.conf` whose dump or append-only files have data. The node would answer the
//! clients of that Redis from an empty database.
//!
//! The error has the commands that import the data. They create the data directory, which ends the refusal. The files
//! of Redis are never changed.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use crate::config::Options;
use crate::config::address::to_connect;
use crate::config::redis_file::RedisFiles;
use crate::config::shell::{self, absolute, word};
use crate::config::values::{SKIP_REDIS_FILES, Values};
use crate::directory::files::{self, Kind};
use crate::wire::rdb::{Event, Rdb};

/// How far the port for the time of an import is from the usual one.
const SPARE_PORT_OFFSET: u16 = 1_000;
/// How long the commands wait for a server to start.
const START_SECONDS_MAX: u32 = 600;

/// Files of Redis that have data.
struct Found<'a> {
    /// The working directory of that Redis.
    directory: &'a Path,
    /// The dump, the append-only file, or the directory of its parts.
    path: PathBuf,
    is_dump: bool,
}

/// Checks that a node with this command line leaves no data of Redis behind.
///
/// # Errors
/// The text names the file, and the commands that import it.
pub(super) fn check(args: &[String], values: &Values, options: &Options) -> Result<(), String> {
    let Some(redis) = &values.redis_files else {
        return Ok(());
    };
    if options.data.as_deref().is_some_and(is_in_use) {
        return Ok(());
    }
    match redis.directories.iter().find_map(|it| find(redis, it)) {
        Some(found) => Err(instructions(args, values, options, redis, &found)),
        None => Ok(()),
    }
}

/// Whether a node has been started in a data directory.
fn is_in_use(data: &Path) -> bool {
    let entries = data.read_dir().into_iter().flatten().flatten();
    let mut kinds = entries.map(|it| files::kind(&it.file_name().to_string_lossy()));
    kinds.any(|kind| matches!(kind, Kind::Identity | Kind::Segment))
}

/// The files in a directory that have data; if both kinds have, those that Redis would load.
fn find<'a>(redis: &RedisFiles, directory: &'a Path) -> Option<Found<'a>> {
    let found = |name: &String, is_dump| Found {
        directory,
        path: directory.join(name),
        is_dump,
    };
    let mut candidates = Vec::from_iter(redis.append_only.iter().map(|name| found(name, false)));
    match redis.is_append_only {
        true => candidates.push(found(&redis.dump, true)),
        false => candidates.insert(0, found(&redis.dump, true)),
    }
    candidates.into_iter().find(|it| match has_data(&it.path) {
        Ok(has_data) => has_data,
        // A file that cannot be read may have some.
        Err(error) => !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    })
}

/// Whether a dump, an append-only file or a directory of such files has data. Redis also writes them without any.
fn has_data(path: &Path) -> io::Result<bool> {
    if path.is_dir() {
        for entry in path.read_dir()? {
            let part = entry?.path();
            let is_part = part
                .extension()
                .is_some_and(|it| it == "rdb" || it == "aof");
            if is_part && has_data(&part)? {
                return Ok(true);
            }
        }
        return Ok(false);
    }
    let file = File::open(path)?;
    if file.metadata()?.len() == 0 {
        return Ok(false);
    }
    // Anything but a valid dump may be the commands of an append-only file.
    let Ok(mut dump) = Rdb::new(file) else {
        return Ok(true);
    };
    loop {
        match dump.next_event() {
            Ok(None) => return Ok(false),
            Ok(Some(Event::Module(_))) => {}
            Ok(Some(_)) | Err(_) => return Ok(true),
        }
    }
}

/// The error, with commands that can be pasted into a shell.
fn instructions(
    args: &[String],
    values: &Values,
    options: &Options,
    redis: &RedisFiles,
    found: &Found<'_>,
) -> String {
    let port = options.bind.port();
    let spare_port = match port {
        0 => redis.port.saturating_add(SPARE_PORT_OFFSET),
        port if port > u16::MAX - SPARE_PORT_OFFSET => port - SPARE_PORT_OFFSET,
        port => port + SPARE_PORT_OFFSET,
    };
    // On another port, the node is hidden from applications until it has all keys. A member must keep its address, and
    // a node without a data directory would lose the keys when it returns to its port.
    let moves_node = options.is_standalone() && options.data.is_some();
    let address = |port: u16| {
        let address = options.bind.clone().with_port(port);
        match address.ip() {
            Some(ip) => address.with_ip(to_connect(SocketAddr::new(ip, port)).ip()),
            None => address,
        }
    };
    let mut start = without_flag(args.to_vec(), "--check-config", false);
    let mut node = address(port);
    if moves_node {
        start = without_flag(start, "--port", true);
        start.extend(["--port".to_owned(), spare_port.to_string()]);
        node = address(spare_port);
        // These do not follow the port, and the import would overwrite what applications write there.
        for (option, closed) in [("unix-socket", ""), ("http-port", "0")] {
            if !["", closed].contains(&values.get(option)) {
                let flag = format!("--{option}");
                start = without_flag(start, &flag, true);
                start.extend([flag, closed.to_owned()]);
            }
        }
    }
    let start: Vec<String> = start.iter().map(|it| word(it)).collect();
    let mut commands = vec![format!(
        "marline {} --{SKIP_REDIS_FILES} &",
        start.join(" ")
    )];

    let wait_for =
        |connection: &str| format!("marline cli {connection} --wait {START_SECONDS_MAX} ping");
    let connection = shell::connection(&node, values);
    commands.push(wait_for(&connection));

    let path = absolute(&found.path.to_string_lossy());
    let mut source = word(&path);
    if !found.is_dump {
        // Only Redis can replay its commands. If it still runs, a second one ends at once, because the port is taken.
        let is_port_usable = redis.port != 0 && redis.port != node.port();
        let redis_port = match is_port_usable {
            true => redis.port,
            false => node.port().checked_add(1).unwrap_or(spare_port),
        };
        let config = word(&redis.config);
        let directory = word(&absolute(&found.directory.to_string_lossy()));
        commands.push(format!(
            "redis-server {config} --dir {directory} --appendonly yes --port {redis_port} &"
        ));
        let redis_address = address(redis_port).for_clients();
        commands.push(wait_for(&format!("-h {}", word(&redis_address))));
        source = word(&format!("redis://{redis_address}"));
    }
    commands.push(format!("marline import {connection} {source}"));

    let commands = commands.join("\n    ");
    let mut text = format!(
        "{path} has data of Redis, which this new node would lack. Import them:\n    {commands}\n"
    );
    if options.has_users() {
        text += "With a password, the tools need --password-file FILE, and the import from a Redis --source-password-file FILE.\n";
    }
    if moves_node {
        text += "Then stop these servers, and start the node as before. ";
    }
    // Only a data directory records that the node has started before.
    let once = if options.data.is_some() { " once" } else { "" };
    text + &format!("To begin without these data, start it{once} with --{SKIP_REDIS_FILES}.")
}

/// A command line without a flag and its value.
fn without_flag(mut args: Vec<String>, flag: &str, has_value: bool) -> Vec<String> {
    if let Some(at) = args
        .iter()
        .position(|it| it.split('=').next() == Some(flag))
    {
        let is_value_next = args.remove(at) == flag && has_value;
        if is_value_next {
            args.remove(at);
        }
    }
    args
}
