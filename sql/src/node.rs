//! A connection to the node, with as much of Redis's protocol as is necessary.

use std::io::{self, Write};
use std::path::Path;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;

/// Capacity of the input buffer in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// See the module.
pub struct Connection(BufReader<UnixStream>);

/// The text of a reply, or the error of the command.
pub type Reply = Result<Vec<u8>, String>;

/// Appends a command.
pub fn encode(words: &[impl AsRef<[u8]>], bytes: &mut Vec<u8>) {
    bytes.extend(format!("*{}\r\n", words.len()).into_bytes());
    for word in words {
        bytes.extend(format!("${}\r\n", word.as_ref().len()).into_bytes());
        bytes.extend_from_slice(word.as_ref());
        bytes.extend_from_slice(b"\r\n");
    }
}

impl Connection {
    /// Connects to the node.
    ///
    /// # Errors
    /// The socket's.
    pub async fn open(socket: &Path) -> io::Result<Connection> {
        let stream = UnixStream::connect(socket).await?;
        Ok(Connection(BufReader::with_capacity(BUFFER_BYTES, stream)))
    }

    /// Runs a command.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn call(&mut self, words: &[&[u8]]) -> io::Result<Reply> {
        self.call_all(&[words])
            .await?
            .pop()
            .ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Runs several commands and returns their replies. An array, such as the reply to `EXEC`, is returned as one
    /// reply for each element.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn call_all<W: AsRef<[u8]>>(
        &mut self,
        commands: &[impl AsRef<[W]>],
    ) -> io::Result<Vec<Reply>> {
        let mut bytes = Vec::new();
        for words in commands {
            encode(words.as_ref(), &mut bytes);
        }
        self.0.get_mut().write_all(&bytes).await?;
        let mut replies = Vec::with_capacity(commands.len());
        for _ in commands {
            for _ in 0..self.count_elements().await? {
                let mut value = Vec::new();
                replies.push(self.receive(&mut value).await?.map(|()| value));
            }
        }
        Ok(replies)
    }

    /// If the next reply is an array, reads its header and returns its length. Otherwise returns 1.
    async fn count_elements(&mut self) -> io::Result<usize> {
        if !self.0.fill_buf().await?.starts_with(b"*") {
            return Ok(1);
        }
        let mut header = String::new();
        self.0.read_line(&mut header).await?;
        header[1..].trim_end().parse().map_err(io::Error::other)
    }

    /// Sends bytes. If the node has closed the connection, [`receive`](Self::receive) returns the reason.
    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = self.0.get_mut().write_all(bytes).await;
    }

    /// Writes the text of the next reply to `out`, or returns the error of its command.
    ///
    /// # Errors
    /// The connection is lost, or `out` fails.
    pub async fn receive(&mut self, out: &mut impl Write) -> io::Result<Result<(), String>> {
        let mut line = Vec::new();
        self.0.read_until(b'\n', &mut line).await?;
        let text = String::from_utf8_lossy(line.trim_ascii_end()).into_owned();
        let rest = || text.get(1..).unwrap_or_default().to_owned();
        match text.as_bytes().first() {
            Some(b'+' | b':') => out.write_all(rest().as_bytes()).map(Ok),
            Some(b'-') => Ok(Err(rest())),
            Some(b'$') => {
                let mut left = rest().parse::<usize>().unwrap_or(0);
                while left > 0 {
                    let part = self.0.fill_buf().await?;
                    let len = left.min(part.len());
                    if len == 0 {
                        return Err(io::ErrorKind::UnexpectedEof.into());
                    }
                    out.write_all(&part[..len])?;
                    self.0.consume(len);
                    left -= len;
                }
                self.0.read_until(b'\n', &mut line).await.map(|_| Ok(()))
            }
            Some(_) => Err(io::ErrorKind::InvalidData.into()),
            None => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    /// Ends the input, and waits until the node has closed the connection.
    pub async fn leave(&mut self) {
        let _ = self.0.get_mut().shutdown().await;
        let _ = tokio::io::copy_buf(&mut self.0, &mut tokio::io::sink()).await;
    }

    /// Waits until the node closes the connection. No command may be running.
    pub async fn closed(&mut self) {
        let _ = self.0.fill_buf().await;
    }
}
