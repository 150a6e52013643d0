//! From a new connection to its session: TLS, the login, and requests to cancel a query.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use pgwire::messages::startup::{
    Authentication, BackendKeyData, NegotiateProtocolVersion, SecretKey, Startup,
};
use pgwire::messages::{
    PgWireFrontendMessage as Request, ProtocolVersion, SslNegotiationMetaMessage as Negotiation,
};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::link::{Failure, Link, MESSAGE_BYTES_MAX, Result, VIOLATION};
use super::relay::Relay;
use super::session::Session;
use super::settings::Settings;
use super::tls;
use crate::engine::Engine;

/// Time in which a client without a session on the node can still learn the reason, or cancel a query.
const GRACE: Duration = Duration::from_secs(1);

/// The names of database 0, beside that of the user. Tools connect to `postgres` to list the databases.
const DEFAULT_DATABASES: [&str; 2] = ["postgres", "marline"];

/// What cancels the query of each session, by its secret key.
type Cancellers = BTreeMap<[i32; 2], Weak<Notify>>;

fn cancellers() -> MutexGuard<'static, Cancellers> {
    static ALL: Mutex<Cancellers> = Mutex::new(BTreeMap::new());
    ALL.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Accepts clients from now on, if the node has a port for them.
///
/// # Errors
/// The port is in use.
pub async fn start(engine: &Arc<Engine>) -> std::result::Result<(), Box<dyn Error>> {
    let Some((address, socket)) = engine.config.postgres.clone() else {
        return Ok(());
    };
    let listener = TcpListener::bind(address).await;
    let listener = listener
        .map_err(|error| format!("cannot listen on {address}: {error}; see --postgres-port"))?;
    let engine = Arc::clone(engine);
    tokio::spawn(async move {
        loop {
            let Ok((stream, client)) = listener.accept().await else {
                sleep(GRACE).await;
                continue;
            };
            let _ = stream.set_nodelay(true);
            if let Some(time) = engine.config.keepalive {
                let _ =
                    SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(time));
            }
            let (engine, socket, mut link) =
                (Arc::clone(&engine), socket.clone(), Link::new(stream));
            tokio::spawn(async move {
                let served =
                    async { serve(&engine, &mut link, Relay::open(socket, client).await?).await };
                if let Err(failure) = served.await {
                    let _ = link.put(failure.fatal().response());
                }
                let _ = timeout(GRACE, link.close()).await;
            });
        }
    });
    Ok(())
}

async fn serve(engine: &Engine, link: &mut Link, mut relay: Relay) -> Result<()> {
    let refused = async {
        relay.node.closed().await;
        sleep(GRACE).await;
    };
    let startup = tokio::select! {
        startup = open(engine, link) => startup?,
        () = refused => None,
    };
    let Some(startup) = startup else {
        return Ok(());
    };
    log_in(link, &mut relay, &startup).await?;
    let settings = Settings::new(&startup.parameters, link)?;
    let (mut random, canceller) = ([[0; 4]; 2], Arc::new(Notify::new()));
    let filled = tls::algorithms()
        .secure_random
        .fill(random.as_flattened_mut());
    filled.map_err(|_| io::Error::other("the kernel provides no random numbers"))?;
    let key = random.map(|it| i32::from_be_bytes(it) & i32::MAX);
    cancellers().insert(key, Arc::downgrade(&canceller));
    link.put(BackendKeyData::new(key[0], SecretKey::I32(key[1])))?;
    let ended = Session::new(link, relay, settings, &canceller, &engine.config.directory)
        .run()
        .await;
    cancellers().remove(&key);
    ended
}

/// Negotiates TLS, and returns the first message. `None`: it has cancelled a query.
async fn open(engine: &Engine, link: &mut Link) -> Result<Option<Startup>> {
    let mut required = engine.certificates.acceptor();
    loop {
        match link.receive().await? {
            Request::SslNegotiation(Negotiation::None) => {
                link.context.awaiting_frontend_ssl = false
            }
            Request::SslNegotiation(kind) => {
                let acceptor = required.take_if(|_| matches!(kind, Negotiation::PostgresSsl(_)));
                link.output
                    .extend_from_slice(if acceptor.is_some() { b"S" } else { b"N" });
                link.flush().await?;
                if let Some(acceptor) = acceptor {
                    link.encrypt(acceptor).await?;
                }
            }
            // Most clients send it without TLS.
            Request::CancelRequest(request) => {
                let found = request
                    .secret_key
                    .as_i32()
                    .and_then(|secret| cancellers().get(&[request.pid, secret])?.upgrade());
                found.iter().for_each(|it| it.notify_waiters());
                return Ok(None);
            }
            Request::Startup(startup) if required.is_none() => return Ok(Some(startup)),
            _ => return Err(Failure::new("28000", "this port requires TLS: set sslmode")),
        }
    }
}

async fn log_in(link: &mut Link, relay: &mut Relay, startup: &Startup) -> Result<()> {
    link.context.awaiting_frontend_startup = false;
    let extensions: Vec<_> = startup
        .parameters
        .keys()
        .filter(|it| it.starts_with("_pq_."))
        .cloned()
        .collect();
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        link.put(NegotiateProtocolVersion::new(
            ProtocolVersion::PROTOCOL3_0.into(),
            extensions,
        ))?;
    }
    let user = startup
        .parameters
        .get("user")
        .map_or("default", String::as_str);
    let needs_password = match relay.call(&["PING"], &mut io::sink()).await? {
        Err(reason) if reason.starts_with("NOAUTH") => true,
        Err(reason) if !reason.starts_with("NOPERM") => return Err(Failure::of_node(reason)),
        _ => user != "default",
    };
    if needs_password {
        link.put(Authentication::CleartextPassword)?;
        relay.unless_closed(link.flush()).await?;
        let Request::PasswordMessageFamily(message) = relay.unless_closed(link.receive()).await?
        else {
            return Err(Failure::new(VIOLATION, "a password is expected"));
        };
        relay
            .set_up(vec![
                "AUTH".into(),
                user.into(),
                message.into_password()?.password,
            ])
            .await?;
    }
    let name = startup.parameters.get("database");
    let database = database_number(name.map_or("", String::as_str), user)?;
    // Database 0 needs no permission for `SELECT`.
    if database != 0 {
        let command = vec!["SELECT".into(), database.to_string()];
        relay.set_up(command).await?;
    }
    link.bytes_max = MESSAGE_BYTES_MAX;
    link.put(Authentication::Ok)
}

/// The database that a client has named.
///
/// # Errors
/// The name is neither a number nor a default of clients. It may be meant for other keys than those of database 0.
fn database_number(name: &str, user: &str) -> Result<i64> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }
    if name.is_empty() || name == user || DEFAULT_DATABASES.contains(&name) {
        return Ok(0);
    }
    let message = format!(
        "database \"{name}\" does not exist: databases have numbers, as for SELECT, and the first one is 0"
    );
    Err(Failure::new("3D000", message))
}
