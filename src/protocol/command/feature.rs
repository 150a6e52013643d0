//! What all members of a cluster must support before a command may run. `node::peers` has the protocol version of each
//! feature.

/// The latest version that has added commands on keys. A balancer announces it with `REPL COMMANDS`.
pub const COMMANDS_VERSION: u32 = 25;
/// The error of a value whose type a member of the cluster does not know.
pub const NO_TYPE: &str =
    "ERR a node of the cluster has a version without this type: upgrade all nodes first";

/// A feature that came with a version of the protocol between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// None: every version supports the command, or its sender checks the version of the receiver.
    Base,
    /// Other databases than 0.
    Databases,
    /// [`Databases`](Feature::Databases) if COPY names a database.
    CopyToDatabase,
    /// Other types than strings.
    Types,
    /// Hash fields that expire.
    FieldExpiry,
    /// [`FieldExpiry`](Feature::FieldExpiry) if the payload of RESTORE has such fields, otherwise
    /// [`Types`](Feature::Types).
    Payload,
    /// SORT, shard channels and client-side caching.
    Sort,
    /// Function libraries.
    Functions,
    /// The commands of Redis 8.8 and Valkey 9.1.
    Redis8,
    /// Leaders that an operator has chosen.
    Failover,
    /// The [module type](super::modules) of the command, or indexes.
    Module,
}
