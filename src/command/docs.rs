//! What `COMMAND` reports in addition to the rows of the command table: tips, time complexity and the use of keys.
//!
//! Names and notation are Redis's. A client sends commands with the tip `request_policy` to several nodes and combines
//! the replies. Commands on keys have none, because each node of Marline answers for the whole cluster.

use super::id::CommandId as Id;
use super::parse;
use super::spec::{CommandSpec, Keys, flag};
use crate::wire::request::Args;

const VARYING: &str = "nondeterministic_output";
const ANY_ORDER: &str = "nondeterministic_output_order";
const ALL_NODES: &str = "request_policy:all_nodes";

/// The tips for clients.
pub fn tips(id: Id) -> &'static [&'static str] {
    match id {
        Id::Keys
        | Id::Command
        | Id::CommandDocs
        | Id::CommandInfo
        | Id::CommandList
        | Id::FunctionList
        | Id::ModuleList => &[ANY_ORDER],
        Id::Scan
        | Id::Clusterscan
        | Id::Randomkey
        | Id::Ttl
        | Id::Pttl
        | Id::Httl
        | Id::Hpttl
        | Id::ObjectEncoding
        | Id::ObjectFreq
        | Id::ObjectIdletime
        | Id::ObjectRefcount
        | Id::Time
        | Id::Lastsave
        | Id::ClientInfo
        | Id::ClientList
        | Id::ClusterInfo
        | Id::ClusterNodes
        | Id::ClusterShards
        | Id::ClusterSlots
        | Id::ClusterGetkeysinslot => &[VARYING],
        Id::ClusterSlotStats => &[VARYING, "request_policy:all_shards"],
        Id::ConfigSet
        | Id::ConfigResetstat
        | Id::SlowlogReset
        | Id::CommandlogReset
        | Id::LatencyReset => &[ALL_NODES, "response_policy:all_succeeded"],
        Id::SlowlogLen | Id::CommandlogLen => &[ALL_NODES, "response_policy:agg_sum", VARYING],
        Id::SlowlogGet | Id::CommandlogGet => &[ALL_NODES, VARYING],
        Id::Info
        | Id::MemoryDoctor
        | Id::MemoryStats
        | Id::LatencyDoctor
        | Id::LatencyGraph
        | Id::LatencyHistogram
        | Id::LatencyHistory
        | Id::LatencyLatest => &[VARYING, ALL_NODES, "response_policy:special"],
        _ => &[],
    }
}

/// The arguments by which a client of a cluster chooses the node: the keys, or the shard channels.
pub fn positions_of_slots(spec: &CommandSpec) -> Keys {
    match spec.id {
        Id::Ssubscribe | Id::Sunsubscribe => Keys::ALL,
        Id::Spublish => Keys::ONE,
        _ => spec.keys,
    }
}

/// The time complexity.
pub fn complexity(spec: &CommandSpec) -> &'static str {
    match spec.id {
        _ if spec.is_container() => "Depends on subcommand.",
        Id::Mget
        | Id::Mset
        | Id::Msetnx
        | Id::Msetex
        | Id::Del
        | Id::Unlink
        | Id::Exists
        | Id::Touch
        | Id::Watch => "O(N) where N is the number of keys",
        Id::Append
        | Id::Digest
        | Id::Setrange
        | Id::Setbit
        | Id::Rename
        | Id::Renamenx
        | Id::Copy => "O(N) where N is the length of the value",
        Id::Getrange | Id::Substr => "O(N) where N is the length of the returned string",
        Id::Bitcount | Id::Bitpos | Id::Bitop => "O(N) where N is the length of the strings",
        Id::Lcs => "O(N*M) where N and M are the lengths of the strings",
        Id::Sort | Id::SortRo => {
            "O(N+M*log(M)) where N is the number of elements and M that of returned ones"
        }
        Id::Bitfield | Id::BitfieldRo => "O(N) where N is the number of operations",
        Id::Keys | Id::Save | Id::ReplDigest => {
            "O(N) where N is the number of keys in the database"
        }
        Id::Scan | Id::Clusterscan => {
            "O(1) for every call, O(N) for a complete iteration over N keys"
        }
        Id::Exec | Id::Discard => "O(N) where N is the number of queued commands",
        Id::Subscribe
        | Id::Unsubscribe
        | Id::Psubscribe
        | Id::Punsubscribe
        | Id::Ssubscribe
        | Id::Sunsubscribe => "O(N) where N is the number of channels or patterns",
        Id::Publish => "O(N+M) where N is the number of subscribers and M the number of patterns",
        Id::Spublish => "O(N) where N is the number of subscribers",
        Id::PubsubChannels | Id::PubsubNumsub | Id::PubsubShardchannels | Id::PubsubShardnumsub => {
            "O(N) where N is the number of channels"
        }
        Id::ClientKill | Id::ClientList => "O(N) where N is the number of connections",
        Id::Command | Id::CommandInfo | Id::CommandDocs | Id::CommandList => {
            "O(N) where N is the number of commands"
        }
        Id::SlowlogGet => "O(N) where N is the number of entries returned",
        _ => "O(1)",
    }
}

