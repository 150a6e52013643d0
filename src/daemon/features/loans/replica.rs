//! A shard that this node leads, as the state machines of [loans](crate::loan) see it.

use std::collections::BTreeMap;

use super::rehearsal::Clock;
use super::state::{Lack, Lending, Referral};
use super::{cold_keys, remote, shared_grant};
use crate::command::codec::{Encoded, Trailing};
use crate::command::encode::{self, Change};
use crate::command::loan::{Claim, Extent, Record, Return};
use crate::command::op::{Action, Op};
use crate::command::ranges::MAIN;
use crate::command::remote::is_image;
use crate::command::session::{RequestId, decode_numbers};
use crate::disk::header::{LOANS_FORMAT, LOG_FORMAT, REMOTE_FORMAT};
use crate::engine::keyspace::replicas::Keeping;
use crate::engine::keyspace::{DbKey, KeyChanges};
use crate::exec::admit::{self, Space};
use crate::exec::{once, shortage};
use crate::features::eviction;
use crate::features::moves::step;
use crate::features::search::vacancies;
use crate::loan::Replica;
use crate::loan::borrower::Borrower;
use crate::loan::lender::{Admission, Keys, Lender};
use crate::loan::message::{Contents, Demand, Message, Refusal, Request, Watched};
use crate::node::Node;
use crate::node::clients::transaction::LeaderTerm;
use crate::node::pubsub::notifications;
use crate::reactor::net::Net;
use crate::store::images::Lent;
use crate::store::ledger::Ledger;
use crate::wire::reply::Reply;

/// A shard that this node leads.
pub struct Leading<'n> {
    node: &'n mut Node,
    shard: u16,
    /// Only [`advance_lender`] has one, and only that grants keys.
    clock: Option<Clock<'n>>,
}

/// Ends the roles of earlier terms, and gives a new leader of `main` its borrower.
pub fn update_roles(node: &mut Node, net: &mut Net<'_, Node>) {
    let (keyspace, loans) = (&node.engine.keyspace, &mut node.loans);
    let term = |shard| keyspace.can_execute(shard).then(|| keyspace.term(shard));
    loans
        .lending
        .retain(|&shard, it| term(shard) == Some(it.term));
    if loans.term != term(MAIN) {
        (loans.term, loans.borrower) = (term(MAIN), Borrower::new(net.random() >> 1));
        loans.last_unit_at_expiry = 0;
    }
}

