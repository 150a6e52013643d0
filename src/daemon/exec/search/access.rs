//! Checks the [permit](Permit) of a command against the prefixes of the indexes that it uses.

use std::sync::Arc;

use marline_indexes::search::catalog::Revision;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, Result};

use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::spec::{CommandSpec, flag};
use crate::exec::loans::access::is_trial;
use crate::node::Node;
use crate::node::auth::permit::Permit;
use crate::node::auth::users::Denied;
use crate::node::context::Context;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::wire::request::Args;

const DENIED: &str = "NOPERM No permissions to access the keys of this index";

/// The permit of the present command.
pub fn permit(ctx: &Context<'_, '_, '_>, spec: &CommandSpec, args: Args<'_>) -> Permit {
    match (&ctx.permit, ctx.node.clients.get(ctx.conn)) {
        (Some(permit), _) => Permit::clone(permit),
        (None, Some(client)) if client.peer.is_none() => {
            Permit::of_login(&client.connection.login, spec, args)
        }
        (None, _) => Permit::default(),
    }
}

/// Adds a denial to `ACL LOG`.
fn note(
    node: &mut Node,
    net: &Net<'_, Node>,
    (conn, permit): (ConnId, &Permit),
    context: &'static str,
    index: &[u8],
) {
    let user = String::from_utf8_lossy(&permit.user).into_owned();
    let denied = Denied {
        reason: "key",
        context,
        object: index.to_vec(),
        user,
    };
    let client = node.clients.get(conn).map(|it| it.describe(net, false));
    node.access
        .note(denied, node.engine.unix_ms(), client.unwrap_or_default());
}

/// Checks that a query of a connection may read an index, after it has waited.
pub(super) fn check(
    node: &mut Node,
    net: &Net<'_, Node>,
    sender: (ConnId, &Permit),
    definition: &Definition,
) -> Result<()> {
    if sender.1.allows(&definition.prefixes, false) {
        return Ok(());
    }
    note(node, net, sender, "toplevel", &definition.name);
    Err(Error(DENIED.into()))
}

/// Checks a command that runs at once against the latest definitions. A missing index is no denial.
pub(super) fn check_latest(
    ctx: &mut Context<'_, '_, '_>,
    permit: &Permit,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Result<()> {
    let catalog = ctx.node.engine.keyspace.shard(MAIN).store().catalog(ctx.db);
    let (target, deletes) = match spec.is(flag::WRITE).then(|| catalog.check(args)) {
        Some(Ok(Revision::Define(new))) => (Some(new), false),
        Some(Ok(Revision::Alias(_, Some(index)))) => {
            (catalog.find(&index).ok().map(Arc::clone), false)
        }
        Some(Ok(Revision::Drop(_, deletes))) => (None, deletes),
        _ => (None, false),
    };
    let named = args.get(1).and_then(|it| catalog.find(it).ok());
    let listed = catalog
        .definitions()
        .take_while(|_| spec.id == CommandId::FtDefinitions);
    let Some(denied) = (named.into_iter().chain(&target).chain(listed))
        .find(|it| !permit.allows(&it.prefixes, deletes))
        .map(Arc::clone)
    else {
        return Ok(());
    };
    ctx.node.engine.keyspace.see_all();
    let context = match (ctx.in_script, ctx.in_transaction) {
        (true, _) => "lua",
        (false, true) => "multi",
        (false, false) => "toplevel",
    };
    if !is_trial(ctx.node, None) {
        note(ctx.node, ctx.net, (ctx.conn, permit), context, &denied.name);
    }
    Err(Error(DENIED.into()))
}
