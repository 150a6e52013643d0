//! One client connection: requests in, commands run in order, replies out in the same order.
//!
//! ```text
//!            request           output buffer full         client has read
//!   Open ──────────────▶ Open ──────────────────▶ Congested ─────────▶ Open
//!     │  the command waits (WAIT, DEBUG SLEEP)  ──▶ Waiting   ── reply sent ────▶ Open
//!     │  the request waits, having done nothing ──▶ Held      ── resumed ───────▶ Open
//!     │  must run after the pending replies     ──▶ Draining  ── replies sent ──▶ Open
//!     │  disconnected amid a writing pipeline   ──▶ Refusing  ── input ends ────▶ Closing
//!     └─ QUIT, a protocol error, end of input   ──▶ Closing
//! ```
//!
//! Only an open session runs commands. Writes are answered when they are durable; the session meanwhile runs the
//! commands that can be answered after them. In every other phase, what arrives is kept. A client may send a whole
//! pipeline before it reads a reply, so a congested session goes on reading: requests take less memory than replies. A
//! waiting session pauses reading after much input, because its wait does not depend on the client. The end of the
//! input takes effect after everything before it is answered: `printf … | nc -N` gets every reply.
//!
//! An idle session owns no buffer: requests are parsed where the reactor read them, and only an incomplete one is
//! copied.

use std::time::Duration;

use crate::cluster::peers::handshake;
use crate::cluster::{self, redirect::notices};
use crate::exec::{blocking, demands, sizes, waits};
use crate::features::loans::deferred;
use crate::features::tiering::values;
use crate::node::clients::blocked::Ending;
use crate::node::clients::client::Client;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::clients::ticket::Requester;
use crate::node::clients::{answer, client_memory, closing, output};
use crate::node::context::{Context, DelayedReply, Flow, LateReply, Until};
use crate::node::sql::queries;
use crate::node::stats::stopwatch::{Stop, Stopwatch};
use crate::node::waits::Reason as WaitReason;
use crate::node::{Node, Scratch, prefetch};
use crate::order::closing::{DELAY_NANOS_MAX, QUIET};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::protocol::{Protocol, Reason};
use crate::reactor::timer::{Nanos, TimerId};
use crate::testing::buggify::{self, Size};
use crate::wire::reply::{NO_MEMORY_LEFT, Reply, ReplyFormat};
use crate::wire::request::{self, Limits, Parser, Progress, ProtocolError};

use super::dispatch;
use super::input::{self, Input};

/// How long the commands of one session run in one turn. The first ones of a slow pipeline are then synced and
/// answered while the later ones run.
const SLICE_NANOS: Nanos = 250_000;
/// Replies that are gathered before they are handed to the connection, in bytes.
const BATCH_REPLY_BYTES_MAX: usize = 256 << 10;
/// Input that is kept while a session waits before reading is paused, in bytes.
const WAITING_BYTES_MAX: usize = 64 << 10;
/// Input that is kept of a client that has not authenticated, in bytes.
pub(super) const STRANGER_BYTES_MAX: usize = 1 << 20;
/// The error of a client that sends too much before it reads replies.
const TOO_MUCH_INPUT: &str = "ERR unprocessed requests exceed client-query-buffer-limit";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Open,
    Congested,
    Waiting(DelayedReply),
    Held,
    Draining,
    /// Requests get [errors](closing), at most until this time.
    Refusing(Nanos),
    Closing,
}

/// A reply that is not the result of a command. It is sent after the pending replies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interjection {
    /// The present request violates the protocol.
    Error(ProtocolError),
    /// The refusal of a telnet option.
    Telnet(&'static [u8]),
}

/// The protocol of a client connection.
pub struct Session {
    phase: Phase,
    /// Whether the client has closed its side of the connection.
    has_ended: bool,
    input: Option<Box<Input<Parser>>>,
    /// The timer that ends a wait.
    timer: Option<TimerId>,
    /// Whether only the end of the connection ends the wait.
    waits_forever: bool,
    /// Whether the next request has [waited](crate::node::waits).
    has_waited: bool,
    /// Whether the present run has a reply that must not wait for a later write: one to a read, for example.
    has_read: bool,
    /// Bytes of the kept input whose keys are prefetched.
    prefetched: usize,
    interjection: Option<Interjection>,
    stopwatch: Stopwatch,
    /// Why only another node may use this connection, if so: the error of a client.
    nodes_only: Option<&'static str>,
}

