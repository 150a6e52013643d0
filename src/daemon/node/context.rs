//! What a command runs with ([`Context`]), and what it returns: how its session continues ([`Flow`]).

use std::borrow::Cow;
use std::io;
use std::rc::Rc;

use crate::command::data::Command;
use crate::command::id::CommandId;
use crate::command::session::RequestId;
use crate::command::spec::flag;
use crate::command::table;
use crate::engine::interpreter::{Interpreter, Scope};
use crate::exec::missing::RunState;
use crate::features::loans::state::{Lack, Progress};
use crate::node::stats::tally::Tally;
use crate::order::outcome::{Failure, Outcome};
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::reply::Reply;

use super::Node;
use super::auth::permit::Permit;
use super::clients::blocked::Waiter;
use super::clients::client::{Client, ReplyMode};
use super::clients::message::{Message, TaskResult};
use super::clients::output::{self, Pushed};
use super::clients::ticket::{Origin, Requester, SILENT, Ticket};
use super::clients::transaction::Watcher;
use super::peers::messages::Attempt;
use super::waits::Reason;

/// How a session continues after a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// With the next command.
    Continue,
    /// It closes after its replies are sent.
    Close,
    /// The reply follows later, and then the next command.
    Later(LateReply),
    /// Nothing was done. The command [waits](super::waits), and is retried.
    Waits(Reason),
    /// Nothing was done. The command is retried when all pending replies of the client are sent.
    Drain,
    /// The reply follows later; the next command may run now.
    Pending,
    /// The reply follows later, and the next command runs after it.
    Barrier,
}

impl Flow {
    /// Whether the command is accounted for later: when it is retried, or when its reply follows.
    pub fn is_unfinished(self) -> bool {
        self.is_retried() || matches!(self, Flow::Pending | Flow::Barrier)
    }

    /// Whether nothing was done, and the command is retried.
    #[inline]
    pub fn is_retried(self) -> bool {
        matches!(self, Flow::Waits(_) | Flow::Drain)
    }

    /// This flow, unless `other` is stricter.
    pub fn or(self, other: Flow) -> Flow {
        if other == Flow::Continue { self } else { other }
    }
}

/// A reply that follows later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LateReply {
    /// When it is sent.
    pub until: Until,
    /// What it is.
    pub answer: DelayedReply,
}

impl LateReply {
    /// The one that a [`Message::Done`] brings.
    pub const WHEN_DONE: LateReply = LateReply {
        until: Until::Done,
        answer: DelayedReply::Ok,
    };
}

/// When a [`LateReply`] is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// At this time.
    Time(Nanos),
    /// When a [`Message::Done`] arrives.
    Done,
    /// With the connection.
    Never,
}

/// The content of a [`LateReply`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DelayedReply {
    /// `OK`.
    Ok,
    /// 0.
    Zero,
    /// None: CLIENT REPLY OFF or SKIP.
    Nothing,
}

/// The present request. Its entrance states these facts, so that the executor need not know its origin.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request {
    /// The place of its reply; `None` while it runs in the session of its client, and may be answered at once.
    pub ticket: Option<Ticket>,
    /// Its length in bytes; 0 after it was added to the pending ones.
    pub bytes: usize,
    /// The id of its client; 0 if it cannot wait for elements.
    pub client: u64,
    /// The id under which another node has forwarded it, by which that node knows its own changes; or 0.
    pub serial: u64,
    /// Its id, with which it may be repeated at another leader.
    pub id: Option<RequestId>,
    /// The guard of its connection. It does not write after that is fenced.
    pub guard: Option<RequestId>,
    /// Whether it may have been executed before.
    pub is_repeated: bool,
    /// Whether it is a PUBLISH or SPUBLISH of `REPL LOST`, which interrupts the receivers in place of a message.
    pub is_lost_message: bool,
    /// Whether its reply must be committed even without an effect: an earlier attempt may still arrive, and a later
    /// write may reach the next leader although the sender has not got this reply.
    pub must_commit: bool,
    /// Whether its client may wait for an earlier write, which it must see.
    pub follows_write: bool,
    /// Whether its client waits for the leader's log only.
    pub acks_on_leader: bool,
    /// The kind of attempt, if it blocks.
    pub attempt: Attempt,
    /// What the lenders of its keys lack.
    pub lack: Lack,
    /// How it is counted.
    pub tally: Tally,
    /// Whether the slow log has it already, as a task.
    pub is_in_slow_log: bool,
}

impl Request {
    /// A request with this id.
    #[inline]
    pub fn with_id(id: Option<RequestId>) -> Request {
        Request {
            id,
            must_commit: id.is_some_and(RequestId::is_of_balancer),
            ..Request::default()
        }
    }

    /// Whether it sees uncommitted writes even if it only reads: its reply has to fit its place in the log.
    #[inline]
    pub fn sees_latest(&self) -> bool {
        self.must_commit || self.is_repeated
    }
}

