//! Files that are lost or damaged while the replicas differ: one member lags behind, another one loses synced data and
//! starts before the leader. It must not vote, or the entries that only the leader still has are lost.

use fastrand::Rng;

use super::super::world::World;
use super::inject::expendable_node;
use super::{Nemesis, Step};

/// How long the lagging member is isolated before the loss, and how long the leader is down after it, in milliseconds.
const LAG_MS: std::ops::Range<u64> = 50..1_500;
const LEADER_DOWN_MS: std::ops::Range<u64> = 100..5_000;
/// Most bytes at the end of the log that become zeros.
const ZEROS_BYTES_MAX: usize = 2_000;

impl Nemesis {
    /// Isolates a follower, and schedules [`lose_files`](Self::lose_files).
    pub(super) fn begin_lag(&mut self, world: &mut World, rng: &mut Rng) -> Option<Vec<Step>> {
        let leader = Nemesis::leading_node(world, rng)?;
        let lagging = expendable_node(world, rng).filter(|&node| node != leader)?;
        world.isolate(lagging);
        let at = world.net.now() + rng.u64(LAG_MS) * 1_000_000;
        self.steps.push((at, Step::LoseFiles(lagging, rng.u64(..))));
        self.steps.push((at, Step::Links));
        Some(Vec::new())
    }

    /// Kills a leader and a member other than `lagging`, which loses synced data. It may be the leader itself.
    pub(super) fn lose_files(&mut self, world: &mut World, lagging: usize, seed: u64) {
        let rng = &mut Rng::with_seed(seed);
        // The manifest of a log that could not be begun may be as old as the last power failure has left it.
        let has_log = |node: &usize| {
            world
                .node(*node)
                .is_some_and(|it| !it.engine.log.rejects_deletes())
        };
        let mut members = (0..8).filter_map(|_| expendable_node(world, rng));
        let Some(node) = members.find(|it| *it != lagging && has_log(it)) else {
            return;
        };
        let now = world.net.now();
        if let Some(leader) = Nemesis::leading_node(world, rng).filter(|&it| it != node) {
            world.kill(leader);
            self.steps.push((
                now + rng.u64(LEADER_DOWN_MS) * 1_000_000,
                Step::Down(leader),
            ));
        }
        world.kill(node);
        let loss = damage(world, rng, node);
        world.note_damage(node, &loss);
        world.start(node);
    }
}

/// Removes or damages files of a stopped node. Returns a description.
fn damage(world: &mut World, rng: &mut Rng, node: usize) -> String {
    let (files, disk) = (world.files(node), world.open_files(node).disk);
    let named = |prefix| files.keys().filter(move |name| name.starts_with(prefix));
    let segments: Vec<&String> = named("wal-").collect();
    let newest = segments[segments.len() - 1];
    let mut bytes = files[newest].clone();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    let lost = match rng.u8(..8) {
        0 | 1 => vec![newest],
        2 => segments,
        3 => Vec::from_iter(rng.choice(named("snapshot-").chain(segments).collect::<Vec<_>>())),
        how => {
            let from = end - rng.usize(..end.min(ZEROS_BYTES_MAX));
            match how {
                4 => bytes.truncate(from),
                _ => bytes[from..].fill(0),
            }
            world.install_file(node, newest, &bytes);
            return format!(
                "{newest}: {} bytes, no data from byte {from} on",
                bytes.len()
            );
        }
    };
    lost.iter().for_each(|name| disk.remove(name).unwrap());
    format!("{lost:?} are lost")
}
