//! A *burst*: the writes that a client has pipelined after all its earlier replies, on shared connections.
//!
//! ```text
//!   SET a   SET b   SET c   SET d        a and c go to one leader, b and d to another, each in one frame
//!   OK      declined   OK   declined     a leader declines all that follow a write which it has not executed
//!           SET b (OK)      SET d        on the own connection; the reply to c waits for that to b
//! ```
//!
//! A write that has its reply is never sent again. No further request is sent until all responses have arrived, so
//! none overtakes a declined one.

use crate::command::route::Reach;
use crate::command::spec::CommandSpec;
use crate::wire::request::Args;

use super::Conversation;
use super::flight::{Burst, Overtakers, Router, Slot, WINDOW};

/// A longer burst would delay the requests of other clients.
const BURST_BYTES_MAX: usize = 64 << 10;

impl Conversation {
    /// Whether all requests without a reply are one burst. A write joins only a burst, so the last one shows that.
    #[inline]
    pub fn is_burst(&self) -> bool {
        let last = self.requests.back();
        last.is_some_and(|it| it.shard.is_some() && it.kind.is_write())
    }

    /// Whether it has several writes for shared connections.
    #[inline]
    pub fn has_long_burst(&self) -> bool {
        self.requests.len() > 1 && self.is_burst()
    }

    /// Adds a new write of so many bytes to the burst, or begins one. Returns false if it cannot run beside the earlier
    /// requests, because it has to follow one that takes another frame.
    #[inline]
    pub(super) fn join_burst(
        &mut self,
        router: Router<'_>,
        spec: &CommandSpec,
        args: Args<'_>,
        shard: u16,
        bytes: usize,
    ) -> bool {
        let fits = self.requests.len() < WINDOW && self.unsent_bytes() + bytes <= BURST_BYTES_MAX;
        if self.requests.is_empty() {
            self.standing.burst = Burst::default();
        } else if !self.is_burst() || !fits {
            return false;
        }
        let (burst, is_push) = (&mut self.standing.burst, spec.is_push());
        burst.has_several_keys |= spec.keys.positions(args).nth(1).is_some();
        let follows_all = burst.has_several_keys
            || (router.routes).is_some_and(|it| !it.are_exact || it.is_last(shard));
        let awaited = match follows_all {
            true => burst.all,
            false if is_push => burst.plain,
            false => Reach::None,
        };
        burst.all = burst.all.and(Reach::One(shard));
        if !is_push {
            burst.plain = burst.plain.and(Reach::One(shard));
        }
        awaited.is_within(shard)
    }

    /// Before the writes of a burst are sent again: removes those that have their replies.
    #[cold]
    pub(super) fn set_answered_aside(&mut self) {
        if !self.has_shared_write() {
            return;
        }
        let (mut at, mut start) = (0, self.begin);
        for slot in std::mem::take(&mut self.sent.flight).slots {
            let request = self.requests[at];
            let Slot::Answered(outcome, reply) = slot else {
                self.sent.flight.slots.push_back(slot);
                (at, start) = (at + 1, start + request.bytes);
                continue;
            };
            self.requests.remove(at);
            self.text.drain(start..start + request.bytes);
            self.sent.remove(&request);
            self.note_answered(&request);
            let earlier = at.checked_sub(1).expect("the first reply is passed on");
            let after = self.requests[earlier].number;
            let joined = self.overtakers.pop_if(|it| it.after == after);
            let mut replies = joined.map(|it| it.replies).unwrap_or_default();
            self.write_reply(outcome, &reply, &mut replies);
            self.overtakers.push(Overtakers { after, replies });
        }
    }

    /// The replies that follow that to the write with this number.
    pub(super) fn replies_after(&self, number: u64) -> &[u8] {
        let found = self.overtakers.iter().find(|it| it.after == number);
        found.map_or(&[], |it| &it.replies)
    }

    /// After the client has got a reply from its own connection: appends those that have waited for it.
    #[inline]
    pub fn pass_overtakers(&mut self, out: &mut Vec<u8>) {
        if let Some(first) = self.overtakers.first()
            && !self.numbers().take(WINDOW).any(|it| it == first.after)
        {
            out.append(&mut self.overtakers.remove(0).replies);
        }
    }
}
