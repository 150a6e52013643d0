//! The process of a node: its command line, data directory, signals and exit codes.
//!
//! Exit codes: 0 stopped on request, 1 cannot start or continue, 2 wrong usage, 74 disk failure or damaged data, 78
//! invalid configuration.

mod check;
mod help;
pub mod log_output;
mod log_targets;
pub mod manual;
mod redis_data;
pub mod reload;
pub mod sql_engine;
pub mod unix_socket;

use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, exit};
use std::sync::LazyLock;
use std::time::Duration;

use nix::sys::resource::{Resource, setrlimit};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::access::token::TokenKeys;
use crate::config::address::to_connect;
use crate::config::environment;
use crate::config::renamed;
use crate::config::unix_socket::UnixSocket;
use crate::config::values::{self, Values};
use crate::config::{Options, TlsFiles};
use crate::directory::files::Files;
use crate::directory::opening::{self, kernel_entropy};
use crate::disk::real::Lock;
use crate::machine::account::Account;
use crate::machine::allocator::SPARING_VARIABLES;
use crate::machine::mappings;
use crate::machine::systemd;
use crate::machine::usage::Memory;
use crate::node::Node;
use crate::node::peers::secrets::ClusterSecrets;
use crate::reactor::Reactor;
use crate::reactor::app::Cx;
use crate::reactor::backend::Backend;
use crate::reactor::limits::raise_descriptor_limit;
use crate::reactor::mio_backend::MioBackend;
use crate::release;
use crate::testing::failpoint::{self, Sequel};
use crate::tls::Loaded;
use crate::tls::watch::Watch;

use crate::server::certificates;
use crate::server::entrance::Port;
use crate::server::session_factory::SessionFactory;
use crate::server::shutdown;
use crate::server::user_files;

use reload::Reload;

/// Cannot start or continue.
pub const EXIT_FAILURE: i32 = 1;
/// Wrong usage.
pub const EXIT_USAGE: i32 = 2;
const EXIT_IO: i32 = 74;
const EXIT_CONFIG: i32 = 78;

/// The path of the program. It is read at the start: an upgrade that replaces the file would change it.
static EXECUTABLE: LazyLock<PathBuf> =
    LazyLock::new(|| std::env::current_exe().unwrap_or_default());

/// The forms of the command line.
pub const USAGE: &str = "\
Usage: marline [node] [options]               run a node
       marline balance --nodes LIST           one address for the nodes of a cluster
       marline demo [grow]                    show three nodes, of which one fails; or one that grows to six
       marline cli [options] [command ...]    send commands to a node
       marline load FILE --prefix PREFIX      store the rows of a CSV or JSON file as documents or hashes
       marline backup HOST:PORT FILE          back up a running node or cluster
       marline backup --verify FILE           verify a backup
       marline import HOST:PORT PATH          restore a backup; import a data directory or a Redis dump
       marline export HOST:PORT DESTINATION   write an RDB file, or keep a Redis or another cluster up to date
       marline standby HOST:PORT TARGET       keep a cluster at a second site up to date, or promote it
       marline restore FILE --data DIR        create the data directory of a standalone node from a backup
       marline restore DIR --until TIME …     the same, with the keys that a node had at an earlier time
       marline history DIR                    list the commands that have deleted keys, with their times
       marline unflush HOST:PORT              bring back the keys that a FLUSHALL or FLUSHDB has deleted
       marline recover DIR                    continue with one node when most of a cluster is lost
       marline feed KEY                       append lines of stdin, a file or connections to a stream
       marline check DIR                      verify a data directory
       marline leave HOST:PORT                remove a node from its cluster
       marline spread HOST:PORT [PREFIX]      distribute the keys with a prefix over all nodes
       marline gather HOST:PORT PREFIX        bring them back into one shard
       marline tls init DIR --nodes HOSTS     create certificates for encrypted connections
       marline keys rotate|add …              rotate the encryption keys of a cluster; create a key for backups
       marline doctor HOST:PORT               report what is open, weak or about to fail on a node
       marline token --user NAME …            create a token, which replaces a password for some time
       marline work NAME -- PROGRAM …         offer a program for the tasks of jobs
       marline map NAME --input FILES         run an offered program for each part of an input
       marline jobs [list]                    show and change jobs
       marline manual [bash|zsh|fish]         print the manual page, or completions for a shell

