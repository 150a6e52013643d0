//! The cursors of aggregations. The node that has run one keeps its rows, so a change of the leader ends it.
//! Of a [large one](super::finished) it keeps only the keys, and the views.

use std::rc::Rc;
use std::sync::Arc;

use marline_documents::json::answer::Answer;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::{Error, Result};
use marline_indexes::search::manner::Manner;
use marline_indexes::search::profile;
use marline_indexes::search::results::{Cursor, Outcome};

use super::indexes::OpenCursor;
use super::searches::Query;
use super::{access, jobs, room};
use crate::command::parse::is;
use crate::features::search::indexes::Indexes;
use crate::node::auth::permit::Permit;
use crate::node::context::Context;
use crate::node::{Engine, Memory, Node};
use crate::reactor::net::Net;
use crate::reactor::timer::Nanos;
use crate::store::modules::json::write_answer;
use crate::wire::number::parse_u64;
use crate::wire::reply::ReplyFormat;
use crate::wire::request::Args;

const NO_ROOM: &str = "OOM the cursors of the node would take too much memory: read or delete some, or load fewer rows";
const CURSORS_MAX: usize = 1_024;
/// The keys of one page, which the reactor copies.
const PAGE_KEY_BYTES_MAX: usize = 1 << 20;
/// The bits of an id: Lua prints so many exactly.
const ID_BITS: u32 = 46;

/// The reply to a query in a database, in RESP3 or not, that has arrived at some time.
pub(super) fn conclude(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (db, is_resp3, since): (u8, bool, Nanos),
    (permit, definition): (&Permit, &Arc<Definition>),
    outcome: Outcome,
) -> Result<Answer> {
    match outcome {
        Outcome::Complete(answer) => Ok(answer),
        Outcome::Timed(mut entries) => {
            entries.push(Answer::Double((net.clock() - since) as f64 / 1e6));
            Ok(Answer::Map(entries))
        }
        Outcome::Cursor(rows) => {
            let (id, cursor) = open(node, net, (db, permit, definition), rows)?;
            Ok(read(&mut node.indexes, net, (db, id), cursor, is_resp3))
        }
        Outcome::Profiled(outcome, entries) => {
            let (request, source) = ((db, is_resp3, since), (permit, definition));
            let results = conclude(node, net, request, source, *outcome)?;
            let milliseconds = (net.clock() - since) as f64 / 1e6;
            Ok(profile::reply(results, entries, milliseconds, is_resp3))
        }
        Outcome::Page(_) => unreachable!("a page has its cursor"),
        Outcome::Cursors(sides) => {
            let [text, vectors] = *sides;
            let (first, cursor) = open(node, net, (db, permit, definition), text)?;
            node.indexes.cursors.insert((db, first), cursor);
            let (second, cursor) = open(node, net, (db, permit, definition), vectors)
                .inspect_err(|_| _ = node.indexes.cursors.remove(&(db, first)))?;
            node.indexes.cursors.insert((db, second), cursor);
            Ok(Answer::Map(vec![
                Answer::Simple("SEARCH"),
                Answer::Integer(first.cast_signed()),
                Answer::Simple("VSIM"),
                Answer::Integer(second.cast_signed()),
                Answer::Simple("warnings"),
                Answer::Array(Vec::new()),
            ]))
        }
    }
}

/// A new cursor and its id, if the node has room for it.
fn open(
    node: &Node,
    net: &mut Net<'_, Node>,
    (db, permit, definition): (u8, &Permit, &Arc<Definition>),
    rows: Cursor,
) -> Result<(u64, OpenCursor)> {
    let cursors = &node.indexes.cursors;
    if cursors.len() >= CURSORS_MAX {
        return Err(Error(
            format!("SEARCH_LIMIT_OVER The node has {CURSORS_MAX} cursors: read or delete some")
                .into(),
        ));
    }
    if rows.bytes > room::for_cursor(node) {
        net.defer_to_thread(move || drop(rows), |_, ()| {});
        return Err(Error(NO_ROOM.into()));
    }
    let cursor = OpenCursor {
        rows,
        source: None,
        is_known: false,
        definition: Arc::clone(definition),
        user: permit.user.clone(),
        read_at: net.now(),
    };
    let mut id = 0;
    while id == 0 || cursors.contains_key(&(db, id)) {
        id = net.random() >> (u64::BITS - ID_BITS);
    }
    Ok((id, cursor))
}

/// Opens a cursor with the keys that a query has listed in a database. Returns the query of its first page.
pub(super) fn open_listed(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (db, query, definition): (u8, Query, &Arc<Definition>),
    keys: Cursor,
) -> Result<Box<Query>> {
    let (id, mut cursor) = open(node, net, (db, &query.permit, definition), keys)?;
    let permit = query.permit.clone();
    cursor.source = Some(Box::new(query));
    let page = next_page(&node.engine, &node.memory, id, &cursor, permit).expect("it has a source");
    node.indexes.cursors.insert((db, id), cursor);
    Ok(page)
}

/// The query of the next read, unless the cursor has its rows.
fn next_page(
    engine: &Engine,
    memory: &Memory,
    id: u64,
    cursor: &OpenCursor,
    permit: Permit,
) -> Option<Box<Query>> {
    let mut query = cursor.source.clone()?;
    // Each shard gets all keys.
    let bytes_max =
        PAGE_KEY_BYTES_MAX.min(jobs::spare_bytes(memory) / usize::from(engine.owners().shards()));
    (query.manner, query.cursor, query.permit) = (
        Manner::Page(cursor.rows.next_keys(bytes_max)),
        Some(id),
        permit,
    );
    Some(query)
}

