//! The client's end of a connection: encryption, and the division of the received bytes into replies.

use std::collections::VecDeque;

use marline::reactor::transport::Transport;
use serde_json::Value;

use super::contract::Contract;

/// The format of the replies on a connection. A client reads each of them as one line of `HELLO LINE`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Line,
    Json,
    Resp2,
    Resp3,
}

/// The buffers of a client connection.
#[derive(Default)]
pub(super) struct Connection {
    /// The token of its events.
    pub(super) token: u64,
    /// Received bytes after the last complete line.
    received: Vec<u8>,
    /// Replies that the client has not read.
    pub(super) lines: VecDeque<String>,
    /// Converts RESP; without it, the client reads the received lines.
    pub(super) resp: Option<RespReader>,
    /// Whether the received lines are JSON.
    pub(super) is_json: bool,
    /// Data that was not sent yet.
    pub(super) unsent: Vec<u8>,
    /// Encrypts the connection.
    pub(super) transport: Option<Box<Transport>>,
    /// Encrypted data that the connection has not accepted yet.
    ciphertext: Vec<u8>,
    /// Replies still to be ignored: those to HELLO and SELECT.
    pub(super) ignored_lines: usize,
    /// Whether the sending side is to be closed when everything is sent.
    pub(super) is_ending: bool,
    pub(super) is_closed: bool,
    pub(super) contract: Option<Contract>,
}

/// Converts RESP to the format LINE. No string may contain a blank or a line break.
#[derive(Default)]
pub(super) struct RespReader {
    reply: String,
    /// Values that the reply still lacks.
    missing: usize,
    /// Whether the next line is the content of a string.
    is_in_string: bool,
}

impl RespReader {
    /// Adds a line, without its end. Returns the reply if it is complete.
    fn add(&mut self, line: &str) -> Option<String> {
        let (kind, rest) = line.split_at(line.len().min(1));
        let count = || rest.parse::<usize>().unwrap();
        if kind == "$" && rest != "-1" && !self.is_in_string {
            self.is_in_string = true;
            return None;
        }
        if !self.reply.is_empty() {
            self.reply.push(' ');
        }
        self.missing = self.missing.saturating_sub(1);
        match kind {
            _ if std::mem::take(&mut self.is_in_string) => self.reply.push_str(line),
            "_" | "$" => self.reply.push_str("(nil)"),
            "*" if rest == "-1" => self.reply.push_str("(nil)"),
            "*" | ">" => {
                self.missing += count();
                self.reply.push_str(line);
            }
            "~" | "%" => {
                let count = count() * (1 + usize::from(kind == "%"));
                self.missing += count;
                self.reply.push_str(&format!("*{count}"));
            }
            "+" | ":" | "," => self.reply.push_str(rest),
            "#" => self.reply.push(if rest == "t" { '1' } else { '0' }),
            "-" => self.reply.push_str(line),
            _ => panic!("not RESP: {line}"),
        }
        (self.missing == 0).then(|| std::mem::take(&mut self.reply))
    }
}

/// Converts a reply in JSON to the format LINE. No string may contain a blank.
fn json_as_line(value: &Value) -> String {
    match value {
        Value::Null => "(nil)".to_owned(),
        Value::String(text) => text.clone(),
        Value::Array(values) => {
            let words = values.iter().map(|it| format!(" {}", json_as_line(it)));
            format!("*{}{}", values.len(), words.collect::<String>())
        }
        _ => match value["error"].as_str() {
            Some(error) => format!("-{error}"),
            None => value.to_string(),
        },
    }
}

impl Connection {
    /// Returns what is to be written next, encrypted if the connection is.
    pub(super) fn encrypt(&mut self) -> &mut Vec<u8> {
        let Some(transport) = &mut self.transport else {
            return &mut self.unsent;
        };
        if !transport.is_handshaking() && !self.unsent.is_empty() {
            let taken = transport.encrypt(&self.unsent);
            self.unsent.drain(..taken);
        }
        if self.is_ending && self.unsent.is_empty() {
            transport.end();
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

    /// Passes on the replies that are complete. A text between two empty lines is one reply.
    pub(super) fn take_replies(&mut self, mut on_reply: impl FnMut(&mut Connection, String)) {
        let received = std::mem::take(&mut self.received);
        let mut rest = &received[..];
        loop {
            let end = match rest.first() {
                Some(b'\n') => memchr::memmem::find(rest, b"\n\n").map(|at| at + 2),
                _ => memchr::memchr(b'\n', rest).map(|at| at + 1),
            };
            let Some(end) = end else { break };
            let line = str::from_utf8(rest[..end].trim_ascii_end()).unwrap();
            rest = &rest[end..];
            let reply = match &mut self.resp {
                Some(reader) => reader.add(line),
                // The error of a node that has rejected HELLO is in RESP.
                None if self.is_json
                    && let Ok(value) = serde_json::from_str(line) =>
                {
                    Some(json_as_line(&value))
                }
                None => Some(line.to_owned()),
            };
            reply.into_iter().for_each(|reply| on_reply(self, reply));
        }
        let used = received.len() - rest.len();
        self.received = received;
        self.received.drain(..used);
    }
}
