//! The arguments of WAIT and WAITAOF, from a client and between nodes.

use std::time::Duration;

use crate::cluster::forwarding::forward;
use crate::command::table;
use crate::config::Sync;
use crate::node::clients::client::Clients;
use crate::node::clients::written::Copies;
use crate::node::peers::request::{ForwardedRequest, ReplyTo};
use crate::node::peers::waits::ShardWait;
use crate::node::peers::{Cluster, frames};
use crate::node::{Config, Engine};
use crate::reactor::timer::Nanos;
use crate::wire::number::parse_i64;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

pub(super) const MILLISECOND: Nanos = 1_000_000;
/// Longest wait: less than a forwarded command may remain unanswered.
pub(super) const WAIT_NANOS_MAX: Nanos = 10_000 * MILLISECOND;
/// Pause between the first two checks; it doubles each time.
pub(super) const PAUSE_FIRST: Duration = Duration::from_millis(1);
/// Longest pause between two checks.
pub(super) const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The arguments of WAIT or WAITAOF.
#[derive(Clone, Copy)]
pub struct Wanted {
    /// Of WAITAOF: whether the leader must have synced.
    pub local: Option<bool>,
    /// The number of other replicas.
    pub replicas: usize,
    /// The timeout in milliseconds; 0: none.
    pub ms: u64,
}

impl Wanted {
    /// Parses WAITAOF if it `needs_syncs`, otherwise WAIT.
    ///
    /// # Errors
    /// An argument is invalid.
    pub fn parse(args: Args<'_>, needs_syncs: bool) -> Result<Wanted, &'static str> {
        const NOT_INTEGER: &str = "ERR value is not an integer or out of range";
        let local = match needs_syncs.then(|| parse_i64(args.at(1))) {
            None => None,
            Some(Some(count @ 0..=1)) => Some(count == 1),
            Some(Some(_)) => return Err("ERR value is out of range, value must between 0 and 1"),
            Some(None) => return Err(NOT_INTEGER),
        };
        let rest = args.skip(1 + usize::from(needs_syncs));
        let replicas = match parse_i64(rest.at(0)) {
            None | Some(..0) if needs_syncs => {
                return Err("ERR value is out of range, must be positive");
            }
            count => usize::try_from(count.ok_or(NOT_INTEGER)?).unwrap_or(0),
        };
        let ms = parse_i64(rest.at(1)).ok_or("ERR timeout is not an integer or out of range")?;
        let ms = u64::try_from(ms).map_err(|_| "ERR timeout is negative")?;
        Ok(Wanted {
            local,
            replicas,
            ms,
        })
    }

    pub(super) fn copies(self) -> Copies {
        Copies {
            local: self.local,
            replicas: self.replicas,
        }
    }

    pub(super) fn until(self, now: Nanos) -> Nanos {
        match self.ms {
            0 => now + WAIT_NANOS_MAX,
            ms => now + WAIT_NANOS_MAX.min(ms.saturating_mul(MILLISECOND)),
        }
    }
}

pub(super) fn syncs_always(engine: &Engine, config: &Config) -> bool {
    config.options.sync == Sync::Always && !engine.log.is_none()
}

/// Sends the part of a wait to the leader of its shard.
pub(super) fn forward_part(
    now: Nanos,
    clients: &mut Clients,
    cluster: &mut Cluster,
    wait: &ShardWait,
) {
    let (token, part) = wait.part.expect("a client of this node waits");
    let ms = wait.until.saturating_sub(now).div_ceil(MILLISECOND).max(1);
    let mut numbers = Vec::from_iter(wait.wanted.local.map(u64::from));
    numbers.extend([wait.wanted.replicas as u64, ms]);
    numbers.extend(wait.term);
    let mut args = frames::command(&[table::spec(wait.ticket.command).name.as_bytes()]);
    for number in numbers {
        args.push(number.to_string().as_bytes());
    }
    let reply_to = ReplyTo::Part(token, part);
    let request = ForwardedRequest::new(reply_to, 0, ReplyFormat::Resp2, 0, args.args());
    forward::send(clients, cluster, now, wait.ticket.shard, false, request);
}
