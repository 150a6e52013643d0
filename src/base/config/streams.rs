//! The options for streams. The leader of a shard turns them into operations, so replicas need not agree on them.

use super::values::Values;

/// The limits of a stream that has none of its own: seconds, and messages of each producer.
const IDEMPOTENCY: (u64, u64) = (100, 100);

/// The options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StreamSettings {
    /// `stream-idmp-duration` and `stream-idmp-maxsize`, unless both have their defaults.
    pub idempotency: Option<(u64, u64)>,
    /// `stream-node-max-entries`; 0: no limit.
    pub node_entries: usize,
    /// `stream-node-max-bytes`; 0: no limit.
    pub node_bytes: usize,
}

impl Default for StreamSettings {
    fn default() -> Self {
        StreamSettings {
            idempotency: None,
            node_entries: 100,
            node_bytes: 4096,
        }
    }
}

impl StreamSettings {
    /// Reads valid options.
    pub fn read(values: &Values) -> StreamSettings {
        let number = |name: &str| values.get(name).parse::<u64>().unwrap_or_default();
        let idempotency = (
            number("stream-idmp-duration"),
            number("stream-idmp-maxsize"),
        );
        StreamSettings {
            idempotency: Some(idempotency).filter(|&it| it != IDEMPOTENCY),
            node_entries: number("stream-node-max-entries") as usize,
            node_bytes: number("stream-node-max-bytes") as usize,
        }
    }
}
