//! Clients: commands and their replies.

use std::net::SocketAddr;
use std::time::Duration;

use marline::reactor::backend::Backend;
use marline::reactor::transport::{TlsConfig, Transport};

use super::connection::Format;
use super::connection::RespReader;
use super::contract::{Contract, announces_disconnect};
use super::{Client, Connection, Counter, Entrance, TIMEOUT, World};

/// With loans, the keys with these tags are spread over the shards: after an empty tag, the whole key is hashed.
const SCATTERED: [&str; 4] = ["{counters}", "{set}", "{places}", "{queue}"];

impl World {
    /// Connects a client with replies in the format LINE.
    pub fn connect(&mut self, node: usize) -> Client {
        let client = self.connect_silently(node);
        self.greet(client, Format::Line);
        client
    }

    /// Connects a client whose errors, disconnects and silences are [checked](super::contract). Each line that it sends
    /// must be a command with one reply.
    pub fn open(&mut self, entrance: Entrance, format: Format) -> Client {
        let client = match entrance {
            Entrance::Balancer => self.connect_to_balancer(),
            Entrance::Node(node) => self.connect_silently(node),
        };
        let contract = Contract::new(entrance, format, self.plan.replicas < 3, self.net.now());
        self.connections.get_mut(&client).unwrap().contract = Some(contract);
        self.greet(client, format);
        client
    }

    /// Sets the format and the database of a new connection.
    fn greet(&mut self, client: Client, format: Format) {
        let hello = match format {
            Format::Line => Some("HELLO LINE".to_owned()),
            Format::Json => Some("HELLO JSON".to_owned()),
            Format::Resp2 => None,
            Format::Resp3 => Some("HELLO 3".to_owned()),
        };
        let select = (self.plan.db > 0).then(|| format!("SELECT {}", self.plan.db));
        let lines: Vec<String> = hello.into_iter().chain(select).collect();
        let connection = self.connections.get_mut(&client).unwrap();
        connection.ignored_lines = lines.len();
        connection.resp = matches!(format, Format::Resp2 | Format::Resp3).then(RespReader::default);
        connection.is_json = format == Format::Json;
        if !lines.is_empty() {
            self.send(client, &lines.join("\n"));
        }
    }

    /// A random entrance: the balancer, if there is one, or a running member. `None` if all are down.
    pub fn any_entrance(&self) -> Option<Entrance> {
        if self.balancer.is_some() && self.net.random().is_multiple_of(3) {
            return Some(Entrance::Balancer);
        }
        let nodes = self.members();
        let node = nodes.get(self.net.random() as usize % nodes.len().max(1));
        node.map(|&node| Entrance::Node(node))
    }

    /// [Opens](Self::open) a connection to [any entrance](Self::any_entrance), in a format that has push messages.
    pub fn open_any(&mut self) -> Option<Client> {
        let entrance = self.any_entrance()?;
        let format = [Format::Line, Format::Resp3][self.net.random() as usize % 2];
        Some(self.open(entrance, format))
    }

    /// Connects a client that sends nothing yet.
    pub fn connect_silently(&mut self, node: usize) -> Client {
        self.connect_to(self.address(node))
    }

    pub(super) fn connect_to(&mut self, address: SocketAddr) -> Client {
        let token = self.tokens.last_key_value().map_or(1, |(last, _)| last + 1);
        let client = Client(self.client_net.connect(address, token).unwrap());
        self.tokens.insert(token, client);
        log::trace!("client {token} connects to {address}");
        let connect = |config: &TlsConfig| Transport::connect(&config.client, "localhost").unwrap();
        let mut connection = Connection::default();
        (connection.token, connection.transport) = (token, self.tls.as_ref().map(connect));
        self.connections.insert(client, connection);
        client
    }

    /// Reads what the clients have received.
    pub(super) fn receive(&mut self) {
        if !self.net.has_events(self.client_net.node()) {
            return;
        }
        let mut ready = std::mem::take(&mut self.ready);
        self.client_net.poll(None, &mut ready).unwrap();
        for ready in ready.drain(..) {
            if let Some(&client) = self.tokens.get(&ready.token) {
                self.flush(client);
                self.read(client);
                // The next message of a TLS handshake.
                self.flush(client);
            }
        }
        self.ready = ready;
    }

