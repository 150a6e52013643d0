//! A leader's copy of a shard: an abstract log, keys, and the real ledger.
//!
//! A key is a letter, and its value lists the ids of the units that have written it. The checks of single messages and
//! entries are here. They use the [`History`] of the log, so they do not depend on the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use marline::command::loan::{Claim, LockName, Record, Return};
use marline::command::ranges::MAIN;
use marline::command::session::RequestId;
use marline::loan::Replica;
use marline::loan::lender::{Admission, Keys};
use marline::loan::message::{Contents, Message, Refusal, Request};
use marline::store::ledger::Ledger;
use marline::store::undo::undo_log::Mark;

/// The keys of each shard.
pub(super) const KEYS: [&str; 3] = ["m", "ab", "x"];
/// The key of `main`. Every unit there writes it, so it also serves as the table of sessions.
pub(super) const MAIN_KEY: char = 'm';

/// Keys with their values.
pub(super) type Values = BTreeMap<char, String>;

/// The shard that owns a key.
pub(super) fn owner(key: char) -> u16 {
    let shard = KEYS.iter().position(|keys| keys.contains(key));
    shard.expect("the key is in KEYS") as u16
}

/// The images of keys, as in `a=1w b=1`.
pub(super) fn encode(values: impl Iterator<Item = (char, String)>) -> Bytes {
    let images: Vec<_> = values.map(|(key, it)| format!("{key}={it}")).collect();
    images.join(" ").into()
}

/// The keys and values in images.
pub(super) fn decode(images: &[u8]) -> Values {
    let text = String::from_utf8_lossy(images);
    let pair = |it: &str| (char::from(it.as_bytes()[0]), it[2..].to_owned());
    text.split_whitespace().map(pair).collect()
}

fn includes(claim: &Claim, key: char) -> bool {
    claim.is_whole() || claim.keys.contains(&[key as u8][..])
}

/// An entry of the log, which is committed or undone as a whole.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Entry {
    records: Vec<Record>,
    /// New values. Those of a unit in `main` include its borrowed keys.
    values: Values,
    /// The lock whose RETURN has brought the values. `None` if a unit has computed them.
    returned: Option<LockName>,
}

/// A summary of the committed entries.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct History {
    pub(super) values: Values,
    /// The locks that have not ended.
    locks: BTreeMap<LockName, Claim>,
    /// The other locks, with the values that were returned.
    pub(super) ended: BTreeMap<LockName, Bytes>,
    /// The changes of the first return for each lock.
    pub(super) decided: BTreeMap<(u16, LockName), Bytes>,
    outbox: BTreeSet<(u16, LockName)>,
}

impl History {
    fn apply(&mut self, shard: u16, entry: &Entry) {
        if let Some(name) = entry.returned {
            assert!(
                self.locks.contains_key(&name),
                "invariant 3: RETURN is applied without {name:?}"
            );
        }
        for (&key, value) in entry.values.iter().filter(|it| owner(*it.0) == shard) {
            let holder = self.locks.iter().find(|(_, claim)| includes(claim, key));
            assert!(
                holder.map(|(&name, _)| name) == entry.returned,
                "invariant 2: {key} is written while its lock is {holder:?}"
            );
            self.values.insert(key, value.clone());
        }
        for record in &entry.records {
            match record {
                Record::Layout(_)
                | Record::Step(_)
                | Record::Mark(_)
                | Record::Piece(..)
                | Record::Purge(..) => unreachable!("the model has no moves"),
                Record::Lock(lock) => {
                    let mut others = self.locks.iter().filter(|it| *it.0 != lock.name);
                    assert!(
                        !others.any(|(_, claim)| claim.conflicts(&lock.claim)),
                        "invariant 2: a key has two locks"
                    );
                    assert!(
                        !self.ended.contains_key(&lock.name),
                        "invariant 3: the name of a lock is used again"
                    );
                    self.locks.insert(lock.name, lock.claim.clone());
                }
                Record::Unlock(name) => {
                    if self.locks.remove(name).is_some() {
                        let changes = encode(entry.values.clone().into_iter());
                        self.ended.insert(*name, changes);
                    }
                }
                Record::Outbox(it) => {
                    let name = (it.lender, it.lock);
                    assert!(
                        it.changes.is_empty() || !self.decided.contains_key(&name),
                        "invariant 4: a unit commits after another return of {name:?}"
                    );
                    self.decided.entry(name).or_insert(it.changes.clone());
                    self.outbox.insert(name);
                }
                Record::Forget(lender, name) => drop(self.outbox.remove(&(*lender, *name))),
            }
        }
    }

    /// Whether the entry is committed from which a message follows.
    fn permits(&self, message: &Message) -> bool {
        match message {
            Message::Grant(grant) => self.locks.get(&grant.lock).is_some_and(|claim| {
                let images = decode(&grant.contents.images);
                images.keys().all(|&key| includes(claim, key))
            }),
            Message::Held(names) => names.iter().all(|it| self.locks.contains_key(it)),
            Message::Return(it) => self.outbox.contains(&(it.lender, it.lock)),
            Message::Returned(name) => self.ended.contains_key(name),
            Message::Lend(_) | Message::Refuse(..) | Message::Await(_) | Message::Ready(_) => true,
        }
    }
}

/// The state of a shard on one leader.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Shard {
    pub(super) number: u16,
    pub(super) ledger: Rc<Ledger>,
    pub(super) history: Rc<History>,
    /// The mark of an entry is its position here, from 1.
    uncommitted: Vec<Rc<Entry>>,
}

impl Shard {
    pub(super) fn new(number: u16) -> Shard {
        let mut shard = Shard {
            number,
            ..Shard::default()
        };
        let keys = KEYS[usize::from(number)].chars();
        Rc::make_mut(&mut shard.history).values = keys.map(|key| (key, String::new())).collect();
        shard
    }

