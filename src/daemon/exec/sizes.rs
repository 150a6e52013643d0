//! Commands that need much more memory than their arguments take. They are refused before anything is allocated.

use marline_indexes::search::catalog::Growth;

use crate::command::data::{Command, Counted, Many};
use crate::command::id::CommandId;
use crate::command::modules::{ModuleCall, ModuleType};
use crate::command::op::Action;
use crate::command::spec::CommandSpec;
use crate::config::VALUE_BYTES_MAX;
use crate::config::memory::MemoryLimit;
use crate::engine::keyspace::Keyspace;
use crate::machine::account::Account;
use crate::node::Node;
use crate::node::peers::Peers;
use crate::store::modules::key::checked_len;
use crate::store::stored_key::StoredKey;
use crate::store::{modules, working};
use crate::wire::rdb::write;
use crate::wire::reply::NO_MEMORY_LEFT;
use crate::wire::request::Args;

use super::command::Step;
use super::overload::COPIES;
use super::pending;

/// Requests and changes of more bytes need memory for their copies before they are accepted.
pub const LONG_BYTES: usize = 1 << 20;
/// A request with no more arguments and no more bytes needs no memory for its arguments.
pub(super) const FEW_ARGUMENTS: usize = 16;
pub(super) const SHORT_BYTES: usize = 4 << 10;
/// The copies of the name of a key or channel that a client waits for.
const NAME_COPIES: usize = 4;
/// A value may grow by so many bytes beyond `maxmemory`, as by any short write.
const UNCHECKED_GROWTH_BYTES_MAX: usize = 64 << 10;
/// Keys that a full node always deletes with one command.
const DELETED_KEYS_MIN: usize = 64;

/// The error of a write whose value would be too large for `maxmemory`.
const BEYOND_MAXMEMORY: &str = "OOM the value would not fit into 'maxmemory': nothing was changed";
/// The error of writes for which no majority of a shard's replicas has the memory.
pub(super) const REPLICAS_LACK_MEMORY: &str =
    "OOM other nodes would exceed the memory of their processes: nothing was changed";

/// The limits on the memory of a node, and the keys as the next command finds them.
#[derive(Clone, Copy)]
pub(crate) struct Limits<'n> {
    pub(crate) memory: &'n MemoryLimit,
    pub(crate) account: &'n Account,
    pub(crate) peers: Option<&'n Peers>,
    pub(crate) keyspace: &'n Keyspace,
    pub(crate) at_ms: u64,
    /// A lender tries commands out on one shard: the bytes of the node's other keys, and whether any has an expiry.
    pub(crate) other_bytes: usize,
    pub(crate) others_expire: bool,
}

impl<'n> Limits<'n> {
    #[inline]
    pub(crate) fn of(node: &'n Node) -> Limits<'n> {
        Limits {
            memory: &node.config.options.memory,
            account: &node.memory.account,
            peers: node.cluster.peers(),
            keyspace: &node.engine.keyspace,
            at_ms: node.engine.at_ms(),
            other_bytes: 0,
            others_expire: false,
        }
    }

    /// Why a command is refused.
    #[inline]
    pub(crate) fn error(self, db: u8, command: &Command<'_>) -> Option<&'static str> {
        self.growth_error(db, command)
            .or_else(|| self.removal_error(db, command))
    }

    /// The error of a command for which the process lacks the memory that each of its arguments takes.
    #[cold]
    pub(super) fn arguments_error(
        self,
        spec: &CommandSpec,
        step: &Step<'_>,
        args: Args<'_>,
    ) -> Option<&'static str> {
        use CommandId::{Psubscribe, Ssubscribe, Subscribe, Watch};
        /// A watched key or a subscription, in the sets of its client and of the node.
        const LISTENED_BYTES: usize = 400;
        /// A source of a command, while that runs.
        const SOURCE_BYTES: usize = 72;
        let copies = match (spec.id, step) {
            (Watch, _) => NAME_COPIES,
            // The name is also sent on each link, in a buffer that doubles.
            (Psubscribe | Ssubscribe | Subscribe, _) => NAME_COPIES + 2 * self.links(),
            (_, Step::Data(Ok(Command::Many(_)))) if args.len() > FEW_ARGUMENTS => {
                return working::ask(args.len() * SOURCE_BYTES).err();
            }
            _ => return None,
        };
        let kept_bytes = args
            .iter()
            .map(|it| LISTENED_BYTES + copies * it.len())
            .sum();
        // The keys may be those of another leader, and all nodes know the subscriptions.
        if kept_bytes > LONG_BYTES.max(self.spare_of_others() / 2) {
            return Some(REPLICAS_LACK_MEMORY);
        }
        self.lasting_error(kept_bytes)
    }

    /// The error of a blocking command that is about to wait for these keys, if the process lacks the memory for that.
    pub(super) fn waiting_error(self, keys: &[&[u8]]) -> Option<&'static str> {
        /// A key in the queues of blocked clients.
        const AWAITED_BYTES: usize = 800;
        let bytes = keys.iter().map(|it| AWAITED_BYTES + NAME_COPIES * it.len());
        self.lasting_error(bytes.sum())
    }