    fn read(&mut self, client: Client) {
        let connection = self.connections.get_mut(&client);
        let Some(connection) = connection.filter(|it| !it.is_closed) else {
            return;
        };
        let mut piece = [0; 512];
        while !connection.is_closed {
            match self.client_net.read(client.0, &mut piece) {
                Ok(0) => connection.is_closed = true,
                Ok(read) => connection.receive(&piece[..read]),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => break,
                Err(_) => connection.is_closed = true,
            }
        }
        let (now, mut is_refused) = (self.net.now(), false);
        connection.take_replies(|connection, reply| {
            log::trace!("client {} < {reply:.200}", connection.token);
            let is_push = reply.starts_with('>');
            if let Some(contract) = connection.contract.as_mut().filter(|_| !is_push) {
                if announces_disconnect(&reply) {
                    contract.on_closing(&self.troubles, self.survives_loss, now);
                }
                contract.on_reply(&reply, &self.troubles, &mut self.late_results, now);
            }
            if connection.ignored_lines > 0 && !is_push {
                connection.ignored_lines -= 1;
                is_refused |= connection.contract.is_some() && reply.starts_with('-');
            } else if !is_refused {
                self.replies += u64::from(!is_push);
                connection.lines.push_back(reply);
            }
        });
        if let Some(contract) = connection
            .contract
            .as_ref()
            .filter(|_| connection.is_closed)
        {
            contract.on_closed(&self.troubles, self.survives_loss, now);
        }
        if is_refused {
            // Later commands would have another format or database.
            (connection.is_closed, connection.contract) = (true, None);
        }
        self.has_received |= connection.is_closed || !connection.lines.is_empty();
    }

    /// Whether a client has received data since the last call.
    pub fn take_has_received(&mut self) -> bool {
        std::mem::take(&mut self.has_received)
    }

    /// Sends one line or several. They are lost if the connection is closed.
    pub fn send(&mut self, client: Client, text: &str) {
        let Some(connection) = self.connections.get_mut(&client) else {
            return;
        };
        let text = &match self.plan.has_loans {
            true => SCATTERED.iter().fold(text.to_owned(), |text, tag| {
                text.replace(tag, &format!("{{}}{tag}"))
            }),
            false => text.to_owned(),
        };
        log::trace!("client {} > {text:.1000?}", connection.token);
        if let Some(contract) = &mut connection.contract {
            let now = self.net.now();
            text.lines().for_each(|line| contract.on_sent(line, now));
        }
        connection.unsent.extend_from_slice(text.as_bytes());
        self.send_bytes(client, b"\n");
    }

    /// Sends a command as RESP, whose arguments may have any length.
    pub fn send_args(&mut self, client: Client, args: &[&str]) {
        let mut text = format!("*{}\r\n", args.len());
        let bulk = |arg: &&str| format!("${}\r\n{arg}\r\n", arg.len());
        text.extend(args.iter().map(bulk));
        self.send_bytes(client, text.as_bytes());
    }

    fn send_bytes(&mut self, client: Client, bytes: &[u8]) {
        if let Some(connection) = self.connections.get_mut(&client) {
            connection.unsent.extend_from_slice(bytes);
            self.flush(client);
        }
    }

    /// Writes as many unsent bytes as the connection accepts.
    pub(super) fn flush(&mut self, client: Client) {
        let Some(connection) = self.connections.get_mut(&client) else {
            return;
        };
        loop {
            let unsent = connection.encrypt();
            if unsent.is_empty() {
                if connection.is_ending && connection.unsent.is_empty() {
                    self.client_net.shutdown_write(client.0);
                }
                return;
            }
            match self.client_net.write(client.0, unsent) {
                Ok(sent) => drop(unsent.drain(..sent)),
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return,
                Err(_) => {
                    unsent.clear();
                    return connection.unsent.clear();
                }
            }
        }
    }

    /// Closes the sending side of a connection, after what was sent so far.
    pub fn half_close(&mut self, client: Client) {
        if let Some(connection) = self.connections.get_mut(&client) {
            connection.is_ending = true;
            let contract = connection.contract.iter_mut();
            contract.for_each(|contract| contract.has_ended = true);
            self.flush(client);
        }
    }

    /// Returns the next received line, if there is one. A text between two empty lines counts as one.
    pub fn line(&mut self, client: Client) -> Option<String> {
        self.connections.get_mut(&client)?.lines.pop_front()
    }

