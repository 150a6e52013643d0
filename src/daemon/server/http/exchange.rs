//! A request that is being answered: which commands it runs, and what their replies mean.
//!
//! Most requests are one command. Those with conditions (`If-Match`, `If-None-Match`) compare before they change a key:
//!
//! ```text
//!   WATCH key, GET key ─▶ compare ─▶ MULTI, SET or DEL, EXEC ─▶ 204
//!            ▲               └─▶ 412            └─ the key was changed meanwhile ─┐
//!            └──────────────────────────────────────────────────────────────────┘
//! ```
//!
//! The version of a value (`ETag`) is a hash of it.
//!
//! Some writes with a condition [keep a document](OnDocument), but store a string in any other key. The comparison
//! shows the type.

use std::time::Duration;

use siphasher::sip128::{Hasher128, SipHasher13};

use crate::store::WRONG_TYPE;
use crate::store::modules::json::normalized;
use crate::text::to_utf8;
use crate::wire::decode::Value;
use crate::wire::http::{Method, Request, Response, problem};

use super::{json, metrics};

/// A command and its arguments.
pub type Command = Vec<Vec<u8>>;

/// Longest value that has a version. Hashing a longer one would take more than ten milliseconds.
const VERSIONED_BYTES_MAX: usize = 8 << 20;
/// Attempts to change a key that others change at the same time.
const ATTEMPTS_MAX: u32 = 100;
/// Seconds that EXPIRE accepts at any time.
const TTL_MAX: u64 = 1 << 52;

/// What a request asks for.
#[derive(Debug)]
pub enum Action {
    /// This response.
    Respond(Response),
    /// A long body, which is read only if the credentials are valid.
    ReadBody {
        /// Whether the client waits for `100 Continue`.
        is_awaited: bool,
    },
    /// A key.
    Key(KeyAction),
    /// Commands, and their replies as they are.
    Commands(Vec<Command>),
    /// The same again and again, after this time: a line for each round.
    Stream(Vec<Command>, Duration),
    /// Commands, and what a function makes of their replies.
    Report(Vec<Command>, fn(&[Value]) -> Response),
}

/// A request for a key.
#[derive(Debug)]
pub struct KeyAction {
    /// The key.
    pub key: Vec<u8>,
    /// What to do with it.
    pub change: Change,
    /// Versions that it must have: `If-Match`.
    pub if_match: Option<String>,
    /// Versions that it must not have: `If-None-Match`.
    pub if_none_match: Option<String>,
    /// Whether the response contains the value in JSON.
    pub is_json: bool,
    /// Whether the key has turned out to hold no string, and is read as a JSON document.
    pub is_document: bool,
    /// Attempts so far.
    pub attempts: u32,
    /// The version of the value that is being set.
    pub version: Option<String>,
}

/// What to do with a key.
#[derive(Debug)]
pub enum Change {
    /// Return it.
    None,
    /// Set it.
    Set {
        /// The value.
        value: Vec<u8>,
        /// Seconds after which it expires; `None`: never.
        ttl: Option<u64>,
        /// What happens if the key is a JSON document.
        on_document: OnDocument,
    },
    /// Store a JSON document, or merge one into it.
    Document(DocumentWrite),
    /// Delete it.
    Delete,
}

/// What a write with a condition does to a JSON document. One without a condition overwrites it.
#[derive(Debug)]
pub enum OnDocument {
    /// It becomes a string.
    Overwrite,
    /// It stays a document, whose text is the value.
    Keep,
    /// It stays a document, with this text.
    KeepAs(Vec<u8>),
}

/// A write of a JSON document.
#[derive(Debug)]
pub struct DocumentWrite {
    /// The commands, which run as one unit.
    pub commands: Vec<Command>,
    /// The version afterwards, if it is known.
    pub version: Option<String>,
}

