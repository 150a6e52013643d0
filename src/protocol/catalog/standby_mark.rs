//! The number that each shard of a source stores for a standby. It only grows, so a lower one shows that the disks
//! were reverted.
//!
//! A shard stores it as the finished numbers of a [session](crate::command::session). So it is raised by an entry of
//! the shard's own log, after the writes that it covers, and snapshots keep it. Moves do not carry it to other shards.

/// The error if the mark is lower than expected.
pub const REVERTED: &str = "ERR this cluster is older than its standby";
/// The upper half of the ids of these sessions.
const SESSION_PREFIX: u64 = 0x6d61_726b;

/// The session that stores the mark with this id.
pub fn session(id: u32) -> u64 {
    SESSION_PREFIX << 32 | u64::from(id)
}

/// Whether a session stores a mark. It is never forgotten: a standby may return after any time.
pub fn is_session(session: u64) -> bool {
    session >> 32 == SESSION_PREFIX
}
