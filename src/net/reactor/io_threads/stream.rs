//! A socket with a pipe in each direction.
//!
//! The lock of the wire is held during system calls, that of the pipes only while bytes are copied. The wire is locked
//! first. Thus the reactor's reads and writes never wait for the kernel.

use std::io::{self, ErrorKind, Read, Write};
use std::mem::replace;
use std::sync::{Arc, Mutex};

use mio::event::Event;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};

use super::lock;
use super::pipe::{Budget, LARGE_BYTES, Pipe};
use crate::reactor::backend::Ready;
use crate::reactor::transport::Transport;

/// What a thread needs to serve streams.
pub(super) struct Desk {
    buffer: Box<[u8]>,
    plaintext: Vec<u8>,
    /// For the reactor.
    pub(super) edges: Vec<Ready>,
}

impl Desk {
    pub(super) fn new() -> Desk {
        Desk {
            buffer: vec![0; LARGE_BYTES].into_boxed_slice(),
            plaintext: Vec::new(),
            edges: Vec::new(),
        }
    }
}

pub(in crate::reactor) struct Stream {
    token: u64,
    pipes: Mutex<Pipes>,
    /// `None`: closed.
    wire: Mutex<Option<Wire>>,
}

/// How a direction has ended; `None`: it has not.
type End = Option<Result<(), ErrorKind>>;

struct Pipes {
    input: Pipe,
    /// Follows the bytes of `input`.
    input_end: End,
    output: Pipe,
    /// Nothing follows the bytes of `output`.
    is_ending: bool,
    output_end: End,
    /// An order to serve this stream is on its way.
    is_ordered: bool,
}

impl Pipes {
    /// Returns true if the caller has to give the order.
    fn order(&mut self) -> bool {
        !replace(&mut self.is_ordered, true)
    }
}

struct Wire {
    socket: TcpStream,
    transport: Option<Box<Transport>>,
    /// No read has emptied the socket since its last edge.
    is_readable: bool,
    /// A short read does not empty the socket: the end follows.
    has_peer_closed: bool,
    /// A writable edge is awaited.
    is_full: bool,
}

/// The reactor's side. The second part of a result is true if the caller has to order that the stream is served.
impl Stream {
    pub(super) fn new(
        token: u64,
        socket: TcpStream,
        transport: Option<Box<Transport>>,
        budget: &Arc<Budget>,
    ) -> Stream {
        let pipes = Mutex::new(Pipes {
            input: Pipe::new(budget),
            input_end: None,
            output: Pipe::new(budget),
            is_ending: false,
            output_end: None,
            is_ordered: false,
        });
        let wire = Mutex::new(Some(Wire {
            socket,
            transport,
            is_readable: false,
            has_peer_closed: false,
            is_full: false,
        }));
        Stream { token, pipes, wire }
    }

    pub(super) fn read(&self, into: &mut [u8]) -> io::Result<(usize, bool)> {
        let mut pipes = lock(&self.pipes);
        if pipes.input.is_empty() {
            pipes.input_end.unwrap_or(Err(ErrorKind::WouldBlock))?;
        }
        let count = pipes.input.peek(into);
        Ok((count, pipes.input.consume(count) && pipes.order()))
    }

    pub(super) fn write(&self, from: &[u8]) -> io::Result<(usize, bool)> {
        let mut pipes = lock(&self.pipes);
        pipes.output_end.transpose()?;
        let count = from.len().min(pipes.output.room());
        pipes.output.is_stalled = count < from.len();
        if count == 0 {
            return Err(ErrorKind::WouldBlock.into());
        }
        pipes.output.push(&from[..count]);
        Ok((count, pipes.order()))
    }

    /// Returns whether the socket has taken all output.
    pub(super) fn end_output(&self, desk: &mut Desk) -> io::Result<bool> {
        let was_ending = replace(&mut lock(&self.pipes).is_ending, true);
        if !was_ending {
            self.serve(desk);
        }
        Ok(lock(&self.pipes).output_end.transpose()?.is_some())
    }

    pub(super) fn output_error(&self) -> Option<ErrorKind> {
        lock(&self.pipes).output_end?.err()
    }

    /// Calls an operation of the socket. Returns instead an error that a read or write has taken from it.
    pub(in crate::reactor) fn with_socket<T>(
        &self,
        call: impl FnOnce(&TcpStream) -> io::Result<T>,
    ) -> io::Result<T> {
        let wire = lock(&self.wire);
        let result = call(&wire.as_ref().ok_or(ErrorKind::NotConnected)?.socket);
        let pipes = lock(&self.pipes);
        match (pipes.output_end, pipes.input_end) {
            (Some(Err(kind)), _) | (_, Some(Err(kind @ ErrorKind::ConnectionReset))) => {
                Err(kind.into())
            }
            _ => result,
        }
    }

    pub(in crate::reactor) fn channel_binding(&self) -> Option<[u8; 32]> {
        let wire = lock(&self.wire);
        wire.as_ref()?.transport.as_ref()?.channel_binding()
    }

    pub(super) fn close(&self, desk: &mut Desk) -> Option<TcpStream> {
        let mut wire = lock(&self.wire).take()?;
        self.send(&mut wire, desk);
        let mut pipes = lock(&self.pipes);
        pipes.input.free();
        pipes.output.free();
        Some(wire.socket)
    }
}

/// The socket's side.
impl Stream {
    fn with_wire(&self, call: impl FnOnce(&mut Wire)) {
        if let Some(wire) = &mut *lock(&self.wire) {
            call(wire);
        }
    }