impl DocumentWrite {
    /// Replaces a value of any type by a document, and its expiry. The text is checked first, so JSON.SET cannot fail
    /// after DEL.
    ///
    /// # Errors
    /// The response, if the text or the expiry is invalid.
    pub fn replacing(key: &[u8], text: &[u8], ttl: Option<u64>) -> Result<DocumentWrite, Response> {
        if ttl > Some(TTL_MAX) {
            return Err(problem(400, "'ttl' is too large"));
        }
        let text = to_utf8(text);
        let stored = normalized(&text).map_err(|error| json::error(error.as_bytes()))?;
        let mut commands = vec![
            command(&[b"DEL", key]),
            command(&[b"JSON.SET", key, b"$", &text]),
        ];
        commands.extend(ttl.map(|it| command(&[b"EXPIRE", key, it.to_string().as_bytes()])));
        Ok(DocumentWrite {
            commands,
            version: version(&stored),
        })
    }
}

/// What to do next.
#[derive(Debug)]
pub enum Step {
    /// Run commands.
    Run(Vec<Command>),
    /// Send a line of the response, and continue after this time.
    Continue(Vec<u8>, Duration),
    /// Read the body, after sending `100 Continue` if that is awaited.
    ReadBody {
        /// Whether it is.
        is_awaited: bool,
    },
    /// Send the response.
    Respond(Response),
}

#[derive(Debug)]
enum Stage {
    /// The user is changed.
    Authenticate,
    /// The database is selected.
    Select,
    /// The commands of the action run.
    Run,
    /// The present version is read.
    Compare,
    /// MULTI runs alone before these commands. If it were refused after they are sent, they would run one by one.
    Begin(Vec<Command>),
    /// The key is changed if it is still the same.
    Change,
}

/// A request that is being answered, with the replies to its commands so far.
#[derive(Debug)]
pub struct Exchange {
    /// The replies that have arrived.
    pub replies: Vec<Value>,
    /// How many there will be.
    pub expected: usize,
    /// Whether it waits for the next round.
    pub is_resting: bool,
    /// Whether the response has no body.
    pub is_head: bool,
    /// Whether the connection stays open.
    pub keeps_alive: bool,
    /// Whether the request has the version HTTP/1.0.
    pub is_old: bool,
    /// The header `Authorization`.
    pub authorization: Option<String>,
    /// The database, unless it is 0.
    pub db: Option<u64>,
    /// Whether the maps in the replies are [tagged](json::tag_maps).
    pub tags_maps: bool,
    action: Action,
    stage: Stage,
}

/// A command from words and keys.
pub fn command<A: AsRef<[u8]>>(arguments: &[A]) -> Command {
    let arguments = arguments.iter().map(|argument| argument.as_ref().to_vec());
    arguments.collect()
}

impl Exchange {
    /// The answer to a request. `found`: what it asks for, or the response of a request that asks for nothing valid.
    pub fn new(request: &Request, found: Result<Action, Response>) -> Exchange {
        Exchange {
            replies: Vec::new(),
            expected: 0,
            is_resting: false,
            is_head: request.method == Method::Head,
            keeps_alive: request.keeps_alive,
            is_old: request.is_old,
            authorization: request.headers.authorization.clone(),
            db: None,
            tags_maps: false,
            action: found.unwrap_or_else(Action::Respond),
            stage: Stage::Run,
        }
    }

    /// Whether it runs commands.
    pub fn has_commands(&self) -> bool {
        !matches!(self.action, Action::Respond(_))
    }

    /// Whether the replies to all commands of the last step have arrived.
    pub fn has_all_replies(&self) -> bool {
        self.replies.len() == self.expected
    }

    /// The first step in a session that is logged out. `is_open`: the default user needs no password.
    pub fn authenticate(&mut self, is_open: bool) -> Step {
        match self.authorization.as_deref().map(credentials) {
            None if is_open => self.start(),
            // Before the body reaches the session, which limits the input of unauthenticated clients.
            None => Step::Respond(json::error(b"NOAUTH Authentication required.")),
            Some(None) => {
                let reason = "Authorization must be 'Basic …' or 'Bearer TOKEN'";
                Step::Respond(problem(401, reason))
            }
            Some(Some(login)) => {
                self.stage = Stage::Authenticate;
                Step::Run(vec![login])
            }
        }
    }

