//! The order of one client's replies, when its commands are finished out of order by several shards and nodes.
//!
//! ```text
//!   pending commands   0  1  2  3  4
//!   finished           ✓  .  ✓  ✓  .      the replies to 2 and 3 are kept until 1 is finished
//!                         ▲ next
//! ```
//!
//! A command that is answered at once takes no number: it only runs when no reply is pending.
//!
//! The replies to a pipeline, a *burst*, arrive from several nodes within a moment. Sending each one as it arrives
//! costs this node and the client a system call for a few bytes. The replies whose turn has come are therefore *corked*
//! until the burst is complete, up to [`CORKED_BYTES_MAX`] and for at most twice [`CORK`]; [`Corks`] lists their
//! clients.
//!
//! The same holds for the replies to `MULTI`, to queued commands and to writes that have changed nothing, if a write of
//! their pipeline waits for a sync. Replies to reads are not corked for that.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use crate::order::closing::Unanswered;
use crate::reactor::id::ConnId;
use crate::testing::buggify::{self, Size};

/// Corked replies of one client, in bytes.
const CORKED_BYTES_MAX: usize = 16 << 10;
/// Capacity that a client's cork keeps, in bytes.
const KEPT_BYTES_MAX: usize = 2 << 10;
/// Replies are corked at least this long, unless their burst is complete before, and at most twice as long.
pub const CORK: Duration = Duration::from_millis(2);

/// Capacity for places that the queue of an idle client keeps.
const KEPT_PLACES_MAX: usize = 256;

/// The commands whose replies have one number.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    /// What they may have done.
    pub kind: Unanswered,
    /// How many replies the client expects for them.
    pub replies: u32,
}

impl Place {
    /// The place of one command without an effect.
    pub const HARMLESS: Place = Place {
        kind: Unanswered::Harmless,
        replies: 1,
    };
}

/// The pending replies of one client.
#[derive(Debug, Default)]
pub struct ReplyQueue {
    /// Numbers assigned so far.
    assigned: u64,
    /// Number of the next reply to send.
    next: u64,
    /// The places from `next` on.
    places: VecDeque<Place>,
    /// Replies that arrived early, from `next + 1` on.
    early: VecDeque<Option<Box<[u8]>>>,
    /// Messages that directly follow the reply with a number.
    following: BTreeMap<u64, Vec<u8>>,
    /// Published messages that follow those.
    published: BTreeMap<u64, Vec<u8>>,
    /// End of the burst that `next` belongs to.
    burst_end: u64,
    corked: Vec<u8>,
}

impl ReplyQueue {
    /// Assigns a number to a command that is answered later.
    pub fn assign(&mut self, place: Place) -> u64 {
        self.places.push_back(place);
        self.assigned += 1;
        self.assigned - 1
    }

    /// Adds a write whose reply is sent together with the one that has the last number.
    pub fn merge(&mut self) {
        // A place without replies is that of silent commands, which merge only with each other.
        if let Some(last) = self.places.back_mut().filter(|it| it.replies > 0) {
            last.kind = Unanswered::Write;
            last.replies += 1;
        }
    }

    /// The place of each pending number.
    pub fn places(&self) -> impl Iterator<Item = (u64, Place)> {
        self.pending().zip(self.places.iter().copied())
    }

    /// The reply with this pending number, if it has arrived early.
    pub fn early_reply(&self, number: u64) -> Option<&[u8]> {
        let at = number.checked_sub(self.next + 1)?;
        self.early.get(at as usize)?.as_deref()
    }

    /// The invalidations that directly follow the reply with this number.
    pub fn messages_after(&self, number: u64) -> &[u8] {
        self.following.get(&number).map_or(&[], Vec::as_slice)
    }

    /// Numbers assigned so far.
    pub fn assigned(&self) -> u64 {
        self.assigned
    }

    /// Number of the next reply to send.
    pub fn next_number(&self) -> u64 {
        self.next
    }

    /// Whether the reply with this number is the next one to send.
    pub fn is_next(&self, number: u64) -> bool {
        self.next == number
    }

    /// The numbers of the replies that were not sent.
    pub fn pending(&self) -> Range<u64> {
        self.next..self.assigned
    }

    /// Notes that the next reply was appended to `out`, and appends the replies that were waiting for it.
    pub fn advance(&mut self, out: &mut Vec<u8>) {
        if self.next >= self.burst_end {
            self.burst_end = self.assigned;
        }
        loop {
            if !self.following.is_empty() {
                out.extend(self.following.remove(&self.next).into_iter().flatten());
            }
            if !self.published.is_empty() {
                out.extend(self.published.remove(&self.next).into_iter().flatten());
            }
            self.next += 1;
            self.places.pop_front();
            let Some(Some(reply)) = self.early.pop_front() else {
                break;
            };
            out.extend_from_slice(&reply);
        }
        if self.places.is_empty() {
            self.places.shrink_to(KEPT_PLACES_MAX);
        }
    }

    /// The bytes that directly follow the pending reply with this number.
    pub fn following(&mut self, number: u64) -> &mut Vec<u8> {
        debug_assert!(self.pending().contains(&number));
        self.following.entry(number).or_default()
    }

    /// Keeps a published message until the pending reply with this number is sent. Returns true if it is the first one
    /// behind that reply.
    pub fn push_after(&mut self, number: u64, message: &[u8]) -> bool {
        debug_assert!(self.pending().contains(&number));
        let messages = self.published.entry(number).or_default();
        messages.extend_from_slice(message);
        messages.len() == message.len()
    }