impl Session {
    /// An open session. `nodes_only`: the error of a client, if only another node may use its connection.
    pub(super) fn new(nodes_only: Option<&'static str>) -> Session {
        Session {
            phase: Phase::Open,
            has_ended: false,
            input: None,
            timer: None,
            waits_forever: false,
            has_waited: false,
            has_read: false,
            prefetched: 0,
            interjection: None,
            stopwatch: Stopwatch::default(),
            nodes_only,
        }
    }

    /// The error of a client whose commands are not accepted.
    pub fn refusal(&self) -> Option<&'static str> {
        self.nodes_only
    }

    /// Runs the requests in `input`. Returns how many bytes were used.
    fn run(&mut self, cx: &mut Cx<'_, Node>, input: &[u8], parser: &mut Parser) -> usize {
        let conn = cx.net.id();
        client_memory::evict(cx.app, &mut cx.net);
        self.check_congestion(cx.net.is_congested());
        let client = cx.app.clients.get_mut(conn);
        let Some(client) = client.filter(|_| !cx.net.is_disconnecting()) else {
            return input.len();
        };
        if client.pending.last_replies.is_some() {
            // The input is kept for `Message::Refuse`.
            self.phase = Phase::Held;
            return 0;
        }
        // If a command disconnects its own client, errors must not take the place of the replies of this run.
        client.pending.has_kept_input = false;
        let format = client.modes.format;
        let mut out = std::mem::take(&mut cx.app.scratch.replies);
        let reply = cx.app.reply(&mut out, format, 2).sharing();
        let mut ctx = Context::new(cx.app, &mut cx.net, reply, conn);
        ctx.end_run();
        let slice_ends = ctx.node.metrics.clock() + SLICE_NANOS;
        // The first request is most often the only one: the others are prefetched after it.
        let (mut used, mut prefetched) = (0, std::mem::take(&mut self.prefetched).max(1));
        while self.phase == Phase::Open && used < input.len() {
            // Other clients and the heartbeats of Raft do not wait for a pipeline of slow commands.
            if ctx.node.metrics.clock() > slice_ends
                && ctx.client().peer.is_none()
                && ctx.node.waiting.script.is_none()
            {
                (self.phase, self.prefetched) = (Phase::Held, prefetched.saturating_sub(used));
                ctx.net.post(conn, Message::Resume);
                break;
            }
            if used >= prefetched {
                prefetched = used + prefetch::prefetch_requests(&mut ctx, &input[used..]);
            }
            let earlier_bytes = ctx.reply.len();
            match self.run_next(&mut ctx, &input[used..], parser) {
                Some(consumed) => used += consumed,
                None => break,
            }
            if ctx.reply.is_over_limit() {
                self.reject_reply(&mut ctx, earlier_bytes);
            } else if ctx.reply.has_shared()
                || ctx.reply.len() > buggify::size(Size::BatchReply, BATCH_REPLY_BYTES_MAX)
            {
                let shared = ctx.reply.take_shared();
                let clients = &mut ctx.node.clients;
                let flush = |bytes: &mut _| output::send(clients, ctx.net, conn, bytes, shared);
                ctx.reply.flush_with(flush);
                self.check_congestion(ctx.net.is_congested());
            }
        }
        ctx.end_run();
        self.cork_before_write(&mut ctx);
        drop(ctx);
        let stop = match self.phase {
            Phase::Held => Stop::Held,
            Phase::Draining => Stop::Draining,
            _ => Stop::Other,
        };
        self.stopwatch.record(cx, stop, used < input.len());
        output::send(&mut cx.app.clients, &mut cx.net, conn, &mut out, Vec::new());
        cx.app.scratch.replies = Scratch::reuse(out);
        self.check_congestion(cx.net.is_congested());
        match self.phase {
            Phase::Closing => self.close(cx),
            Phase::Held => cx.net.pause_reading(),
            Phase::Open
            | Phase::Congested
            | Phase::Waiting(_)
            | Phase::Draining
            | Phase::Refusing(_) => {}
        }
        used
    }

    /// Closes the connection because the reply after the first `earlier_bytes` is too long.
    #[cold]
    fn reject_reply(&mut self, ctx: &mut Context<'_, '_, '_>, earlier_bytes: usize) {
        let address = &ctx.client().connection.peer;
        log::warn!(
            "closing client {address}: a reply exceeds client-output-limit or the free memory"
        );
        self.phase = Phase::Closing;
        let client = ctx.client();
        let is_balancer = client.is_guarded() && client.pending.unconverted.is_none();
        if !is_balancer {
            return ctx.net.abort_connection();
        }
        // Without the notice, the balancer would take this for a broken connection, and repeat the request.
        let notice = client.connection.marks.of_kill();
        ctx.reply.discard_from(earlier_bytes);
        ctx.reply.raw(&notice);
        answer::note_doubt(ctx.node, ctx.conn);
    }

    /// At the end of a run whose last reply is held: lets the replies before it wait for that one.
    fn cork_before_write(&mut self, ctx: &mut Context<'_, '_, '_>) {
        let has_read = std::mem::take(&mut self.has_read);
        if ctx.is_held && !has_read && self.phase == Phase::Open && !ctx.reply.is_empty() {
            let cork = |out: &mut _| answer::cork_before_write(ctx.node, ctx.net, ctx.conn, out);
            ctx.reply.flush_with(cork);
        }
    }

    fn check_congestion(&mut self, is_congested: bool) {
        if self.phase == Phase::Open && is_congested {
            self.phase = Phase::Congested;
        }
    }

    /// Runs the first request in `input`. Returns its length, or `None` if it is incomplete or must wait.
    fn run_next(
        &mut self,
        ctx: &mut Context<'_, '_, '_>,
        input: &[u8],
        parser: &mut Parser,
    ) -> Option<usize> {
        let client = ctx.client();
        let is_client = client.connection.login.is_authenticated && self.nodes_only.is_none();
        let limits = match is_client || client.peer.is_some() {
            true => Limits::trusted(ctx.node.config.options.argument_bytes_max),
            false => Limits::before_login(client.is_guarded()),
        };
        let is_lenient = is_lenient(ctx.reply.format());
        if let Some(Interjection::Error(error)) = self.interjection.take() {
            return Some(self.reject(ctx, input, parser, error, is_lenient));
        }
        match parser.next(input, &limits, is_lenient) {
            Ok(Progress::Incomplete) if input.len() > sizes::LONG_BYTES && is_client => {
                self.await_room(ctx, input.len(), parser.announced_bytes());
                None
            }
            Ok(Progress::Incomplete) => None,
            Ok(Progress::Skipped { consumed }) => Some(consumed),
            Ok(Progress::Telnet { consumed, refusal }) => {
                if ctx.client().pending.count > 0 {
                    self.interjection = Some(Interjection::Telnet(refusal));
                    self.drain(ctx.client());
                } else {
                    ctx.reply.raw(refusal);
                }
                Some(consumed)
            }
            Ok(Progress::Request { consumed }) => {
                ctx.is_typed = is_lenient || input[0] != b'*';
                let args = parser.args(input);
                if let Some(reason) = self.nodes_only.filter(|_| !handshake::is_handshake(args)) {
                    ctx.node.metrics.stats.rejected_connections += 1;
                    ctx.reply.error(reason);
                    self.phase = Phase::Closing;
                    return Some(input.len());
                }
                let before = ctx.reply.len();
                let flow = dispatch::request(ctx, args, consumed);
                if ctx.outcome != Outcome::Executed {
                    dispatch::on_failure(ctx, before);
                }
                if ctx.reply.is_over_limit() && flow == Flow::Continue && must_stay(ctx.client()) {
                    ctx.reply.fail_if_over_limit(before);
                }
                if !ctx.node.listeners.tracking.is_empty() {
                    let is_final = flow == Flow::Continue;
                    answer::delay(ctx.node, ctx.conn, &mut ctx.reply, before, is_final);
                }
                if let Some(client) = ctx
                    .node
                    .clients
                    .get_mut(ctx.conn)
                    .filter(|it| it.pending.count > 0)
                    && flow == Flow::Continue
                {
                    answer::keep_in_order(client, &mut ctx.reply, before);
                }
                self.has_read =
                    self.has_read || ctx.reply.len() > before && !ctx.client().is_writing();
                if self.nodes_only.is_some() && ctx.client().peer.is_some() {
                    self.nodes_only = None;
                }
                if flow == Flow::Waits(WaitReason::Disk) {
                    values::prefetch_pipeline(ctx, &input[consumed..], is_lenient);
                }
                self.apply(ctx, flow).then_some(consumed)
            }
            Err(error) if ctx.client().pending.count > 0 => {
                self.interjection = Some(Interjection::Error(error));
                self.drain(ctx.client());
                None
            }
            Err(error) => Some(self.reject(ctx, input, parser, error, is_lenient)),
        }
    }

    /// Continues as a command demands. Returns false if nothing was done and the command has to be retried.
    #[inline(always)]
    fn apply(&mut self, ctx: &mut Context<'_, '_, '_>, flow: Flow) -> bool {
        match flow {
            Flow::Continue | Flow::Pending => {}
            Flow::Barrier | Flow::Drain => self.drain(ctx.client()),
            Flow::Close => self.phase = Phase::Closing,
            Flow::Later(reply) => self.wait(ctx, reply),
            Flow::Waits(reason) => {
                self.phase = Phase::Held;
                self.has_waited = true;
                let requester = Requester::of_session(ctx.conn);
                ctx.node.waiting.requests.note(ctx.net, requester, reason);
            }
        }
        let is_done = !flow.is_retried();
        if is_done {
            self.end_wait(ctx);
        }
        self.stopwatch.finished += u32::from(is_done && !matches!(flow, Flow::Later(_)));
        is_done
    }

    /// Reads the rest of a long request only after a cache has made room for it. A wait in vain stays on record, so
    /// that it does not begin again.
    #[cold]
    fn await_room(&mut self, ctx: &mut Context<'_, '_, '_>, received: usize, announced: usize) {
        let bytes = received.max(announced);
        if input::growth_max(received, bytes) <= ctx.node.memory.account.spare_bytes() {
            self.end_wait(ctx);
        } else if demands::demand_room(ctx, received..bytes, 0) {
            self.apply(ctx, Flow::Waits(WaitReason::Room));
        }
    }

    #[inline]
    fn end_wait(&mut self, ctx: &mut Context<'_, '_, '_>) {
        if std::mem::take(&mut self.has_waited) {
            waits::end(
                &mut ctx.node.waiting,
                ctx.net,
                Requester::of_session(ctx.conn),
            );
        }
    }

    /// Answers a request that violates the protocol. Returns how many bytes of `input` are used.
    fn reject(
        &mut self,
        ctx: &mut Context<'_, '_, '_>,
        input: &[u8],
        parser: &mut Parser,
        error: ProtocolError,
        is_lenient: bool,
    ) -> usize {
        let text = error.text();
        log::debug!("client {}: {text}", ctx.client().connection.peer);
        ctx.node.metrics.stats.count_error(text.as_bytes());
        ctx.reply.error(&text);
        if is_lenient && error.is_recoverable() {
            parser.discard_line();
            return 0;
        }
        self.phase = Phase::Closing;
        input.len()
    }

    /// Continues when all pending replies are sent.
    fn drain(&mut self, client: &mut Client) {
        self.phase = Phase::Draining;
        client.pending.notify_when_drained = true;
    }

    fn wait(&mut self, ctx: &mut Context<'_, '_, '_>, wait: LateReply) {
        self.phase = Phase::Waiting(wait.answer);
        ctx.client().is_waiting = true;
        ctx.client().has_begun_reply = false;
        self.waits_forever = wait.until == Until::Never;
        if let Until::Time(until) = wait.until {
            let conn = ctx.conn;
            let delay = Duration::from_nanos(until.saturating_sub(ctx.net.now()));
            let end = move |cx: &mut Cx<'_, Node>| cx.net.post(conn, Message::TimeReached);
            self.timer = Some(ctx.net.call_later(delay, end));
        }
    }

    fn cancel_timer(&mut self, cx: &mut Cx<'_, Node>) {
        if let Some(timer) = self.timer.take() {
            cx.net.cancel(timer);
        }
    }

    /// Continues with the input that was kept, after the reason to wait has passed.
    fn resume(&mut self, cx: &mut Cx<'_, Node>) {
        let was_paused = self.phase != Phase::Open;
        self.phase = Phase::Open;
        if let Some(Interjection::Telnet(refusal)) = self.interjection {
            self.interjection = None;
            cx.net.write(refusal);
        }
        let client = cx.app.clients.get(cx.net.id());
        let drops_input = client.is_some_and(|client| client.pending.drops_input);
        if let Some(mut input) = self.input.take().filter(|_| !drops_input) {
            let (rest, parser) = input.rest();
            let used = self.run(cx, rest, parser);
            input.advance(used);
            let is_incomplete = input.len() > 0 || !input.parser.is_at_start();
            if is_incomplete && self.phase != Phase::Closing {
                self.input = Some(input);
            }
        }
        self.report_input(cx);
        match self.phase {
            Phase::Open if self.has_ended => self.end(cx),
            Phase::Draining if self.has_ended => {
                let conn = cx.net.id();
                blocking::on_end_of_input(cx.app, &mut cx.net, conn);
            }
            Phase::Held if !cx.app.waiting.failures.contains(cx.net.id()) => {}
            Phase::Closing => {}
            // Only reading shows that a blocked client has left. A congested one may read only after it has sent
            // everything.
            _ if was_paused && !self.has_ended => cx.net.resume_reading(),
            _ => {}
        }
    }

    /// Adds input that cannot be processed yet.
    fn keep(&mut self, cx: &mut Cx<'_, Node>, data: &[u8]) {
        let input = self.input.get_or_insert_with(Default::default);
        let (len, announced) = (input.len() + data.len(), input.parser.announced_bytes());
        let client = cx.app.clients.get(cx.net.id());
        // The positions of many short arguments take memory as well.
        let needed = input.growth(data.len(), announced).max(len / 2);
        if len > sizes::LONG_BYTES
            && needed > cx.app.memory.account.spare_bytes()
            && client.is_some_and(|it| it.peer.is_none())
        {
            // The balancer may be repeating a request that was executed.
            let is_first = !client.is_some_and(Client::is_guarded);
            let error = is_first.then_some(NO_MEMORY_LEFT);
            return self.refuse_input(cx, len, "the free memory", error);
        }
        input.extend(data, announced);
        let is_known =
            client.is_some_and(|it| it.connection.login.is_authenticated || it.peer.is_some());
        let bytes_max = cx.app.config.options.request_bytes_max;
        let bytes_max = if is_known {
            bytes_max
        } else {
            bytes_max.min(STRANGER_BYTES_MAX)
        };
        match len > bytes_max {
            true => self.refuse_input(cx, len, "client-query-buffer-limit", Some(TOO_MUCH_INPUT)),
            false => self.report_input(cx),
        }
    }

    /// Closes the connection because `len` bytes of input exceed a `limit`.
    fn refuse_input(
        &mut self,
        cx: &mut Cx<'_, Node>,
        len: usize,
        limit: &str,
        error: Option<&str>,
    ) {
        let conn = cx.net.id();
        let address = cx.app.clients.address_of(conn);
        log::warn!("closing client {address}: {len} bytes of unprocessed requests exceed {limit}");
        let has_pending = |client: &Client| client.pending.count > 0;
        if let Some(error) = error.filter(|_| !cx.app.clients.get(conn).is_some_and(has_pending)) {
            self.reply(cx, |reply| reply.error(error));
        }
        (self.phase, self.input) = (Phase::Closing, None);
        self.report_input(cx);
        answer::dismiss(cx.app, &mut cx.net, conn);
    }

    /// Updates the length of the kept input in the client's record.
    fn report_input(&self, cx: &mut Cx<'_, Node>) {
        let conn = cx.net.id();
        if let Some(client) = cx.app.clients.get_mut(conn) {
            let input = self.input.as_ref();
            client.connection.input_bytes = input.map_or(0, |input| input.bytes.len());
            client.connection.input_excess = input.map_or(0, |it| {
                it.bytes.capacity() - it.bytes.len() + it.parser.memory()
            });
            client.pending.has_kept_input = input.is_some();
        }
    }

    /// Refuses an incomplete request if the process is about to exceed its memory. One turn may read thousands of
    /// clients, and those that are evicted free their memory only at its end.
    fn refuse_if_exhausted(&mut self, cx: &mut Cx<'_, Node>) {
        const SHORT_BYTES: usize = 1 << 10;
        let len = self.input.as_ref().map_or(0, |it| it.len());
        let may_close = |client: &&Client| client.peer.is_none() && !client.modes.no_evict;
        if len > SHORT_BYTES
            && self.phase == Phase::Open
            && cx.app.memory.account.eighths_left(0) < client_memory::EXHAUSTED_EIGHTHS
            && let Some(client) = cx.app.clients.get(cx.net.id()).filter(may_close)
        {
            let error = (!client.is_guarded()).then_some(NO_MEMORY_LEFT);
            self.refuse_input(cx, len, "the free memory", error);
        }
    }

    /// Closes the connection after everything has been answered.
    fn end(&mut self, cx: &mut Cx<'_, Node>) {
        let conn = cx.net.id();
        match cx.app.clients.get_mut(conn) {
            Some(client) if client.pending.count > 0 => client.pending.notify_when_drained = true,
            client => {
                let format = client.map_or_else(Default::default, |client| client.modes.format);
                let rest = self.input.take().filter(|_| self.phase == Phase::Open);
                if rest.is_some_and(|rest| request::is_cut(&rest.bytes, is_lenient(format))) {
                    self.reply(cx, |reply| reply.error(&ProtocolError::Cut.text()));
                }
                self.close(cx);
            }
        }
    }

    fn close(&mut self, cx: &mut Cx<'_, Node>) {
        self.phase = Phase::Closing;
        let conn = cx.net.id();
        closing::finish(&mut cx.app.clients, &mut cx.net, conn);
    }

    /// Answers the kept requests with errors, and closes the connection unless further ones arrive soon.
    fn refuse_requests(&mut self, cx: &mut Cx<'_, Node>) {
        let Phase::Refusing(until) = self.phase else {
            return self.close(cx);
        };
        let conn = cx.net.id();
        let client = cx.app.clients.get(conn);
        let is_lenient = client.is_some_and(|it| is_lenient(it.modes.format));
        let limits = Limits::trusted(cx.app.config.options.argument_bytes_max);
        let mut may_continue = self.interjection.is_none();
        if let Some(input) = &mut self.input {
            let (rest, parser) = input.rest();
            let mut used = 0;
            while may_continue && used < rest.len() {
                match parser.next(&rest[used..], &limits, is_lenient) {
                    Ok(Progress::Incomplete) => break,
                    Ok(Progress::Skipped { consumed } | Progress::Telnet { consumed, .. }) => {
                        used += consumed;
                    }
                    Ok(Progress::Request { consumed }) => {
                        let args = parser.args(&rest[used..]);
                        may_continue =
                            closing::refuse(&mut cx.app.clients, &mut cx.net, conn, args);
                        used += consumed;
                    }
                    Err(_) => may_continue = false,
                }
            }
            input.advance(used);
        }
        self.cancel_timer(cx);
        if !may_continue || cx.net.now() >= until {
            return self.close(cx);
        }
        let end = move |cx: &mut Cx<'_, Node>| cx.net.post(conn, Message::TimeReached);
        self.timer = Some(cx.net.call_later(QUIET, end));
        cx.net.resume_reading();
    }

    /// Ends a wait with a reply.
    fn reply(&mut self, cx: &mut Cx<'_, Node>, write: impl FnOnce(&mut Reply<'_>)) {
        let conn = cx.net.id();
        let Some(client) = cx.app.clients.get_mut(conn) else {
            return;
        };
        client.is_waiting = false;
        let mut out = Vec::new();
        write(&mut Reply::new(&mut out, client.modes.format));
        output::send(&mut cx.app.clients, &mut cx.net, conn, &mut out, Vec::new());
    }

    fn reply_with_result(&mut self, cx: &mut Cx<'_, Node>, result: &TaskResult) {
        let is_silent = self.phase == Phase::Waiting(DelayedReply::Nothing);
        self.reply(cx, |reply| match result {
            _ if is_silent => {}
            TaskResult::Sent => {}
            TaskResult::Ok => reply.ok(),
            TaskResult::Error(text) => reply.error(text),
            TaskResult::Count(count) => reply.count(*count),
            TaskResult::Bulk(bytes) => reply.bulk(bytes),
            TaskResult::Fields(all) => {
                reply.map(all.len());
                for (name, fields) in all {
                    reply.bulk(name.as_bytes());
                    reply.map(fields.len());
                    for (field, value) in fields {
                        reply.bulk(field.as_bytes());
                        reply.bulk(value.as_bytes());
                    }
                }
            }
        });
    }
}

