//! The process of the SQL engine: `marline-sql`, beside the binary of the node.
//!
//! It is started when the node is ready, and again when it has ended. It ends with the node. Its configuration is JSON
//! in its environment, which other users of the machine cannot read. It connects to a Unix socket in a directory of its
//! own, where it also keeps what exceeds its memory. It writes heartbeats to its standard output, and is killed if
//! they stop, or if the hash seed changes, from which its token is derived. When the node has loaded
//! certificates or other configuration files, it writes the configuration to its standard input as a line.

use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use ring::hmac::{self, HMAC_SHA256, Key};
use serde_json::json;

use crate::config::tls::ClientAuth;
use crate::config::unix_socket::UnixSocket;
use crate::config::{Options, TlsFiles};
use crate::directory::files::BACKUPS;
use crate::machine::account;
use crate::node::Node;
use crate::node::sql::queries;
use crate::reactor::Reactor;
use crate::reactor::app::Cx;
use crate::reactor::mio_backend::MioBackend;
use crate::reactor::remote::Remote;
use crate::store::HashSeed;

use super::unix_socket;
use crate::server::entrance::Port;
use crate::server::session_factory::SessionFactory;

/// The name of the program.
const PROGRAM: &str = "marline-sql";
/// An engine without jemalloc uses the allocator of the C library, which raises these thresholds to 32 and 64 MiB
/// unless they are set (mallopt(3)). It then keeps the buffers of past queries, which count for `sql-memory`.
const ALLOCATOR_VARIABLES: [(&str, &str); 2] = [
    ("MALLOC_MMAP_THRESHOLD_", "4194304"),
    ("MALLOC_TRIM_THRESHOLD_", "8388608"),
];
/// The socket on which the engine opens an ordinary session for each client of PostgreSQL's protocol.
const RELAY_SOCKET: &str = "relay";
/// The variable with the configuration of the engine.
const CONFIGURATION: &str = "MARLINE_SQL";
/// Time between two checks whether the node is ready.
const READY_INTERVAL: Duration = Duration::from_millis(200);
/// Time after which the engine is started again.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// Time without a heartbeat after which the engine is killed.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// A byte in the heartbeats of an engine that was built without optimisation.
const UNOPTIMISED_HEARTBEAT: u8 = b'u';
/// Time between two checks whether the [`Basis`] of the configuration has changed.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The engine is restarted when the memory limit has changed by this part. That of a virtual machine may vary slightly.
const MEMORY_STEP_DIVISOR: usize = 16;
/// Longest path of a Unix socket on Linux and macOS, in bytes.
const SOCKET_PATH_MAX: usize = 100;

/// Starts the engine if it is installed.
///
/// # Errors
/// It is configured, but cannot be started.
pub fn start(reactor: &mut Reactor<MioBackend, Node>) -> io::Result<()> {
    let options = reactor.app().config.options.clone();
    let Some(program) = find(&options) else {
        return match options.sql.postgres_port {
            0 => Ok(()),
            _ => Err(io::Error::other(
                "postgres-port needs the program marline-sql beside marline: scripts/install sql builds it, and \
                 scripts/install sql-trial a slow one in less time; see also --sql-engine",
            )),
        };
    };
    if !program.exists() {
        let reason = format!("sql-engine: there is no file {}", program.display());
        return Err(io::Error::new(ErrorKind::NotFound, reason));
    }
    let directory = create_directory(&options)?;
    let socket = directory.join("socket");
    let path = socket.display().to_string();
    let unix = UnixSocket {
        path: path.clone(),
        mode: Some(0o600),
        group: None,
    };
    let factory = SessionFactory {
        unix_socket: Some(path.as_str().into()),
        is_for_engine: true,
        ..SessionFactory::default()
    };
    let listener = unix_socket::listen(&unix, options.backlog)?;
    reactor.listen_unix(listener, Box::new(factory))?;
    if let Some(address) = postgres_address(reactor.app()) {
        // The engine listens later, and could only report this in the log.
        TcpListener::bind(address).map_err(|error| {
            io::Error::other(format!(
                "cannot listen on {address}: {error}; see --postgres-port"
            ))
        })?;
        let path = directory.join(RELAY_SOCKET).display().to_string();
        let listener = unix_socket::listen(&UnixSocket { path, ..unix }, options.backlog)?;
        reactor.listen_unix(listener, Box::new(Port::Relayed))?;
    }
    let remote = reactor.remote();
    reactor.with(|cx| {
        let queries = &mut cx.app.waiting.queries;
        (queries.is_installed, queries.is_starting) = (true, true);
        start_when_ready(
            cx,
            Arc::new(Launch {
                program,
                directory,
                remote,
            }),
        );
    });
    Ok(())
}