    /// Takes the published messages behind the replies up to this number.
    pub fn take_published(&mut self, number: u64) -> Vec<u8> {
        let due = self.published.extract_if(..=number, |_, _| true);
        due.flat_map(|(_, messages)| messages).collect()
    }

    /// Bytes of the published messages that are kept.
    pub fn published_bytes(&self) -> usize {
        self.published.values().map(Vec::len).sum()
    }

    /// Keeps a reply that is not the next one.
    pub fn keep(&mut self, number: u64, reply: &[u8]) {
        debug_assert!(number > self.next);
        let at = (number - self.next - 1) as usize;
        if self.early.len() <= at {
            self.early.resize(at + 1, None);
        }
        self.early[at] = Some(reply.into());
    }

    /// Bytes of replies that were not sent.
    pub fn bytes(&self) -> usize {
        let early = self.early.iter().flatten();
        early.map(|reply| reply.len()).sum::<usize>() + self.corked.len() + self.published_bytes()
    }

    /// Corks `out`, which is empty afterwards, and returns true. Returns false if `out` must be sent now: the corked
    /// replies are then prepended.
    pub fn cork(&mut self, out: &mut Vec<u8>) -> bool {
        let is_complete = self.next >= self.burst_end;
        self.cork_if(!is_complete, out)
    }

    /// As [`cork`](Self::cork), whatever the burst: `expects_more` decides.
    #[inline(always)]
    pub fn cork_if(&mut self, expects_more: bool, out: &mut Vec<u8>) -> bool {
        if expects_more
            && self.corked.len() + out.len() <= buggify::size(Size::Corked, CORKED_BYTES_MAX)
        {
            self.corked.append(out);
            return true;
        }
        if !self.corked.is_empty() {
            out.splice(..0, self.corked.drain(..));
            self.corked.shrink_to(KEPT_BYTES_MAX);
        }
        false
    }

    /// Takes the corked replies.
    pub fn uncork(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.corked)
    }
}

/// Clients with corked replies, in two generations.
#[derive(Debug, Default)]
pub struct Corks {
    /// Since the last timer.
    new: Vec<ConnId>,
    /// Since the timer before.
    old: Vec<ConnId>,
}

impl Corks {
    /// Adds a client. Returns true if the caller has to start the timer ([`CORK`]).
    pub fn add(&mut self, conn: ConnId) -> bool {
        let is_first = self.new.is_empty() && self.old.is_empty();
        self.new.push(conn);
        is_first
    }

    /// After the timer: clients whose replies must be sent, and whether the timer has to be started again.
    pub fn take_due(&mut self) -> (Vec<ConnId>, bool) {
        let new = std::mem::take(&mut self.new);
        let due = std::mem::replace(&mut self.old, new);
        (due, !self.old.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assign(queue: &mut ReplyQueue, count: usize) {
        for _ in 0..count {
            queue.assign(Place::HARMLESS);
        }
    }

    /// Finishes commands in this order. Returns what is sent after each.
    fn sent(queue: &mut ReplyQueue, numbers: &[u64]) -> Vec<String> {
        let mut all = Vec::new();
        for &number in numbers {
            let reply = [b'0' + number as u8];
            let mut out = Vec::new();
            if queue.is_next(number) {
                out.extend_from_slice(&reply);
                queue.advance(&mut out);
                queue.cork(&mut out);
            } else {
                queue.keep(number, &reply);
            }
            all.push(String::from_utf8(out).unwrap());
        }
        all
    }

    #[test]
    fn replies_are_sent_in_the_order_of_their_commands() {
        let mut queue = ReplyQueue::default();
        assign(&mut queue, 5);
        let sent = sent(&mut queue, &[2, 1, 4, 0, 3]);
        assert_eq!(sent.concat(), "01234");
    }

    #[test]
    fn a_complete_burst_is_sent_at_once_and_not_delayed_by_the_next_one() {
        let mut queue = ReplyQueue::default();
        assign(&mut queue, 3);
        assert_eq!(sent(&mut queue, &[0, 2]), ["", ""]);
        assign(&mut queue, 2);
        assert_eq!(sent(&mut queue, &[1, 3, 4]), ["012", "", "34"]);
    }

    #[test]
    fn corked_replies_are_sent_when_they_exceed_the_limit() {
        let mut queue = ReplyQueue::default();
        assign(&mut queue, 3);
        assert_eq!(sent(&mut queue, &[0]), [""]);
        assert_eq!(queue.uncork(), b"0");
        let mut out = vec![b'x'; CORKED_BYTES_MAX];
        queue.advance(&mut out);
        assert!(queue.cork(&mut out));
        out.push(b'y');
        queue.advance(&mut out);
        assert!(!queue.cork(&mut out));
        assert_eq!(out.len(), CORKED_BYTES_MAX + 1);
    }

    #[test]
    fn corked_replies_are_due_after_two_timers() {
        let mut corks = Corks::default();
        let conn = ConnId::NONE;
        assert!(corks.add(conn) && !corks.add(conn));
        assert_eq!(corks.take_due(), (vec![], true));
        assert!(!corks.add(conn));
        assert_eq!(corks.take_due(), (vec![conn, conn], true));
        assert_eq!(corks.take_due(), (vec![conn], false));
        assert!(corks.add(conn));
    }
}
