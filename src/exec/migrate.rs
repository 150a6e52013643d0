//! MIGRATE: the leader sends committed keys to another server with RESTORE, and then deletes them.
//!
//! ```text
//!   unit: serialize ─▶ connect ─▶ AUTH, SELECT ─▶ RESTORE … ─▶ unit: delete what the target has accepted, reply
//! ```
//!
//! Other clients continue meanwhile. A key that one of them has changed is not deleted, and the reply is an error. So a
//! key may end up on both servers, but never on neither.
//!
//! The log records a migration only with its deletions. A request that is sent again after a failover therefore does
//! not run: the first attempt may have reached the target, whose clients may have changed the keys since.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use crate::command::data::Command;
use crate::command::migrate::Migrate;
use crate::command::op::{Action, Op};
use crate::command::spec::CommandSpec;
use crate::engine::interpreter::Serialized;
use crate::engine::keyspace::View;
use crate::node::Node;
use crate::node::clients::answer;
use crate::node::clients::held::Ticket;
use crate::node::context::{Context, Flow};
use crate::reactor::app::Cx;
use crate::reactor::limits::OutputLimits;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol};
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::encode::encode_request;
use crate::wire::reply::Reply;

use super::{blocking, hold, later, once};

const NOT_CONNECTED: &str = "IOERR error or timeout connecting to the client";
const NO_REPLY: &str = "IOERR error or timeout reading to target instance";
const CHANGED: &str =
    "ERR a key has changed during MIGRATE: it remains here, and the target has its earlier value";
const NOT_DELETED: &str = "TRYAGAIN the leader has changed during MIGRATE: the keys remain here, and the target may have them";
const REPEATED: &str =
    "UNKNOWN a node was lost during MIGRATE: the keys remain here, and the target may have them";

struct Migration {
    ticket: Ticket,
    /// The time at which the keys were serialized.
    at_ms: u64,
    /// The keys in the order of the requests.
    keys: Vec<(Box<[u8]>, Serialized)>,
    is_copy: bool,
    replace: bool,
    timeout: Duration,
    /// AUTH and SELECT, and their number.
    login: (Vec<u8>, usize),
    is_connected: bool,
    /// For each reply so far: its text if it is an error.
    replies: Vec<Option<Vec<u8>>>,
}

/// Starts a migration, unless none of its keys exists.
pub fn start(ctx: &mut Context<'_, '_, '_>, spec: &CommandSpec, migrate: &Migrate<'_>) -> Flow {
    if ctx.request.is_repeated {
        return ctx.error(REPEATED);
    }
    let (mut interpreter, _) = ctx.interpreter();
    interpreter.scope.view = View::Committed;
    let at_ms = interpreter.time.at_ms;
    let serialize = |key: &[u8]| Some((key.into(), interpreter.serialize(key, at_ms)?));
    let keys: Vec<_> = migrate.keys.iter().filter_map(serialize).collect();
    if keys.is_empty() {
        ctx.reply.simple("NOKEY");
        return Flow::Continue;
    }
    let mut login = Vec::new();
    if !migrate.login.is_empty() {
        let words: Vec<&[u8]> = [&b"AUTH"[..]]
            .into_iter()
            .chain(migrate.login.iter())
            .collect();
        encode_request(&words, &mut login);
    }
    encode_request(&["SELECT", &migrate.db.to_string()], &mut login);
    let timeout = Duration::from_millis(migrate.timeout_ms);
    let migration = Rc::new(RefCell::new(Migration {
        ticket: later::reserve_reply(ctx, spec),
        at_ms,
        keys,
        is_copy: migrate.is_copy,
        replace: migrate.replace,
        timeout,
        login: (login, 1 + usize::from(!migrate.login.is_empty())),
        is_connected: false,
        replies: Vec::new(),
    }));
    let waiting = Rc::downgrade(&migration);
    let connector = ctx
        .net
        .connect(migrate.target.as_str(), Box::new(Dialer(migration)));
    ctx.net.call_later(timeout, move |cx| {
        if waiting
            .upgrade()
            .is_some_and(|it| !it.borrow().is_connected)
        {
            cx.net.disconnect(connector);
        }
    });
    if ctx.is_in_session() {
        Flow::Barrier
    } else {
        Flow::Pending
    }
}

/// Makes one attempt to connect, and ends the migration after it.
struct Dialer(Rc<RefCell<Migration>>);

impl Factory<Node> for Dialer {
    fn build_protocol(
        &mut self,
        _: &mut Cx<'_, Node>,
        _: SocketAddr,
    ) -> Option<Box<dyn Protocol<Node>>> {
        Some(Box::new(Target {
            migration: Rc::clone(&self.0),
            decoder: Decoder::new(Limits::default()),
            unsent_bytes: usize::MAX,
        }))
    }

    fn stop_factory(&mut self, cx: &mut Cx<'_, Node>) {
        self.0.borrow().finish(cx);
    }
}

impl ClientFactory<Node> for Dialer {}