    pub(super) fn register(&self, registry: &Registry, token: Token, desk: &mut Desk) {
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.with_wire(
            |wire| match registry.register(&mut wire.socket, token, interest) {
                Ok(()) => self.send(wire, desk),
                Err(error) => self.fail(error.kind(), desk),
            },
        );
    }

    pub(super) fn on_event(&self, event: &Event, desk: &mut Desk) {
        self.with_wire(|wire| {
            wire.has_peer_closed |= event.is_read_closed() || event.is_error();
            wire.is_readable |= event.is_readable() || wire.has_peer_closed;
            self.receive(wire, desk);
            let is_writable = event.is_writable() || event.is_error();
            if is_writable && replace(&mut wire.is_full, false) {
                self.send(wire, desk);
            }
        });
    }

    pub(super) fn on_hang_up(&self, desk: &mut Desk) {
        self.with_wire(|wire| {
            (wire.has_peer_closed, wire.is_readable) = (true, true);
            self.receive(wire, desk);
        });
        // The thread may have read the end, but not reported it yet.
        desk.edges.push(self.readable(true));
    }

    pub(super) fn serve(&self, desk: &mut Desk) {
        self.with_wire(|wire| {
            self.send(wire, desk);
            self.receive(wire, desk);
        });
    }

    /// Ends the output with an error, for which the reactor closes the stream.
    pub(super) fn fail(&self, kind: ErrorKind, desk: &mut Desk) {
        lock(&self.pipes).output_end = Some(Err(kind));
        desk.edges.push(self.writable(true));
    }

    /// Reads until the socket is empty or the room that the pipe has now is used.
    fn receive(&self, wire: &mut Wire, desk: &mut Desk) {
        if !wire.is_readable {
            return;
        }
        let mut pipes = lock(&self.pipes);
        let mut room = pipes.input.room();
        while wire.is_readable && pipes.input_end.is_none() && room > 0 {
            drop(pipes);
            let (data, end) = wire.read(&mut desk.buffer[..room], &mut desk.plaintext);
            room = room.saturating_sub(data.len());
            pipes = lock(&self.pipes);
            if end.is_some() || pipes.input.is_empty() && !data.is_empty() {
                desk.edges.push(self.readable(end.is_some()));
            }
            pipes.input.push(data);
            pipes.input_end = end;
        }
        wire.is_readable &= pipes.input_end.is_none();
        pipes.input.is_stalled = wire.is_readable;
        debug_assert!(!(pipes.input.is_stalled && pipes.input.is_empty()));
    }

    /// Sends what the pipe has now, as far as the socket takes it.
    fn send(&self, wire: &mut Wire, desk: &mut Desk) {
        let mut pipes = lock(&self.pipes);
        pipes.is_ordered = false;
        if wire.is_full || pipes.output_end.is_some() {
            return;
        }
        let (count, is_last) = (pipes.output.peek(&mut desk.buffer), pipes.is_ending);
        drop(pipes);
        let sent = match wire.write(&desk.buffer[..count], is_last) {
            Ok(sent) => sent,
            Err(error) => return self.fail(error.kind(), desk),
        };
        let mut pipes = lock(&self.pipes);
        pipes.output_end = (is_last && !wire.is_full).then_some(Ok(()));
        if pipes.output.consume(sent) || is_last {
            desk.edges.push(self.writable(false));
        }
    }

    fn readable(&self, closed: bool) -> Ready {
        Ready {
            token: self.token,
            readable: true,
            writable: false,
            closed,
        }
    }

    fn writable(&self, closed: bool) -> Ready {
        Ready {
            readable: false,
            writable: true,
            ..self.readable(closed)
        }
    }
}

impl Wire {
    /// Reads once. Returns the plaintext.
    fn read<'b>(&mut self, buffer: &'b mut [u8], plaintext: &'b mut Vec<u8>) -> (&'b [u8], End) {
        let count = match self.socket.read(buffer).map_err(|error| error.kind()) {
            Ok(0) if self.transport.is_some() => return (&[], Some(Err(ErrorKind::UnexpectedEof))),
            Ok(0) => return (&[], Some(Ok(()))),
            Ok(count) => count,
            Err(kind @ (ErrorKind::WouldBlock | ErrorKind::Interrupted)) => {
                self.is_readable = kind == ErrorKind::Interrupted;
                return (&[], None);
            }
            Err(kind) => return (&[], Some(Err(kind))),
        };
        self.is_readable = count == buffer.len() || self.has_peer_closed;
        let Some(transport) = &mut self.transport else {
            return (&buffer[..count], None);
        };
        plaintext.clear();
        let end = match transport.receive(&buffer[..count], plaintext) {
            Ok(has_ended) => has_ended.then_some(Ok(())),
            Err(_) => Some(Err(ErrorKind::InvalidData)),
        };
        (plaintext, end)
    }

    /// Writes until the socket is full or has everything. Returns how many bytes of `data` are used.
    fn write(&mut self, data: &[u8], is_last: bool) -> io::Result<usize> {
        let mut used = 0;
        while !self.is_full {
            let written = match &mut self.transport {
                None if used == data.len() => break,
                None => (self.socket.write(&data[used..])).inspect(|count| used += count),
                Some(transport) => {
                    if used < data.len() {
                        used += transport.encrypt(&data[used..]);
                    }
                    if is_last && used == data.len() {
                        transport.end();
                    }
                    if !transport.has_unsent() {
                        break;
                    }
                    transport.write_to(&mut self.socket)
                }
            };
            match written.map_err(|error| error.kind()) {
                Ok(_) | Err(ErrorKind::Interrupted) => {}
                Err(ErrorKind::WouldBlock) => self.is_full = true,
                Err(kind) => return Err(kind.into()),
            }
        }
        Ok(used)
    }
}