/// Whether requests may have comments and malformed lines: they are typed, or lines of a script.
fn is_lenient(format: ReplyFormat) -> bool {
    matches!(format, ReplyFormat::Line | ReplyFormat::Json)
}

/// Whether a client gets an error in place of a disconnect, after which its library would send its writes again.
#[cold]
fn must_stay(client: &Client) -> bool {
    client.pending.pipeline.has_write() && !client.is_guarded()
}

impl Protocol<Node> for Session {
    fn data_received(&mut self, cx: &mut Cx<'_, Node>, data: &[u8]) {
        if matches!(self.phase, Phase::Refusing(_)) {
            self.keep(cx, data);
            return self.refuse_requests(cx);
        }
        let is_between = self.phase == Phase::Open && self.input.is_none();
        if let Some(client) = cx.app.clients.get_mut(cx.net.id()) {
            let pending = &mut client.pending;
            let is_idle = is_between && pending.count == 0;
            pending.pipeline.on_input(cx.net.now(), is_idle, data.len());
        }
        if self.phase == Phase::Closing || !notices::accepts_input(cx, data, is_between) {
            return self.phase = Phase::Closing;
        } else if !is_between {
            self.keep(cx, data);
            let len = self.input.as_ref().map_or(0, |input| input.len());
            match self.phase {
                Phase::Open => {
                    self.resume(cx);
                    self.refuse_if_exhausted(cx);
                }
                Phase::Congested | Phase::Refusing(_) | Phase::Closing => {}
                Phase::Draining if blocking::is_waiting(&cx.app.waiting, cx.net.id()) => {}
                // Its balancer acknowledges the failure only after the client has read the earlier replies.
                Phase::Held if cx.app.waiting.failures.contains(cx.net.id()) => {}
                Phase::Waiting(_) | Phase::Held | Phase::Draining if len > WAITING_BYTES_MAX => {
                    cx.net.pause_reading();
                }
                Phase::Waiting(_) | Phase::Held | Phase::Draining => {}
            }
            return;
        }
        let mut parser = std::mem::take(&mut cx.app.scratch.parser);
        let used = self.run(cx, data, &mut parser);
        let is_incomplete = used < data.len() || !parser.is_at_start();
        if is_incomplete && self.phase != Phase::Closing {
            let announced = parser.announced_bytes();
            self.input = Some(Box::new(Input::new(&data[used..], announced, parser)));
            self.report_input(cx);
            self.refuse_if_exhausted(cx);
        } else {
            cx.app.scratch.parser = parser;
        }
    }