/// Calls `step` with the borrower. This node must be able to write to `main`.
pub fn with_borrower(node: &mut Node, step: impl FnOnce(&mut Borrower, &mut Leading<'_>)) {
    debug_assert_eq!(node.loans.term, Some(node.engine.keyspace.term(MAIN)));
    let mut borrower = std::mem::take(&mut node.loans.borrower);
    let mut replica = Leading {
        node,
        shard: MAIN,
        clock: None,
    };
    step(&mut borrower, &mut replica);
    node.loans.borrower = borrower;
}

/// Calls `step` with the state of a lender, to which this node must be able to write.
pub fn with_lender(node: &mut Node, shard: u16, step: impl FnOnce(&mut Lending, &mut Leading<'_>)) {
    let term = node.engine.keyspace.term(shard);
    let mut lending = node
        .loans
        .lending
        .remove(&shard)
        .unwrap_or_else(|| Lending {
            term,
            lender: Lender::new(shard),
            waiters: BTreeMap::new(),
            checked: 0,
        });
    debug_assert!(lending.term == term && shard != MAIN);
    let clock = None;
    step(&mut lending, &mut Leading { node, shard, clock });
    node.loans.lending.insert(shard, lending);
}

/// Lets a lender lock and grant the keys that it can.
pub fn advance_lender(node: &mut Node, net: &mut Net<'_, Node>, shard: u16) {
    with_lender(node, shard, |lending, keys| {
        lending.lender.advance(&mut Leading {
            node: keys.node,
            shard,
            clock: Some(&mut || net.clock()),
        });
    });
}

impl Replica for Leading<'_> {
    fn ledger(&self) -> &Ledger {
        self.node.engine.keyspace.ledger(self.shard)
    }

    fn log(&mut self, record: Record) {
        if let Record::Outbox(returned) = &record {
            self.raise_format(returned);
            vacancies::before_return(self.node, &returned.changes);
            self.node.searches.on_return(&returned.changes);
        }
        let engine = &mut self.node.engine;
        // Another node may have got the map first.
        engine.log.raise_version(LOANS_FORMAT);
        engine.keyspace.change(
            self.shard,
            &Change::Loan(&record.encode()),
            engine.at_ms(),
            &mut engine.changes,
        );
    }

    fn send(&mut self, lender: u16, message: Message) {
        self.node.loans.outgoing.push((lender, message));
    }

    fn at_ms(&self) -> u64 {
        self.node.engine.at_ms()
    }
}

impl Keys for Leading<'_> {
    fn admit(&mut self, request: &Request, arrival: u64) -> Admission {
        let (node, shard, demand) = (&*self.node, self.shard, &request.demand);
        let is_decided =
            |id: Option<RequestId>| id.is_some_and(|id| once::is_decided(node, shard, id));
        let is_superseded =
            |it: &Referral| is_decided(it.id.zip(it.guard).map(|(id, guard)| id.of_attempt(guard)));
        let id = match demand
            .referral
            .map(|token| node.loans.referrals.get(&token))
        {
            None => None,
            Some(Some(it))
                if it.term == node.engine.keyspace.term(shard)
                    && !is_decided(it.id)
                    && !is_superseded(it) =>
            {
                it.id
            }
            Some(_) => return Admission::Refuse(Refusal::Unavailable),
        };
        let holder = id.and_then(|id| self.ledger().holder_of(id));
        // Blocked clients are served between two loans.
        let is_serving = node.loans.has_unserved
            && self
                .ledger()
                .holders(&demand.claim)
                .any(|it| it != request.attempt);
        // The unit ends when its own shard gets the fence too. An attempt that has locks must not wait for units that
        // may wait for those.
        if is_serving
            || matches!(demand.claim.extent, Extent::Step(start, end) if !step::is_ordered(node, shard, &(start..end)))
            || is_decided(demand.guard)
            || holder.is_some_and(|attempt| attempt != request.attempt)
            || node
                .waiting
                .pause
                .is_some_and(|it| it.includes_reads || !demand.only_reads)
            || request.round == 0
                && !self.ledger().has_paused()
                && node.loans.is_awaited(shard, &demand.claim, arrival)
        {
            return Admission::Wait;
        }
        if !demand.only_reads && request.round == 0 && shortage::awaits_room(node, shard) {
            self.node.memory.hard_limit.is_awaited = true;
            return Admission::Wait;
        }
        if let Some(refusal) = self.refusal(demand) {
            return Admission::Refuse(refusal);
        }
        match cold_keys::prefetch(self.node, shard, request) {
            Ok(true) => self.remove_expired(&demand.claim),
            Ok(false) => return Admission::Wait,
            Err(refusal) => return Admission::Refuse(refusal),
        }
        Admission::Lock(id)
    }

    fn prefetch(&mut self, request: &Request) -> Result<bool, Refusal> {
        // The values of the first round were read before the lock.
        match request.round {
            0 => Ok(true),
            _ => cold_keys::prefetch(self.node, self.shard, request),
        }
    }

    fn contents(&mut self, request: &Request) -> Result<Contents, Refusal> {
        eviction::evict(self.node);
        if request.round == 0 {
            self.touch(&request.demand);
        }
        // No sweep removes a key that was alive then.
        let at_ms = self.ledger().committed().locks()[&request.attempt].at_ms;
        let (demand, mut contents) = (&request.demand, Contents::default());
        let images = if let Extent::Step(start, end) = demand.claim.extent {
            let (departure, images) = step::departure(self.node, self.shard, start..end);
            contents.departure = Trailing(Some(departure));
            contents.is_busy = self.node.moves.are_lenders_busy()
                && (self.ledger().committed().layout()).is_some_and(|it| it.extension.is_some());
            images
        } else if let Some(guards) = demand.shared_guards() {
            let lent = self.lent(demand);
            let (images, exclusions) = shared_grant::grant(self.node, self.shard, &lent, guards)?;
            contents.exclusions = Some(exclusions);
            images
        } else {
            let clock = self.clock.as_mut().expect("the lender advances");
            let (images, answers) = remote::grant(self.node, self.shard, demand, at_ms, clock)?;
            contents.answers = answers;
            images
        };
        cold_keys::release(&mut self.node.tiering, self.shard, request);
        let lacks =
            |space| admit::write_error(self.node, self.shard, space, Lack::default()).is_some();
        let contents = Contents {
            images: images.into(),
            watches_until_ms: self.watches_until_ms(&request.demand.watched),
            lacks_memory: lacks(Space::Memory) && !lacks(Space::Log),
            lacks_space: lacks(Space::Log),
            ..contents
        };
        if contents.departure.0.is_none() {
            self.node.metrics.stats.loans.bytes += contents.bytes() as u64;
        }
        Ok(contents)
    }

    fn take_back(&mut self, returned: &Return, request: Option<RequestId>) {
        self.node.engine.raise_time(returned.at_ms);
        if step::is_step(&returned.changes) {
            return step::apply(self.node, self.shard, &returned.changes);
        }
        self.raise_format(returned);
        self.node.metrics.stats.loans.bytes += returned.changes.len() as u64;
        self.node.engine.keyspace.begin_unit();
        let (at_ms, shard, node) = (self.at_ms(), self.shard, &mut *self.node);
        for change in encode::changes(&returned.changes) {
            let engine = &mut node.engine;
            if !matches!(change, Change::One(_) | Change::Index(..)) {
                engine
                    .keyspace
                    .separate_unit(shard.into()..usize::from(shard) + 1, at_ms);
                engine.changes.has_flushed = true;
            }
            engine
                .keyspace
                .change(shard, &change, at_ms, &mut KeyChanges::default());
            engine.changes.writes += 1;
            if let Change::One(op) = &change
                && vacancies::may_occupy(op)
            {
                let term = engine.keyspace.term(shard);
                (engine.keyspace.shard_mut(shard).store_mut()).occupy(op.db, op.key, term);
            }
            if let Change::SwapDatabases(one, other) = change {
                engine.changes.swaps.push((one, other));
            } else if let Change::One(op) = change
                && engine.changes.recording
            {
                notifications::collect_returned(node, (op.db, op.key.into()));
            }
        }
        node.engine.keyspace.open_entry(shard, at_ms);
        if let Some(id) =
            request.filter(|&id| !returned.reply.is_empty() && !once::is_decided(node, shard, id))
        {
            let keeping = Keeping {
                is_due: true,
                is_latest: true,
            };
            node.engine
                .keyspace
                .keep_reply(shard, id, &returned.reply, at_ms, keeping);
        }
        notifications::hold(node, shard);
    }
}

