//! The requests that wait in a node, and the locks that they may wait for, as lines of the log.

use marline::node::Node;
use marline::reactor::timer::Nanos;
use marline::testing::buggify::{self, Size};

use super::World;

/// Bytes of a request that are shown.
const SHOWN_BYTES_MAX: usize = 100;
const TRACE_INTERVAL_NS: Nanos = 250_000_000;

fn shown(bytes: &[u8]) -> String {
    let readable = |&it: &u8| match it.is_ascii_graphic() {
        true => char::from(it),
        false => ' ',
    };
    bytes.iter().take(SHOWN_BYTES_MAX).map(readable).collect()
}

/// A line for each forwarded request without a response, each waiting unit, each lock of a leader, and an overload.
fn lines(node: &Node) -> Vec<String> {
    let (keyspace, mut lines) = (&node.engine.keyspace, Vec::new());
    for shard in 0..keyspace.count() {
        for request in node
            .cluster
            .peers()
            .into_iter()
            .flat_map(|it| it.requests.of_shard(shard))
        {
            let (client, text) = (request.client, shown(&request.args));
            lines.push(format!("for shard {shard}, of client {client}: {text}"));
        }
    }
    for (((_, shard), client), aside) in node.loans.aside() {
        let words: Vec<&[u8]> = aside.commands[0].request().args.iter().collect();
        let (text, awaited) = (shown(&words.join(&b' ')), &aside.progress.awaited);
        lines.push(format!(
            "in shard {shard}, of client {client}: {text} awaits {awaited:?}"
        ));
    }
    for shard in keyspace.replicas().filter(|it| it.is_leader()) {
        let locks = shard.store().ledger().latest().locks().values();
        lines.extend(locks.map(|lock| format!("in shard {}: {lock:?}", shard.number())));
    }
    let limit = buggify::size(Size::Uncommitted, usize::MAX);
    let bytes = node.engine.uncommitted_bytes();
    lines.extend((bytes > limit).then(|| format!("overloaded: {bytes} of {limit} bytes")));
    lines
}

impl World {
    /// Logs what waits in each node, four times a second and at the level `trace`.
    pub(super) fn trace_waiting(&mut self) {
        if !log::log_enabled!(log::Level::Trace) || self.net.now() < self.next_trace_at {
            return;
        }
        self.next_trace_at = self.net.now() + TRACE_INTERVAL_NS;
        for node in self.nodes() {
            for line in self.node(node).map(lines).unwrap_or_default() {
                log::trace!("node {node}, {line}");
            }
        }
    }
}
