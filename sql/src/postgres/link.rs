//! The messages of one client, and the errors that it receives.

use std::io;

use bytes::BytesMut;
use pgwire::error::PgWireError;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};
use pgwire::messages::{DecodeContext, Message, PgWireFrontendMessage, ProtocolVersion};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio_rustls::TlsAcceptor;

/// The longest message before and after the login.
const STRANGER_BYTES_MAX: usize = 16 << 10;
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Codes of SQLSTATE.
pub const UNSUPPORTED: &str = "0A000";
pub const VIOLATION: &str = "08P01";
pub const LIMIT: &str = "54000";
pub const SYNTAX: &str = "42601";

/// The codes for the errors of queries, by a part of their text.
const CODES: [(&str, &str); 19] = [
    ("max number of clients", "53300"),
    ("there is no table", "42P01"),
    ("there is no column", "42703"),
    ("there is no parameter", "42P02"),
    ("Marline has no setting", "42704"),
    ("SQL has no access to", "42501"),
    ("seems to be a file with secrets", "42501"),
    ("exists already", "42P07"),
    ("overflow of ", "22003"),
    ("Invalid function", "42883"),
    ("Expected: ", SYNTAX),
    ("is not valid for its type", "22P02"),
    ("Cannot cast string", "22P02"),
    ("Divide by zero", "22012"),
    ("division by zero", "22012"),
    ("the statement is longer than", LIMIT),
    ("compute it in steps", "54001"),
    ("needs more than sql-memory", "53200"),
    ("took longer than sql-timeout", "57014"),
];

fn fields(severity: &str, code: &str, message: &str) -> Vec<(u8, String)> {
    let all = [
        (b'S', severity),
        (b'V', severity),
        (b'C', code),
        (b'M', message),
    ];
    all.map(|it| (it.0, it.1.replace('\0', " "))).into()
}

/// A message that does not end the statement.
pub fn notice(severity: &str, code: &str, message: &str) -> NoticeResponse {
    NoticeResponse::new(fields(severity, code, message))
}

/// An error for the client.
pub struct Failure {
    code: &'static str,
    message: String,
    /// The function that reports this error in PostgreSQL, if drivers examine it.
    routine: Option<&'static str>,
    /// Whether it ends the connection.
    pub is_fatal: bool,
}

pub type Result<T> = std::result::Result<T, Failure>;

impl Failure {
    /// An error with a code of SQLSTATE, after which the session continues.
    pub fn new(code: &'static str, message: impl Into<String>) -> Failure {
        Failure {
            code,
            message: message.into(),
            routine: None,
            is_fatal: false,
        }
    }

    /// An error reply of the node.
    pub fn of_node(text: String) -> Failure {
        let code = match text.split(' ').next() {
            Some("WRONGPASS") => "28P01",
            Some("NOAUTH" | "DENIED") => "28000",
            Some("NOPERM") => "42501",
            _ => (CODES.iter().find(|it| text.contains(it.0))).map_or("42000", |it| it.1),
        };
        Failure::new(code, text.strip_prefix("ERR ").unwrap_or(&text))
    }

    /// The error after which JDBC and asyncpg prepare a statement again.
    pub fn of_changed_result() -> Failure {
        let message = "the types of the result have changed: prepare the statement again";
        Failure {
            routine: Some("RevalidateCachedQuery"),
            ..Failure::new(UNSUPPORTED, message)
        }
    }

    /// The same error as the end of the connection.
    pub fn fatal(self) -> Failure {
        Failure {
            is_fatal: true,
            ..self
        }
    }

    /// The message for the client.
    pub fn response(&self) -> ErrorResponse {
        let severity = if self.is_fatal { "FATAL" } else { "ERROR" };
        let mut fields = fields(severity, self.code, &self.message);
        fields.extend(self.routine.map(|it| (b'R', it.to_owned())));
        ErrorResponse::new(fields)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::new("08006", format!("the session has ended: {error}")).fatal()
    }
}

impl From<PgWireError> for Failure {
    fn from(error: PgWireError) -> Failure {
        Failure::new(
            VIOLATION,
            format!("this port expects PostgreSQL's protocol: {error}"),
        )
        .fatal()
    }
}

/// A socket, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The connection to a client.
pub struct Link {
    stream: Box<dyn Stream>,
    input: BytesMut,
    /// Messages that are not sent yet.
    pub output: BytesMut,
    pub context: DecodeContext,
    /// The longest message of the client.
    pub bytes_max: usize,
}

impl Link {
    /// A connection before its first message.
    pub fn new(stream: impl Stream + 'static) -> Link {
        Link {
            stream: Box::new(stream),
            input: BytesMut::new(),
            output: BytesMut::new(),
            context: DecodeContext::new(ProtocolVersion::PROTOCOL3_0),
            bytes_max: STRANGER_BYTES_MAX,
        }
    }

    /// Continues with TLS. Input that has arrived without it is dropped.
    pub async fn encrypt(&mut self, acceptor: TlsAcceptor) -> Result<()> {
        let plain = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
        *self = Link::new(acceptor.accept(plain).await?);
        Ok(())
    }

    /// The next message.
    pub async fn receive(&mut self) -> Result<PgWireFrontendMessage> {
        loop {
            match PgWireFrontendMessage::decode(&mut self.input, &self.context)? {
                Some(message) => return Ok(message),
                None if self.input.len() < self.bytes_max => self.read().await?,
                None => {
                    return Err(Failure::new(
                        LIMIT,
                        format!("a message is longer than {} KiB", self.bytes_max >> 10),
                    )
                    .fatal());
                }
            }
        }
    }

    async fn read(&mut self) -> Result<()> {
        let mut limited = (&mut self.stream).take((self.bytes_max - self.input.len()) as u64);
        self.input.reserve(STRANGER_BYTES_MAX / 4);
        match limited.read_buf(&mut self.input).await? {
            0 => Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            _ => Ok(()),
        }
    }

    /// Waits until the client has left, and keeps its messages meanwhile.
    pub async fn closed(&mut self) -> Failure {
        while self.input.len() < self.bytes_max {
            if let Err(failure) = self.read().await {
                return failure;
            }
        }
        std::future::pending().await
    }

    /// Adds a message to the output.
    pub fn put(&mut self, message: impl Message) -> Result<()> {
        Ok(message.encode(&mut self.output)?)
    }

    /// Sends the output.
    pub async fn flush(&mut self) -> Result<()> {
        self.stream.write_all_buf(&mut self.output).await?;
        self.output = BytesMut::new();
        Ok(self.stream.flush().await?)
    }

    /// Sends the output, and ends the connection.
    pub async fn close(&mut self) -> Result<()> {
        self.flush().await?;
        Ok(self.stream.shutdown().await?)
    }
}