    fn read_closed(&mut self, cx: &mut Cx<'_, Node>) {
        self.has_ended = true;
        let id = cx.net.id();
        blocking::on_end_of_input(cx.app, &mut cx.net, id);
        if queries::on_end_of_input(cx, id) {
            self.phase = Phase::Closing;
            return cx.net.lose_connection();
        }
        let waits_forever = matches!(self.phase, Phase::Waiting(_)) && self.waits_forever;
        if self.phase == Phase::Open || waits_forever {
            self.end(cx);
        }
    }

    fn pause_producing(&mut self, cx: &mut Cx<'_, Node>) {
        self.check_congestion(cx.net.is_congested());
    }

    fn resume_producing(&mut self, cx: &mut Cx<'_, Node>) {
        if self.phase == Phase::Congested {
            self.resume(cx);
        }
        queries::on_drained(cx, cx.net.id());
    }

    fn message(&mut self, cx: &mut Cx<'_, Node>, message: Message) {
        match (message, self.phase) {
            (Message::Resume, Phase::Held) | (Message::Drained, Phase::Draining) => self.resume(cx),
            (Message::Drained | Message::Refuse, Phase::Closing)
            | (Message::TimeReached, Phase::Refusing(_)) => self.close(cx),
            (Message::Refuse, _) => {
                self.phase = Phase::Refusing(cx.net.now() + DELAY_NANOS_MAX);
                self.refuse_requests(cx);
            }
            (Message::Drained, Phase::Open) if self.has_ended => self.end(cx),
            // An error has taken the place of this reply.
            (Message::Done(_) | Message::TimeReached, Phase::Waiting(_))
                if closing::has_begun(&cx.app.clients, &cx.net, cx.net.id()) => {}
            (Message::Done(result), Phase::Waiting(_)) => {
                self.cancel_timer(cx);
                self.reply_with_result(cx, &result);
                self.resume(cx);
            }
            (Message::TimeReached, Phase::Waiting(answer)) => {
                self.cancel_timer(cx);
                self.reply(cx, |reply| match answer {
                    DelayedReply::Ok => reply.ok(),
                    DelayedReply::Zero => reply.int(0),
                    DelayedReply::Nothing => {}
                });
                self.resume(cx);
            }
            _ => {}
        }
    }

