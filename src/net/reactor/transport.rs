//! TLS between a socket and its protocol, with rustls.
//!
//! ```text
//!   socket ─ ciphertext ─▶ receive() ─ plaintext ─▶ data_received()
//!   socket ◀─ ciphertext ─ write_to() ◀─ encrypt() ◀─ plaintext ─ Output
//! ```
//!
//! Output waits as plaintext, where the limits of the connection apply, and is encrypted when the socket can take it:
//! at most 64 KiB of ciphertext wait. Input is decrypted as it arrives and never kept, except for an incomplete record.
//!
//! The end of a stream is a `close_notify`. A connection that ends without one was cut, possibly by an attacker: that
//! is an error, not the end of the input, unless the protocol [waives it](super::net::Net::waive_close_notify).
//!
//! Deliberately absent: session tickets. They save a signature for each new connection, but a client that writes and
//! closes without reading would receive a reset for the unread ticket.

use std::fmt;
use std::io::{self, BufRead, Write};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rustls::pki_types::ServerName;
use rustls::{AlertDescription, CertificateError, ClientConfig, ClientConnection, Connection};
use rustls::{Error, InvalidMessage, ServerConfig, ServerConnection};

/// The ciphertext of a connection that waits for its socket: the default of rustls.
pub const CIPHERTEXT_BYTES_MAX: usize = 64 << 10;
/// The types of records: the first byte of everything that is TLS, and of no text.
const RECORD_TYPES: RangeInclusive<u8> = 0x14..=0x17;
/// Label of the value that identifies a connection (RFC 9266).
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// Certificates and trust of a reactor whose connections are encrypted.
#[derive(Clone, Debug)]
pub struct TlsConfig {
    /// For accepted connections.
    pub server: Arc<ServerConfig>,
    /// For connections that the reactor opens.
    pub client: Arc<ClientConfig>,
    /// Reply to a peer that does not use TLS, before its connection is closed.
    pub plaintext_reply: &'static [u8],
}

/// Why there is no encrypted connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsError {
    /// The peer does not use TLS.
    Plaintext,
    /// The peer's certificate has expired.
    Expired,
    /// The peer's certificate is not valid yet.
    NotYetValid,
    /// The peer's certificate was issued by an authority that is not trusted.
    UnknownIssuer,
    /// The peer's certificate is for other hosts.
    WrongHost,
    /// The peer's certificate is missing, or invalid for another reason.
    InvalidCertificate,
    /// The peer has rejected the connection, with this reason.
    Rejected(AlertDescription),
    /// The peer violates the protocol, or has no common version or algorithm.
    Protocol,
}

impl From<&Error> for TlsError {
    fn from(error: &Error) -> TlsError {
        use CertificateError as Invalid;
        match error {
            Error::InvalidMessage(InvalidMessage::InvalidContentType) => TlsError::Plaintext,
            Error::InvalidCertificate(reason) => match reason {
                Invalid::Expired | Invalid::ExpiredContext { .. } => TlsError::Expired,
                Invalid::NotValidYet | Invalid::NotValidYetContext { .. } => TlsError::NotYetValid,
                Invalid::UnknownIssuer | Invalid::BadSignature => TlsError::UnknownIssuer,
                Invalid::NotValidForName | Invalid::NotValidForNameContext { .. } => {
                    TlsError::WrongHost
                }
                _ => TlsError::InvalidCertificate,
            },
            Error::NoCertificatesPresented => TlsError::InvalidCertificate,
            Error::AlertReceived(reason) => TlsError::Rejected(*reason),
            _ => TlsError::Protocol,
        }
    }
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            TlsError::Plaintext => "the other side does not use TLS",
            TlsError::Expired => "the certificate of the other side has expired",
            TlsError::NotYetValid => {
                "the certificate of the other side is not valid yet; compare the clocks"
            }
            TlsError::UnknownIssuer => {
                "the certificate of the other side was not issued by a trusted authority"
            }
            TlsError::WrongHost => {
                "the certificate of the other side is not valid for this host name or address"
            }
            TlsError::InvalidCertificate => {
                "the certificate of the other side is missing or invalid"
            }
            TlsError::Rejected(reason) => {
                return write!(f, "the other side has rejected the connection: {reason:?}");
            }
            TlsError::Protocol => "the other side supports no accepted version or algorithm of TLS",
        })
    }
}

impl std::error::Error for TlsError {}

/// Returns the length of the unencrypted bytes at the beginning of a connection's input; `None`: it needs more.
pub type PreambleLength = fn(&[u8]) -> Option<usize>;

/// The keys and buffers of one connection, which the thread for keep-alives uses too.
#[derive(Debug, Clone)]
pub(super) struct Encryption(Arc<Mutex<Connection>>);

impl Encryption {
    fn lock(&self) -> MutexGuard<'_, Connection> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a short message, unless earlier ciphertext waits. What the socket does not take waits for the next write.
    pub(super) fn send(&self, message: &[u8], socket: &mut dyn Write) {
        let mut tls = self.lock();
        if !tls.wants_write() {
            let _ = tls.writer().write_all(message);
        }
        let _ = tls.write_tls(socket);
    }
}