/// Where the engine accepts clients of PostgreSQL's protocol, if it does.
fn postgres_address(node: &Node) -> Option<SocketAddr> {
    let port = node.config.options.sql.postgres_port;
    (port != 0).then(|| SocketAddr::new(node.lifecycle.listening.ip(), port))
}

/// The program, or where it should be: the configured one, or the one beside this binary if it exists.
fn find(options: &Options) -> Option<PathBuf> {
    match options.sql.engine.as_str() {
        "none" => None,
        "" => {
            let own = std::env::current_exe().ok()?;
            Some(own.with_file_name(PROGRAM)).filter(|path| path.exists())
        }
        path => Some(PathBuf::from(path)),
    }
}

/// An empty directory that only this user can read.
fn create_directory(options: &Options) -> io::Result<PathBuf> {
    let of_process = || std::env::temp_dir().join(format!("marline-sql-{}", std::process::id()));
    let in_data = options.data.as_ref().map(|data| data.join("sql"));
    let is_short = |path: &PathBuf| path.as_os_str().len() < SOCKET_PATH_MAX;
    let directory = in_data.filter(is_short).unwrap_or_else(of_process);
    match fs::remove_dir_all(&directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    DirBuilder::new().mode(0o700).create(&directory)?;
    Ok(directory)
}

struct Launch {
    program: PathBuf,
    directory: PathBuf,
    remote: Remote<Node>,
}

/// Starts the engine as soon as the secrets of the cluster are known.
fn start_when_ready(cx: &mut Cx<'_, Node>, launch: Arc<Launch>) {
    let peers = cx.app.cluster.peers();
    let has_map = !cx.app.is_clustered() || peers.is_some_and(|peers| peers.map.is_some());
    if cx.app.engine.is_loading() || !has_map {
        let again = move |cx: &mut Cx<'_, Node>| start_when_ready(cx, launch);
        cx.net.call_later(READY_INTERVAL, again);
        return;
    }
    // The keys are more important than SQL, so no node waits for an engine that hangs.
    cx.net.call_later(HEARTBEAT_TIMEOUT, |cx| {
        cx.app.waiting.queries.is_starting = false;
    });
    let configuration = configuration(cx.app, &launch.directory);
    let (sender, updates) = mpsc::channel();
    watch(cx, &Basis::of(cx.app), launch.directory.clone(), sender);
    crate::reactor::pool::spawn_waiting("sql-engine", move || {
        run(&launch, configuration, &updates);
    });
}

/// A new configuration.
struct Update {
    configuration: String,
    /// The part that has changed, if that needs a restart of the engine.
    restart: Option<&'static str>,
}

/// The parts of the configuration that can change.
#[derive(PartialEq, Eq)]
struct Basis {
    seed: HashSeed,
    certificate_loads: u64,
    configuration_files: Vec<String>,
    memory_bytes: usize,
}

impl Basis {
    fn of(node: &Node) -> Basis {
        Basis {
            seed: node.engine.hash_seed(),
            certificate_loads: node.lifecycle.certificate_loads,
            configuration_files: node.config.own.files.clone(),
            memory_bytes: node.memory.account.resident_bytes_max(),
        }
    }
}

/// Sends a new configuration whenever its basis differs from the `known` one.
fn watch(cx: &mut Cx<'_, Node>, known: &Basis, directory: PathBuf, updates: mpsc::Sender<Update>) {
    let mut current = Basis::of(cx.app);
    let step = known.memory_bytes / MEMORY_STEP_DIVISOR;
    // More memory is no reason to interrupt a query.
    let can_wait = current.memory_bytes > known.memory_bytes && cx.app.waiting.queries.is_busy();
    if can_wait || current.memory_bytes.abs_diff(known.memory_bytes) < step {
        current.memory_bytes = known.memory_bytes;
    }
    let restart = match current.seed == known.seed {
        true => (current.memory_bytes != known.memory_bytes).then_some("the memory limit"),
        false => Some("the hash seed"),
    };
    let update = || Update {
        configuration: configuration(cx.app, &directory),
        restart,
    };
    if current == *known || updates.send(update()).is_ok() {
        cx.net.call_later(WATCH_INTERVAL, move |cx| {
            watch(cx, &current, directory, updates);
        });
    }
}

/// What the engine needs to know. The token proves to the engines of other nodes that it belongs to the cluster.
fn configuration(node: &Node, directory: &Path) -> String {
    let options = &node.config.options;
    let seed = node.engine.hash_seed();
    let key = [seed.0.to_le_bytes(), seed.1.to_le_bytes()].concat();
    let token = hmac::sign(&Key::new(HMAC_SHA256, &key), b"marline sql");
    let hex = base16ct::lower::encode_string(token.as_ref());
    let port = options.sql.port_of(node.lifecycle.listening.port());
    let tls = options.tls.as_ref().map(|files| {
        json!({
            "certificate": files.certificate, "key": files.key, "authorities": files.authorities,
            "verifies_clients": options.tls_policy.client_auth != ClientAuth::No,
            "requires_clients": options.tls_policy.client_auth == ClientAuth::Required,
            "requires_tls13": options.tls_policy.requires_tls13,
        })
    });
    let resident = node.memory.account.resident_bytes_max();
    let configuration = json!({
        "socket": directory.join("socket"),
        "directory": directory,
        "listen": SocketAddr::new(node.lifecycle.listening.ip(), port).to_string(),
        "token": hex,
        "tls": tls,
        "postgres": postgres_address(node).map(|it| it.to_string()),
        "keepalive": options.keepalive.map(|it| it.as_secs()),
        "relay": directory.join(RELAY_SOCKET),
        "memory": options.sql.memory,
        "memory_with_node": resident - account::reserve_of(resident),
        "timeout": options.sql.timeout.as_secs(),
        "input": options.sql.directories,
        "output": options.sql.output,
        "own_paths": own_paths(options, directory),
        "configuration_files": node.config.own.files,
    });
    configuration.to_string()
}

/// The files and directories with the data and the secrets of the node. With access to them, a query would bypass the
/// permissions of its user.
fn own_paths(options: &Options, engine_directory: &Path) -> Vec<PathBuf> {
    let named = [
        &options.data,
        &options.password_file,
        &options.users,
        &options.token_keys,
        &options.encryption_keys,
        &options.backup_keys,
        &options.cluster_secret_file,
    ];
    let mut paths: Vec<PathBuf> = named.into_iter().flatten().cloned().collect();
    paths.extend(options.tls.iter().flat_map(TlsFiles::paths));
    // It may be a link to another volume.
    paths.extend(options.data.iter().map(|data| data.join(BACKUPS)));
    paths.push(engine_directory.to_owned());
    paths
}

/// Runs the engine until the node ends.
fn run(launch: &Launch, mut configuration: String, updates: &mpsc::Receiver<Update>) {
    loop {
        let how = supervise(&launch.program, &mut configuration, updates)
            .unwrap_or_else(|error| error.to_string());
        launch
            .remote
            .call(move |cx| queries::on_engine_exit(cx, &how));
        #[expect(
            clippy::disallowed_methods,
            reason = "this thread has nothing else to do"
        )]
        std::thread::sleep(RESTART_PAUSE);
    }
}