    /// The header `Authorization`, if the last step was a successful login with it.
    pub fn accepted_authorization(&self) -> Option<&str> {
        match (&self.stage, &self.replies[..]) {
            (Stage::Authenticate, [Value::Simple(_)]) => self.authorization.as_deref(),
            _ => None,
        }
    }

    /// The first step.
    pub fn start(&mut self) -> Step {
        let Some(db) = self.db.filter(|_| self.has_commands()) else {
            return self.run();
        };
        self.stage = Stage::Select;
        Step::Run(vec![command(&["SELECT", &db.to_string()])])
    }

    /// The first step in the right database.
    fn run(&mut self) -> Step {
        self.stage = Stage::Run;
        match &mut self.action {
            &mut Action::ReadBody { is_awaited } => Step::ReadBody { is_awaited },
            Action::Respond(response) => Step::Respond(std::mem::take(response)),
            Action::Commands(commands) if commands.is_empty() => {
                Step::Respond(json::response(|reply| reply.array(0)))
            }
            Action::Commands(commands) | Action::Report(commands, _) => {
                Step::Run(std::mem::take(commands))
            }
            Action::Stream(commands, _) => Step::Run(commands.clone()),
            Action::Key(action) if action.must_compare() => {
                self.stage = Stage::Compare;
                Step::Run(action.watch())
            }
            Action::Key(action) => match action.commands() {
                single if single.len() == 1 => Step::Run(single),
                several => self.begin(Ok(several)),
            },
        }
    }

    /// The first step of a transaction with these commands, or the response that replaces it.
    fn begin(&mut self, commands: Result<Vec<Command>, Response>) -> Step {
        match commands {
            Ok(commands) => {
                self.stage = Stage::Begin(commands);
                Step::Run(vec![command(&["MULTI"])])
            }
            Err(response) => Step::Respond(response),
        }
    }

    /// The next step, after all replies have arrived.
    pub fn advance(&mut self) -> Step {
        let mut replies = std::mem::take(&mut self.replies);
        if self.tags_maps {
            replies.iter_mut().for_each(json::tag_maps);
        }
        let failed = replies.iter().find_map(|reply| match reply {
            Value::Error(text) => Some(&text[..]),
            _ => None,
        });
        match (&self.stage, &self.action) {
            (Stage::Run, Action::Commands(_)) => Step::Respond(json::array(&replies)),
            (Stage::Run, Action::Stream(_, interval)) => {
                Step::Continue(json::array(&replies).body, *interval)
            }
            (Stage::Run, Action::Report(_, report)) => Step::Respond(report(&replies)),
            (Stage::Authenticate | Stage::Select, _) if let Some(text) = failed => {
                Step::Respond(json::error(text))
            }
            (Stage::Authenticate, _) => self.start(),
            (Stage::Select, _) => self.run(),
            _ => self.advance_key(replies.last(), failed),
        }
    }

    /// The next step of a request for a key. `last`: the last reply; `failed`: the first error.
    fn advance_key(&mut self, last: Option<&Value>, failed: Option<&[u8]>) -> Step {
        let Action::Key(action) = &mut self.action else {
            return Step::Respond(problem(500, "the request has no response"));
        };
        let is_denied = failed.is_some_and(|text| text.starts_with(b"NOPERM"));
        let is_wrong_type = failed.is_some_and(|text| text.starts_with(b"WRONGTYPE"));
        match self.stage {
            Stage::Run | Stage::Compare if is_wrong_type && action.may_be_document() => {
                action.is_document = true;
                self.run()
            }
            // If JSON.GET is refused to this user, the error of GET stands.
            Stage::Run | Stage::Compare if action.is_document && is_denied => {
                Step::Respond(json::error(WRONG_TYPE.as_bytes()))
            }
            _ if let Some(text) = failed => Step::Respond(json::error(text)),
            Stage::Compare => {
                let commands = action.compare(last.and_then(bytes_of));
                self.begin(commands)
            }
            Stage::Begin(ref mut commands) => {
                let mut commands = std::mem::take(commands);
                commands.push(command(&["EXEC"]));
                self.stage = Stage::Change;
                Step::Run(commands)
            }
            Stage::Change => match last {
                Some(Value::Array(results)) => {
                    let failed = results.iter().find(|it| matches!(it, Value::Error(_)));
                    Step::Respond(action.response(failed.or(results.last())))
                }
                _ if action.attempts == ATTEMPTS_MAX => {
                    Step::Respond(problem(503, "others change the key all the time"))
                }
                _ => {
                    action.attempts += 1;
                    action.is_document = false;
                    self.run()
                }
            },
            _ => Step::Respond(action.response(last)),
        }
    }
}

