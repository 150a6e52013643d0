//! The [events](super::events) about leaders: which member has taken over from which, and whether that was a failover.
//!
//! A node knows how many shards each member leads, but not which ones. During an election, one member loses shards in
//! one second and another gains them in a later one. So losses are kept until gains match them.

use std::collections::BTreeMap;

use super::finding::Level;
use crate::topology::map::NodeId;

/// Members that an event names on each side.
const NAMED_MAX: usize = 4;

/// A member, as this node sees it in one second.
#[derive(Debug, Clone)]
pub(super) struct MemberView {
    pub(super) address: String,
    /// The number of shards that it leads.
    pub(super) leads: u64,
    /// Whether it is unreachable or silent.
    pub(super) is_down: bool,
    /// Whether it has announced that it stops, and hands over its shards or has done so.
    pub(super) is_withdrawing: bool,
}

/// Shards that a member has led, and that have no new leader yet.
#[derive(Debug, Default)]
struct Vacancy {
    address: String,
    shards: u64,
    /// Whether the member has been down since, without a handover.
    has_failed: bool,
    /// Whether the member has announced its stop.
    is_planned: bool,
}

/// The former leaders that wait for a successor.
#[derive(Debug, Default)]
pub(super) struct Takeovers {
    vacancies: BTreeMap<NodeId, Vacancy>,
}

impl Takeovers {
    /// The event, if members lead more shards `now` than `before`. `shards`: the number of all shards.
    pub(super) fn event(
        &mut self,
        before: &BTreeMap<NodeId, MemberView>,
        now: &BTreeMap<NodeId, MemberView>,
        shards: u64,
    ) -> Option<(Level, String)> {
        self.add_losses(before, now);
        let mut successors = Vec::new();
        let mut gained = 0;
        for (id, member) in now {
            let earlier = before.get(id).map_or(0, |it| it.leads);
            let mut gain = member.leads.saturating_sub(earlier);
            // A leader that is elected again takes over from no other member.
            if let Some(own) = self.vacancies.get_mut(id) {
                let regained = gain.min(own.shards);
                own.shards -= regained;
                gain -= regained;
            }
            if gain > 0 {
                successors.push(member.address.as_str());
                gained += gain;
            }
        }
        self.vacancies.retain(|_, it| it.shards > 0);
        let event = (gained > 0).then(|| self.describe(&successors, gained, shards));
        // The remaining losses cannot exceed the shards that have no leader.
        let mut leaderless = shards.saturating_sub(now.values().map(|it| it.leads).sum());
        self.vacancies.retain(|_, it| {
            it.shards = it.shards.min(leaderless);
            leaderless -= it.shards;
            it.shards > 0
        });
        event
    }

    fn add_losses(
        &mut self,
        before: &BTreeMap<NodeId, MemberView>,
        now: &BTreeMap<NodeId, MemberView>,
    ) {
        for (id, member) in before {
            let leads = now.get(id).map_or(0, |it| it.leads);
            if leads < member.leads {
                let vacancy = self.vacancies.entry(*id).or_default();
                vacancy.address.clone_from(&member.address);
                vacancy.shards += member.leads - leads;
            }
        }
        for (id, vacancy) in &mut self.vacancies {
            for member in [before, now].into_iter().filter_map(|it| it.get(id)) {
                vacancy.has_failed |= member.is_down && !member.is_withdrawing;
                vacancy.is_planned |= member.is_withdrawing;
            }
        }
    }

    fn describe(&self, successors: &[&str], gained: u64, shards: u64) -> (Level, String) {
        let is_failover = self.vacancies.values().any(|it| it.has_failed);
        // Beside a failed leader, one that has handed over a shard is not worth naming.
        let former = self.vacancies.values();
        let former: Vec<&str> = former
            .filter(|it| it.has_failed == is_failover)
            .map(|it| it.address.as_str())
            .collect();
        let object = match (shards, gained) {
            (1, _) => "as the leader".to_owned(),
            (_, 1) => "1 shard".to_owned(),
            _ => format!("{gained} shards"),
        };
        let verb = if successors.len() == 1 { "has" } else { "have" };
        let (subject, from) = (listed(successors), listed(&former));
        let taken = format!("{subject} {verb} taken over {object}");
        if is_failover {
            let text = format!("failover: {taken} from {from}, which stopped answering");
            return (Level::Warning, text);
        }
        let is_planned = self.vacancies.values().any(|it| it.is_planned);
        let text = match former.is_empty() {
            false if is_planned => format!("planned handover: {taken} from {from}"),
            false => format!("leader change: {taken} from {from}"),
            true if shards == 1 => format!("{subject} is the leader"),
            true => format!("{subject} {verb} become the leader of {object}"),
        };
        (Level::Notice, text)
    }
}

/// `a`, `a and b`, `a, b and c`, or the first ones and the number of the others.
fn listed(addresses: &[&str]) -> String {
    match addresses {
        [] | [_] => addresses.concat(),
        [first @ .., last] if addresses.len() <= NAMED_MAX => {
            format!("{} and {last}", first.join(", "))
        }
        _ => {
            let (named, others) = addresses.split_at(NAMED_MAX - 1);
            format!("{} and {} other nodes", named.join(", "), others.len())
        }
    }
}