/// The connection to the target.
struct Target {
    migration: Rc<RefCell<Migration>>,
    decoder: Decoder,
    /// The length of the output at the last timeout.
    unsent_bytes: usize,
}

impl Protocol<Node> for Target {
    fn connection_made(&mut self, cx: &mut Cx<'_, Node>) {
        let mut migration = self.migration.borrow_mut();
        migration.is_connected = true;
        cx.net.set_output_limits(OutputLimits {
            hard_bytes: usize::MAX,
            ..OutputLimits::default()
        });
        cx.net.set_timeout(Some(migration.timeout));
        cx.net.write(&migration.login.0);
    }

    fn data_received(&mut self, cx: &mut Cx<'_, Node>, data: &[u8]) {
        let mut migration = self.migration.borrow_mut();
        let logins = migration.login.1;
        self.decoder.feed(data);
        while migration.replies.len() < logins + migration.keys.len() {
            let error = match self.decoder.next_value() {
                Ok(None) => return,
                Ok(Some(Value::Error(text))) => Some(text),
                Ok(Some(Value::Simple(_))) => None,
                Ok(Some(_)) | Err(_) => break,
            };
            let has_failed = error.is_some();
            migration.replies.push(error);
            if has_failed && migration.replies.len() <= logins {
                break;
            } else if migration.replies.len() == logins {
                cx.net.write_buf(&mut migration.requests());
            }
        }
        cx.net.abort_connection();
    }

    /// The transfer of a long value may take longer than the timeout.
    fn timed_out(&mut self, cx: &mut Cx<'_, Node>) {
        let unsent_bytes = cx.net.out_len();
        match unsent_bytes > 0
            && unsent_bytes < std::mem::replace(&mut self.unsent_bytes, unsent_bytes)
        {
            true => cx.net.set_timeout(Some(self.migration.borrow().timeout)),
            false => cx.net.abort_connection(),
        }
    }
}

impl Migration {
    fn requests(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (key, value) in &self.keys {
            let left_ms = value
                .expire_at_ms
                .map(|at_ms| at_ms.saturating_sub(self.at_ms).max(1));
            let left_ms = left_ms.unwrap_or(0).to_string();
            let words = [
                b"RESTORE",
                &key[..],
                left_ms.as_bytes(),
                &value.payload,
                b"REPLACE",
            ];
            encode_request(&words[..4 + usize::from(self.replace)], &mut out);
        }
        out
    }

    /// The error of the transfer, if there was one.
    fn error(&self) -> Option<Vec<u8>> {
        match self.replies.iter().flatten().next() {
            Some(text) => Some([b"ERR Target instance replied with error: ", &text[..]].concat()),
            None if !self.is_connected => Some(NOT_CONNECTED.into()),
            None => (self.replies.len() < self.login.1 + self.keys.len()).then(|| NO_REPLY.into()),
        }
    }

    /// Deletes the keys that the target has accepted, and replies.
    fn finish(&self, cx: &mut Cx<'_, Node>) {
        let (ticket, mut error, mut out) = (self.ticket, self.error(), Vec::new());
        let results = self.keys.iter().zip(self.replies.iter().skip(self.login.1));
        let mut moved = results
            .filter(|(_, error)| !self.is_copy && error.is_none())
            .peekable();
        let put = |error: Option<Vec<u8>>, reply: &mut Reply<'_>| match error {
            Some(text) => reply.error_bytes(&text),
            None => reply.ok(),
        };
        // A second attempt has answered meanwhile that the keys remain.
        let is_decided = |node| {
            ticket
                .id
                .is_some_and(|id| once::is_decided(node, ticket.shard, id))
        };
        if moved.peek().is_none()
            || !blocking::can_write(cx.app, ticket.shard)
            || is_decided(cx.app)
        {
            let error = error.or(moved.next().map(|_| NOT_DELETED.into()));
            put(error, &mut Reply::new(&mut out, ticket.format));
            return answer::answer(cx.app, &mut cx.net, &ticket, 1, &out, Vec::new());
        }
        let mut ctx = Context::resumed(cx.app, &mut cx.net, &mut out, ticket);
        let running = hold::begin(
            &mut ctx,
            ticket.command,
            Some(ticket.shard),
            View::Latest,
            false,
        );
        let (mut interpreter, reply) = ctx.interpreter();
        for ((key, sent), _) in moved {
            if interpreter
                .serialize(key, self.at_ms)
                .is_some_and(|value| value != *sent)
            {
                error.get_or_insert_with(|| CHANGED.into());
            } else {
                let delete = Command::One(Op {
                    db: ticket.db,
                    key,
                    action: Action::Del,
                });
                interpreter.execute(&delete, &mut Reply::discarded(&mut Vec::new()));
            }
        }
        put(error, reply);
        hold::end(&mut ctx, &running);
        if !ctx.is_held {
            answer::answer(cx.app, &mut cx.net, &ticket, 1, &out, Vec::new());
        }
    }
}
