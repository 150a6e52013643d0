//! Line-oriented protocols, as Twisted's `LineReceiver`: one callback per line, or raw bytes for a while.
//!
//! A line ends with LF or CRLF, which is removed. The handler's return value ([`Flow`]) selects what it receives next,
//! so a change of mode takes effect with the next byte.
//!
//! **Cost.** While no partial line is pending, lines are slices of the reactor's shared buffer, without a copy or an
//! allocation. Each byte is searched for a line end once, so a line that arrives byte by byte takes linear time.
//!
//! **Backpressure.** When the output is congested, e.g. by a hundred requests in one chunk with large replies, delivery
//! stops between two lines and reading is paused. Both resume when the output has drained. Only the receiver pauses and
//! resumes reading; a handler that has to wait returns [`Flow::Pause`].
//!
//! **Limits.** A line longer than `line_max_bytes` ends the connection, after `line_length_exceeded`. At most that many
//! bytes plus one read (64 KiB) are pending.
//!
//! Deliberately absent: delivery of a last line without a line end.

use super::app::{App, Cx};
use super::protocol::{Protocol, Reason};

/// What a handler receives next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    /// The next line.
    Continue,
    /// This many raw bytes in any number of chunks, then lines again.
    Raw(usize),
    /// Nothing until [`LineHandler::message`] returns another value.
    Pause,
    /// Nothing more: flush and close the connection.
    Close,
}

