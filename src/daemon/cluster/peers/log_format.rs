//! The version of the log's format in a cluster.
//!
//! A cluster starts with the format of client sessions, or with that of loans if it has several shards. A node raises
//! its format at the first use of a later one, and announces it with `REPL FORMAT` before the messages that may need
//! it: entries, snapshots and loans. So it reaches all members.

use crate::disk::header::{FIRST_VERSION, LOANS_FORMAT, LOG_FORMAT, SESSIONS_FORMAT};
use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::reactor::app::Cx;
use crate::wire::number;
use crate::wire::request::Args;

/// Raises the format to what a member needs, when it has applied a map. That precedes its first write.
pub fn on_map(node: &mut Node) {
    node.engine.log.raise_version(SESSIONS_FORMAT);
    if node.has_loans() {
        node.engine.log.raise_version(LOANS_FORMAT);
    }
}

/// Announces a raised format on the links that have not carried it.
pub fn announce(cx: &mut Cx<'_, Node>) {
    let version = cx.app.engine.log.version();
    let Some(peers) = cx
        .app
        .cluster
        .peers_mut()
        .filter(|_| version > FIRST_VERSION)
    else {
        return;
    };
    for (_, link) in peers.other_links() {
        if link.announced.log_format < version {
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