/// Runs the engine until it exits, hangs or gets another configuration. Returns the reason, for the log.
fn supervise(
    program: &Path,
    configuration: &mut String,
    updates: &mpsc::Receiver<Update>,
) -> io::Result<String> {
    let (mut heartbeats, output) = UnixStream::pair()?;
    heartbeats.set_read_timeout(Some(HEARTBEAT_TIMEOUT))?;
    let is_absent = |(name, _): &(&str, &str)| std::env::var_os(name).is_none();
    let mut process = Command::new(program)
        .env(CONFIGURATION, &configuration)
        .envs(ALLOCATOR_VARIABLES.into_iter().filter(is_absent))
        .stdin(Stdio::piped())
        .stdout(OwnedFd::from(output))
        .spawn()?;
    let mut has_warned = false;
    let mut received = [0; 64];
    let reason = loop {
        match heartbeats.read(&mut received) {
            Ok(0) => return Ok(process.wait()?.to_string()),
            Ok(_) if !has_warned && received.contains(&UNOPTIMISED_HEARTBEAT) => {
                has_warned = true;
                log::warn!(
                    "the SQL engine is not optimised, so queries are slow; scripts/install sql builds the fast one"
                );
            }
            Err(error) if error.kind() != ErrorKind::Interrupted => {
                break format!("killed after {HEARTBEAT_TIMEOUT:?} without a heartbeat");
            }
            _ => {}
        }
        if let Ok(update) = updates.try_recv() {
            *configuration = update.configuration;
            if let Some(part) = update.restart {
                break format!("stopped because {part} has changed");
            }
            if let Some(Err(error)) = process
                .stdin
                .as_mut()
                .map(|it| writeln!(it, "{configuration}"))
            {
                break format!("it takes no certificates: {error}");
            }
        }
    };
    process.kill()?;
    process.wait()?;
    Ok(reason)
}
