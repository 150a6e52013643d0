//! Backups of all shards within a cut, one shard after the other. If the cut has held, the [bank] is balanced.

use marline::directory::loading::LIBRARIES;
use marline::disk::snapshot_file::read::SnapshotReader;
use marline::shard::meta::CONTINUES;
use marline::store::databases;

use super::models::bank;
use super::world::{Client, World};

/// Time between two backups, and for one reply.
const PAUSE_NS: u64 = 4_000_000_000;

/// The client that takes them.
#[derive(Default)]
pub struct Backups {
    /// The connection of the pending command, and its node.
    pending: Option<(Client, usize)>,
    due_at: u64,
    token: Option<String>,
    /// The balances of the shards so far.
    sums: Vec<i64>,
    is_ending: bool,
}

/// The sum of the accounts in the backup of one shard.
fn sum(world: &World, node: usize, name: &str) -> Option<i64> {
    let files = world.node(node)?.engine.snapshots.files()?;
    let (mut reader, _) =
        SnapshotReader::open(files.backups.clone(), name, &|id| files.secret(id)).ok()?;
    let (mut sum, mut block, mut entries) = (0, Vec::new(), Vec::new());
    while let Some(tag) = reader.next(&mut block).ok()? {
        entries.extend(block.iter().filter(|_| tag & LIBRARIES == 0));
        if tag & CONTINUES == 0 {
            databases::read_block(&std::mem::take(&mut entries), &mut |_, key, entry| {
                sum += key
                    .strip_prefix(b"bank")
                    .map_or(0, |_| bank::balance(entry.value));
                true
            })
            .unwrap();
        }
    }
    Some(sum)
}

impl Backups {
    fn name(&self) -> String {
        format!(
            "{}-{}",
            self.token.as_deref().unwrap_or_default(),
            self.sums.len()
        )
    }

    pub fn run(&mut self, world: &mut World) {
        let Some((client, node)) = self.pending else {
            if self.due_at <= world.net.now()
                && world
                    .nodes()
                    .filter_map(|it| world.node(it))
                    .all(|it| it.has_loans() || !world.plan().has_moves)
            {
                self.send(world, None, "CUT BEGIN");
            }
            return;
        };
        match world.line(client) {
            None if world.net.now() < self.due_at => {}
            Some(reply) if !reply.starts_with('-') => self.on_reply(world, node, &reply),
            _ => self.end(world),
        }
    }

    fn on_reply(&mut self, world: &mut World, node: usize, reply: &str) {
        let shards = usize::from(world.shard_count());
        if self.token.is_none() {
            self.token = Some(reply.trim_matches('"').to_owned());
        } else if self.is_ending {
            assert_eq!(
                self.sums.iter().sum::<i64>(),
                0,
                "a backup has a part of a transfer: {:?}",
                self.sums
            );
            return self.end(world);
        } else if let Some(sum) = sum(world, node, &self.name()) {
            self.sums.push(sum);
        } else {
            return self.end(world);
        }
        self.is_ending = self.sums.len() >= shards;
        match self.sums.len() {
            shard if shard < shards => self.send(
                world,
                world.leader(shard as u16),
                &format!("{} {shard}", self.name()),
            ),
            _ => self.send(
                world,
                None,
                &format!("CUT END {}", self.token.as_ref().unwrap()),
            ),
        }
    }

    /// Sends BACKUP to this node, or to any.
    fn send(&mut self, world: &mut World, node: Option<usize>, words: &str) {
        self.pending
            .take()
            .into_iter()
            .for_each(|it| world.close(it.0));
        let members = world.members();
        let any = members.get(world.net.random() as usize % members.len().max(1));
        let node = node.or(any.copied()).unwrap_or(1);
        let client = world.connect(node);
        world.send(client, &format!("BACKUP {words}"));
        (self.pending, self.due_at) = (Some((client, node)), world.net.now() + PAUSE_NS);
    }

    /// Gives up the current backup. Its cut ends by itself.
    pub fn end(&mut self, world: &mut World) {
        self.pending
            .take()
            .into_iter()
            .for_each(|it| world.close(it.0));
        (self.token, self.sums, self.due_at) = (None, Vec::new(), world.net.now() + 2 * PAUSE_NS);
    }
}