/// The AUTH command for the header `Authorization`; `None`: it is malformed.
fn credentials(header: &str) -> Option<Command> {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    let (scheme, value) = header.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(command(&["AUTH", value.trim()])),
        "basic" => {
            let decoded = STANDARD.decode(value.trim()).ok()?;
            let colon = decoded.iter().position(|&byte| byte == b':')?;
            let (user, password) = (&decoded[..colon], &decoded[colon + 1..]);
            let user = if user.is_empty() { b"default" } else { user };
            Some(command(&[b"AUTH", user, password]))
        }
        _ => None,
    }
}

fn bytes_of(value: &Value) -> Option<&[u8]> {
    match value {
        Value::Bulk(text) | Value::Simple(text) => Some(text),
        _ => None,
    }
}

/// The version of a value, in quotes; `None` if it is too long to have one.
pub fn version(value: &[u8]) -> Option<String> {
    let mut hasher = SipHasher13::new();
    std::hash::Hasher::write(&mut hasher, value);
    (value.len() <= VERSIONED_BYTES_MAX)
        .then(|| format!("\"{:032x}\"", hasher.finish128().as_u128()))
}

/// Whether a list of versions contains that of a value. `weak`: the prefix of weak versions if they count, else empty.
fn matches(list: &str, present: Option<&[u8]>, weak: &str) -> bool {
    let version = present.and_then(version);
    // A repeated header has been joined to one list, so `*` may be any of its items.
    list.split(',').any(|item| match item.trim() {
        "*" => present.is_some(),
        tag => Some(tag.trim_start_matches(weak)) == version.as_deref(),
    })
}

impl KeyAction {
    /// Whether the change depends on the present value.
    fn must_compare(&self) -> bool {
        let has_condition = self.if_match.is_some() || self.if_none_match.is_some();
        has_condition && !matches!(self.change, Change::None)
    }

    /// Whether WRONGTYPE is a reason to try JSON.GET.
    fn may_be_document(&self) -> bool {
        let has_read = self.must_compare() || matches!(self.change, Change::None);
        has_read && !self.is_document
    }

