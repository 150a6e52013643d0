//! The requests of a client that have no reply yet, so that another node can continue when one is lost.
//!
//! ```text
//!   requests   GET a   BLPOP b   GET c   AUTH …      the node is lost
//!   repeated   GET a   BLPOP b   GET c   AUTH …      on the next node, in the same order
//! ```
//!
//! - Reads are repeated. So are commands that wait for elements and remove them, and transactions of single writes:
//!   with an id, by which the next leader knows whether they were executed (`REPL ONCE`).
//! - If anything else may have been executed, the connection is closed, as if the client had been connected to the lost
//!   node. Programs connect again then, but many stop at an error that Redis does not have.
//! - What a connection remembers (AUTH, HELLO, SELECT, READONLY …) is sent to the next node first.
//! - Watched keys, a subscription, MONITOR, CLIENT TRACKING and the formats of `HELLO LINE` belong to one node: if it
//!   is lost, the connection is closed as well.
//! - CLIENT TRACKING cannot name another client (REDIRECT), which may be connected to another node under this id.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::command::id::CommandId;
use crate::command::spec::{CommandSpec, Group, flag};
use crate::command::{parse, resolve};
use crate::slot;
use crate::wire::encode::encode_request;
use crate::wire::http::Method;
use crate::wire::request::{Args, Limits, Parser, Progress};

/// Longest request or reply on a connection that clients share.
pub const SHARED_BYTES_MAX: usize = 64 << 10;
/// Requests of a client that such a connection has at the same time.
const SHARED_REQUESTS_MAX: usize = 64;

/// What a request means for the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// It can be repeated.
    Repeatable,
    /// The connection remembers it.
    Setting(CommandId),
    /// It may change something, or miss something if it is repeated.
    Once,
    /// It watches keys, which only this node knows.
    Watches,
    /// It begins a transaction.
    Begins,
    /// It ends the transaction.
    Ends { is_repeatable: bool },
    /// It ends the watches outside of a transaction.
    Unwatches,
}

/// Sent in place of a CLIENT TRACKING that names another client: the node replies that there is none with this id.
const REDIRECT_TO_NONE: &[u8] = b"CLIENT TRACKING ON REDIRECT -1\r\n";

#[derive(Debug, Clone, Copy)]
struct Request {
    bytes: usize,
    kind: Kind,
    /// The slot of its key if it can be sent through a shared connection.
    sharing: Option<Option<u16>>,
    /// Whether it is within `REPL ONCE`.
    has_id: bool,
}

/// What the client has sent since MULTI or WATCH.
#[derive(Debug, Clone, Copy, Default)]
struct Present {
    is_watching: bool,
    /// Whether a transaction has begun.
    is_queueing: bool,
    /// Number of its commands.
    queued: usize,
    /// How many of them are single writes.
    single: usize,
}

impl Present {
    /// Whether EXEC can be repeated.
    fn is_repeatable(self) -> bool {
        self.queued > 0 && self.queued == self.single && !self.is_watching
    }
}

/// The part of a first attempt that is changed for the next one.
const FIRST_ATTEMPT: &[u8] = b"ONCE\r\n$1\r\n1\r\n";
/// Where the number of the attempt is there, from the end.
const ATTEMPT: usize = 3;

/// Requests that give a connection its state, in their order. Connections with equal settings are equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Settings(Vec<(CommandId, Vec<u8>)>);

