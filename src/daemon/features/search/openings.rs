//! The leader of some shards opens one view of them for that of `main`.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::Result;
use marline_indexes::search::request::Views;

use super::messages::{Found, Group, NO_DEFINITION, Opened, Opening};
use super::searches::{Builds, KEPT_NANOS, Kept, Pending, Readiness};
use super::views;
use crate::command::codec::Encoded;
use crate::command::ranges::MAIN;
use crate::exec::{admit, tasks};
use crate::node::Node;
use crate::reactor::app::Cx;
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::wire::reply::encoded;

/// How long the request for a view waits for a scan. It is repeated while a query needs that view.
const OPENING_NANOS: Nanos = 2_000_000_000;

/// Whether this node has all committed writes of a shard now.
pub(super) fn can_read(node: &mut Node, net: &Net<'_, Node>, shard: u16) -> bool {
    let keyspace = &node.engine.keyspace;
    shard < keyspace.count() && keyspace.can_execute(shard) && admit::has_lease(node, net, shard)
}

/// What each shard has, and the definition of one that takes part in the view.
fn examine(
    cx: &mut Cx<'_, Node>,
    (db, shards): (u8, impl Iterator<Item = u16>),
    opening: &Opening,
    knows_vacancy: bool,
) -> (BTreeMap<u16, Found>, Option<Arc<Definition>>) {
    let (mut all, mut used) = (BTreeMap::new(), None);
    for shard in shards {
        let definition = views::definition(&mut cx.app.engine, shard, (db, &opening.name)).ok();
        let Some(definition) = definition.filter(|it| it.fingerprint() == opening.fingerprint)
        else {
            all.insert(shard, Found::Undefined);
            continue;
        };
        let is_vacant = match () {
            () if shard == MAIN || !knows_vacancy => Some(false),
            () if !can_read(cx.app, &cx.net, shard) => None,
            () => {
                let keyspace = &mut cx.app.engine.keyspace;
                let term = keyspace.term(shard);
                (keyspace.shard_mut(shard).store_mut()).is_vacant(db, &definition, term)
            }
        };
        let found = match is_vacant {
            Some(true) => Found::Vacant,
            Some(false) => Found::Occupied,
            None => Found::Unsure,
        };
        all.insert(shard, found);
        if found.has_view() {
            used = Some(definition);
        }
    }
    (all, used)
}

/// Keeps views for the questions of a request's link. Returns their id.
fn keep(cx: &mut Cx<'_, Node>, pending: Pending, definition: Arc<Definition>, views: Views) -> u64 {
    let (id, own) = (cx.net.random() >> 1 | 1, Arc::clone(&definition));
    let kept = Kept {
        pending,
        until: (cx.net.now() + KEPT_NANOS).into(),
        has_cursor: false.into(),
        definition,
        views: LazyLock::new(Box::new(move || views.indexed(&own))),
    };
    let all = &mut cx.app.searches.views;
    all.insert((pending.ticket.conn, id), Arc::new(kept));
    id
}

/// Opens a view, and replies. Returns false if that has to wait.
pub(super) fn open(
    cx: &mut Cx<'_, Node>,
    pending: Pending,
    opening: &Opening,
    builds: &mut Builds,
) -> Result<bool> {
    let (ticket, group) = (pending.ticket, opening.group.0.as_ref());
    let others = group.iter().flat_map(|it| it.others.iter().copied());
    let shards = (ticket.db, [ticket.shard].into_iter().chain(others));
    let (shards, definition) = examine(cx, shards, opening, group.is_some());
    let readiness = match group {
        _ if opening.may_be_partial => Readiness::Partial,
        Some(Group {
            accepts_former: true,
            ..
        }) => Readiness::Former,
        _ => Readiness::Whole,
    };
    let mut view = None;
    if let Some(definition) = definition {
        let viewed = shards.iter().filter(|it| it.1.has_view()).map(|it| *it.0);
        match views::open(
            cx.app,
            viewed,
            (ticket.db, &opening.name, readiness),
            builds,
        )? {
            Some(views) => view = Some(keep(cx, pending, definition, views)),
            None if !builds.is_empty() || cx.net.now() < pending.since + OPENING_NANOS => {
                return Ok(false);
            }
            None => {
                tasks::finish(
                    cx,
                    &ticket,
                    encoded(ticket.format, |it| it.bulk_or_nil(None)),
                );
                return Ok(true);
            }
        }
    }
    let reply = encoded(ticket.format, |reply| match group {
        Some(_) => reply.bulk(&Opened { view, shards }.encode()),
        None => reply.int(view.map_or(NO_DEFINITION, u64::cast_signed)),
    });
    tasks::finish(cx, &ticket, reply);
    Ok(true)
}
