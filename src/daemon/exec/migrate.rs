//! MIGRATE: the leader sends committed keys to another server with RESTORE, and then deletes them.
//!
//! ```text
//!   unit: serialize ─▶ connect ─▶ AUTH, SELECT ─▶ RESTORE … ─▶ unit: delete what the target has accepted, reply
//! ```
//!
//! Other clients continue meanwhile. A key that one of them has changed is not deleted, and the reply is an error. So a
//! key may end up on both servers, but never on neither.
//!
//! If the target is this server, the leader receives its own RESTORE and [rejects](crate::node::migrating) it. Another
//! leader would accept it, so keys are deleted only in the term in which they were sent.
//!
//! The log records a migration only with its deletions. A request that is sent again after a failover therefore does
//! not run: the first attempt may have reached the target, whose clients may have changed the keys since.

mod probe;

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
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow};
use crate::order::outcome::Outcome;
use crate::reactor::app::Cx;
use crate::reactor::limits::OutputLimits;
use crate::reactor::net::Net;
use crate::reactor::protocol::{ClientFactory, Factory, Protocol};
use crate::store::working;
use crate::wire::decode::{Decoder, Limits, Value};
use crate::wire::encode::encode_request;
use crate::wire::reply::Reply;

use super::{blocking, once, run};

/// The error of a RESTORE that this node has sent itself.
pub(super) const OWN_TARGET: &str =
    "ERR MIGRATE is sending this key from here: its target must be another server or database";
/// The time between two checks whether its keys are still lent, and their number.
const LOCK_PAUSE: Duration = Duration::from_millis(5);
const LOCK_PAUSES_MAX: u32 = 1_000;
const NOT_CONNECTED: &str = "IOERR error or timeout connecting to the client";
const NO_REPLY: &str = "IOERR error or timeout reading to target instance";
const CHANGED: &str =
    "ERR a key has changed during MIGRATE: it remains here, and the target has its earlier value";
const NOT_DELETED: &str = "TRYAGAIN the leader has changed during MIGRATE: the keys remain here, and the target may have them";
const NOT_COMPARED: &str =
    "OOM the node lacks the memory to end MIGRATE: a key remains here, and the target has it";
const REPEATED: &str =
    "UNKNOWN a node was lost during MIGRATE: the keys remain here, and the target may have them";
const NO_CERTIFICATE: &str =
    "ERR tls-cluster demands TLS for MIGRATE, but this node has no certificate";

struct Migration {
    ticket: Ticket,
    /// The time at which the keys were serialized.
    at_ms: u64,
    /// The term of their shard at that time.
    term: u64,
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
    let config = &ctx.node.config;
    if config.options.tls.is_none() && config.values.get("tls-cluster") == "yes" {
        return ctx.error(NO_CERTIFICATE);
    }
    let (mut interpreter, _) = ctx.interpreter();
    interpreter.scope.view = View::Committed;
    let bytes = migrate
        .keys
        .iter()
        .map(|key| interpreter.serialized_bytes(key));
    if let Err(text) = working::ask(bytes.sum()) {
        return ctx.error(text);
    }
    let at_ms = interpreter.time.at_ms;
    let serialize = |key: &[u8]| Some((key.into(), interpreter.serialize(key, at_ms)?));
    let keys: Vec<(Box<[u8]>, _)> = migrate.keys.iter().filter_map(serialize).collect();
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
    let ticket = ctx.reserve_reply(spec.id, ctx.scope.only.unwrap_or(0));
    for (key, value) in &keys {
        let migrating = &mut ctx.node.waiting.migrating;
        migrating.add(ticket.db, key, &value.payload);
    }
    let migration = Rc::new(RefCell::new(Migration {
        ticket,
        at_ms,
        term: ctx.node.engine.keyspace.term(ticket.shard),
        keys,
        is_copy: migrate.is_copy,
        replace: migrate.replace,
        timeout,
        login: (login, 1 + usize::from(!migrate.login.is_empty())),
        is_connected: false,
        replies: Vec::new(),
    }));
    let (config, target) = (&ctx.node.config, migrate.target.clone());
    match config.values.get("tls-cluster") {
        "auto" if config.options.tls.is_some() && probe::is_local(&target) => {
            let then =
                move |net: &mut Net<'_, Node>, is_plain| dial(net, &target, is_plain, migration);
            probe::start(ctx.net, &migrate.target, timeout, Box::new(then));
        }
        mode => dial(ctx.net, &target, mode == "no", migration),
    }
    Flow::Barrier
}

/// Connects to the target. `is_plain`: without TLS, also if this node has it.
fn dial(net: &mut Net<'_, Node>, target: &str, is_plain: bool, migration: Rc<RefCell<Migration>>) {
    let (waiting, timeout) = (Rc::downgrade(&migration), migration.borrow().timeout);
    let connector = match is_plain {
        true => net.connect_plain(target, Box::new(Dialer(migration))),
        false => net.connect(target, Box::new(Dialer(migration))),
    };
    net.call_later(timeout, move |cx| {
        if waiting
            .upgrade()
            .is_some_and(|it| !it.borrow().is_connected)
        {
            cx.net.disconnect(connector);
        }
    });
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
        let migration = self.0.borrow();
        for (key, value) in &migration.keys {
            let migrating = &mut cx.app.waiting.migrating;
            migrating.remove(migration.ticket.db, key, &value.payload);
        }
        finish_unlocked(cx, Rc::clone(&self.0), LOCK_PAUSES_MAX);
    }
}

/// Ends a migration when none of its keys is lent: only then is it known whether they have changed.
fn finish_unlocked(cx: &mut Cx<'_, Node>, migration: Rc<RefCell<Migration>>, pauses: u32) {
    let is_lent = migration
        .borrow()
        .keys
        .iter()
        .any(|(key, _)| cx.app.engine.keyspace.is_locked(key));
    if !is_lent || pauses == 0 || migration.borrow().is_copy {
        return migration.borrow().finish(cx);
    }
    cx.net.call_later(LOCK_PAUSE, move |cx| {
        finish_unlocked(cx, migration, pauses - 1);
    });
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
            || cx.app.engine.keyspace.term(ticket.shard) != self.term
            || is_decided(cx.app)
        {
            let error = error.or(moved.next().map(|_| NOT_DELETED.into()));
            put(error, &mut Reply::new(&mut out, ticket.format));
            return answer::answer(
                cx.app,
                &mut cx.net,
                &ticket,
                1,
                (Outcome::Executed, &out),
                Vec::new(),
            );
        }
        let delete = |ctx: &mut Context<'_, '_, '_>| {
            let (mut interpreter, reply) = ctx.interpreter();
            for ((key, sent), _) in moved {
                if !working::is_available(interpreter.serialized_bytes(key)) {
                    error.get_or_insert_with(|| NOT_COMPARED.into());
                } else if interpreter.keyspace.is_locked(key)
                    || interpreter
                        .scope
                        .only
                        .is_some_and(|it| it != interpreter.keyspace.shard_of(key))
                    || interpreter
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
        };
        run::resume(cx.app, &mut cx.net, ticket, |ctx| {
            run::effect(ctx, ticket.command, ticket.shard, delete)
        });
    }
}
