//! A record of what was wrong in a world, and when. [`contract`](super::contract) derives from it which errors a client
//! may get.

use marline::reactor::timer::Nanos;

/// The number of the balancer, where a trouble names a machine. Nodes are numbered from 1.
pub const BALANCER: usize = 0;

/// Something that may affect clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// A machine has no process.
    Down(usize),
    /// A node loads its data, or is not a member.
    Unready(usize),
    /// The process of a machine stands still.
    Paused(usize),
    /// A machine may lose its connections any number of times: it is slow, has other timeouts, or its peers reject it.
    Flaky(usize),
    /// Links have a high latency or lose messages.
    SlowLinks,
    /// A leader commits, but needs more than a second for it: the seed has replaced its window by a few tiny messages.
    SlowCommits,
    /// The link between two machines, the lower number first, is cut, clogged or reset in at least one direction.
    Link(usize, usize),
    /// The disk of a node is slow, hangs or fails.
    Disk(usize),
    /// From now on, the read of a cold value may fail.
    Unreadable,
    /// The disk of a node is full.
    Space(usize),
    /// A node exceeds `maxmemory`, or its process can spare little memory.
    Memory(usize),
    /// A node has lost a leadership, or begun to transfer one.
    Deposed(usize),
    /// A machine has lost what it had not synced.
    PowerFailure,
    /// A node has lost its disk, so that shards may have fewer replicas.
    Wipe,
    /// The name server does not answer.
    Names,
}

impl Trouble {
    /// The trouble of the link between two machines.
    pub fn link(one: usize, other: usize) -> Trouble {
        Trouble::Link(one.min(other), one.max(other))
    }
}

/// A trouble and its time.
#[derive(Debug, Clone, Copy)]
pub struct Period {
    pub trouble: Trouble,
    pub from: Nanos,
    /// [`Nanos::MAX`] until it is ended.
    pub until: Nanos,
}

/// All troubles of a world, in the order of their beginning.
#[derive(Default)]
pub struct Troubles {
    periods: Vec<Period>,
}

impl Troubles {
    /// Records a trouble that lasts until [`end`](Self::end), unless it has begun already.
    pub fn begin(&mut self, trouble: Trouble, now: Nanos) {
        if !self.since(Nanos::MAX).any(|it| it.trouble == trouble) {
            self.add(trouble, now, Nanos::MAX);
        }
    }

    /// Records a trouble that ends by itself.
    pub fn add(&mut self, trouble: Trouble, from: Nanos, until: Nanos) {
        self.periods.push(Period {
            trouble,
            from,
            until,
        });
    }

    /// Ends the matching troubles that [`begin`](Self::begin) has recorded.
    pub fn end(&mut self, now: Nanos, is_match: impl Fn(Trouble) -> bool) {
        let open = self.periods.iter_mut().filter(|it| it.until == Nanos::MAX);
        open.filter(|it| is_match(it.trouble))
            .for_each(|it| it.until = now);
    }

    /// Begins or ends a trouble.
    pub fn set(&mut self, trouble: Trouble, is_present: bool, now: Nanos) {
        match is_present {
            true => self.begin(trouble, now),
            false => self.end(now, |it| it == trouble),
        }
    }

    /// The troubles that had not ended at this time.
    pub fn since(&self, time: Nanos) -> impl Iterator<Item = &Period> {
        self.periods.iter().filter(move |it| it.until >= time)
    }

    /// Whether a matching trouble had not ended at this time.
    pub fn any_since(&self, time: Nanos, is_match: impl Fn(Trouble) -> bool) -> bool {
        self.since(time).any(|it| is_match(it.trouble))
    }
}