/// The reply with the rows that the query of a page has computed, or the next query if another read has taken them.
pub(super) fn read_page(
    node: &mut Node,
    net: &mut Net<'_, Node>,
    (db, is_resp3): (u8, bool),
    query: &Query,
    rows: Vec<Answer>,
) -> Result<std::result::Result<Answer, Box<Query>>> {
    let (Some(id), Manner::Page(keys)) = (query.cursor, &query.manner) else {
        unreachable!("only such a query has a page");
    };
    let cursors = &mut node.indexes.cursors;
    let mut cursor = cursors.remove(&(db, id)).ok_or_else(|| not_found(id))?;
    cursor.read_at = net.now();
    if cursor.rows.fill(keys, rows) {
        return Ok(Ok(read(&mut node.indexes, net, (db, id), cursor, is_resp3)));
    }
    let again = next_page(
        &node.engine,
        &node.memory,
        id,
        &cursor,
        query.permit.clone(),
    )
    .expect("it has a source");
    node.indexes.cursors.insert((db, id), cursor);
    Ok(Err(again))
}

/// The index of a cursor.
pub(super) fn definition(node: &Node, key: (u8, u64)) -> Result<Arc<Definition>> {
    let cursor = node.indexes.cursors.get(&key);
    Ok(Arc::clone(
        &cursor.ok_or_else(|| not_found(key.1))?.definition,
    ))
}

fn not_found(id: u64) -> Error {
    Error(format!("Cursor not found, id: {id}").into())
}

/// Ends a cursor, and returns the error of its reads.
pub(super) fn end(indexes: &mut Indexes, net: &mut Net<'_, Node>, key: (u8, u64)) -> Error {
    if let Some(cursor) = indexes.cursors.remove(&key) {
        discard(net, cursor);
    }
    not_found(key.1)
}

/// Frees a cursor on another thread. The next turn closes the views of other shards.
fn discard(net: &mut Net<'_, Node>, cursor: OpenCursor) {
    let memory = (cursor.rows, cursor.source.and_then(|it| it.views));
    net.defer_to_thread(move || drop(memory), |_, ()| {});
}

/// The next rows, and the id or 0. A cursor with further rows is kept.
fn read(
    indexes: &mut Indexes,
    net: &mut Net<'_, Node>,
    (db, mut id): (u8, u64),
    mut cursor: OpenCursor,
    is_resp3: bool,
) -> Answer {
    let rows = cursor.rows.read(is_resp3);
    cursor.is_known = true;
    if !cursor.rows.is_empty() {
        indexes.cursors.insert((db, id), cursor);
    } else {
        id = 0;
        if cursor.source.is_some() {
            discard(net, cursor);
        }
    }
    Answer::Array(vec![rows, Answer::Integer(id.cast_signed())])
}

/// FT.CURSOR. It replies, or returns the query of a page.
pub(super) fn command(
    ctx: &mut Context<'_, '_, '_>,
    permit: &Permit,
    args: Args<'_>,
) -> Result<Option<Box<Query>>> {
    let (is_read, count) = (is(args.at(1), "READ"), args.get(5).and_then(parse_u64));
    match args.len() {
        4 if is_read || is(args.at(1), "DEL") => {}
        6 if is_read && is(args.at(4), "COUNT") && count > Some(0) => {}
        _ => return Err(Error("ERR syntax error".into())),
    }
    let id = parse_u64(args.at(3)).ok_or(Error("Bad cursor ID".into()))?;
    let own = ctx
        .node
        .indexes
        .cursors
        .get(&(ctx.db, id))
        .filter(|it| permit.owns(&it.user));
    let definition = own.map(|it| Arc::clone(&it.definition));
    if let Some(definition) = definition.as_ref().filter(|_| is_read) {
        access::check(ctx.node, ctx.net, (ctx.conn, permit), definition)?;
    }
    let Some(mut cursor) = definition.and_then(|_| ctx.node.indexes.cursors.remove(&(ctx.db, id)))
    else {
        return Err(if is_read {
            not_found(id)
        } else {
            Error("Cursor does not exist".into())
        });
    };
    // An earlier attempt may have taken rows that the client has not received.
    if !is_read || ctx.request.is_repeated {
        discard(ctx.net, cursor);
        let deleted = (!is_read).then(|| ctx.reply.ok());
        return deleted.map(|()| None).ok_or_else(|| not_found(id));
    }
    cursor.rows.count = count.map_or(cursor.rows.count, |it| it as usize);
    cursor.read_at = ctx.net.now();
    if let Some(page) = next_page(
        &ctx.node.engine,
        &ctx.node.memory,
        id,
        &cursor,
        permit.clone(),
    ) {
        (ctx.node.indexes.cursors).insert((ctx.db, id), cursor);
        return Ok(Some(page));
    }
    let is_resp3 = ctx.reply.format() != ReplyFormat::Resp2;
    write_answer(
        &read(
            &mut ctx.node.indexes,
            ctx.net,
            (ctx.db, id),
            cursor,
            is_resp3,
        ),
        &mut ctx.reply,
    );
    Ok(None)
}

/// Removes the cursors that were idle for too long, and those whose first page has failed.
pub(super) fn expire(indexes: &mut Indexes, net: &mut Net<'_, Node>) {
    let (cursors, now) = (&mut indexes.cursors, net.now());
    let has_ended = |_: &_, it: &mut OpenCursor| {
        let is_idle = (now - it.read_at) / 1_000_000 > it.rows.idle_ms;
        match &it.source {
            Some(source) => Rc::strong_count(&source.clones) == 1 && (is_idle || !it.is_known),
            None => is_idle,
        }
    };
    for (_, ended) in cursors.extract_if(.., has_ended) {
        discard(net, ended);
    }
}