`marline COMMAND --help` describes a command. The options of a node can also be set in the environment
(MARLINE_PORT=8002) and in the file that --config names (port 8002).";

/// Descriptors that are not for clients: files, connections to other nodes, and connections that are being refused.
const RESERVED_DESCRIPTORS: usize = 256;
/// Time between two checks whether the data are loaded.
const LOADING_INTERVAL: Duration = Duration::from_millis(50);
/// Threads for work that would block the event loop.
const POOL_THREADS: usize = 2;

/// Prints an error and ends the process.
pub fn fail(code: i32, error: impl Display) -> ! {
    log_output::flush();
    let _ = writeln!(io::stderr(), "marline: {error}");
    exit(code);
}

/// Prints a text and ends the process. The reader may have read enough, as in `marline --print-config | head -1`.
fn print_and_exit(text: &str) -> ! {
    log_output::flush();
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            fail(EXIT_FAILURE, format!("cannot write to stdout: {error}"))
        }
        _ => exit(0),
    }
}

/// Runs a node with these command-line arguments until it stops.
pub fn run(args: &[String]) -> ! {
    let flags = values::flags();
    let matches = renamed::parse_flags(&flags, args).unwrap_or_else(|error| {
        let error = values::flag_error(&error);
        fail(EXIT_USAGE, format!("{error}\nTry: marline --help"))
    });
    if matches.opt_present("help") {
        print_and_exit(&help::text(USAGE, &flags));
    }
    if matches.opt_present("version") {
        print_and_exit(&format!("marline {}\n", release::name()));
    }
    if let Some(word) = matches.free.first() {
        let error = format!("unexpected argument '{word}'\nTry: marline --help");
        fail(EXIT_USAGE, error);
    }
    let (values, options) = configuration(args, &matches);
    if options.encryption_keys.is_some() {
        prevent_core_dumps();
    }
    mappings::guard();
    LazyLock::force(&EXECUTABLE);
    failpoint::set_exit(|reason, sequel| {
        log::error!("{reason}");
        log_output::flush();
        match sequel {
            Sequel::Exit => exit(EXIT_IO),
            Sequel::Restart => restart(),
        }
    });
    serve(values, options, args.to_vec())
}

/// Keeps the memory of this process and of its SQL engine out of core dumps, which would have the keys in plain text.
fn prevent_core_dumps() {
    if let Err(error) = setrlimit(Resource::RLIMIT_CORE, 0, 0) {
        fail(EXIT_FAILURE, format!("cannot turn off core dumps: {error}"));
    }
    // Linux ignores the limit if a program collects the dumps. Other systems lack this file.
    let _ = std::fs::write("/proc/self/coredump_filter", "0");
}

/// Whether `MARLINE_USER`, which only tools read, names a file, as `MARLINE_USERS` does.
fn has_misspelt_users_variable() -> bool {
    environment::variable("MARLINE_USER").is_some_and(|path| Path::new(&path).is_file())
}

/// Under `ulimit -v` or `-d`, replaces the process by one whose allocators reserve nothing ahead: that would count.
pub fn spare_address_space() {
    let is_absent = |(name, _): &(&str, &str)| std::env::var_os(name).is_none();
    let variables: Vec<_> = SPARING_VARIABLES.into_iter().filter(is_absent).collect();
    if variables.is_empty() || !Memory::limits().limits_address_space() {
        return;
    }
    let mut args = std::env::args_os();
    let error = std::env::current_exe().map_or_else(
        |error| error,
        |program| {
            let mut command = Command::new(program);
            command.arg0(args.next().unwrap_or_default());
            command.args(args).envs(variables).exec()
        },
    );
    let _ = writeln!(
        io::stderr(),
        "marline: cannot adapt the allocator to ulimit: {error}"
    );
}