/// The TLS state of one connection.
#[derive(Debug)]
pub struct Transport {
    tls: Encryption,
    /// Finds the end of `preamble`, until that has arrived.
    preamble_length: Option<PreambleLength>,
    /// The input before the handshake, until it is delivered.
    preamble: Vec<u8>,
    /// Input has arrived.
    has_received: bool,
    /// `close_notify` was sent.
    has_ended: bool,
}

impl Transport {
    /// For an accepted connection.
    ///
    /// # Errors
    /// The configuration is unusable.
    pub fn accept(config: &Arc<ServerConfig>) -> Result<Box<Transport>, TlsError> {
        let tls = ServerConnection::new(Arc::clone(config));
        Transport::new(tls.map(Connection::Server))
    }

    /// For a connection to `host`, a name or an address, which the certificate must contain.
    ///
    /// # Errors
    /// The host is neither.
    pub fn connect(config: &Arc<ClientConfig>, host: &str) -> Result<Box<Transport>, TlsError> {
        let name = ServerName::try_from(host.to_owned()).map_err(|_| TlsError::WrongHost)?;
        let tls = ClientConnection::new(Arc::clone(config), name);
        Transport::new(tls.map(Connection::Client))
    }

    fn new(tls: Result<Connection, Error>) -> Result<Box<Transport>, TlsError> {
        Ok(Box::new(Transport {
            tls: Encryption(Arc::new(Mutex::new(
                tls.map_err(|error| TlsError::from(&error))?,
            ))),
            preamble_length: None,
            preamble: Vec::new(),
            has_received: false,
            has_ended: false,
        }))
    }

    /// Lets unencrypted bytes precede the handshake. They are received after it, as the first plaintext.
    pub(super) fn accept_preamble(&mut self, length: Option<PreambleLength>) {
        self.preamble_length = length;
    }

    pub(super) fn encryption(&self) -> Encryption {
        self.tls.clone()
    }

    /// Whether the handshake is not finished.
    pub fn is_handshaking(&self) -> bool {
        self.tls.lock().is_handshaking()
    }

    /// Decrypts `data` and appends the result to `plaintext`. Returns true after the end of the peer's stream.
    ///
    /// # Errors
    /// The connection must be closed, after sending what [`write_to`](Self::write_to) has.
    pub fn receive(&mut self, mut data: &[u8], plaintext: &mut Vec<u8>) -> Result<bool, TlsError> {
        if let Some(length) = self.preamble_length {
            let before = self.preamble.len();
            self.preamble.extend_from_slice(data);
            let Some(length) = length(&self.preamble) else {
                return Ok(false);
            };
            // What has only looked like its beginning is not TLS either.
            data = &data[length.checked_sub(before).ok_or(TlsError::Plaintext)?..];
            self.preamble.truncate(length);
            self.preamble_length = None;
        }
        if data.is_empty() {
            return Ok(false);
        }
        let mut tls = self.tls.lock();
        let is_first = !std::mem::replace(&mut self.has_received, true);
        if is_first
            && data
                .first()
                .is_some_and(|byte| !RECORD_TYPES.contains(byte))
        {
            return Err(TlsError::Plaintext);
        }
        while !data.is_empty() {
            let read = tls.read_tls(&mut data);
            let state = tls.process_new_packets().map_err(|error| {
                log::debug!("TLS: {error}");
                TlsError::from(&error)
            })?;
            if !tls.is_handshaking() {
                plaintext.append(&mut std::mem::take(&mut self.preamble));
            }
            let mut reader = tls.reader();
            while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                plaintext.extend_from_slice(chunk);
                let bytes = chunk.len();
                reader.consume(bytes);
            }
            if state.peer_has_closed() {
                return Ok(true);
            }
            if !matches!(read, Ok(1..)) {
                return Err(TlsError::Protocol);
            }
        }
        Ok(false)
    }

    /// Encrypts the beginning of `plaintext`. Returns its length: 0 if too much waits for the socket.
    pub fn encrypt(&mut self, plaintext: &[u8]) -> usize {
        self.tls.lock().writer().write(plaintext).unwrap_or(0)
    }

    /// Whether ciphertext waits for the socket.
    pub fn has_unsent(&self) -> bool {
        self.tls.lock().wants_write()
    }

    /// Writes the waiting ciphertext, as much as the socket accepts. Returns the number of bytes.
    ///
    /// # Errors
    /// Those of the socket.
    pub fn write_to(&mut self, socket: &mut dyn Write) -> io::Result<usize> {
        self.tls.lock().write_tls(socket)
    }

    /// Ends our stream. Returns false if it has ended before.
    pub fn end(&mut self) -> bool {
        if !self.has_ended {
            self.tls.lock().send_close_notify();
        }
        !std::mem::replace(&mut self.has_ended, true)
    }

    /// A value that both ends of this connection know, and no other connection has.
    pub fn channel_binding(&self) -> Option<[u8; 32]> {
        let exported = self
            .tls
            .lock()
            .export_keying_material([0; 32], BINDING_LABEL, Some(b""));
        exported.ok()
    }
}