impl Leading<'_> {
    /// Keeps earlier releases from opening a log whose return they cannot read, or would execute at another time.
    fn raise_format(&mut self, returned: &Return) {
        let log = &mut self.node.engine.log;
        if log.version() == LOG_FORMAT {
            return;
        }
        for change in encode::changes(&returned.changes) {
            if let Some(format) = change.module_format() {
                log.raise_version(format);
            } else if !is_image(&change) {
                log.raise_version(REMOTE_FORMAT);
            }
        }
    }

    fn lent<'a>(&'a self, demand: &'a Demand) -> Lent<'a> {
        remote::lent(&self.node.engine, self.shard, demand)
    }

    fn refusal(&self, demand: &Demand) -> Option<Refusal> {
        let lent = self.lent(demand);
        let is_overtaken = demand.pipeline.as_ref().is_some_and(|(id, numbers)| {
            decode_numbers(numbers).is_ok_and(|it| lent.store.sessions().is_overtaken(*id, &it))
                && once::may_have_ended(&self.node.engine, self.shard, *id)
        });
        match is_overtaken {
            true => Some(Refusal::Overtaken),
            false => remote::size_refusal(self.node, lent.bytes(), demand.bytes_max()),
        }
    }

    /// Counts a loan as a use of its keys, for eviction.
    fn touch(&mut self, demand: &Demand) {
        let used: Vec<DbKey> = self
            .lent(demand)
            .named()
            .map(|(db, key, _)| (db, key.into()))
            .collect();
        let (at_ms, store) = (
            self.at_ms(),
            self.node.engine.keyspace.shard_mut(self.shard).store_mut(),
        );
        for (db, key) in used.iter().filter(|(_, key)| !demand.unread.contains(key)) {
            store.apply(
                &Op {
                    db: *db,
                    key,
                    action: Action::Touch,
                },
                at_ms,
                &mut Reply::discarded(&mut Vec::new()),
            );
        }
    }

    /// Removes and reports the expired keys of a claim before they are locked: they have no images.
    fn remove_expired(&mut self, claim: &Claim) {
        let (at_ms, engine) = (self.at_ms(), &mut self.node.engine);
        let (all, mut expired) = (engine.keyspace.shard(self.shard).store(), Vec::new());
        for (db, store) in all.iter().filter(|(_, store)| store.expiring() > 0) {
            let has_expired =
                |key: &&[u8]| store.lookup(key, at_ms).is_none() && store.lookup(key, 0).is_some();
            let keys = claim.keys.iter().map(|key| &key[..]).filter(has_expired);
            expired.extend(
                keys.filter(|key| !all.ledger().latest().is_locked(key))
                    .map(|key| (db, key)),
            );
        }
        for (db, key) in expired {
            let (engine, action) = (&mut self.node.engine, Action::Del);
            engine.keyspace.change(
                self.shard,
                &Change::One(Op { db, key, action }),
                at_ms,
                &mut engine.changes,
            );
            notifications::hold(self.node, self.shard);
        }
    }

    /// The time after which a watched key or a field of it has expired; 0 if a watch is broken.
    fn watches_until_ms(&self, watched: &Watched) -> u64 {
        let (keyspace, shard) = (&self.node.engine.keyspace, self.shard);
        let leader_term = LeaderTerm {
            shard,
            term: keyspace.term(shard),
        };
        let until_ms = |key: &DbKey| {
            let Some(fields_ms) =
                self.node
                    .listeners
                    .watches
                    .unbroken_key(watched.client, leader_term, key)?
            else {
                return Some(u64::MAX);
            };
            let stored = keyspace.lookup(key.0, &key.1, self.at_ms())?;
            Some(stored.expire_at_ms.unwrap_or(u64::MAX).min(fields_ms))
        };
        watched
            .keys
            .iter()
            .map(|key| until_ms(key).unwrap_or(0))
            .min()
            .unwrap_or(u64::MAX)
    }
}