    fn getter(&self) -> &'static str {
        if self.is_document { "JSON.GET" } else { "GET" }
    }

    /// The commands that watch the key, and read it.
    fn watch(&self) -> Vec<Command> {
        ["WATCH", self.getter()]
            .map(|word| command(&[word.as_bytes(), &self.key]))
            .into()
    }

    /// The commands that change the watched key if its value fulfils the conditions; otherwise the response.
    fn compare(&mut self, present: Option<&[u8]>) -> Result<Vec<Command>, Response> {
        // Conditions do not apply to a request that fails without them (RFC 9110, section 13.2.1).
        if present.is_none() && matches!(self.change, Change::Delete) {
            return Err(self.response(None));
        }
        if !self.has_required_version(present) || self.has_excluded_version(present) {
            return Err(problem(412, "the key has another version"));
        }
        self.commands_for(self.is_document && present.is_some())
    }

    /// The commands that change the watched key. `self.change` stays: the next attempt may find another type.
    fn commands_for(&mut self, is_document: bool) -> Result<Vec<Command>, Response> {
        let (text, ttl) = match &self.change {
            Change::Set {
                value,
                ttl,
                on_document,
            } if is_document => match on_document {
                OnDocument::Keep => (value, *ttl),
                OnDocument::KeepAs(text) => (text, *ttl),
                OnDocument::Overwrite => return Ok(self.commands()),
            },
            _ => return Ok(self.commands()),
        };
        let write = DocumentWrite::replacing(&self.key, text, ttl)?;
        self.version = write.version;
        Ok(write.commands)
    }

    /// Whether a value fulfils `If-Match`, which compares strongly.
    fn has_required_version(&self, present: Option<&[u8]>) -> bool {
        let list = self.if_match.as_ref();
        list.is_none_or(|list| matches(list, present, ""))
    }

    /// Whether a value violates `If-None-Match`, which compares weakly.
    fn has_excluded_version(&self, present: Option<&[u8]>) -> bool {
        let list = self.if_none_match.as_ref();
        list.is_some_and(|list| matches(list, present, "W/"))
    }

    /// The commands. SET takes the value, unless that may be needed for another attempt.
    fn commands(&mut self) -> Vec<Command> {
        let may_repeat = self.must_compare();
        match &mut self.change {
            Change::None => vec![command(&[self.getter().as_bytes(), &self.key])],
            Change::Document(write) => write.commands.clone(),
            Change::Delete => vec![command(&[b"DEL", &self.key[..]])],
            Change::Set { value, ttl, .. } => {
                self.version = version(value);
                let mut words = command(&[b"SET", &self.key[..]]);
                words.push(match may_repeat {
                    true => value.clone(),
                    false => std::mem::take(value),
                });
                words.extend(
                    ttl.iter()
                        .flat_map(|ttl| command(&["EX", &ttl.to_string()])),
                );
                vec![words]
            }
        }
    }

    /// The response for the reply to the command.
    fn response(&self, reply: Option<&Value>) -> Response {
        if let Some(Value::Error(text)) = reply {
            return json::error(text);
        }
        let key = String::from_utf8_lossy(&self.key);
        let is_missing = matches!(reply, None | Some(Value::Nil | Value::Int(0)));
        match &self.change {
            Change::None | Change::Delete if is_missing => {
                problem(404, &format!("there is no key '{key}'"))
            }
            Change::None => self.value(reply.and_then(bytes_of).unwrap_or_default()),
            Change::Set { .. } => self.done(self.version.clone()),
            Change::Document(write) => self.done(write.version.clone()),
            Change::Delete => self.done(None),
        }
    }

    fn done(&self, version: Option<String>) -> Response {
        let response = match self.is_json {
            true => json::response(|reply| {
                reply.map(1);
                reply.bulk(b"ok");
                reply.boolean(true);
            }),
            false => Response::new(204, "", ""),
        };
        match version {
            Some(version) => response.with("ETag", version),
            None => response,
        }
    }

    fn value(&self, value: &[u8]) -> Response {
        let version = version(value);
        let response = match self.is_json {
            _ if !self.has_required_version(Some(value)) => {
                problem(412, "the key has another version")
            }
            _ if self.has_excluded_version(Some(value)) => Response::new(304, "", ""),
            true if self.is_document => json::document(&self.key, value),
            true => json::response(|reply| {
                reply.map(2);
                reply.bulk(b"key");
                reply.bulk(&self.key);
                reply.bulk(b"value");
                reply.bulk(value);
            }),
            false if self.is_document => Response::new(200, json::JSON, value),
            // Never text/html: a stored page must not run in a browser.
            false => Response::new(200, "application/octet-stream", value),
        };
        let response = response.with("Cache-Control", "no-cache");
        match version {
            Some(version) => response.with("ETag", version),
            None => response,
        }
    }
}

/// The sections of INFO that Prometheus gets.
pub fn metrics() -> Action {
    let info = command(&["INFO", "EVERYTHING", "REPLICAS", "HISTOGRAMS"]);
    Action::Report(vec![info], metrics::response)
}