/// Reads the configuration and starts the log. Ends the process if it is invalid, or was only to be printed or
/// checked.
fn configuration(args: &[String], matches: &getopts::Matches) -> (Values, Options) {
    let mut values = reload::gather(matches).unwrap_or_else(|invalid| fail(EXIT_CONFIG, invalid));
    log_output::start(values.get("log-format") == log_output::JSON);
    values.notes.log();
    let options = Options::read(&values)
        .unwrap_or_else(|(name, reason)| fail(EXIT_CONFIG, format!("{name}: {reason}")));
    if !options.has_users() && has_misspelt_users_variable() {
        fail(
            EXIT_CONFIG,
            "MARLINE_USER names a file, but the node has no users: did you mean MARLINE_USERS? Otherwise unset it",
        );
    }
    if matches.opt_present("print-config") {
        let printed = check::printed(&values, &options);
        print_and_exit(&printed.unwrap_or_else(|error| fail(EXIT_CONFIG, error)));
    }
    if !matches.opt_present(values::SKIP_REDIS_FILES)
        && let Err(error) = redis_data::check(args, &values, &options)
    {
        fail(EXIT_CONFIG, error);
    }
    if matches.opt_present("check-config") {
        let problems = check::problems(&options);
        if !problems.is_empty() {
            fail(EXIT_CONFIG, problems.join("\nmarline: "));
        }
        print_and_exit("the configuration is valid\n");
    }
    (values, options)
}

/// Opens the data directory, which stays locked until the second value is dropped; `None`: all data is in memory.
fn open_data(options: &Options, at_ms: u64) -> Option<(Files, Lock)> {
    let directory = options.data.as_deref()?;
    if let Some(Err(error)) = options
        .backup_keys
        .as_deref()
        .map(opening::open_backup_keyring)
    {
        fail(EXIT_CONFIG, error);
    }
    if let Err(error) = opening::require_usable(directory) {
        fail(EXIT_IO, error);
    }
    let opened = opening::open(directory, options.encryption_keys.as_deref(), at_ms);
    let (files, lock) = opened.unwrap_or_else(|error| fail(EXIT_FAILURE, error));
    Some((files.reclaiming(), lock))
}

fn serve(values: Values, options: Options, args: Vec<String>) -> ! {
    // The option has 63 bits, and must accept the seed that is logged.
    let seed = options.seed.or_else(|| Some(getrandom::u64().ok()? >> 1));
    let seed = seed.unwrap_or_else(|| {
        let error = "the kernel provides no random numbers; set a seed with --seed NUMBER";
        fail(EXIT_FAILURE, error)
    });
    let (address, unix_socket) = (options.bind.clone(), options.unix_socket.clone());
    let (http_port, is_http_chosen) = (options.http_port, !values.get("http-port").is_empty());
    let backend = MioBackend::with_threads(POOL_THREADS, seed);
    let mut backend = backend.unwrap_or_else(|error| fail(EXIT_FAILURE, error));
    let opened = open_data(&options, backend.wall_ms());
    let reload = Reload::new(args, options.clone());
    let tls_paths = options.tls.iter().flat_map(TlsFiles::paths);
    let watch = Watch::new(&tls_paths.collect::<Vec<_>>());
    let tls = certificates::load(&options)
        .unwrap_or_else(|error| fail(EXIT_CONFIG, format!("tls-cert: {error}")));
    let mut node = create_node(values, options, seed);
    if let Some((files, _)) = &opened {
        node = node.with_files(files.clone());
    }
    let (mut reactor, address) = crate::server::start(backend, node).unwrap_or_else(|error| {
        let error = format!("cannot listen on {address}: {error}; --port selects another port");
        fail(EXIT_FAILURE, error)
    });
    let hint = client_command(address, tls.as_ref());
    if let Some(loaded) = tls {
        reactor.with(|cx| certificates::apply(&mut cx.app.lifecycle, &mut cx.net, loaded));
    }
    if let Some(socket) = &unix_socket {
        listen_unix(&mut reactor, socket);
    }
    if let Some(port) = http_port {
        listen_http(
            &mut reactor,
            SocketAddr::new(address.ip(), port),
            is_http_chosen,
        );
    }
    if let Err(error) = sql_engine::start(&mut reactor) {
        fail(
            EXIT_FAILURE,
            format!("cannot start the SQL engine: {error}"),
        );
    }
    Reload::watch(watch, reactor.remote());
    handle_signals(&reactor, reload);
    reactor.with(notify_when_ready);
    let version = release::name();
    log::info!("marline {version} listens on {address} (seed {seed}); try: {hint}");
    let ended = reactor.run();
    end(&ended, reactor.app(), unix_socket)
}

