//! Clients: commands and their replies.

use std::net::SocketAddr;
use std::time::Duration;

use marline::reactor::backend::Backend;

use marline::reactor::transport::{TlsConfig, Transport};

use super::{Client, Connection, Counter, TIMEOUT, World};

impl Connection {
    /// Returns what is to be written next, encrypted if the connection is.
    fn encrypt(&mut self) -> &mut Vec<u8> {
        let Some(transport) = &mut self.transport else {
            return &mut self.unsent;
        };
        if !transport.is_handshaking() && !self.unsent.is_empty() {
            let taken = transport.encrypt(&self.unsent);
            self.unsent.drain(..taken);
        }
        while transport.has_unsent() {
            transport.write_to(&mut self.ciphertext).unwrap();
        }
        &mut self.ciphertext
    }

    /// Adds received bytes.
    pub(super) fn receive(&mut self, bytes: &[u8]) {
        match &mut self.transport {
            Some(transport) => {
                let received = transport.receive(bytes, &mut self.received);
                self.is_closed |= received != Ok(false);
            }
            None => self.received.extend_from_slice(bytes),
        }
    }
}

impl World {
    /// Connects a client with replies in the format LINE.
    pub fn connect(&mut self, node: usize) -> Client {
        let client = self.connect_silently(node);
        if let Some(connection) = self.connections.get_mut(&client) {
            connection.ignored_lines = 2;
        }
        self.send(client, "HELLO LINE");
        self.send(client, &format!("SELECT {}", self.plan.db));
        client
    }

    /// Connects a client that sends nothing yet.
    pub fn connect_silently(&mut self, node: usize) -> Client {
        self.connect_to(self.address(node))
    }

    pub(super) fn connect_to(&mut self, address: SocketAddr) -> Client {
        let token = self.tokens.last_key_value().map_or(1, |(last, _)| last + 1);
        let client = Client(self.client_net.connect(address, token).unwrap());
        self.tokens.insert(token, client);
        let connect = |config: &TlsConfig| Transport::connect(&config.client, "localhost").unwrap();
        let connection = Connection {
            transport: self.tls.as_ref().map(connect),
            ..Connection::default()
        };
        self.connections.insert(client, connection);
        client
    }

    /// Reads what the clients have received.
    pub(super) fn receive(&mut self) {
        if !self.net.has_events(self.client_net.node()) {
            return;
        }
        let mut piece = [0; 512];
        self.ready.clear();
        self.client_net.poll(None, &mut self.ready).unwrap();
        for ready in std::mem::take(&mut self.ready) {
            let Some(&client) = self.tokens.get(&ready.token) else {
                continue;
            };
            self.flush(client);
            let Some(connection) = self.connections.get_mut(&client) else {
                continue;
            };
            self.has_received = true;
            while !connection.is_closed {
                match self.client_net.read(client.0, &mut piece) {
                    Ok(0) => connection.is_closed = true,
                    Ok(read) => connection.receive(&piece[..read]),
                    Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => break,
                    Err(_) => connection.is_closed = true,
                }
            }
            // The next message of a TLS handshake.
            self.flush(client);
        }
    }

    /// Whether a client has received data since the last call.
    pub fn take_has_received(&mut self) -> bool {
        std::mem::take(&mut self.has_received)
    }

    /// Sends a line. It is lost if the connection is closed.
    pub fn send(&mut self, client: Client, text: &str) {
        self.send_bytes(client, format!("{text}\n").as_bytes());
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

    /// Returns the next received line, if there is one. A text between two empty lines counts as one.
    pub fn line(&mut self, client: Client) -> Option<String> {
        let connection = self.connections.get_mut(&client)?;
        loop {
            let received = &connection.received;
            let end: &[u8] = if received.first() == Some(&b'\n') {
                b"\n\n"
            } else {
                b"\n"
            };
            let end = memchr::memmem::find(received, end)? + end.len();
            let line: Vec<u8> = connection.received.drain(..end).collect();
            if connection.ignored_lines == 0 {
                return Some(String::from_utf8(line).unwrap().trim_end().to_owned());
            }
            connection.ignored_lines -= 1;
        }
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
        if self.connections.remove(&client).is_some() {
            self.client_net.close(client.0, true);
            self.tokens.retain(|_, other| *other != client);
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