    /// Number of uncommitted entries.
    pub(super) fn uncommitted(&self) -> u8 {
        self.uncommitted.len() as u8
    }

    /// The value of a key after all entries.
    pub(super) fn latest(&self, key: char) -> &str {
        let mut written = self.uncommitted.iter().filter_map(|it| it.values.get(&key));
        written.next_back().unwrap_or(&self.history.values[&key])
    }

    /// Whether reads and writes of a key wait.
    pub(super) fn is_locked(&self, key: char) -> bool {
        self.ledger.is_locked(&[key as u8])
    }

    /// Undoes the uncommitted entries after the first `kept` ones.
    pub(super) fn undo(&mut self, kept: u8) {
        self.uncommitted.truncate(kept.into());
        Rc::make_mut(&mut self.ledger).undo(Mark::from(kept) + 1);
    }
}

/// The results of a step outside of its leader.
#[derive(Default)]
pub(super) struct Output {
    /// Messages, each with its lender.
    pub(super) sent: Vec<(u16, Message)>,
    /// The values that each newly committed unit has written.
    pub(super) committed: Vec<Values>,
}

/// How a lender answers the requests that meet no lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Admit {
    Lock,
    Wait,
    Refuse,
}

/// A shard during one step, as the state machines see it.
pub(super) struct Turn<'s> {
    pub(super) shard: &'s mut Shard,
    pub(super) admit: Admit,
    pub(super) output: Output,
    /// Whether records join the last entry. Otherwise each gets its own, which may be lost separately.
    is_joined: bool,
}

impl<'s> Turn<'s> {
    pub(super) fn new(shard: &'s mut Shard) -> Turn<'s> {
        Turn {
            shard,
            admit: Admit::Lock,
            output: Output::default(),
            is_joined: false,
        }
    }

    fn append(&mut self, values: Values, returned: Option<LockName>) {
        self.shard.uncommitted.push(Rc::new(Entry {
            records: Vec::new(),
            values,
            returned,
        }));
    }

    /// Appends the entry of a unit, with the records that `log` adds.
    pub(super) fn execute(&mut self, values: Values, log: impl FnOnce(&mut Self)) {
        self.append(values, None);
        self.is_joined = true;
        log(self);
        self.is_joined = false;
    }

    /// Commits the oldest uncommitted entry.
    pub(super) fn commit(&mut self) {
        let entry = self.shard.uncommitted.remove(0);
        let ledger = Rc::make_mut(&mut self.shard.ledger);
        ledger.commit(1);
        // Renumber the other entries, so that states do not differ by their marks alone.
        ledger.undo(2);
        for (mark, later) in (1..).zip(&self.shard.uncommitted) {
            for record in &later.records {
                ledger.apply(record.clone(), mark);
            }
        }
        Rc::make_mut(&mut self.shard.history).apply(self.shard.number, &entry);
        if entry.returned.is_none() && !entry.values.is_empty() {
            self.output.committed.push(entry.values.clone());
        }
    }
}

impl Replica for Turn<'_> {
    fn ledger(&self) -> &Ledger {
        &self.shard.ledger
    }

    fn log(&mut self, record: Record) {
        if !self.is_joined {
            self.append(Values::new(), None);
        }
        // Only one record joins the changes of a return.
        self.is_joined &= self.shard.number == MAIN;
        let entry = self.shard.uncommitted.last_mut().expect("an entry is open");
        Rc::make_mut(entry).records.push(record.clone());
        let mark = self.shard.uncommitted().into();
        Rc::make_mut(&mut self.shard.ledger).apply(record, mark);
    }

    fn send(&mut self, lender: u16, message: Message) {
        assert!(
            self.shard.history.permits(&message),
            "invariant 1: {} is sent without a committed entry",
            describe(&message)
        );
        self.output.sent.push((lender, message));
    }

    fn at_ms(&self) -> u64 {
        0
    }
}

impl Keys for Turn<'_> {
    fn admit(&mut self, _: &Request, _: u64) -> Admission {
        match self.admit {
            Admit::Lock => Admission::Lock(None),
            Admit::Wait => Admission::Wait,
            Admit::Refuse => Admission::Refuse(Refusal::NoMemory),
        }
    }

    fn contents(&mut self, request: &Request) -> Result<Contents, Refusal> {
        let keys = request.demand.claim.keys.iter().map(|it| char::from(it[0]));
        let images = encode(keys.map(|key| (key, self.shard.latest(key).to_owned())));
        Ok(Contents {
            images,
            ..Contents::default()
        })
    }

    fn take_back(&mut self, returned: &Return, _: Option<RequestId>) {
        self.append(decode(&returned.changes), Some(returned.lock));
        self.is_joined = true;
    }
}

/// A message as a trace shows it.
pub(super) fn describe(message: &Message) -> String {
    let lock = |it: &LockName| format!("lock {} of attempt {}", it.serial, it.attempt);
    match message {
        Message::Lend(it) => format!("LEND attempt {}, round {}", it.attempt, it.round),
        Message::Grant(it) => {
            let images = &it.contents.images;
            format!("GRANT {}, round {}, {images:?}", lock(&it.lock), it.round)
        }
        Message::Refuse(attempt, _) => format!("REFUSE attempt {attempt}"),
        Message::Held(names) => format!("HELD {:?}", Vec::from_iter(names.iter().map(lock))),
        Message::Return(it) => format!("RETURN {}, {:?}", lock(&it.lock), it.changes),
        Message::Returned(name) => format!("RETURNED {}", lock(name)),
        Message::Await(_) | Message::Ready(_) => format!("{message:?}"),
    }
}
