//! CLIENT PAUSE on one node, and the state that the nodes of a cluster [send each other](crate::cluster::pause).
//!
//! Each PAUSE and UNPAUSE gets a *stamp* that is higher than all that its node knows. A pause holds unless an UNPAUSE
//! has a higher stamp. So a node may receive states late, repeatedly and in any order.
//!
//! ```text
//!   state = stamp of the last PAUSE u64 | of the last UNPAUSE u64 | nanoseconds left u64 | includes reads u64
//! ```
//!
//! Nothing is persisted: as in Redis, a pause ends when all processes have.

use std::time::Duration;

use super::waits::Reason;
use super::{Node, Waiting};
use crate::reactor::net::Net;
use crate::reactor::timer::{Nanos, TimerId};

/// The lowest bits of a stamp are random, so that two nodes do not choose the same one. The others are a time.
const RANDOM_BITS: u32 = 16;

/// The present pause of a node.
#[derive(Debug, Clone, Copy)]
pub struct Pause {
    /// When it ends.
    pub until: Nanos,
    /// Whether reads are paused as well.
    pub includes_reads: bool,
    /// The timer that ends it.
    timer: TimerId,
}

/// The stamps of the latest PAUSE and UNPAUSE; 0 if there was none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stamps {
    /// That of PAUSE.
    pub paused: u64,
    /// That of UNPAUSE.
    pub unpaused: u64,
}

impl Node {
    /// The stamp of a PAUSE or UNPAUSE that this node has received from a client.
    pub fn next_pause_stamp(&self, net: &mut Net<'_, Node>) -> u64 {
        let Stamps { paused, unpaused } = self.waiting.pause_stamps;
        // A node that has just started may know none of the earlier stamps.
        let time = self
            .engine
            .at_ms()
            .max((paused.max(unpaused) >> RANDOM_BITS) + 1);
        time << RANDOM_BITS | net.random() >> (u64::BITS - RANDOM_BITS)
    }
}

impl Waiting {
    /// Pauses the clients of this node. As in Redis, the longer and the stricter of two pauses applies.
    pub fn pause_clients(
        &mut self,
        net: &mut Net<'_, Node>,
        nanos: Nanos,
        mut includes_reads: bool,
    ) {
        let now = net.now();
        let mut until = now.saturating_add(nanos);
        if let Some(earlier) = self.pause {
            net.cancel(earlier.timer);
            until = until.max(earlier.until);
            includes_reads |= earlier.includes_reads && earlier.until > now;
        }
        let delay = Duration::from_nanos(until - now);
        let timer = net.call_later(delay, |cx| cx.app.waiting.end_pause(&mut cx.net));
        self.pause = Some(Pause {
            until,
            includes_reads,
            timer,
        });
    }

    /// Ends the pause of this node.
    pub fn end_pause(&mut self, net: &mut Net<'_, Node>) {
        if let Some(pause) = self.pause.take() {
            net.cancel(pause.timer);
        }
        self.requests.wake_all(net, Reason::Pause);
    }

    /// The encoded state of this node.
    pub fn pause_state(&self, now: Nanos) -> Vec<u8> {
        let Stamps { paused, unpaused } = self.pause_stamps;
        let pause = self.pause;
        let left = pause.map_or(0, |it| it.until.saturating_sub(now));
        let includes_reads = pause.is_some_and(|it| it.includes_reads);
        let numbers = [paused, unpaused, left, includes_reads.into()];
        numbers.map(u64::to_le_bytes).concat()
    }

    /// Takes over what is new in the encoded state of another node. Ignores a malformed one.
    pub fn merge_pause_state(&mut self, net: &mut Net<'_, Node>, state: &[u8]) {
        let Ok(numbers) = <[[u8; 8]; 4]>::try_from(state.as_chunks::<8>().0) else {
            return;
        };
        let [paused, unpaused, left, includes_reads] = numbers.map(u64::from_le_bytes);
        let own = self.pause_stamps;
        self.pause_stamps = Stamps {
            paused: own.paused.max(paused),
            unpaused: own.unpaused.max(unpaused),
        };
        if unpaused > own.unpaused.max(own.paused) {
            self.end_pause(net);
        }
        // The same pause again would last longer by the time that it has been on its way.
        let is_new = paused != own.paused && paused > own.unpaused;
        if is_new && left > 0 {
            self.pause_clients(net, left, includes_reads != 0);
        }
    }
}
