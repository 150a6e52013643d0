//! Commands that other nodes forwarded to this one, and the responses to them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::reactor::id::ConnId;
use crate::testing::failpoint::{self, Point};
use crate::wire::request::OwnedArgs;

use super::frames::{self, FRESH, Head, Request, Response};

/// A forwarded command that waits.
pub struct ParkedCommand {
    head: Head,
    pipeline: Box<[u8]>,
    args: OwnedArgs,
    /// Whether it only reads, and its client waits for no write.
    is_independent: bool,
}

/// The waiting commands of a lane.
#[derive(Default)]
pub struct Parked {
    /// The commands, in order.
    pub commands: VecDeque<ParkedCommand>,
    /// Whether one of them was [independent](Forwarded::on_request), so that no later read may overtake them.
    has_independent: bool,
}

impl Parked {
    /// Offers the independent reads after the first command to `run`, in order, until it returns false for one. Removes
    /// those that have run, and returns whether there were any.
    pub fn run_independent(&mut self, mut run: impl FnMut(&Request<'_>) -> bool) -> bool {
        // If the first one is such a read, the others must not overtake it.
        let follows_other = self.commands.front().is_some_and(|it| !it.is_independent);
        if !self.has_independent || !follows_other {
            return false;
        }
        let count = self.commands.len();
        let mut must_wait = false;
        self.commands.retain(|command| {
            if must_wait || !command.is_independent {
                return true;
            }
            must_wait = !run(&command.request());
            must_wait
        });
        self.has_independent = must_wait;
        self.commands.len() < count
    }
}

impl ParkedCommand {
    /// A copy of a request.
    pub fn new(request: &Request<'_>) -> ParkedCommand {
        ParkedCommand {
            head: request.head,
            pipeline: request.pipeline.into(),
            args: OwnedArgs::copy(request.args),
            is_independent: false,
        }
    }

    /// The request.
    pub fn request(&self) -> Request<'_> {
        Request {
            head: self.head,
            pipeline: &self.pipeline,
            args: self.args.args(),
        }
    }
}

/// The link on which a command arrived, and its shard.
pub type Lane = (ConnId, u16);

/// When a request may run, given the waiting commands of its lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Turn {
    /// Now: none waits before it.
    Next,
    /// Now, unless it may write: those that wait are of other clients.
    Overtakes,
    /// After them.
    Waits,
}

/// Forwarded commands that wait, and responses of this turn.
#[derive(Default)]
pub struct Forwarded {
    /// Waiting commands: the first of a lane until it is admitted, the others for the first.
    parked: BTreeMap<Lane, Parked>,
    /// Nanoseconds that slow commands of other nodes have taken in this turn.
    pub turn_nanos: u64,
    /// Lanes whose commands are rejected until a fresh one arrives.
    rejecting: BTreeSet<Lane>,
    /// Responses that are sent at the end of the turn, by link.
    responses: BTreeMap<ConnId, Vec<u8>>,
    /// Those that precede them.
    first: BTreeMap<ConnId, Vec<u8>>,
}

impl Forwarded {
    /// Number of waiting commands.
    pub fn len(&self) -> usize {
        self.parked
            .values()
            .map(|parked| parked.commands.len())
            .sum()
    }

    /// Whether no command waits.
    pub fn is_empty(&self) -> bool {
        self.parked.is_empty()
    }

    /// Removes everything of a closed link.
    pub fn remove_link(&mut self, link: ConnId) {
        self.parked.retain(|&(conn, _), _| conn != link);
        self.rejecting.retain(|&(conn, _)| conn != link);
    }

    /// Notes that a request has arrived. One whose client waits for no write is independent.
    pub fn on_request(
        &mut self,
        lane: Lane,
        head: Head,
        is_independent: impl FnOnce() -> bool,
    ) -> Turn {
        if head.flags & FRESH != 0 && !self.rejecting.is_empty() {
            self.rejecting.remove(&lane);
        }
        match self.parked.get(&lane) {
            None => Turn::Next,
            Some(parked) if !parked.has_independent && is_independent() => Turn::Overtakes,
            Some(_) => Turn::Waits,
        }
    }

    /// Lets a command wait.
    pub fn park(&mut self, lane: Lane, request: &Request<'_>, is_independent: bool) {
        let parked = self.parked.entry(lane).or_default();
        parked.has_independent |= is_independent;
        parked.commands.push_back(ParkedCommand {
            is_independent,
            ..ParkedCommand::new(request)
        });
    }

    /// Takes all waiting commands; [`put_back`](Self::put_back) returns those that must go on waiting.
    pub fn take_parked(&mut self) -> BTreeMap<Lane, Parked> {
        std::mem::take(&mut self.parked)
    }

    /// Lets these commands of a lane go on waiting.
    pub fn put_back(&mut self, lane: Lane, parked: Parked) {
        if !parked.commands.is_empty() {
            self.parked.insert(lane, parked);
        }
    }

    /// Whether the commands of a lane are rejected.
    pub fn is_rejecting(&self, lane: Lane) -> bool {
        self.rejecting.contains(&lane)
    }

    /// Bytes of this turn's responses on a link.
    pub fn response_bytes(&self, link: ConnId) -> usize {
        let frames = [&self.first, &self.responses].map(|all| all.get(&link));
        frames.into_iter().flatten().map(Vec::len).sum()
    }

    /// Adds a response to those of this turn. Requests with id 0 are not answered.
    pub fn respond(&mut self, link: ConnId, id: u64, response: Response<'_>) {
        if id != 0 {
            failpoint::reach(Point::CommandServed);
            let frame = self.responses.entry(link).or_default();
            frames::put_response(frame, id, response);
        }
    }

    /// Adds a response after the earlier ones of this kind, and before the others of this turn.
    pub fn respond_first(&mut self, link: ConnId, id: u64, response: Response<'_>) {
        frames::put_response(self.first.entry(link).or_default(), id, response);
    }

    /// Rejects a command because another replica leads its shard, and from now on all commands of its lane.
    pub fn reject(&mut self, lane: Lane, id: u64, response: Response<'_>) {
        failpoint::reach(Point::CommandReturned);
        self.rejecting.insert(lane);
        self.respond(lane.0, id, response);
    }

    /// Takes the responses of this turn for the next link.
    pub fn take_response(&mut self) -> Option<(ConnId, Vec<u8>)> {
        while let Some((link, first)) = self.first.pop_first() {
            self.responses.entry(link).or_default().splice(..0, first);
        }
        self.responses.pop_first()
    }
}
