//! A blocking stream to a node over TCP, encrypted or not. `marline cli` uses it, too.
//!
//! One thread can send while another one receives: the socket is used outside the lock of the TLS state. A node stops
//! reading while its replies are not read, so a sending thread that waited with the lock would wait forever.

use std::error::Error;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::ClientConfig;

use super::error::Cause;
use crate::reactor::transport::{TlsError, Transport};

/// Minimum connect timeout of each address.
const TIMEOUT_MIN: Duration = Duration::from_millis(1);
/// Ciphertext that is read at once.
const READ_BYTES: usize = 32 << 10;

/// State of a connection on which no reply is expected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdleState {
    /// Open, without input.
    Idle,
    /// There is unexpected input.
    HasInput,
    /// The peer has closed it.
    Closed,
}

/// A connection to a node.
#[derive(Debug)]
pub struct Stream {
    pub(super) socket: TcpStream,
    tls: Option<Box<Encrypted>>,
}

/// The encrypted part of a stream.
#[derive(Debug)]
struct Encrypted {
    transport: Arc<Mutex<Box<Transport>>>,
    /// Decrypted input that was not returned yet.
    received: Vec<u8>,
    /// Ciphertext of the data that is being written, how much of it was sent, and the length of the data.
    ciphertext: Vec<u8>,
    sent: usize,
    taken: usize,
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Stream {
        Stream { socket, tls: None }
    }
}