    /// The error for memory that a client keeps. Unlike that of a command, the small amounts of many clients add up.
    fn lasting_error(self, bytes: usize) -> Option<&'static str> {
        const GRANTED_BYTES: usize = 16 << 10;
        (bytes > GRANTED_BYTES && bytes > self.account.spare_bytes())
            .then(|| working::refuse(bytes))
    }

    /// The number of links to other nodes.
    fn links(self) -> usize {
        self.peers.map_or(0, |it| it.links.iter().count())
    }

    /// The error of a unit whose published messages have so many bytes. They are kept until its commit, and then all
    /// sent on each link.
    pub(crate) fn messages_error(self, bytes: usize) -> Option<&'static str> {
        if bytes <= LONG_BYTES {
            return None;
        }
        let needed = bytes * (1 + 2 * self.links());
        let lacks_memory =
            needed > self.account.spare_bytes() || bytes * COPIES > self.spare_of_others();
        lacks_memory.then(|| working::refuse(needed))
    }

    pub(crate) fn spare_of_others(self) -> usize {
        self.peers
            .map_or(usize::MAX, |it| it.conditions.spare_bytes())
    }

    /// The error if this node or another one lacks the memory for the copies of so many bytes.
    pub(super) fn length_error(self, bytes: usize) -> Option<&'static str> {
        match bytes.saturating_mul(COPIES) {
            // This node has one of them already.
            needed if needed - bytes > self.account.spare_bytes() => Some(NO_MEMORY_LEFT),
            needed => (needed > self.spare_of_others()).then_some(REPLICAS_LACK_MEMORY),
        }
    }

    /// The error of a short command that would create a long value for which the process lacks the memory.
    #[inline]
    fn growth_error(self, db: u8, command: &Command<'_>) -> Option<&'static str> {
        let op = match command {
            Command::One(op) => op,
            Command::Many(Many::Planned(planned)) if planned.of.is_probabilistic() => {
                return planned
                    .calls()
                    .find_map(|(key, call)| self.padding_error((db, key), call));
            }
            Command::Many(Many::ReadGroup(read)) => return pending::read_error(self, db, read),
            Command::Many(Many::Restore { key, payload, .. }) => {
                return self.payload_error((db, key), payload);
            }
            Command::Many(_) => return None,
        };
        let (offset, added) = match &op.action {
            Action::SetBit { offset, .. } => (Some(offset / 8), 1),
            Action::SetRange { offset, value } => (Some(*offset), value.len()),
            Action::BitField { ops } => (Some(ops.iter().map(|op| op.offset / 8).max()?), 1),
            Action::Append { value } => (None, value.len()),
            Action::ModuleWrite { call } => return self.padding_error((db, op.key), *call),
            _ => return None,
        };
        let spare = self.account.spare_bytes();
        let end = offset.map(|offset| (offset as usize).saturating_add(added));
        if 3 * end.unwrap_or(VALUE_BYTES_MAX).min(VALUE_BYTES_MAX) <= spare {
            return None;
        }
        let stored = self.keyspace.outline(op.db, op.key, self.at_ms);
        let old = stored.map_or(0, StoredKey::value_len);
        let len = Some(end.unwrap_or(old + added)).filter(|&len| len <= VALUE_BYTES_MAX)?;
        self.lengthening_error(old, len)
    }

    /// The error if the process lacks the memory to lengthen a value from `old` to `len` bytes.
    fn lengthening_error(self, old: usize, len: usize) -> Option<&'static str> {
        let spare = self.account.spare_bytes();
        // The value moves to memory that is a quarter longer, and a snapshot copies it.
        let needed = len + old / 4 + len.saturating_sub(self.account.set_aside_bytes());
        (len > old.max(LONG_BYTES) && needed > spare).then(|| working::refuse(needed))
    }

    /// The error of a write that would pad the value of a module type beyond a limit on memory.
    fn padding_error(self, (db, key): (u8, &[u8]), call: ModuleCall<'_>) -> Option<&'static str> {
        let of_others = self.spare_of_others();
        let spare = self.account.spare_bytes().min(of_others);
        if self.memory.bytes_max == 0 && 3 * VALUE_BYTES_MAX <= spare {
            return None;
        }
        let stored = self.keyspace.outline(db, key, self.at_ms);
        let old = stored.map_or(0, StoredKey::value_len);
        let len = modules::bytes_after(stored, call).filter(|&len| len <= VALUE_BYTES_MAX)?;
        self.maxmemory_error(old, len)
            .or_else(|| self.lengthening_error(old, len))
            .or((len > old.max(LONG_BYTES).max(of_others)).then_some(REPLICAS_LACK_MEMORY))
    }

    /// The error of a command whose synonyms or words would exceed a limit on memory. Each replica builds its own
    /// copy after the commit, and cannot refuse that.
    pub(crate) fn catalog_error(self, growth: Growth) -> Option<&'static str> {
        let shards = 0..self.keyspace.count();
        let replicas = shards.filter(|&it| !self.keyspace.is_absent(it)).count();
        let kept = growth.main_bytes + growth.shared_bytes * replicas;
        // The leader has further copies: for its check, and for the unit's view of the lenders.
        let needed = kept + 2 * growth.shared_bytes;
        self.maxmemory_error(0, kept)
            .or_else(|| working::ask(needed).err())
            .or((kept > LONG_BYTES.max(self.spare_of_others())).then_some(REPLICAS_LACK_MEMORY))
    }

    /// The error of RESTORE for a bitmap, filter or sketch that would exceed a limit on memory once it is decompressed.
    fn payload_error(self, (db, key): (u8, &[u8]), payload: &[u8]) -> Option<&'static str> {
        let bytes = write::bitmap_bytes(payload).or_else(|| {
            ModuleType::named(&write::module_name(payload)?).filter(|it| it.is_probabilistic())?;
            write::module_bytes(payload)
        })?;
        let len = match checked_len(bytes.into()) {
            Ok(len) => len,
            Err(text) => return Some(text),
        };
        let stored = self.keyspace.outline(db, key, self.at_ms);
        if let Some(error) = self.maxmemory_error(stored.map_or(0, StoredKey::value_len), len) {
            return Some(error);
        }
        match self.length_error(len).filter(|_| len > LONG_BYTES)? {
            NO_MEMORY_LEFT => Some(working::refuse(len * COPIES)),
            error => Some(error),
        }
    }

    /// The error if a value that grows from `old` to `len` bytes does not fit into `maxmemory`, even after evictions.
    fn maxmemory_error(self, old: usize, len: usize) -> Option<&'static str> {
        let memory = self.memory;
        if memory.bytes_max == 0 || len <= old + UNCHECKED_GROWTH_BYTES_MAX {
            return None;
        }
        let spilled = memory
            .cold_bytes_max
            .saturating_sub(self.keyspace.cold().bytes);
        let others =
            (self.other_bytes + self.keyspace.dataset_bytes()).saturating_sub(old + spilled);
        let kept = match memory.eviction {
            // No key is evicted during a transaction or a script.
            Some(policy)
                if others <= memory.bytes_max
                    && (!policy.only_expiring
                        || self.keyspace.expiring() > 0
                        || self.others_expire) =>
            {
                0
            }
            _ => others,
        };
        (kept + len > memory.bytes_max).then_some(BEYOND_MAXMEMORY)
    }

    /// The error of a command that would remove more than the process can keep for an undo.
    #[inline]
    fn removal_error(self, db: u8, command: &Command<'_>) -> Option<&'static str> {
        let bytes = |key: &[u8], action: &Action<'_>| {
            let stored = self.keyspace.outline(db, key, self.at_ms);
            stored.map_or(0, |it| working::undo_bytes(it, action))
        };
        let needed = match command {
            Command::One(op) => match op.action {
                Action::SPop { count, .. }
                | Action::ZPopMin { count }
                | Action::ZPopMax { count }
                    if count.most() > 1 =>
                {
                    bytes(op.key, &op.action)
                }
                Action::ZRemRangeByRank { .. }
                | Action::ZRemRangeByScore { .. }
                | Action::ZRemRangeByLex { .. } => bytes(op.key, &op.action),
                Action::XAck { .. }
                | Action::XAckDel { .. }
                | Action::XNack { .. }
                | Action::XClaim { .. }
                | Action::XRevised { .. }
                | Action::XAutoClaim { .. }
                | Action::XGroupDelConsumer { .. } => return pending::change_error(self, op),
                _ => return None,
            },
            Command::Many(Many::Count {
                what: Counted::Del,
                keys,
            }) if keys.len() > DELETED_KEYS_MIN => {
                keys.iter().map(|key| bytes(key, &Action::Del)).sum()
            }
            Command::Many(_) => return None,
        };
        working::ask(needed).err()
    }
}