/// How a command with these arguments uses its `nth` key, counted from 0.
pub fn key_flags_of(spec: &CommandSpec, nth: usize, args: Args<'_>) -> &'static [&'static str] {
    let has = |word: &str, from: usize| args.skip(from).iter().any(|it| parse::is(it, word));
    match spec.id {
        // A comparison reveals the value.
        Id::Set
            if !["GET", "IFEQ", "IFNE", "IFDEQ", "IFDNE"]
                .iter()
                .any(|word| has(word, 3)) =>
        {
            &["OW", "update"]
        }
        Id::Delex if args.len() == 2 => &["RM", "delete"],
        Id::Bitfield if !has("SET", 2) && !has("INCRBY", 2) => &["RO", "access"],
        Id::Set | Id::Bitfield => &["RW", "access", "update"],
        _ => key_flags(spec, nth),
    }
}

/// How a command uses its `nth` key, counted from 0, whatever its arguments are.
pub fn key_flags(spec: &CommandSpec, nth: usize) -> &'static [&'static str] {
    match (spec.id, nth) {
        (Id::Set | Id::Bitfield, _) => &["RW", "access", "update", "variable_flags"],
        (Id::Setnx | Id::Msetnx, _) | (Id::Renamenx, 1) => &["OW", "insert"],
        (Id::Setex | Id::Psetex | Id::Mset | Id::Msetex | Id::Restore | Id::RestoreAsking, _)
        | (Id::Bitop, 0)
        | (Id::Rename | Id::Copy, 1) => &["OW", "update"],
        (Id::Getdel | Id::Delex | Id::Delifeq | Id::Migrate, _)
        | (Id::Rename | Id::Renamenx, 0) => &["RW", "access", "delete"],
        (Id::Append | Id::Pfadd, _) => &["RW", "insert"],
        (Id::Pfmerge, 0) => &["RW", "access", "insert"],
        (Id::Del | Id::Unlink, _) => &["RM", "delete"],
        (
            Id::Setrange | Id::Expire | Id::Pexpire | Id::Expireat | Id::Pexpireat | Id::Persist,
            _,
        ) => &["RW", "update"],
        (
            Id::Strlen
            | Id::Exists
            | Id::Touch
            | Id::Type
            | Id::ObjectEncoding
            | Id::ObjectFreq
            | Id::ObjectIdletime
            | Id::ObjectRefcount
            | Id::MemoryUsage
            | Id::Watch,
            _,
        ) => &["RO"],
        (Id::Ssubscribe | Id::Sunsubscribe | Id::Spublish, _) => &["not_key"],
        (Id::Sort, 1) => &["OW", "update"],
        (Id::Sort, _) => &["RO", "access"],
        (Id::Pfcount, _) => &["RW", "access"],
        (Id::Bitop | Id::Copy | Id::Pfmerge, _) => &["RO", "access"],
        _ => collection_key_flags(spec, nth),
    }
}

/// The same for lists, sets, sorted sets, hashes and streams.
fn collection_key_flags(spec: &CommandSpec, nth: usize) -> &'static [&'static str] {
    match (spec.id, nth) {
        (Id::Hset | Id::Hmset | Id::Lset | Id::Zadd | Id::Geoadd, _)
        | (Id::Hexpire | Id::Hpexpire | Id::Hexpireat | Id::Hpexpireat | Id::Hpersist, _)
        | (Id::Hsetex | Id::Xnack | Id::Xcfgset | Id::Xidmprecord, _)
        | (Id::Xadd | Id::Xack | Id::Xclaim | Id::Xsetid | Id::XgroupSetid, _)
        | (Id::Sinterstore, 0) => &["RW", "update"],
        (Id::Hsetnx | Id::Lpush | Id::Lpushx | Id::Rpush | Id::Rpushx | Id::Linsert, _)
        | (Id::Sadd | Id::XgroupCreate | Id::XgroupCreateconsumer, _)
        | (Id::Lmove | Id::Blmove | Id::Rpoplpush | Id::Brpoplpush | Id::Smove, 1) => {
            &["RW", "insert"]
        }
        (Id::Hdel | Id::Lrem | Id::Ltrim | Id::Srem | Id::Zrem | Id::Xdel | Id::Xtrim, _)
        | (Id::Xdelex, _)
        | (Id::Zremrangebyrank | Id::Zremrangebyscore | Id::Zremrangebylex, _)
        | (Id::Xautoclaim | Id::XgroupDestroy | Id::XgroupDelconsumer, _) => &["RW", "delete"],
        (Id::Xackdel, _) => &["RW", "update", "delete"],
        (Id::Hgetdel, _)
        | (Id::Lpop | Id::Rpop | Id::Lmpop | Id::Blpop | Id::Brpop | Id::Blmpop | Id::Spop, _)
        | (Id::Zpopmin | Id::Zpopmax | Id::Zmpop | Id::Bzpopmin | Id::Bzpopmax | Id::Bzmpop, _)
        | (Id::Lmove | Id::Blmove | Id::Rpoplpush | Id::Brpoplpush | Id::Smove, _) => {
            &["RW", "access", "delete"]
        }
        (Id::Sdiffstore | Id::Sunionstore | Id::Zrangestore | Id::Geosearchstore, 0)
        | (Id::Zinterstore | Id::Zunionstore | Id::Zdiffstore, 0)
        | (Id::Georadius | Id::Georadiusbymember, 1..) => &["OW", "update"],
        (Id::Hlen | Id::Hexists | Id::Hstrlen | Id::Llen | Id::Scard | Id::Sismember, _)
        | (Id::Zcard | Id::Xlen, _) => &["RO"],
        (Id::Hgetex | Id::Hincrby | Id::Hincrbyfloat | Id::Zincrby, _)
        | (Id::Eval | Id::Evalsha | Id::Fcall, _) => &["RW", "access", "update"],
        _ if spec.group.is_collection() => &["RO", "access"],
        _ if spec.is(flag::WRITE) => &["RW", "access", "update"],
        _ => &["RO", "access"],
    }
}
