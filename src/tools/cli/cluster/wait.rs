//! `marline cli --cluster --wait`: until one more node may fail or be stopped.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use super::{Report, State, collect};
use crate::tools::connection::{Connection, Target};
use crate::tools::failure::Failure;
use crate::tools::members::{self, Replica};
use crate::topology::map::{Map, shard_name};
use crate::topology::plan;

/// Log entries that a replica may lack while clients write.
const LAG_MAX: u64 = 1000;
/// Time between two reports.
const INTERVAL: Duration = Duration::from_millis(200);

/// By shard: the leader's last entry when it was first seen. A follower that has stalled does not reach it.
type Goals = BTreeMap<u16, u64>;

/// Returns the last report, and what is still wrong if the time is over.
pub(super) fn until_whole(
    target: &Target<'_>,
    wait: Duration,
) -> Result<(Report, Option<String>), Failure> {
    let (begun, mut goals) = (Instant::now(), Goals::new());
    loop {
        let result = collect(target, None).map(|report| {
            let problem =
                problem(&report, &mut goals).or_else(|| missing_link(target, &report.map));
            (report, problem)
        });
        if matches!(result, Ok((_, None))) || begun.elapsed() >= wait {
            return result;
        }
        thread::sleep(INTERVAL);
    }
}

/// Returns `None` if all members work, and their replicas are complete.
fn problem(report: &Report, goals: &mut Goals) -> Option<String> {
    let moves = plan::moves(&report.map);
    let mut states = report
        .map
        .nodes
        .keys()
        .map(|&node| (node, report.state(node, &moves)));
    if let Some((node, state)) = states.find(|(_, state)| *state != State::Up) {
        return Some(format!("node {node} is {}", state.word()));
    }
    if let Some(shard) = report.leaderless().first() {
        return Some(format!("shard {shard} has no leader"));
    }
    if moves.changes > 0 {
        return Some("replicas are moving".to_owned());
    }
    for leader in report.leaders() {
        let goal = goals.entry(leader.shard).or_insert(leader.index);
        // A new leader may have a shorter log.
        *goal = leader.index.min(*goal);
    }
    report
        .leaders()
        .find_map(|leader| follower_problem(report, leader, goals[&leader.shard]))
}

fn follower_problem(report: &Report, leader: &Replica, goal: u64) -> Option<String> {
    let shard = shard_name(leader.shard);
    let follows = |it: &Replica| it.shard == leader.shard && it.has_leader;
    leader.lags.iter().find_map(|&(node, lag)| {
        if !report.replicas(node)?.iter().any(follows) {
            return Some(format!(
                "node {node} has no contact with the leader of shard {shard}"
            ));
        }
        (lag > LAG_MAX.min(leader.index - goal))
            .then(|| format!("node {node} lacks entries of shard {shard}"))
    })
}

/// Followers that reach only their leader could not elect another one.
fn missing_link(target: &Target<'_>, map: &Map) -> Option<String> {
    map.nodes.iter().find_map(|(node, member)| {
        let Ok(mut connection) =
            Connection::open(&target.with_address(member.address.clone()), None)
        else {
            return Some(format!("node {node} is unreachable"));
        };
        // The user may lack the permission.
        let text = members::text(&mut connection, "CLUSTER NODES").ok()?;
        let line = text
            .lines()
            .find(|line| line.split(' ').nth(7) == Some("disconnected"))?;
        let (other, _) = map
            .nodes
            .iter()
            .find(|(_, it)| line.starts_with(&it.name))?;
        Some(format!("node {node} has no link to node {other}"))
    })
}