    fn timed_out(&mut self, cx: &mut Cx<'_, Node>) {
        let conn = cx.net.id();
        if let Some(reason) = self.nodes_only {
            cx.app.metrics.stats.rejected_connections += 1;
            self.reply(cx, |reply| reply.error(reason));
            return cx.net.lose_connection();
        }
        let client = cx.app.clients.get(conn);
        let is_listening = client.is_some_and(|client| {
            client.is_subscribed() || client.modes.is_monitor || client.pending.count > 0
        });
        let is_exempt = is_listening || cx.app.listeners.tails.contains(conn);
        if !is_exempt && !matches!(self.phase, Phase::Waiting(_) | Phase::Held) {
            answer::dismiss(cx.app, &mut cx.net, conn);
        }
    }

    fn connection_lost(&mut self, cx: &mut Cx<'_, Node>, reason: &Reason) {
        let conn = cx.net.id();
        if *reason == Reason::Overflow {
            let address = cx.app.clients.address_of(conn);
            log::warn!("closed client {address}: unread replies exceed client-output-limit");
        }
        self.cancel_timer(cx);
        // The commands that have begun for a client that has left by itself are executed, as by Redis.
        if matches!(reason, Reason::Aborted | Reason::Overflow) {
            answer::note_doubt(cx.app, conn);
        } else if matches!(reason, Reason::Lost(_) | Reason::Tls(_)) {
            deferred::send_left(cx, conn);
        }
        blocking::end(cx.app, &mut cx.net, conn, Ending::Left);
        notices::on_closed(&cx.app.clients, &mut cx.app.cluster, conn);
        cluster::remove_session(cx, conn);
        queries::remove(cx, conn);
        cx.app.remove_client(conn, cx.net.now());
    }
}
