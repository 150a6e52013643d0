//! Stores changes of the [catalog](crate::catalog): in the file of a standalone node, or in the map of a cluster. They
//! take effect when they are durable, and then the client is answered.

use std::sync::Arc;

use crate::catalog::{Catalog, Entries, settings};
use crate::cluster::members::bootstrap;
use crate::cluster::{catalog as cluster_catalog, route};
use crate::command::id::CommandId;
use crate::command::resolve;
use crate::command::spec::CommandSpec;
use crate::directory::catalog_file;
use crate::node::catalog::admission::{self, Refusal};
use crate::node::catalog::renewal;
use crate::node::catalog::state::CatalogState;
use crate::node::clients::message::{Message, TaskResult};
use crate::node::clients::ticket::Ticket;
use crate::node::context::{Context, Flow, LateReply};
use crate::node::peers::frames;
use crate::node::peers::missed::Caller;
use crate::node::{Engine, Node, catalog};
use crate::order::outcome::Failure;
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::script::Scripts;
use crate::topology::map::META;
use crate::wire::reply;
use crate::wire::request::{Args, OwnedArgs};

/// Holds back or rejects a request while the node has no lease on the catalog. Returns `None` if it may run.
#[cold]
pub(super) fn without_lease(
    ctx: &mut Context<'_, '_, '_>,
    spec: &CommandSpec,
    args: Args<'_>,
    refuse: fn(&mut Context<'_, '_, '_>, &CommandSpec, Failure<'_>) -> Flow,
) -> Option<Flow> {
    let text = match admission::refusal(ctx, spec, args)? {
        Refusal::Flow(flow) => return Some(flow),
        Refusal::Error(text) => text,
    };
    let before = ctx.reply.len();
    let flow = refuse(ctx, spec, Failure::failed(text));
    // EXEC gets the same error as without a leader, not EXECABORT.
    if spec.id == CommandId::Exec && ctx.reply.len() > before {
        ctx.reply.truncate(before);
        ctx.reply.error(text);
    }
    Some(flow)
}

/// Holds back or rejects a change of the catalog while the node has no lease. Returns `None` if it has one.
fn wait_for_lease(ctx: &mut Context<'_, '_, '_>) -> Option<Flow> {
    (!ctx.node.has_current_catalog()).then(|| match admission::wait(ctx) {
        Refusal::Flow(flow) => flow,
        Refusal::Error(text) => ctx.fail(Failure::failed(text)),
    })
}

/// Rejects a change of the catalog that cannot be made now. `what`: the kind of its entries.
pub(super) fn reject_change(ctx: &mut Context<'_, '_, '_>, what: &str) -> Option<Flow> {
    Some(match () {
        () if ctx.in_transaction => {
            ctx.error(&format!("ERR {what} cannot be changed inside MULTI"))
        }
        () if ctx.node.engine.is_loading() => ctx.fail(Failure::unavailable(
            "LOADING Marline is loading the dataset in memory",
        )),
        () if ctx.node.cluster.is_some() && route::has_no_map(&ctx.node.cluster) => {
            bootstrap::refuse(ctx)
        }
        () if let Some(text) = ctx.node.missed_by().map(Caller::error) => {
            ctx.fail(Failure::unavailable(&text))
        }
        () => return None,
    })
}

/// Makes the [change](catalog::changed) `request` for the present client's `command`.
pub(super) fn change(ctx: &mut Context<'_, '_, '_>, command: CommandId, request: Args<'_>) -> Flow {
    if let Some(flow) = wait_for_lease(ctx) {
        return flow;
    }
    if ctx.node.cluster.is_some() {
        let reply = ctx.reserve_reply(command, META);
        cluster_catalog::request(
            &mut ctx.node.clients,
            &mut ctx.node.cluster,
            ctx.net.now(),
            reply,
            request,
        );
        return Flow::Barrier;
    }
    let next = match changed(&ctx.node.catalog, &mut ctx.node.scripts, request) {
        Ok(next) => next,
        Err(text) => return ctx.error(&text),
    };
    let (conn, result) = (ctx.conn, catalog::result(command, request));
    store(
        &ctx.node.engine,
        &mut ctx.node.catalog,
        ctx.net,
        next,
        move |cx, error| {
            let result = error.map_or(result, TaskResult::Error);
            cx.net.post(conn, Message::Done(result));
        },
    );
    Flow::Later(LateReply::WHEN_DONE)
}

/// Answers an `ACL DELUSER` that finds no user. It may repeat one whose outcome was unknown, so it waits like a change.
pub(super) fn delete_no_user(ctx: &mut Context<'_, '_, '_>) -> Flow {
    if !renewal::is_in_use(&ctx.node.catalog) {
        ctx.reply.int(0);
        return Flow::Continue;
    }
    wait_for_lease(ctx).unwrap_or_else(|| {
        ctx.count(CommandId::AclDeluser);
        let client = ctx.reserve_reply(CommandId::AclDeluser, META);
        let reply = reply::encoded(client.format, |reply| reply.int(0));
        renewal::confirm(&mut ctx.node.catalog, &ctx.node.cluster, client, reply);
        Flow::Barrier
    })
}