impl Stream {
    /// Connects to the first reachable address of `name`. All addresses share the `timeout`, which does not include
    /// name resolution: the system provides no way to limit that.
    ///
    /// # Errors
    /// The name has no address, or the error of the last address.
    pub fn connect(name: impl ToSocketAddrs, timeout: Duration) -> io::Result<Stream> {
        let addresses: Vec<_> = name.to_socket_addrs()?.collect();
        let begun = Instant::now();
        let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
        for (at, address) in addresses.iter().enumerate() {
            let waiting = u32::try_from(addresses.len() - at).unwrap_or(u32::MAX);
            let share = timeout.saturating_sub(begun.elapsed()) / waiting;
            match TcpStream::connect_timeout(address, share.max(TIMEOUT_MIN)) {
                Ok(socket) if is_self_connected(&socket)? => {
                    last = ErrorKind::ConnectionRefused.into();
                }
                Ok(socket) => {
                    socket.set_nodelay(true)?;
                    return Ok(socket.into());
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Performs the TLS handshake within `timeout`. The node's certificate must be valid for `host`.
    ///
    /// # Errors
    /// The connection is lost, the timeout has expired, or there is a [`TlsError`].
    pub fn encrypt(
        mut self,
        config: &Arc<ClientConfig>,
        host: &str,
        timeout: Duration,
    ) -> io::Result<Stream> {
        let begun = Instant::now();
        let remaining = || Some(timeout.saturating_sub(begun.elapsed()).max(TIMEOUT_MIN));
        let mut transport = Transport::connect(config, host).map_err(io::Error::other)?;
        let (mut buffer, mut received) = (vec![0; READ_BYTES], Vec::new());
        self.socket.set_write_timeout(remaining())?;
        loop {
            while transport.has_unsent() {
                transport.write_to(&mut self.socket)?;
            }
            if !transport.is_handshaking() {
                break;
            }
            self.socket.set_read_timeout(remaining())?;
            let count = match self.socket.read(&mut buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(ErrorKind::TimedOut.into());
                }
                read => read?,
            };
            if let Err(error) = transport.receive(&buffer[..count], &mut received) {
                // The node logs the reason.
                let _ = transport.write_to(&mut self.socket);
                return Err(io::Error::other(error));
            }
        }
        self.socket.set_read_timeout(None)?;
        self.socket.set_write_timeout(None)?;
        let transport = Arc::new(Mutex::new(transport));
        self.tls = Some(Box::new(Encrypted::new(transport, received)));
        Ok(self)
    }

    /// Another handle of the connection, for a thread that only sends.
    ///
    /// # Errors
    /// There are too many descriptors.
    pub fn try_clone(&self) -> io::Result<Stream> {
        let tls = self.tls.as_ref();
        Ok(Stream {
            socket: self.socket.try_clone()?,
            tls: tls.map(|tls| Box::new(Encrypted::new(Arc::clone(&tls.transport), Vec::new()))),
        })
    }

    /// Sets how long [`receive`](Self::receive) waits; `None`: without limit.
    ///
    /// # Errors
    /// The system rejects the value.
    pub fn set_read_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        self.socket.set_read_timeout(timeout)
    }

    /// Sets how long a write waits; `None`: without limit.
    ///
    /// # Errors
    /// The system rejects the value.
    pub fn set_write_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        self.socket.set_write_timeout(timeout)
    }

    /// Returns the state of an idle connection without waiting.
    pub fn probe(&mut self) -> IdleState {
        if self.socket.set_nonblocking(true).is_err() {
            return IdleState::Closed;
        }
        let state = match &mut self.tls {
            None => match self.socket.peek(&mut [0]) {
                Ok(0) => IdleState::Closed,
                Ok(_) => IdleState::HasInput,
                Err(error) if error.kind() == ErrorKind::WouldBlock => IdleState::Idle,
                Err(_) => IdleState::Closed,
            },
            Some(tls) => match tls.fill(&mut self.socket) {
                Ok(()) if tls.received.is_empty() => IdleState::Idle,
                Ok(()) => IdleState::HasInput,
                Err(_) => IdleState::Closed,
            },
        };
        match self.socket.set_nonblocking(false) {
            Ok(()) => state,
            Err(_) => IdleState::Closed,
        }
    }

    /// Reads the available input into `buffer`, and returns its length: 0 if the read timeout expires first.
    ///
    /// # Errors
    /// [`Cause::Lost`]: the connection was closed or failed.
    pub fn receive(&mut self, buffer: &mut [u8]) -> Result<usize, Cause> {
        if let Some(tls) = &mut self.tls {
            if tls.received.is_empty() {
                tls.fill(&mut self.socket).map_err(Cause::Lost)?;
            }
            let count = buffer.len().min(tls.received.len());
            buffer[..count].copy_from_slice(&tls.received[..count]);
            tls.received.drain(..count);
            return Ok(count);
        }
        match self.socket.read(buffer) {
            Ok(0) => Err(Cause::Lost(closed())),
            Ok(count) => Ok(count),
            Err(error) if is_interrupted(&error) => Ok(0),
            Err(error) => Err(Cause::Lost(error)),
        }
    }
}

impl Write for Stream {
    /// After a timeout, the next call must have the same data.
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            Some(tls) => tls.write(&mut self.socket, data),
            None => self.socket.write(data),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Encrypted {
    fn new(transport: Arc<Mutex<Box<Transport>>>, received: Vec<u8>) -> Encrypted {
        Encrypted {
            transport,
            received,
            ciphertext: Vec::new(),
            sent: 0,
            taken: 0,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Box<Transport>> {
        self.transport
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads from the socket once.
    fn fill(&mut self, socket: &mut TcpStream) -> io::Result<()> {
        let mut buffer = [0; READ_BYTES];
        let count = match socket.read(&mut buffer) {
            Ok(0) => return Err(closed()),
            Err(error) if is_interrupted(&error) => return Ok(()),
            read => read?,
        };
        let mut received = std::mem::take(&mut self.received);
        let result = self.lock().receive(&buffer[..count], &mut received);
        self.received = received;
        match result {
            Ok(true) if self.received.is_empty() => Err(closed()),
            Ok(_) => Ok(()),
            Err(error) => Err(io::Error::other(error)),
        }
    }

    fn write(&mut self, socket: &mut TcpStream, data: &[u8]) -> io::Result<usize> {
        if self.ciphertext.is_empty() {
            let mut ciphertext = Vec::new();
            let mut transport = self.lock();
            let taken = transport.encrypt(data);
            while transport.has_unsent() {
                transport.write_to(&mut ciphertext)?;
            }
            drop(transport);
            (self.ciphertext, self.sent, self.taken) = (ciphertext, 0, taken);
        }
        while self.sent < self.ciphertext.len() {
            match socket.write(&self.ciphertext[self.sent..])? {
                0 => return Err(ErrorKind::WriteZero.into()),
                count => self.sent += count,
            }
        }
        self.ciphertext.clear();
        Ok(self.taken)
    }
}

/// Whether the socket is connected to itself. This happens when the kernel chooses the destination port, on which no
/// process listens, as the local port.
fn is_self_connected(socket: &TcpStream) -> io::Result<bool> {
    Ok(socket.local_addr()? == socket.peer_addr()?)
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::UnexpectedEof, "the node closed the connection")
}

/// Whether a call returned because of a timeout or a signal; it can be repeated.
pub(super) fn is_interrupted(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
    )
}

/// Whether a connection failed because of its encryption.
pub fn is_tls_error(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(<dyn Error + Send + Sync>::is::<TlsError>)
}