/// Ends the process after its event loop, or replaces it by a new one.
fn end(ended: &io::Result<()>, node: &Node, unix_socket: Option<UnixSocket>) -> ! {
    let code = match (ended, node.fatal()) {
        (Err(error), _) => {
            log::error!("the event loop failed: {error}");
            EXIT_FAILURE
        }
        // The reason is in the log.
        (Ok(()), Some(_)) => EXIT_IO,
        (Ok(()), None) => {
            log::info!("stopped");
            0
        }
    };
    if let Some(UnixSocket { path, .. }) = unix_socket
        && let Err(error) = std::fs::remove_file(&path)
    {
        log::warn!("cannot remove {path}: {error}");
    }
    log_output::flush();
    if code == 0 && node.lifecycle.restarts {
        restart();
    }
    // Without drops: returning millions of keys to the allocator one by one would take seconds.
    exit(code);
}

/// Replaces the process by a new one with the same arguments.
fn restart() -> ! {
    let mut args = std::env::args_os();
    let mut command = Command::new(&*EXECUTABLE);
    let error = command
        .arg0(args.next().unwrap_or_default())
        .args(args)
        .exec();
    fail(
        EXIT_FAILURE,
        format!("cannot restart for the repair: {error}; start this node again"),
    );
}

/// A command that connects to the node. With TLS, it names a host for which the certificate is valid.
fn client_command(address: SocketAddr, tls: Option<&Loaded>) -> String {
    let (ip, port) = (to_connect(address).ip().to_string(), address.port());
    let Some(tls) = tls else {
        return format!("nc {ip} {port}");
    };
    let host = tls.hosts.as_ref().map_or(ip.as_str(), |hosts| {
        let names = hosts.names.iter().map(String::as_str);
        let mut all = [ip.as_str()].into_iter().chain(names).chain(["localhost"]);
        all.find(|it| hosts.contains(it)).unwrap_or("HOST")
    });
    format!("marline cli --tls-ca FILE -h {host} -p {port}")
}

/// A node with the users, secrets and keys of its files. Ends the process if one is invalid.
fn create_node(values: Values, options: Options, seed: u64) -> Node {
    let descriptors = raise_descriptor_limit();
    let clients_max = (descriptors / 2).max(descriptors.saturating_sub(RESERVED_DESCRIPTORS));
    let mut password_key = [0; 32];
    kernel_entropy()(&mut password_key);
    let users = user_files::read(&options).unwrap_or_else(|error| fail(EXIT_CONFIG, error));
    let secrets = options.cluster_secret_file.as_deref().map(|path| {
        let secrets = ClusterSecrets::read(path, kernel_entropy);
        secrets.unwrap_or_else(|error| fail(EXIT_CONFIG, format!("cluster-secret-file: {error}")))
    });
    let token_keys = options.token_keys.as_deref().map(|path| {
        let keys = TokenKeys::read(path);
        keys.unwrap_or_else(|error| fail(EXIT_CONFIG, format!("token-keys: {error}")))
    });
    // With --seed, a run can be repeated.
    let hash_seed = options.seed.is_none().then(opening::kernel_seed);
    let node = Node::with_seeds(values, options, seed, hash_seed)
        .with_clients_max(clients_max)
        .with_memory(Account::new(Memory::limits()))
        .with_password_key(password_key)
        .with_token_keys(token_keys.unwrap_or_default())
        .with_users(users);
    match secrets {
        Some(secrets) => node.with_cluster_secrets(secrets),
        None => node,
    }
}

