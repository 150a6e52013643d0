//! The session that a client has on the node.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;

use super::link::{Failure, Result};
use crate::node::{self, Connection};

/// A connection that the node treats as one from the client's address.
pub struct Relay {
    pub node: Connection,
    socket: PathBuf,
    client: SocketAddr,
    /// The commands that have selected the user and the database.
    setup: Vec<Vec<String>>,
}

impl Relay {
    /// Connects, and names the client in a header of the PROXY protocol.
    pub async fn open(socket: PathBuf, client: SocketAddr) -> Result<Relay> {
        let (mut node, ip) = (Connection::open(&socket).await?, client.ip().to_canonical());
        let (family, any) = if ip.is_ipv4() {
            (4, "0.0.0.0")
        } else {
            (6, "::")
        };
        node.send(format!("PROXY TCP{family} {ip} {any} {} 0\r\n", client.port()).as_bytes())
            .await;
        Ok(Relay {
            node,
            socket,
            client,
            setup: Vec::new(),
        })
    }

    /// Runs a command, and writes its reply to `out`. The inner error is that of the command.
    pub async fn call(
        &mut self,
        words: &[impl AsRef<[u8]>],
        out: &mut impl Write,
    ) -> io::Result<std::result::Result<(), String>> {
        let mut bytes = Vec::new();
        node::encode(words, &mut bytes);
        self.node.send(&bytes).await;
        self.node.receive(out).await
    }

    /// Runs a command that [`cancel`](Self::cancel) has to repeat.
    pub async fn set_up(&mut self, words: Vec<String>) -> Result<()> {
        self.call(&words, &mut io::sink())
            .await?
            .map_err(|it| Failure::of_node(it).fatal())?;
        self.setup.push(words);
        Ok(())
    }

    /// Replaces the session: the node cancels the query of a client that leaves.
    pub async fn cancel(&mut self) -> Result<()> {
        let setup = std::mem::take(&mut self.setup);
        self.node.leave().await;
        *self = Relay::open(self.socket.clone(), self.client).await?;
        for words in setup {
            self.set_up(words).await?;
        }
        Ok(())
    }

    /// Waits for the client, unless the node ends the session first. No command may be running.
    pub async fn unless_closed<T>(&mut self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            result = work => return result,
            () = self.node.closed() => {}
        }
        Err(match self.node.receive(&mut io::sink()).await {
            Ok(Err(reason)) => Failure::of_node(reason).fatal(),
            _ => Failure::new("57P01", "the node has closed the connection").fatal(),
        })
    }
}
