//! I/O threads: they wait for, read and write sockets for the [`MioBackend`](super::mio_backend::MioBackend), and do
//! their TLS after the handshake.
//!
//! ```text
//!   reactor ── read(), write() ── two pipes ── receive(), send() ── socket
//!      │ ─────────── orders: the streams to serve ───────────▶ │
//!      │ ◀────────── edges, as a poll reports them ─────────── thread
//! ```
//!
//! To the reactor, the pipes extend the buffers of the kernel, so its budgets and its backpressure apply unchanged.
//! Orders and edges are handed over once in a turn, with a wake-up only if the receiver sleeps.
//!
//! The reactor serves a stream itself where the order among connections matters: when the peer hangs up, for
//! [`Net::send_now`](super::net::Net::send_now), and when it ends or closes the stream.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mio::net::TcpStream;
use mio::{Registry, Token, Waker};

use self::mailbox::Mailbox;
use self::pipe::Budget;
use self::stream::{Desk, Stream};
use self::thread::{Order, Thread};
use super::backend::{Offloaded, Raw, Ready};
use super::transport::Transport;

mod mailbox;
mod pipe;
mod stream;
mod thread;

/// In the reactor's poll, the hang-up of a stream has this token minus its handle. No port or connection has these.
const HANG_UP: usize = usize::MAX - 1;

/// The I/O threads of a backend, and their streams.
pub(super) struct IoThreads {
    threads: Vec<Thread>,
    /// By handle: the stream and its thread.
    streams: Vec<Option<(Arc<Stream>, usize)>>,
    edges: Arc<Mailbox<Ready>>,
    budget: Arc<Budget>,
    /// For the streams that the reactor serves itself.
    desk: Desk,
}

impl IoThreads {
    /// `waker` ends the wait of the reactor.
    pub(super) fn new(waker: Arc<Waker>) -> IoThreads {
        IoThreads {
            threads: Vec::new(),
            streams: Vec::new(),
            edges: Arc::new(Mailbox::new(waker)),
            budget: Arc::default(),
            desk: Desk::new(),
        }
    }

    /// Of the first `count` threads, the one with the fewest streams. It is started if necessary.
    pub(super) fn choose(&mut self, count: usize) -> io::Result<usize> {
        let load = |at: &usize| self.threads.get(*at).map_or(0, |it| it.streams);
        let chosen = (0..count).min_by_key(load).unwrap_or(0);
        if chosen == self.threads.len() {
            let thread = Thread::start(chosen + 1, Arc::clone(&self.edges))?;
            self.threads.push(thread);
        }
        Ok(chosen)
    }

    /// Moves a socket from the reactor's `registry` to a thread.
    pub(super) fn adopt(
        &mut self,
        thread: usize,
        (raw, token): (Raw, u64),
        mut socket: TcpStream,
        transport: Option<Box<Transport>>,
        registry: &Registry,
    ) {
        let moved = registry.deregister(&mut socket);
        let moved = moved.and_then(|()| watch_hang_up(registry, &socket, HANG_UP - raw));
        let stream = Arc::new(Stream::new(token, socket, transport, &self.budget));
        if let Err(error) = moved {
            stream.fail(error.kind(), &mut self.desk);
        }
        *slot(&mut self.streams, raw) = Some((Arc::clone(&stream), thread));
        let thread = &mut self.threads[thread];
        thread.streams += 1;
        thread.orders.push(Order::Adopt(raw, stream));
    }

    /// The stream with this handle, if a thread serves it.
    pub(super) fn stream(&self, raw: Raw) -> Option<&Stream> {
        Some(&self.streams.get(raw)?.as_ref()?.0)
    }

    /// The number of the thread that serves a stream, as in its name.
    pub(super) fn number_of(&self, raw: Raw) -> Option<usize> {
        Some(self.streams.get(raw)?.as_ref()?.1 + 1)
    }

    /// Calls an operation on the pipes of a stream, which also returns whether they need the thread.
    fn with_pipes<T>(
        &mut self,
        raw: Raw,
        call: impl FnOnce(&Stream) -> io::Result<(T, bool)>,
    ) -> io::Result<T> {
        let Some(Some((stream, thread))) = self.streams.get(raw) else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let (result, needs_thread) = call(stream)?;
        if needs_thread {
            self.threads[*thread].orders.push(Order::Serve(raw));
        }
        Ok(result)
    }