    /// Whether the process that has accepted a connection of [`open`](Self::open) has died.
    pub fn has_lost_entrance(&self, client: Client) -> bool {
        let contract = self.connections[&client].contract.as_ref();
        contract.is_some_and(|contract| contract.has_lost_entrance(&self.troubles))
    }

    /// Whether a connection of [`open`](Self::open) was closed because its HELLO or SELECT was rejected.
    pub fn was_refused(&self, client: Client) -> bool {
        self.connections[&client].contract.is_none()
    }

    /// Closes the connections of [`request`](Self::request).
    pub fn close_request_clients(&mut self) {
        for client in std::mem::take(&mut self.request_clients).into_values() {
            self.close(client);
        }
    }

    /// Whether the connection is closed.
    pub fn is_closed(&self, client: Client) -> bool {
        self.connections
            .get(&client)
            .is_none_or(|connection| connection.is_closed)
    }

    pub fn close(&mut self, client: Client) {
        if let Some(connection) = self.connections.remove(&client) {
            self.client_net.close(client.0, true);
            self.tokens.remove(&connection.token);
        }
    }

    /// Waits for a line; `None` after this time or if the connection is closed.
    pub fn wait_for_line(&mut self, client: Client, time: Duration) -> Option<String> {
        let mut line = None;
        self.run_within(time, |world| {
            line = world.line(client);
            line.is_some() || world.is_closed(client)
        });
        line
    }

    /// Sends a command to a node and returns the reply, or `(closed)` or `(timeout)`. Repeats the command while the
    /// node loads its data.
    pub fn request(&mut self, node: usize, text: &str) -> String {
        loop {
            let reply = self.request_once(node, text);
            if !reply.starts_with("-LOADING") {
                return reply;
            }
            self.run_for(Duration::from_millis(10));
        }
    }

    fn request_once(&mut self, node: usize, text: &str) -> String {
        let client = match self.request_clients.get(&node) {
            Some(&client) if !self.is_closed(client) => client,
            _ => self.connect(node),
        };
        self.request_clients.insert(node, client);
        self.send(client, text);
        let reply = self.wait_for_line(client, TIMEOUT);
        let reply = reply.unwrap_or_else(|| match self.is_closed(client) {
            true => "(closed)".to_owned(),
            false => "(timeout)".to_owned(),
        });
        if reply.starts_with('(') && reply != "(nil)" {
            self.request_clients.remove(&node);
            self.close(client);
        }
        self.log_node(node, &format!("{text} -> {reply}"));
        reply
    }

    /// Connects clients to all running nodes, which increment their own counters until
    /// [`finish_load`](Self::finish_load).
    pub fn start_load(&mut self) {
        let running: Vec<usize> = self.nodes().filter(|&node| self.is_up(node)).collect();
        for (node, nth) in running.into_iter().flat_map(|node| [(node, 0), (node, 1)]) {
            let client = self.connect(node);
            let key = format!("load{node}-{nth}");
            self.send(client, &format!("INCR {key}"));
            self.load.push(Counter {
                node,
                client,
                key,
                count: 1,
            });
        }
    }

    pub(super) fn continue_load(&mut self) {
        for at in 0..self.load.len() {
            let client = self.load[at].client;
            let Some(reply) = self.line(client) else {
                continue;
            };
            let counter = &mut self.load[at];
            let (node, key) = (counter.node, &counter.key);
            assert_eq!(reply, counter.count.to_string(), "INCR {key} at {node}");
            counter.count += 1;
            let text = format!("INCR {key}");
            self.send(client, &text);
        }
    }

    /// Stops the load and checks every counter.
    ///
    /// # Errors
    /// A client made little progress or got no reply.
    pub fn finish_load(&mut self) -> Result<(), String> {
        for counter in std::mem::take(&mut self.load) {
            let (node, key) = (counter.node, counter.key.clone());
            let reply = self.wait_for_line(counter.client, TIMEOUT);
            self.close(counter.client);
            if reply != Some(counter.count.to_string()) {
                return Err(format!("INCR {key} at {node}: {reply:?}"));
            }
            let kept = self.request(node, &format!("GET {key}"));
            if kept != counter.count.to_string() || counter.count < 10 {
                return Err(format!("{key} at {node}: {kept} of {}", counter.count));
            }
        }
        Ok(())
    }
}