impl Settings {
    /// Adds a request that has succeeded. A login takes the place of the first one: what follows that may need it.
    fn add(&mut self, id: CommandId, text: &[u8]) {
        let mut parser = Parser::default();
        let parsed = parser.next(text, &Limits::trusted(text.len()), false);
        if id != CommandId::Hello || !matches!(parsed, Ok(Progress::Request { .. })) {
            return self.replace(id, text.to_vec());
        }
        // A later HELLO or AUTH replaces only a part of HELLO.
        let args = parser.args(text);
        let mut options = args.skip(args.len().min(2));
        let mut add = |id, name: &[&[u8]], values: Args<'_>| {
            let (words, mut text) = (name.iter().copied().chain(values.iter()), Vec::new());
            encode_request(&words.collect::<Vec<_>>(), &mut text);
            self.replace(id, text);
        };
        while let Some(word) = options.get(0) {
            let (id, name, count): (_, &[&[u8]], _) = match parse::is(word, "AUTH") {
                true => (CommandId::Auth, &[b"AUTH"], 3),
                false => (
                    CommandId::ClientSetname,
                    &[b"HELLO", args.at(1), b"SETNAME"],
                    2,
                ),
            };
            let count = options.len().min(count);
            add(id, name, options.take(count).skip(1));
            options = options.skip(count);
        }
        if args.len() > 1 {
            add(CommandId::Hello, &[], args.take(2));
        }
    }

    fn replace(&mut self, id: CommandId, text: Vec<u8>) {
        let earlier = self.0.iter().position(|(known, _)| *known == id);
        self.0.retain(|(known, _)| *known != id);
        let at = earlier.filter(|_| id == CommandId::Auth);
        self.0.insert(at.unwrap_or(self.0.len()), (id, text));
    }

    /// The requests, and how many there are.
    pub fn requests(&self) -> (Vec<u8>, usize) {
        let texts = self.0.iter().flat_map(|(_, text)| text);
        (texts.copied().collect(), self.0.len())
    }

    /// Whether reads may go to any replica.
    pub fn reads_replicas(&self) -> bool {
        let last = self
            .0
            .iter()
            .rfind(|(id, _)| matches!(id, CommandId::Readonly | CommandId::Readwrite));
        last.is_some_and(|(id, _)| *id == CommandId::Readonly)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Conversation {
    /// Requests without a reply: `text[begin..]`.
    text: Vec<u8>,
    begin: usize,
    requests: VecDeque<Request>,
    /// How many of them the present node has.
    sent: usize,
    settings: Rc<Settings>,
    /// Whether a key is watched.
    is_bound: bool,
    present: Present,
    /// Requests of the present transaction that were answered, and how many there are.
    queued: (Vec<u8>, usize),
    /// Whether the client needs a connection of its own: it sends long pipelines, long values or special commands.
    is_private: bool,
    /// Whether its connection has a state that cannot be repeated.
    is_fixed: bool,
    /// Whether it has sent a command that may block.
    may_block: bool,
    /// Whether bytes are only passed on.
    is_raw: bool,
    /// Bytes after the requests that the node does not have yet.
    unsent_raw: usize,
}

impl Conversation {
    /// Whether bytes are only passed on.
    pub fn is_raw(&self) -> bool {
        self.is_raw
    }

    /// Whether nothing waits for a reply.
    pub fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether a node has a request without a reply.
    pub fn is_waiting(&self) -> bool {
        self.sent > 0
    }

    /// Whether there is something to send.
    pub fn has_unsent(&self) -> bool {
        self.sent < self.requests.len() || self.unsent_raw > 0
    }

    /// Whether the next request can be sent to another node than the last one.
    pub fn is_movable(&self) -> bool {
        let is_bound = self.is_bound || self.queued.1 > 0;
        !(self.is_raw || is_bound || self.is_fixed || self.is_waiting())
    }

    /// Whether the node must learn at once that the client sends no more.
    pub fn passes_on_end(&self) -> bool {
        self.is_raw || self.may_block
    }

    /// What a connection must be sent before the requests of this client.
    pub fn settings(&self) -> &Rc<Settings> {
        &self.settings
    }

    /// From now on, the client has a connection of its own.
    pub fn make_private(&mut self) {
        self.is_private = true;
    }

    /// Whether the requests without a reply can be sent through a connection that other clients use as well: the slot
    /// of the first key, and whether all of them only read.
    pub fn shareable(&self) -> Option<(Option<u16>, bool)> {
        let slot = self.requests.front()?.sharing?;
        let is_shareable = !self.is_private && self.requests.iter().all(|it| it.sharing.is_some());
        let is_read = self.requests.iter().all(|it| it.kind == Kind::Repeatable);
        is_shareable.then_some((slot, is_read))
    }

    /// The client has sent a request. `random` becomes its id if it needs one.
    pub fn on_request(&mut self, args: Args<'_>, bytes: &[u8], random: u64) {
        let spec = resolve::command(args);
        self.may_block |= spec.is_some_and(|spec| spec.is(flag::BLOCKING));
        let before = self.present;
        let kind = self.follow(kind_of(spec, args), args);
        let is_pop = spec.is_some_and(resolve::removes_elements) && !before.is_queueing;
        let is_exec = spec.is_some_and(|spec| spec.id == CommandId::Exec);
        let is_repeatable = before.is_repeatable();
        if is_pop || is_exec && is_repeatable {
            self.is_private = true;
            let id = random.to_string();
            let once = [&b"REPL"[..], b"ONCE", b"1", id.as_bytes()];
            let (all, mut bytes) = (once.into_iter().chain(args.iter()), Vec::new());
            encode_request(&all.collect::<Vec<_>>(), &mut bytes);
            let kind = match is_pop {
                true => Kind::Repeatable,
                false => Kind::Ends { is_repeatable },
            };
            self.push(&bytes, kind, None);
            self.requests.back_mut().expect("it was added").has_id = true;
            return;
        }
        let names_client = spec.is_some_and(|spec| spec.id == CommandId::ClientTracking)
            && args.iter().any(|word| parse::is(word, "REDIRECT"));
        let bytes = if names_client {
            REDIRECT_TO_NONE
        } else {
            bytes
        };
        let is_setting = matches!(kind, Some(Kind::Setting(_)));
        // Others would have to wait for it.
        let is_long = bytes.len() > SHARED_BYTES_MAX || self.requests.len() >= SHARED_REQUESTS_MAX;
        self.is_private |= is_long || kind.is_none() || !(is_setting || is_shareable(spec));
        self.is_fixed |= !is_setting && spec.is_some_and(has_state);
        self.is_raw |= kind.is_none();

        let key = || {
            let spec = spec?;
            args.get(spec.keys.positions(args).next()?)
        };
        let is_sharing = !self.is_private && !is_setting;
        self.push(
            bytes,
            kind.unwrap_or(Kind::Once),
            is_sharing.then(|| key().map(slot::of_key)),
        );
    }

    /// Follows the transaction that the client is sending. Returns what the next request means there.
    fn follow(&mut self, kind: Option<Kind>, args: Args<'_>) -> Option<Kind> {
        let (kind, present) = (kind?, &mut self.present);
        match kind {
            Kind::Ends { .. } | Kind::Setting(CommandId::Reset) => *present = Present::default(),
            _ if present.is_queueing => {
                present.queued += 1;
                present.single += usize::from(resolve::is_single_write(args));
                // It is not executed yet.
                let is_setting = matches!(kind, Kind::Setting(_));
                return Some(if is_setting { kind } else { Kind::Repeatable });
            }
            Kind::Begins => present.is_queueing = true,
            Kind::Watches => present.is_watching = true,
            Kind::Unwatches => present.is_watching = false,
            _ => {}
        }
        Some(kind)
    }

    /// The client has sent a request over HTTP.
    pub fn on_http_request(&mut self, method: Method, bytes: &[u8]) {
        let is_read = matches!(method, Method::Get | Method::Head | Method::Options);
        let kind = match is_read {
            true => Kind::Repeatable,
            false => Kind::Once,
        };
        self.push(bytes, kind, None);
    }

    fn push(&mut self, bytes: &[u8], kind: Kind, sharing: Option<Option<u16>>) {
        self.text.extend_from_slice(bytes);
        self.requests.push_back(Request {
            bytes: bytes.len(),
            kind,
            sharing,
            has_id: false,
        });
    }

    /// From now on, bytes are only passed on.
    pub fn pass_on(&mut self) {
        (self.is_raw, self.is_private) = (true, true);
    }

    /// The client has sent bytes that are only passed on.
    pub fn on_raw(&mut self, bytes: &[u8]) {
        self.text.extend_from_slice(bytes);
        self.unsent_raw += bytes.len();
    }

    /// What the node does not have yet.
    pub fn take_unsent(&mut self) -> &[u8] {
        let requests = self.requests.range(self.sent..).map(|it| it.bytes);
        let unsent = requests.sum::<usize>() + std::mem::take(&mut self.unsent_raw);
        self.sent = self.requests.len();
        if self.is_raw && self.requests.is_empty() {
            // Nothing of it is needed again.
            self.text.drain(..self.text.len() - unsent);
            self.begin = self.text.len();
        }
        &self.text[self.text.len() - unsent..]
    }

    /// The same for a shared connection, up to the first request that does not fit there, and how many requests it is.
    pub fn take_shared(&mut self) -> (&[u8], usize) {
        let sent = self.requests.range(..self.sent).map(|it| it.bytes);
        let begin = self.begin + sent.sum::<usize>();
        let unsent = self.requests.range(self.sent..);
        let (mut bytes, mut count) = (0, 0);
        for request in unsent.take_while(|it| it.sharing.is_some()) {
            (bytes, count) = (bytes + request.bytes, count + 1);
        }
        self.sent += count;
        (&self.text[begin..begin + bytes], count)
    }

    /// The first request has its reply, which may be an error.
    pub fn finish_first(&mut self, is_error: bool) {
        if let Some(request) = self.requests.pop_front() {
            self.sent = self.sent.saturating_sub(1);
            let end = self.begin + request.bytes;
            let text = &self.text[self.begin..end];
            match request.kind {
                Kind::Ends { .. } => self.queued = (Vec::new(), 0),
                Kind::Begins if is_error => {}
                Kind::Begins => self.queued = (text.to_vec(), 1),
                _ if self.queued.1 > 0 => {
                    self.queued.0.extend_from_slice(text);
                    self.queued.1 += 1;
                }
                _ => {}
            }
            match request.kind {
                Kind::Watches => self.is_bound = true,
                Kind::Ends { .. } | Kind::Unwatches => self.is_bound = false,
                Kind::Setting(CommandId::Reset) => self.settings = Rc::default(),
                Kind::Setting(id) if !is_error => {
                    Rc::make_mut(&mut self.settings).add(id, text);
                }
                _ => {}
            }
            self.begin = end;
        }
        // Each byte moves at most once on average.
        if self.begin * 2 >= self.text.len() {
            self.text.drain(..self.begin);
            self.begin = 0;
        }
    }

    /// The node was lost; `is_cut`: in the middle of a reply. Returns whether another node can continue; all requests
    /// are unsent then.
    pub fn on_lost(&mut self, is_cut: bool) -> bool {
        let mut sent = self.requests.range(..self.sent);
        let is_executed = sent.any(|it| {
            let ends = Kind::Ends {
                is_repeatable: false,
            };
            it.kind == Kind::Once || it.kind == ends
        });
        let is_binding = self.requests.iter().any(|it| it.kind == Kind::Watches);
        let can_continue = !(self.is_raw || self.is_bound || is_cut || is_binding || is_executed);
        if can_continue {
            let mut at = self.begin;
            for request in self.requests.range(..self.sent) {
                let text = &mut self.text[at..at + request.bytes];
                at += request.bytes;
                let mut places = text.windows(FIRST_ATTEMPT.len());
                if request.has_id
                    && let Some(place) = places.position(|part| part == FIRST_ATTEMPT)
                {
                    text[place + FIRST_ATTEMPT.len() - ATTEMPT] = b'2';
                }
            }
            self.sent = 0;
        }
        can_continue
    }

    /// What the next node must be sent before the requests without a reply: the beginning of the present transaction.
    /// Also returns how many requests that is.
    pub fn queued(&self) -> (&[u8], usize) {
        (&self.queued.0, self.queued.1)
    }

    /// Removes all requests: no node can be reached. Returns how many there were.
    pub fn fail(&mut self) -> usize {
        self.text.clear();
        (self.begin, self.sent) = (0, 0);
        self.requests.drain(..).count()
    }
}

/// What a request means; `None`: from then on, bytes are only passed on.
fn kind_of(spec: Option<&CommandSpec>, args: Args<'_>) -> Option<Kind> {
    use CommandId as Id;
    // The node closes the connection, so no other client may share it.
    let is_http = args.get(2).is_some_and(|word| word.starts_with(b"HTTP/"));
    let is_invalid = spec.is_none_or(|spec| !spec.takes(args.len()));
    if is_invalid && (is_http || parse::is(args.at(0), "HOST:") || parse::is(args.at(0), "PROXY")) {
        return None;
    }
    let Some(spec) = spec else {
        // An error is the only reply.
        return Some(Kind::Repeatable);
    };
    Some(match spec.id {
        Id::Subscribe
        | Id::Psubscribe
        | Id::Ssubscribe
        | Id::Monitor
        | Id::ReplTail
        | Id::Replconf
        | Id::Sync
        | Id::ClientReply
        | Id::ClientTracking
        | Id::Quit => return None,
        Id::Hello
            if args
                .get(1)
                .is_some_and(|version| !matches!(version, b"2" | b"3")) =>
        {
            return None;
        }
        Id::Auth
        | Id::Hello
        | Id::Reset
        | Id::Select
        | Id::Readonly
        | Id::Readwrite
        | Id::ClientSetname
        | Id::ClientSetinfo => Kind::Setting(spec.id),
        Id::Watch => Kind::Watches,
        Id::Multi => Kind::Begins,
        Id::Exec => Kind::Ends {
            is_repeatable: false,
        },
        Id::Discard => Kind::Ends {
            is_repeatable: true,
        },
        Id::Unwatch => Kind::Unwatches,
        Id::Ping | Id::Echo | Id::Time | Id::Info | Id::Dbsize | Id::Command => Kind::Repeatable,
        Id::Xread if resolve::reads_from_last(args) => Kind::Once,
        _ if spec.is(flag::READONLY) => Kind::Repeatable,
        _ => Kind::Once,
    })
}

/// Whether a command is short, and independent of the connection that sends it.
fn is_shareable(spec: Option<&CommandSpec>) -> bool {
    spec.is_none_or(|spec| {
        let is_brief = matches!(spec.id, CommandId::Ping | CommandId::Echo);
        (spec.parser.is_some() || is_brief) && !spec.is(flag::BLOCKING)
    })
}

/// Whether a command may leave a state in its connection.
fn has_state(spec: &CommandSpec) -> bool {
    let is_harmless = matches!(
        spec.id,
        CommandId::Ping | CommandId::Echo | CommandId::ClientId | CommandId::ClientGetname
    );
    spec.group == Group::Connection && !is_harmless
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::request::OwnedArgs;

    fn add(conversation: &mut Conversation, line: &str) {
        let mut args = OwnedArgs::default();
        line.split(' ').for_each(|word| args.push(word.as_bytes()));
        conversation.on_request(args.args(), format!("{line}\r\n").as_bytes(), 7);
    }

    fn send(conversation: &mut Conversation, line: &str) -> String {
        add(conversation, line);
        String::from_utf8(conversation.take_unsent().to_vec()).unwrap()
    }

    fn finish(conversation: &mut Conversation) {
        conversation.finish_first(false);
    }

    #[test]
    fn reads_are_repeated_and_writes_are_not() {
        let mut it = Conversation::default();
        assert_eq!(send(&mut it, "AUTH secret"), "AUTH secret\r\n");
        for line in ["GET a", "SET b 1", "GET c"] {
            send(&mut it, line);
        }
        finish(&mut it);
        assert!(!it.on_lost(true), "half of a reply was sent");
        finish(&mut it);
        assert!(!it.on_lost(false), "SET may have been executed");
        finish(&mut it);
        add(&mut it, "INCR d");
        assert!(it.on_lost(false));
        assert_eq!(it.settings().requests(), (b"AUTH secret\r\n".to_vec(), 1));
        assert_eq!(it.take_unsent(), b"GET c\r\nINCR d\r\n");
    }

    #[test]
    fn a_command_that_removes_elements_is_repeated_with_its_id() {
        let mut it = Conversation::default();
        let sent = send(&mut it, "BLPOP a 0");
        assert!(sent.starts_with(
            "*7\r\n$4\r\nREPL\r\n$4\r\nONCE\r\n$1\r\n1\r\n$1\r\n7\r\n$5\r\nBLPOP\r\n"
        ));
        assert!(it.on_lost(false));
        let second = sent.replace("ONCE\r\n$1\r\n1", "ONCE\r\n$1\r\n2");
        assert_eq!(it.take_unsent(), second.as_bytes());
        finish(&mut it);
        send(&mut it, "MULTI");
        assert_eq!(send(&mut it, "BLPOP a 0"), "BLPOP a 0\r\n");
    }

    #[test]
    fn a_transaction_of_writes_is_repeated_from_its_beginning() {
        let mut it = Conversation::default();
        let sent = ["MULTI", "SET a 1", "INCR b"].map(|line| send(&mut it, line));
        (0..2).for_each(|_| finish(&mut it));
        assert!(it.on_lost(false) && !it.is_movable());
        assert_eq!(it.queued(), (sent[..2].concat().as_bytes(), 2));
        assert_eq!(it.take_unsent(), sent[2].as_bytes());
        finish(&mut it);
        assert!(send(&mut it, "EXEC").contains("ONCE") && it.on_lost(false));
        finish(&mut it);
        assert!(it.queued().1 == 0 && it.is_movable());
        for line in ["MULTI", "GET a", "EXEC"] {
            send(&mut it, line);
        }
        assert!(!it.on_lost(false), "its reply is not kept");
    }

    #[test]
    fn watches_and_subscriptions_end_with_their_node() {
        let mut it = Conversation::default();
        send(&mut it, "WATCH a");
        assert!(!it.on_lost(false));
        finish(&mut it);
        assert!(!it.on_lost(false) && !it.is_movable());
        send(&mut it, "UNWATCH");
        finish(&mut it);
        assert!(it.is_movable() && it.on_lost(false));
        send(&mut it, "XREAD BLOCK 0 STREAMS s $");
        assert!(!it.on_lost(false), "entries could be missed");
        finish(&mut it);
        add(&mut it, "BLPOP a 0");
        assert!(it.shareable().is_none() && it.on_lost(false));
        send(&mut it, "SUBSCRIBE a");
        assert!(it.is_raw() && !it.on_lost(false));
    }

    #[test]
    fn client_tracking_belongs_to_one_node_and_names_no_other_client() {
        let mut it = Conversation::default();
        let command = "CLIENT TRACKING ON BCAST";
        assert_eq!(send(&mut it, command), format!("{command}\r\n"));
        assert!(it.is_raw() && !it.on_lost(false));
        let mut it = Conversation::default();
        let sent = send(&mut it, "CLIENT TRACKING ON REDIRECT 7");
        assert_eq!(sent.as_bytes(), REDIRECT_TO_NONE);
    }

    #[test]
    fn short_requests_can_share_a_connection() {
        let mut it = Conversation::default();
        send(&mut it, "READONLY");
        assert_eq!(it.shareable(), None);
        finish(&mut it);
        assert!(it.settings().reads_replicas());
        add(&mut it, "GET foo");
        assert_eq!(it.shareable(), Some((Some(12182), true)));
        add(&mut it, "INCR a");
        assert_eq!(it.shareable(), Some((Some(12182), false)));
        add(&mut it, "READWRITE");
        assert_eq!(it.shareable(), None);
        assert_eq!(it.take_shared(), (&b"GET foo\r\nINCR a\r\n"[..], 2));
        assert_eq!(it.take_shared().1, 0);
        assert_eq!(it.take_unsent(), b"READWRITE\r\n");
        (0..3).for_each(|_| finish(&mut it));
        (0..=SHARED_REQUESTS_MAX).for_each(|_| add(&mut it, "PING"));
        assert_eq!(it.shareable(), None, "the pipeline is long");
        let mut special = Conversation::default();
        send(&mut special, "MULTI");
        finish(&mut special);
        add(&mut special, "SET a 1");
        assert_eq!(special.shareable(), None, "it is in a transaction");
    }

    #[test]
    fn the_latest_login_is_repeated_before_all_other_settings() {
        let mut it = Conversation::default();
        for line in ["HELLO 3 AUTH a secret", "SELECT 1", "HELLO", "HELLO 2"] {
            send(&mut it, line);
            finish(&mut it);
        }
        let rest = "SELECT 1\r\n*2\r\n$5\r\nHELLO\r\n$1\r\n2\r\n";
        let login = "*3\r\n$4\r\nAUTH\r\n$1\r\na\r\n$6\r\nsecret\r\n";
        assert_eq!(
            it.settings().requests(),
            (format!("{login}{rest}").into(), 3)
        );
        send(&mut it, "AUTH b other");
        finish(&mut it);
        assert_eq!(
            it.settings().requests(),
            (format!("AUTH b other\r\n{rest}").into(), 3)
        );
    }

    #[test]
    fn a_rejected_setting_is_not_repeated() {
        let mut it = Conversation::default();
        send(&mut it, "AUTH wrong");
        it.finish_first(true);
        assert_eq!(it.settings().requests().1, 0);
    }
}
