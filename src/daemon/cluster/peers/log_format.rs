//! The version of the log's format in a cluster.
//!
//! A node keeps its format until the cluster map shows that all members read a later one. Only then does a leader log
//! operations of that format. A follower may receive such an entry before the map, which another shard replicates.
//! Therefore every node announces its format with `REPL FORMAT`, before the messages that may need it: entries,
//! snapshots and loans. So a format that one node raises at its first use reaches all members.

use crate::disk::header::{FIRST_VERSION, LOANS_FORMAT, LOG_FORMAT};
use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::node::peers::{FORMAT_3_VERSION, LOG_FORMAT_2_VERSION};
use crate::reactor::app::Cx;
use crate::wire::number;
use crate::wire::request::Args;

/// Raises the format if all members read the later one, according to the map that was just applied.
pub fn on_map(node: &mut Node) {
    for (version, format) in [(LOG_FORMAT_2_VERSION, 2), (FORMAT_3_VERSION, 3)] {
        if node.common_version() >= version {
            node.engine.log.raise_version(format);
        }
    }
    if node.has_loans() {
        node.engine.log.raise_version(LOANS_FORMAT);
    }
}

/// Announces a raised format on the links that have not carried it.
pub fn announce(cx: &mut Cx<'_, Node>) {
    let version = cx.app.engine.log.version();
    let Some(peers) = cx.app.peers.as_mut().filter(|_| version > FIRST_VERSION) else {
        return;
    };
    for (_, link) in peers.other_links() {
        if link.announced.log_format < version && link.speaks(LOG_FORMAT_2_VERSION) {
            link.announced.log_format = version;
            link.send_line(&mut cx.net, &format!("REPL FORMAT {version}"));
        }
    }
}

/// REPL FORMAT version: the entries that follow may need this version of the log's format.
pub fn receive(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let version = number::parse_u64(args.at(2)).and_then(|it| u16::try_from(it).ok());
    let Some(version) = version.filter(|&version| version <= LOG_FORMAT) else {
        log::warn!("closing a node's link: its log has a format that this version cannot read");
        return Flow::Close;
    };
    ctx.node.engine.log.raise_version(version);
    Flow::Continue
}
