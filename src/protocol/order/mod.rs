//! The order of one connection's units, as a state machine without I/O. Nodes and the balancer share it.
//!
//! ```text
//!   client ─▶ balancer ── sends, repeats ──▶ node ─┬─ executes here: held until the commit, or undone
//!                                                  └─ sends, repeats ──▶ leader
//! ```
//!
//! A sender repeats the units that have no reply, in their order. Units of one shard then take effect in the order of
//! the connection, provided that:
//!
//! 1. **No numbered unit is sent while a read without a number is unanswered.** Repeated, that read would see it.
//! 2. **No write is sent while a blocking command is unanswered.** A command that timed out keeps no reply.
//! 3. **No unit leaves a node that holds an earlier one for its shard.** If the earlier one is undone and repeated, it
//!    would reach the next leader second.
//! 4. **No numbered unit starts after an earlier unit has [failed](outcome) in a way that its sender repeats.**
//!
//! Three further rules need no state here. A node executes no unit while it has forwarded any for that shard. It holds
//! the reply to a unit that follows a held one, so that both run again or neither does. And a repeated unit without a
//! kept reply fails if it had ended before a later one of its connection ran.

pub mod closing;
pub mod mark;
pub mod outcome;
pub mod progress;

/// What is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A read without a number.
    Read,
    /// A read with a number, because a write follows it.
    NumberedRead,
    /// A unit that may write.
    Write,
    /// A unit that may wait for elements.
    Blocking,
}

/// The units of one connection that have no reply yet.
#[derive(Debug, Default, Clone)]
pub struct Order {
    unnumbered_reads: u32,
    blocking: u32,
    /// The shards for which replies are held, modulo 64.
    held: u64,
    /// The number of the reply after the last held one.
    held_until: u64,
    is_refused: bool,
}

#[inline]
fn bit(shard: u16) -> u64 {
    1 << (shard % 64)
}

impl Order {
    /// Whether a unit may be sent now: rules 1 and 2.
    #[inline]
    pub fn may_send(&self, kind: Kind) -> bool {
        match kind {
            Kind::Read => true,
            Kind::NumberedRead | Kind::Blocking => self.unnumbered_reads == 0,
            Kind::Write => self.unnumbered_reads == 0 && self.blocking == 0,
        }
    }

    /// Whether a unit for a shard may be forwarded now: rule 3. `is_settled`: whether the node holds no reply of any
    /// connection for the shard.
    #[inline]
    pub fn may_leave(&self, shard: u16, is_settled: impl FnOnce() -> bool) -> bool {
        !self.may_hold(shard) || is_settled()
    }

    /// Whether this node may hold a reply for a shard.
    #[inline]
    pub fn may_hold(&self, shard: u16) -> bool {
        self.held & bit(shard) != 0
    }

    /// Whether a unit that its sender has numbered may start: rule 4.
    #[inline]
    pub fn may_start(&self) -> bool {
        !self.is_refused
    }

    /// Number of unanswered reads without a number.
    pub fn unnumbered_reads(&self) -> u32 {
        self.unnumbered_reads
    }

    /// Whether a blocking command is unanswered.
    pub fn is_blocked(&self) -> bool {
        self.blocking > 0
    }

    /// A unit is sent.
    #[inline]
    pub fn on_sent(&mut self, kind: Kind) {
        self.unnumbered_reads += u32::from(kind == Kind::Read);
        self.blocking += u32::from(kind == Kind::Blocking);
    }

    /// A unit that was sent has ended.
    #[inline]
    pub fn on_answered(&mut self, kind: Kind) {
        let count = match kind {
            Kind::Read => &mut self.unnumbered_reads,
            Kind::Blocking => &mut self.blocking,
            Kind::NumberedRead | Kind::Write => return,
        };
        *count = count.checked_sub(1).expect("the unit was sent");
    }

    /// All reads have got numbers before they have left.
    pub fn on_reads_numbered(&mut self) {
        self.unnumbered_reads = 0;
    }

    /// This node has executed a unit, and holds its reply, which has this number.
    #[inline]
    pub fn on_held(&mut self, shard: u16, number: u64) {
        debug_assert!(
            number + 1 >= self.held_until,
            "replies are numbered in order"
        );
        (self.held, self.held_until) = (self.held | bit(shard), number + 1);
    }

    /// The replies before the one with this number are sent.
    #[inline]
    pub fn on_replied(&mut self, next: u64) {
        if next >= self.held_until {
            self.held = 0;
        }
    }

    /// A unit has failed, and its sender may repeat it through another connection.
    pub fn on_refused(&mut self) {
        self.is_refused = true;
    }
}

#[cfg(test)]
mod tests;