/// What a command that only reports can see.
pub struct Observer<'a, 'n> {
    /// The node.
    pub node: &'a Node,
    /// The network.
    pub net: &'a Net<'n, Node>,
    /// The client's connection.
    pub conn: ConnId,
}

/// What a command runs with: the node, the network and the reply.
pub struct Context<'c, 'n, 'o> {
    /// The node.
    pub node: &'c mut Node,
    /// The network. Commands answer through `reply`, not through `net.write`.
    pub net: &'c mut Net<'n, Node>,
    /// The reply.
    pub reply: Reply<'o>,
    /// The connection of the client, or the link of the node that forwarded the command.
    pub conn: ConnId,
    /// Whether EXEC or a script is running commands: none of them may wait, and messages pushed to the same client are
    /// gathered in `pushed` until the array of replies is complete.
    pub in_transaction: bool,
    /// Whether a script is running commands.
    pub in_script: bool,
    /// The database of the present command.
    pub db: u8,
    /// The present request.
    pub request: Request,
    /// If a balancer repeats that request: the encoded numbers of all that it repeats for the same client.
    pub pipeline: Option<Rc<[u8]>>,
    /// The permit of the present `FT.*` command, if another node or a script has sent it.
    pub permit: Option<Rc<Permit>>,
    /// The [client](crate::command::multiplex::SharedRequest::client) of a request on a shared connection.
    pub shared_client: Option<&'c [u8]>,
    /// Whether a person may have typed the command: errors then explain more than Redis's.
    pub is_typed: bool,
    /// Messages to send after the reply of EXEC.
    pub pushed: Vec<u8>,
    /// What earlier runs of the present unit have left, if it is forwarded and keys may be lent.
    pub progress: Option<&'c mut Progress>,
    /// The state of the present run of that unit.
    pub run: RunState,
    /// The scope of the present unit.
    pub scope: Scope,
    /// [`Keyspace::logged`](crate::engine::keyspace::Keyspace::logged) when the unit began.
    pub logged: u64,
    /// The error that stops the commands of the unit. Its run is undone.
    pub abort: Option<Cow<'static, str>>,
    /// Whether a script has ended with the error of its last command, which is counted already.
    pub is_error_counted: bool,
    /// Whether the reply to the last unit was moved to a batch.
    pub is_held: bool,
    /// The outcome of the present request. It moves to the batch with a held reply.
    pub outcome: Outcome,
}

