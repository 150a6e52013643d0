//! The end of a unit that has waited: it holds parts of the [loans](super::state) and of the gatherings.

use std::collections::BTreeSet;

use super::sharing_state::AsideKey;
use super::state::Progress;
use crate::command::loan::{Claim, Extent};
use crate::loan::message::Demand;
use crate::node::Node;
use crate::node::peers::Cluster;
use crate::node::peers::forwarded::ParkedCommand;
use crate::node::peers::frames::Response;
use crate::node::peers::gathering::Gathering;
use crate::reactor::id::ConnId;

impl Node {
    /// A unit has ended: it borrows nothing any more, gets no further lock, and its polls end.
    pub fn end_unit(&mut self, progress: &Progress) {
        if let Some(unit) = progress.unit {
            self.loans.borrower.remove(unit);
        }
        if let Some(token) = progress.referral {
            self.loans.referrals.remove(&token);
        }
        for &token in progress
            .polls
            .iter()
            .chain(progress.searching.polls.values())
        {
            self.cluster.end_poll(token);
        }
    }

    /// Lets the borrower lock all lenders, without reading their keys. Returns the number of that unit.
    pub fn lock_lenders(&mut self) -> u64 {
        let claims = self.engine.owners().lenders(Claim {
            extent: Extent::Shard,
            ..Claim::default()
        });
        let demand = |claim| Demand {
            claim,
            only_reads: true,
            ..Demand::default()
        };
        let demands = claims
            .into_iter()
            .map(|(lender, claim)| (lender, demand(claim)));
        self.loans.borrower.add(demands.collect())
    }

    /// Ends the waiting units of a closed link.
    pub fn end_units_of(&mut self, link: ConnId) {
        let waiting = &mut self.loans.aside;
        let ended = waiting.extract_if(.., |((conn, _), _), _| *conn == link);
        for (_, aside) in ended.collect::<Vec<_>>() {
            self.end_unit(&aside.progress);
            for token in aside.inquiries.into_values() {
                self.cluster.end_poll(token);
            }
        }
    }

    /// RECALL: gives up the last waiting units of a client, as far as they have these ids. Its first one has begun.
    pub fn recall_units(&mut self, key: AsideKey, ids: &[u8]) {
        let (Some(aside), Some(peers)) = (self.loans.aside.get_mut(&key), self.cluster.peers_mut())
        else {
            return;
        };
        let ids: BTreeSet<u64> = (ids.as_chunks().0.iter().copied())
            .map(u64::from_le_bytes)
            .collect();
        let is_named = |it: &&ParkedCommand| ids.contains(&it.request().head.id);
        let count = aside
            .commands
            .iter()
            .skip(1)
            .rev()
            .take_while(is_named)
            .count();
        let ((link, _), _) = key;
        for command in aside.commands.drain(aside.commands.len() - count..) {
            let id = command.request().head.id;
            peers.forwarded.respond(link, id, Response::Recalled);
            if let Some(token) = aside.inquiries.remove(&id) {
                peers.gatherings.remove(token);
            }
        }
    }
}

impl Cluster {
    /// The poll with a token, unless it has ended.
    pub fn poll(&self, token: u64) -> Option<&Gathering> {
        self.peers()?.gatherings.get(token)
    }

    /// Ends a poll.
    pub fn end_poll(&mut self, token: u64) -> Option<Gathering> {
        self.peers_mut()?.gatherings.remove(token)
    }
}