/// The catalog of a standalone node after a request.
fn changed(
    catalog: &CatalogState,
    scripts: &mut Scripts,
    request: Args<'_>,
) -> Result<Catalog, String> {
    let spec = resolve::command(request).expect("the node has built the request");
    let latest = catalog.latest().clone();
    catalog::changed(&mut scripts.functions, latest, spec.id, request)
}

/// Writes and applies the catalog of a standalone node. Calls `then` with the reply if that has failed.
fn store(
    engine: &Engine,
    catalog: &mut CatalogState,
    net: &mut Net<'_, Node>,
    next: Catalog,
    then: impl FnOnce(&mut Cx<'_, Node>, Option<String>) + 'static,
) {
    let is_changed = next != catalog.current || catalog.writing > 0;
    let files = engine.snapshots.files().filter(|_| is_changed).cloned();
    catalog.proposed = next.clone();
    catalog.writing += 1;
    catalog.has_been_current = true;
    let write = move || {
        if let Some(files) = files {
            catalog_file::write(&files.disk, &mut (files.entropy)(), &next)?;
        }
        Ok::<_, std::io::Error>(next)
    };
    net.defer_to_disk(write, move |cx, written| {
        cx.app.catalog.writing -= 1;
        let applied = written.map(|next| cx.app.apply_catalog(next, &mut cx.net));
        let text = |error| format!("ERR cannot store the catalog: {error}");
        then(cx, applied.err().map(text));
    });
}

/// The node has loaded its data, and has found no cluster. Makes the next start notice the loss of the catalog.
pub(super) fn on_standalone_start(cx: &mut Cx<'_, Node>) {
    if cx.app.catalog.current.is_empty() {
        // There is nothing to lose. The first change notes the file.
        return;
    }
    let Some(files) = cx.app.engine.snapshots.files().cloned() else {
        return;
    };
    let require = move || catalog_file::require(&files.disk, &mut (files.entropy)());
    cx.net.defer_to_disk(require, |_, written| {
        if let Err(error) = written {
            log::warn!("cannot note in the identity that the directory has a catalog: {error}");
        }
    });
}

/// Whether the settings can be stored now.
fn stores_settings(node: &Node) -> bool {
    let has_map = !node.is_clustered() || !route::has_no_map(&node.cluster);
    has_map && !node.engine.is_loading()
}

fn settings_request(changes: &Entries) -> OwnedArgs {
    let mut request = frames::command(&[b"CONFIG", b"SET"]);
    let words = changes.iter().flat_map(|(name, value)| [name, value]);
    words.for_each(|word| request.push(word.as_bytes()));
    request
}

/// Changes shared settings to valid values. If the client cannot wait or the catalog cannot be changed yet, they take
/// effect on this node at once, and are stored later.
pub(super) fn change_settings(ctx: &mut Context<'_, '_, '_>, mut changes: Entries) -> Flow {
    let login = &ctx.client().connection.login;
    let (has_password, user) = (login.has_password, Arc::clone(&login.user));
    let node = &mut *ctx.node;
    settings::add_ceiling(&mut changes, &node.config.own, node.name_in_catalog());
    let anonymous = &mut node.catalog.anonymous;
    anonymous.retain(|name| !changes.contains_key(name));
    if !has_password && node.cluster.peers().is_none_or(|peers| peers.map.is_none()) {
        anonymous.extend(changes.keys().cloned());
    }
    // A change must not overtake an earlier one of this node.
    if ctx.in_transaction || !stores_settings(node) || !node.catalog.deferred.is_empty() {
        if !node.has_current_catalog() {
            let names = changes.keys().map(|name| (name.clone(), Arc::clone(&user)));
            node.catalog.unverified.extend(names);
        }
        node.catalog.deferred.append(&mut changes);
        node.apply_settings();
        store_deferred(node, ctx.net);
        ctx.reply.ok();
        return Flow::Continue;
    }
    change(ctx, CommandId::ConfigSet, settings_request(&changes).args())
}

/// Begins to store the deferred settings, if there are any and that is possible.
pub(super) fn store_deferred(node: &mut Node, net: &mut Net<'_, Node>) {
    // The turn may have begun with a lease that has ended before the latest change was admitted.
    if net.clock() >= node.catalog.validity.until {
        return;
    }
    node.catalog.unverified.clear();
    node.publish_policy();
    let state = &node.catalog;
    if state.deferred.is_empty() || state.is_storing_deferred || !stores_settings(node) {
        return;
    }
    let request = settings_request(&state.deferred);
    node.catalog.is_storing_deferred = true;
    if node.cluster.is_some() {
        let reply = Ticket::of_node(CommandId::ConfigSet, 0, META);
        return cluster_catalog::request(
            &mut node.clients,
            &mut node.cluster,
            net.now(),
            reply,
            request.args(),
        );
    }
    match changed(&node.catalog, &mut node.scripts, request.args()) {
        Ok(next) => store(
            &node.engine,
            &mut node.catalog,
            net,
            next,
            move |cx, error| {
                cx.app
                    .on_deferred_stored(error.is_none().then(|| request.args()));
            },
        ),
        Err(_) => node.on_deferred_stored(None),
    }
}