impl<'c, 'n, 'o> Context<'c, 'n, 'o> {
    /// The context of a client's command.
    pub fn new(
        node: &'c mut Node,
        net: &'c mut Net<'n, Node>,
        reply: Reply<'o>,
        conn: ConnId,
    ) -> Context<'c, 'n, 'o> {
        Context {
            node,
            net,
            reply,
            conn,
            in_transaction: false,
            db: 0,
            in_script: false,
            request: Request::default(),
            pipeline: None,
            permit: None,
            shared_client: None,
            is_typed: false,
            pushed: Vec::new(),
            progress: None,
            run: RunState::default(),
            scope: Scope::default(),
            logged: 0,
            abort: None,
            is_error_counted: false,
            is_held: false,
            outcome: Outcome::Executed,
        }
    }

    /// The context of a command that runs again without its session. It replies into `out`.
    pub fn resumed(
        node: &'c mut Node,
        net: &'c mut Net<'n, Node>,
        out: &'o mut Vec<u8>,
        ticket: Ticket,
    ) -> Context<'c, 'n, 'o> {
        let reply = node.reply(out, ticket.format, 2);
        let mut ctx = Context::new(node, net, reply, ticket.conn);
        ctx.db = ticket.db;
        ctx.request = Request {
            ticket: Some(ticket),
            guard: ctx
                .node
                .clients
                .get(ticket.conn)
                .and_then(|client| client.connection.guard),
            follows_write: true,
            tally: Tally::Again,
            ..Request::with_id(ticket.id)
        };
        ctx
    }

    /// The interpreter of data commands for the present unit, and the reply.
    #[inline]
    pub fn interpreter(&mut self) -> (Interpreter<'_>, &mut Reply<'o>) {
        (interpreter(self.node, self.db, self.scope), &mut self.reply)
    }

    /// Executes a data command of the present unit. A long one sends keep-alives meanwhile.
    #[inline]
    pub fn interpret(&mut self, command: &Command<'_>) {
        let mut interpreter = interpreter(self.node, self.db, self.scope);
        self.net
            .keep_alive_during(|| interpreter.execute(command, &mut self.reply));
    }

    /// The ticket of the present request of a client of this node, without a number.
    #[inline]
    pub fn new_ticket(&mut self, command: CommandId, shard: u16) -> Ticket {
        let is_silent = self.client().modes.replies != ReplyMode::On;
        Ticket {
            origin: Origin::Client,
            conn: self.conn,
            number: 0,
            format: self.reply.format(),
            command,
            db: self.db,
            shard,
            flags: if is_silent { SILENT } else { 0 },
            id: self.request.id,
        }
    }

    /// Whether replies to earlier requests are pending, for which the present one can [wait](Flow::Drain).
    pub fn has_earlier_replies(&mut self) -> bool {
        self.request.ticket.is_none() && self.client().pending.count > 0
    }

    /// Identifies the present request.
    pub fn requester(&self) -> Requester {
        let ticket = self.request.ticket.as_ref();
        ticket.map_or(Requester::of_session(self.conn), Requester::of_ticket)
    }

    /// Whether the present request can wait without delaying other clients.
    pub fn can_stall(&self) -> bool {
        self.request.attempt == Attempt::Wait
            && match &self.progress {
                Some(progress) => {
                    let shares = progress
                        .sharing
                        .as_ref()
                        .is_some_and(|it| it.open.is_some());
                    progress.unit.is_none() && progress.referral.is_none() && !shares
                }
                None => self.request.ticket.is_none(),
            }
    }

    /// The present client in the queues of blocked clients.
    pub fn watcher(&self) -> Watcher {
        Watcher {
            conn: self.conn,
            id: self.request.client,
        }
    }

    /// Ends the wait of the present client, and returns its earlier attempt of the present command.
    pub fn remove_attempts(&mut self) -> Option<Waiter> {
        let (client, id) = (self.watcher(), self.request.id);
        self.node.waiting.blocked.queues.remove_attempts(client, id)
    }

    /// Runs `task` on another thread; the client waits for its result.
    pub fn run_task(
        &mut self,
        task: impl FnOnce() -> io::Result<TaskResult> + Send + 'static,
    ) -> Flow {
        let conn = self.conn;
        self.net.defer_to_thread(task, move |cx, result| {
            let result = result.unwrap_or_else(|error| TaskResult::Error(format!("ERR {error}")));
            cx.net.post(conn, Message::Done(result));
        });
        Flow::Later(LateReply::WHEN_DONE)
    }

    /// Answers with an error.
    pub fn error(&mut self, text: &str) -> Flow {
        self.reply.error(text);
        Flow::Continue
    }

    /// Answers with an error that is not the result of an execution.
    pub fn fail(&mut self, failure: Failure<'_>) -> Flow {
        self.set_outcome(failure.outcome);
        self.error(failure.text)
    }

    /// Sets the outcome of the present request. A command of a transaction or a script has none of its own.
    pub fn set_outcome(&mut self, outcome: Outcome) {
        if !self.in_transaction {
            self.outcome = outcome;
        }
    }

    /// Counts the present command, whose reply follows later, and returns the place of that reply.
    pub fn reserve_reply(&mut self, command: CommandId, shard: u16) -> Ticket {
        self.count(command);
        if let Some(ticket) = self.request.ticket {
            return ticket;
        }
        let (bytes, ticket) = (
            std::mem::take(&mut self.request.bytes),
            self.new_ticket(command, shard),
        );
        let sees_latest = self.request.sees_latest();
        let client = self.client();
        client.pending.count += 1;
        client.pending.bytes += bytes;
        let spec = table::spec(command);
        if spec.is(flag::READONLY) {
            client.pending.bytes += client.pending.expected_reply_bytes();
        }
        // Later reads must not see an earlier state than a command that may see uncommitted writes.
        let may_see_all = spec.is_on_all_keys() || spec.has_key_patterns() || spec.parser.is_none();
        client.pending.has_writes |= !spec.is(flag::READONLY) || may_see_all || sees_latest;
        let number = client.pending.queue.assign(ticket.place());
        Ticket { number, ..ticket }
    }

    /// The record of the client.
    pub fn client(&mut self) -> &mut Client {
        // A session runs commands only between connection_made and connection_lost, which add and remove the record.
        let client = self.node.clients.get_mut(self.conn);
        client.expect("a session that runs has a client record")
    }

    /// Pushes bytes to any client: after the reply of the present command if it is the same client. A client with more
    /// unread messages than `client-push-limit` is closed.
    pub fn push(&mut self, conn: ConnId, bytes: &Pushed) {
        if conn != self.conn {
            return output::push(self.node, self.net, conn, bytes);
        }
        let unsent = self.reply.len() + self.pushed.len();
        if !output::accepts_push(
            &self.node.clients,
            &self.node.config,
            self.net,
            conn,
            unsent,
        ) || !output::has_memory_for_push(self.node, self.net, conn, unsent, bytes.len())
        {
            return;
        }
        if self.in_transaction {
            self.pushed.extend_from_slice(bytes);
        } else {
            self.reply.raw(bytes);
        }
    }
}

/// The interpreter of data commands for a database and a unit.
#[inline]
pub fn interpreter(node: &mut Node, db: u8, scope: Scope) -> Interpreter<'_> {
    let (time, engine) = (node.engine.time(), &mut node.engine);
    Interpreter {
        keyspace: &mut engine.keyspace,
        changes: &mut engine.changes,
        db,
        time,
        scope,
    }
}