    pub(super) fn read(&mut self, raw: Raw, into: &mut [u8]) -> io::Result<usize> {
        self.with_pipes(raw, |stream| stream.read(into))
    }

    pub(super) fn write(&mut self, raw: Raw, from: &[u8]) -> io::Result<usize> {
        let mut count = self.with_pipes(raw, |stream| stream.write(from))?;
        // Clients that do not read have left only a small pipe, which must not limit what others get in a turn.
        while count < from.len() && self.budget.is_spent() {
            self.send_now(raw);
            match self.with_pipes(raw, |stream| stream.write(&from[count..])) {
                Ok(more) => count += more,
                Err(_) => break,
            }
        }
        Ok(count)
    }

    /// Removes a stream. Returns its socket, which has received the output that it takes.
    pub(super) fn remove(&mut self, raw: Raw) -> Option<TcpStream> {
        let (stream, thread) = self.streams.get_mut(raw)?.take()?;
        self.threads[thread].streams -= 1;
        stream.close(&mut self.desk)
    }

    /// Before a poll that may wait. Returns false if it must not, because there are edges.
    pub(super) fn may_sleep(&mut self) -> bool {
        self.submit();
        self.desk.edges.is_empty() && self.edges.may_sleep()
    }

    /// Handles an event of the reactor's poll. Returns false if it is not a hang-up.
    pub(super) fn on_event(&mut self, token: Token) -> bool {
        let Some(Some((stream, _))) = self.streams.get(HANG_UP.wrapping_sub(token.0)) else {
            return false;
        };
        stream.on_hang_up(&mut self.desk);
        true
    }

    /// After a poll. Returns true if another one has to look for the hang-ups that have preceded these edges.
    pub(super) fn take_edges(&mut self, ready: &mut Vec<Ready>) -> bool {
        let before = ready.len();
        self.edges.take(ready);
        ready.len() > before && self.threads.len() > 1
    }

    /// Hang-ups come first: a client that has left must not be served what a later request adds.
    pub(super) fn prepend_hang_ups(&mut self, ready: &mut Vec<Ready>) {
        ready.splice(..0, self.desk.edges.drain(..));
    }
}

impl Offloaded for IoThreads {
    fn end_output(&mut self, raw: Raw) -> io::Result<bool> {
        let Some(Some((stream, _))) = self.streams.get(raw) else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        stream.end_output(&mut self.desk)
    }

    fn output_error(&self, raw: Raw) -> Option<io::ErrorKind> {
        self.stream(raw)?.output_error()
    }

    fn send_now(&mut self, raw: Raw) {
        if let Some(Some((stream, _))) = self.streams.get(raw) {
            stream.serve(&mut self.desk);
        }
    }

    fn submit(&mut self) {
        let count: usize = self.threads.iter().map(|it| it.orders.len()).sum();
        for at in 0..self.threads.len() {
            let thread = &mut self.threads[at];
            match thread.orders[..] {
                // A wake-up would cost as much as the one write, and delay it.
                [Order::Serve(raw)] if count == 1 && thread.is_sleeping() => {
                    thread.orders.clear();
                    self.send_now(raw);
                }
                _ => thread.submit(),
            }
        }
    }
}

/// Registers a socket for the end of its input alone, which mio does not offer.
#[cfg(target_os = "linux")]
fn watch_hang_up(registry: &Registry, socket: &TcpStream, token: usize) -> io::Result<()> {
    use rustix::event::epoll::{self, EventData, EventFlags};
    let (data, flags) = (
        EventData::new_u64(token as u64),
        EventFlags::RDHUP | EventFlags::ET,
    );
    Ok(epoll::add(registry, socket, data, flags)?)
}

/// kqueue has no such filter: only the stream's thread notices the end.
#[cfg(not(target_os = "linux"))]
fn watch_hang_up(_: &Registry, _: &TcpStream, _: usize) -> io::Result<()> {
    Ok(())
}

fn slot<T>(slots: &mut Vec<Option<T>>, raw: Raw) -> &mut Option<T> {
    slots.resize_with(slots.len().max(raw + 1), || None);
    &mut slots[raw]
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
