//! The end of a unit that has waited: it holds parts of the [loans](super::loans) and of the gatherings.

use super::Node;
use super::loans::Progress;
use super::peers::gathering::Gathering;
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
            self.end_poll(token);
        }
    }

    /// Ends the waiting units of a closed link.
    pub fn end_units_of(&mut self, link: ConnId) {
        let waiting = &mut self.loans.aside;
        let ended = waiting.extract_if(.., |((conn, _), _), _| *conn == link);
        for (_, aside) in ended.collect::<Vec<_>>() {
            self.end_unit(&aside.progress);
        }
    }

    /// The poll with a token, unless it has ended.
    pub fn poll(&self, token: u64) -> Option<&Gathering> {
        self.peers.as_ref()?.gatherings.get(token)
    }

    /// Ends a poll.
    pub fn end_poll(&mut self, token: u64) -> Option<Gathering> {
        self.peers.as_mut()?.gatherings.remove(token)
    }
}
