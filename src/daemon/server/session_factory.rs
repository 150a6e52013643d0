//! Accepts or refuses a connection, and gives it its [session](super::session).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::login_timeout;
use super::session::Session;
use crate::cluster::peers::links::INBOUND_TIMEOUT;
use crate::node::Node;
use crate::node::auth::login::Login;
use crate::node::clients::client::ClientAddress;
use crate::node::peers::handshake::is_same_machine;
use crate::reactor::app::Cx;
use crate::reactor::limits::OutputLimits;
use crate::reactor::protocol::{Factory, Protocol};

/// Unread replies at which a session stops running commands, in bytes.
const CONGESTED_BYTES: usize = 1 << 20;
/// Unread replies at which it continues, in bytes.
const RELIEVED_BYTES: usize = 256 << 10;
/// Connections of other nodes that are accepted after clients have taken all places. A node begins with a handshake.
const NODE_PLACES: usize = 64;
/// How long such a connection may be silent.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// The error of a client without a place.
const TOO_MANY_CLIENTS: &str = "ERR max number of clients reached";
/// The error of a client whose address has too many connections.
const TOO_MANY_OF_ADDRESS: &str = "ERR max number of clients per address reached";
/// The error of a client on another machine if no password is necessary.
const REMOTE_CLIENT: &str = "DENIED clients on other machines are accepted only if the default user has a password: see --password-file, --insecure";
/// The error of a client on the port for nodes.
const PEER_PORT: &str = "DENIED this port is for the other nodes of the cluster: see --peer-port";

/// Creates a session for each client that connects.
#[derive(Debug, Default)]
pub struct SessionFactory {
    /// The path of the Unix socket that the clients connect to.
    pub unix_socket: Option<Arc<str>>,
    /// The address that only other nodes may connect to.
    pub peer_address: Option<SocketAddr>,
    /// Whether the clients are connections of the SQL engine.
    pub is_for_engine: bool,
}

impl SessionFactory {
    /// The session of a new connection; `None`: it is refused.
    pub fn accept(&self, cx: &mut Cx<'_, Node>, peer: SocketAddr) -> Option<Session> {
        let is_clustered = cx.app.is_clustered();
        let options = &cx.app.config.options;
        let stats = &mut cx.app.metrics.stats;
        let is_full = cx.app.clients.admitted_count() >= options.clients_max && !self.is_for_engine;
        let is_local = self.unix_socket.is_some() || is_same_machine(peer.ip());
        let default = cx.app.access.users.default_user();
        let is_accepted = is_local || options.insecure || !default.is_open();
        let places = match options.clients_per_address_max {
            most if is_local || most == 0 || self.peer_address.is_some() => usize::MAX,
            most => (most + NODE_PLACES).saturating_sub(cx.app.clients.count_of(peer.ip())),
        };
        let is_crowded = places <= NODE_PLACES;
        let nodes_only = match () {
            () if self.peer_address.is_some() => Some(PEER_PORT),
            () if is_full => Some(TOO_MANY_CLIENTS),
            () if is_crowded => Some(TOO_MANY_OF_ADDRESS),
            () => (!is_accepted).then_some(REMOTE_CLIENT),
        };
        let has_no_place = cx.app.clients.external_count() >= options.clients_max + NODE_PLACES;
        if places == 0 || is_full && !is_clustered || has_no_place && !self.is_for_engine {
            stats.rejected_connections += 1;
            return None;
        }
        stats.connections += 1;
        let (conn, now) = (cx.net.id(), cx.net.now());
        let addresses = match &self.unix_socket {
            Some(path) => [(); 2].map(|()| ClientAddress::Unix(Arc::clone(path))),
            None => {
                let local = self.peer_address.unwrap_or(cx.app.lifecycle.listening);
                [peer, local].map(ClientAddress::Tcp)
            }
        };
        let login = match self.is_for_engine {
            true => Login {
                has_password: true,
                ..Login::new(default)
            },
            false => Login::of_new_client(default),
        };
        cx.app.clients.add(conn, addresses, now, login);
        if self.is_for_engine {
            cx.app.clients.set_internal(conn);
            cx.app.waiting.queries.add_engine(conn);
        } else if nodes_only.is_some() {
            cx.app.clients.set_nodes_only(conn);
        }
        cx.net.set_timeout(match nodes_only {
            Some(_) if is_full || is_crowded => Some(NODE_TIMEOUT),
            Some(_) => Some(INBOUND_TIMEOUT),
            None => options.idle_timeout,
        });
        cx.net.set_output_limits(OutputLimits {
            high_bytes: CONGESTED_BYTES,
            low_bytes: RELIEVED_BYTES,
            hard_bytes: options.output_bytes_max,
        });
        login_timeout::start(cx);
        Some(Session::new(nodes_only))
    }
}

impl Factory<Node> for SessionFactory {
    fn build_protocol(
        &mut self,
        cx: &mut Cx<'_, Node>,
        peer: SocketAddr,
    ) -> Option<Box<dyn Protocol<Node>>> {
        let session = self.accept(cx, peer)?;
        Some(Box::new(session))
    }

    fn refusal_message(&mut self, _peer: SocketAddr) -> Option<&[u8]> {
        Some(b"-ERR max number of clients reached\r\n")
    }
}