/// Accepts clients through a Unix socket, too.
fn listen_unix(reactor: &mut Reactor<MioBackend, Node>, socket: &UnixSocket) {
    let path = &socket.path;
    let listener = unix_socket::listen(socket, reactor.app().config.options.backlog);
    let factory = SessionFactory {
        unix_socket: Some(path.as_str().into()),
        ..SessionFactory::default()
    };
    let listens = listener.and_then(|listener| reactor.listen_unix(listener, Box::new(factory)));
    match listens {
        Ok(_) => log::info!("listening on {path}"),
        Err(error) => fail(EXIT_FAILURE, format!("cannot listen on {path}: {error}")),
    }
}

/// Accepts HTTP clients, too. If the port is the default one and taken, the node works without it.
fn listen_http(reactor: &mut Reactor<MioBackend, Node>, addr: SocketAddr, is_chosen: bool) {
    let options = &reactor.app().config.options;
    let scheme = options.tls.as_ref().map_or("http", |_| "https");
    let listen = crate::server::listen_options(options, addr);
    match reactor.listen(&listen, Box::new(Port::Http)) {
        Ok((_, addr)) => {
            reactor.with(|cx| cx.app.lifecycle.http_port = addr.port());
            log::info!("listening on {scheme}://{addr}");
        }
        Err(error) if is_chosen => fail(
            EXIT_FAILURE,
            format!("cannot listen on {addr}: {error}; see --http-port"),
        ),
        Err(error) => log::warn!("no HTTP: cannot listen on {addr}: {error}; see --http-port"),
    }
}

/// Notifies systemd once the start can no longer fail: the data are loaded, and are no copy of those of a running
/// member. Without systemd, this has no effect.
fn notify_when_ready(cx: &mut Cx<'_, Node>) {
    let may_be_copy = cx.app.cluster.peers().is_some_and(|it| it.own.may_be_copy);
    if cx.app.engine.is_loading() || may_be_copy {
        cx.net.call_later(LOADING_INTERVAL, notify_when_ready);
    } else if cx.app.fatal().is_none() {
        systemd::notify("READY=1");
    }
}

/// The first SIGTERM or SIGINT shuts the node down, the second ends the process immediately. SIGHUP reads files again;
/// without any it ends the process, as usual.
fn handle_signals(reactor: &Reactor<MioBackend, Node>, mut reload: Reload) {
    let remote = reactor.remote();
    let hangup = reload.has_files().then_some(SIGHUP);
    let mut signals = match Signals::new([SIGTERM, SIGINT].into_iter().chain(hangup)) {
        Ok(signals) => signals,
        Err(error) => {
            log::warn!("cannot handle signals: {error}; SIGTERM and SIGINT end the node at once");
            return;
        }
    };
    let (hangups, received) = std::sync::mpsc::channel();
    let reloading = reactor.remote();
    #[expect(
        clippy::disallowed_methods,
        reason = "a reload waits for files and for the event loop, which must not delay other signals"
    )]
    std::thread::spawn(move || received.iter().for_each(|()| reload.run(&reloading)));
    crate::reactor::pool::spawn_waiting("signals", move || {
        let mut is_stopping = false;
        for signal in signals.forever() {
            if signal == SIGHUP {
                let _ = hangups.send(());
                continue;
            }
            if std::mem::replace(&mut is_stopping, true) {
                log::warn!("stopped by a second signal, without waiting for clients");
                log_output::flush();
                exit(0);
            }
            log::info!(
                "stopping: accepting no clients, sending outstanding replies; a second signal stops at once"
            );
            systemd::notify("STOPPING=1");
            remote.call(|cx| shutdown::stop(cx.app, &mut cx.net));
        }
    });
}