/// The behaviour of a line protocol.
pub trait LineHandler<A: App> {
    /// The connection is established.
    fn connection_made(&mut self, _cx: &mut Cx<'_, A>) {}

    /// Receives a line, without its line end.
    fn line_received(&mut self, cx: &mut Cx<'_, A>, line: &[u8]) -> Flow;

    /// Receives raw bytes after [`Flow::Raw`]; `left` bytes are still to come. `Continue` stays in raw mode until all
    /// bytes were received.
    fn raw_received(&mut self, _cx: &mut Cx<'_, A>, _data: &[u8], _left: usize) -> Flow {
        Flow::Continue
    }

    /// A line exceeds the limit. The connection is closed after this call, which may still write an error.
    fn line_length_exceeded(&mut self, _cx: &mut Cx<'_, A>) {}

    /// The peer closed its sending direction, and all its lines were delivered.
    fn read_closed(&mut self, cx: &mut Cx<'_, A>) {
        cx.net.lose_connection();
    }

    /// Receives a message [posted](super::net::Net::post) to this connection. Any result but [`Flow::Pause`] ends a
    /// pause.
    fn message(&mut self, _cx: &mut Cx<'_, A>, _message: A::Message) -> Flow {
        Flow::Continue
    }

    /// See [`Protocol::timed_out`].
    fn timed_out(&mut self, cx: &mut Cx<'_, A>) {
        cx.net.abort_connection();
    }

    /// The connection is closed.
    fn connection_lost(&mut self, _cx: &mut Cx<'_, A>, _reason: &Reason) {}
}

/// Splits a stream into lines for a handler.
pub struct LineReceiver<H> {
    handler: H,
    /// Input that was not delivered yet.
    pending: Vec<u8>,
    /// The first `scanned` bytes of `pending` contain no line end.
    scanned: usize,
    /// Raw bytes to deliver before the next line.
    raw_left: usize,
    /// The handler returned [`Flow::Pause`].
    paused: bool,
    line_max_bytes: usize,
}

/// Default limit, as in Twisted.
const LINE_MAX_BYTES: usize = 16 << 10;

impl<H> LineReceiver<H> {
    /// Accepts lines of at most 16 KiB.
    pub fn new(handler: H) -> Self {
        LineReceiver::with_max(handler, LINE_MAX_BYTES)
    }

    /// Accepts lines of at most `line_max_bytes`, without their line ends.
    pub fn with_max(handler: H, line_max_bytes: usize) -> Self {
        LineReceiver {
            handler,
            pending: Vec::new(),
            scanned: 0,
            raw_left: 0,
            paused: false,
            line_max_bytes,
        }
    }

    /// Delivers from `data`, whose first `scanned` bytes contain no line end. Returns the number of bytes consumed.
    fn deliver<A: App>(&mut self, cx: &mut Cx<'_, A>, data: &[u8]) -> usize
    where
        H: LineHandler<A>,
    {
        let mut at = 0;
        while at < data.len()
            && !self.paused
            && !cx.net.is_disconnecting()
            && !cx.net.is_congested()
        {
            let taken = if self.raw_left > 0 {
                self.deliver_raw(cx, &data[at..])
            } else {
                self.deliver_line(cx, &data[at..])
            };
            match taken {
                Some(taken) => at += taken,
                None => break,
            }
        }
        at
    }

    fn deliver_raw<A: App>(&mut self, cx: &mut Cx<'_, A>, data: &[u8]) -> Option<usize>
    where
        H: LineHandler<A>,
    {
        let n = self.raw_left.min(data.len());
        self.raw_left -= n;
        let flow = self.handler.raw_received(cx, &data[..n], self.raw_left);
        self.apply(cx, flow);
        Some(n)
    }

    /// Delivers the line at the beginning of `data`. Returns `None` if it is incomplete or too long.
    fn deliver_line<A: App>(&mut self, cx: &mut Cx<'_, A>, data: &[u8]) -> Option<usize>
    where
        H: LineHandler<A>,
    {
        let from = std::mem::take(&mut self.scanned);
        let end = memchr::memchr(b'\n', &data[from..]).map(|found| from + found);
        let line = &data[..end.unwrap_or(data.len())];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        if line.len() > self.line_max_bytes {
            self.handler.line_length_exceeded(cx);
            cx.net.lose_connection();
            return None;
        }
        let Some(end) = end else {
            self.scanned = data.len();
            return None;
        };
        let flow = self.handler.line_received(cx, line);
        self.apply(cx, flow);
        Some(end + 1)
    }

    fn apply<A: App>(&mut self, cx: &mut Cx<'_, A>, flow: Flow) {
        match flow {
            Flow::Continue => {}
            Flow::Raw(n) => self.raw_left = n,
            Flow::Pause => self.paused = true,
            Flow::Close => cx.net.lose_connection(),
        }
    }

    /// Delivers pending input.
    fn deliver_pending<A: App>(&mut self, cx: &mut Cx<'_, A>)
    where
        H: LineHandler<A>,
    {
        let mut pending = std::mem::take(&mut self.pending);
        let taken = self.deliver(cx, &pending);
        // An idle connection keeps no buffer.
        if taken < pending.len() {
            pending.drain(..taken);
            self.pending = pending;
        }
    }

    /// Pauses reading while delivery is stopped, otherwise resumes it.
    fn update_reading<A: App>(&mut self, cx: &mut Cx<'_, A>) {
        if self.paused || cx.net.is_congested() {
            cx.net.pause_reading();
        } else {
            cx.net.resume_reading();
        }
    }
}

impl<A: App, H: LineHandler<A>> Protocol<A> for LineReceiver<H> {
    fn connection_made(&mut self, cx: &mut Cx<'_, A>) {
        self.handler.connection_made(cx);
    }

    fn data_received(&mut self, cx: &mut Cx<'_, A>, data: &[u8]) {
        if self.pending.is_empty() {
            let taken = self.deliver(cx, data);
            self.pending.extend_from_slice(&data[taken..]);
        } else {
            self.pending.extend_from_slice(data);
            self.deliver_pending(cx);
        }
        if self.paused || cx.net.is_congested() {
            cx.net.pause_reading();
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, A>) {
        self.handler.read_closed(cx);
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, A>) {
        self.deliver_pending(cx);
        self.update_reading(cx);
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, A>) {
        self.handler.timed_out(cx);
    }

    fn message(&mut self, cx: &mut Cx<'_, A>, message: A::Message) {
        let flow = self.handler.message(cx, message);
        self.paused = false;
        self.apply(cx, flow);
        self.deliver_pending(cx);
        self.update_reading(cx);
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, A>, reason: &Reason) {
        self.handler.connection_lost(cx, reason);
    }
}
