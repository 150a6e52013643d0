//! Checks the [permit](Permit) of a command against the prefixes of the indexes that it uses.

use std::sync::Arc;

use marline_indexes::search::catalog::{Catalog, Revision};
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, Result};
use marline_indexes::search::manner::Manner;
use marline_indexes::search::request::Request;

use super::jobs;
use crate::command::id::CommandId;
use crate::command::ranges::MAIN;
use crate::command::spec::{CommandSpec, flag};
use crate::node::Node;
use crate::node::auth::permit::Permit;
use crate::node::auth::users::Denied;
use crate::node::context::Context;
use crate::reactor::id::ConnId;
use crate::reactor::net::Net;
use crate::wire::request::Args;

const DENIED: &str = "NOPERM No permissions to access the keys of this index";
const DICTIONARY_DENIED: &str =
    "NOPERM No permissions to access the keys that begin with the name of this dictionary";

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

/// The same for a dictionary. Its name counts as a prefix of keys.
pub(super) fn check_dictionary(
    node: &mut Node,
    net: &Net<'_, Node>,
    sender: (ConnId, &Permit),
    name: &[u8],
) -> Result<()> {
    if sender.1.allows(&[name.to_vec()], false) {
        return Ok(());
    }
    note(node, net, sender, "toplevel", name);
    Err(Error(DICTIONARY_DENIED.into()))
}

/// The first dictionary that a command uses without the permission.
fn denied_dictionary(
    catalog: &Catalog,
    permit: &Permit,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Option<Vec<u8>> {
    let names = match spec.id {
        _ if is_on_dictionary(spec) => vec![args.at(1).to_vec()],
        CommandId::FtDefinitions => catalog.dictionaries().names().map(Vec::from).collect(),
        CommandId::FtSpellcheck => {
            let definition = catalog.find(args.at(1)).ok()?;
            let names =
                |it: Request<'_>| Ok(it.dictionaries().into_iter().map(Vec::from).collect());
            jobs::with_request(definition, (args, false), &Manner::Eager, names).ok()?
        }
        _ => return None,
    };
    let is_allowed = |it: &Vec<u8>| permit.allows(std::slice::from_ref(it), spec.is(flag::WRITE));
    names.into_iter().find(|it| !is_allowed(it))
}

fn is_on_dictionary(spec: &CommandSpec) -> bool {
    use CommandId::{FtDictadd, FtDictdel, FtDictdump};
    matches!(spec.id, FtDictadd | FtDictdel | FtDictdump)
}

/// The same for an index.
fn denied_index(
    catalog: &Catalog,
    permit: &Permit,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Option<Vec<u8>> {
    if is_on_dictionary(spec) {
        return None;
    }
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
    let mut all = named.into_iter().chain(&target).chain(listed);
    let denied = all.find(|it| !permit.allows(&it.prefixes, deletes));
    denied.map(|it| it.name.clone())
}

/// Checks a command that runs at once against the latest definitions. A missing index is no denial.
pub(super) fn check_latest(
    ctx: &mut Context<'_, '_, '_>,
    permit: &Permit,
    spec: &CommandSpec,
    args: Args<'_>,
) -> Result<()> {
    let catalog = ctx.node.engine.keyspace.shard(MAIN).store().catalog(ctx.db);
    let index = denied_index(catalog, permit, spec, args).map(|it| (it, DENIED));
    let dictionary =
        || denied_dictionary(catalog, permit, spec, args).map(|it| (it, DICTIONARY_DENIED));
    let Some((denied, error)) = index.or_else(dictionary) else {
        return Ok(());
    };
    ctx.node.engine.keyspace.see_all();
    let context = match (ctx.in_script, ctx.in_transaction) {
        (true, _) => "lua",
        (false, true) => "multi",
        (false, false) => "toplevel",
    };
    if !ctx.run.is_in_vain(&ctx.node.engine.keyspace) {
        note(ctx.node, ctx.net, (ctx.conn, permit), context, &denied);
    }
    Err(Error(error.into()))
}
