//! SQL and TABLE, which the engine computes, and what the engine requests of its node.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};

use crate::access::user::User;
use crate::cluster::redirect::masters;
use crate::command::id::CommandId;
use crate::command::{parse, table};
use crate::config::address::Address;
use crate::engine::keyspace::Keyspace;
use crate::engine::readers::Consumer;
use crate::features::loans::cut;
use crate::node::Node;
use crate::node::context::{Context, Flow};
use crate::node::sql::queries;
use crate::node::sql::queries::state::Task;
use crate::node::sql::scan::columns::{Columns, Selection};
use crate::node::sql::scan::{self, MOVED, Scan};
use crate::shard::state::Clocks;
use crate::store::Taker;
use crate::store::columns::{ColumnReader, Table};
use crate::wire::request::Args;

const ONLY_ENGINE: &str =
    "NOPERM only nodes may send this command: it is for the SQL engine of each";
const USAGE: &str = "ERR usage: REPL SQL <NEXT|ROWS bytes|END [error]|CLUSTER|SCAN json|SHARE json|FETCH|IDLE|CUT [token]>";
const SCANNED: &str = "TRYAGAIN a snapshot of the shard is being taken for another query";
const LAGGING: &str = "TRYAGAIN the replica has not applied the entry of the scan";
const AHEAD: &str = "ERR the replica has applied entries after that of the scan";

/// SQL, TABLE: the words are joined by blanks, unless the client has sent them as one argument.
pub fn query(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    let (command, first) = match parse::is(args.at(0), "SQL") {
        true => (CommandId::Sql, 1),
        false => (CommandId::Table, 0),
    };
    let words: Vec<&[u8]> = args.skip(first).iter().collect();
    queries::submit(ctx, table::spec(command), args, &words.join(&b' '))
}

/// REPL SQL.
pub fn engine(ctx: &mut Context<'_, '_, '_>, args: Args<'_>) -> Flow {
    if ctx.node.waiting.queries.task(ctx.conn).is_none() {
        return ctx.error(ONLY_ENGINE);
    }
    let is = |word: &str| parse::is(args.at(2), word);
    match args.get(3) {
        None if is("NEXT") => queries::next(ctx),
        None if is("FETCH") => scan::fetch(ctx),
        None if is("CLUSTER") => {
            let text = cluster(ctx.node).to_string();
            ctx.reply.bulk(text.as_bytes());
            Flow::Continue
        }
        None if is("IDLE") => {
            let is_idle = ctx.node.engine.are_led_shards_free(Taker::Query);
            ctx.reply.int(is_idle.into());
            Flow::Continue
        }
        token if is("CUT") && ctx.node.has_loans() => cut::request(ctx, token),
        // A standalone node begins all snapshots with one request.
        _ if is("CUT") => {
            ctx.reply.ok();
            Flow::Continue
        }
        Some(bytes) if is("ROWS") => queries::rows(ctx, bytes),
        error if is("END") => queries::end(ctx, error),
        Some(request) if is("SCAN") => match begin_scan(ctx, request) {
            Ok((index, _)) => {
                ctx.reply.int(index.cast_signed());
                Flow::Continue
            }
            Err(text) => ctx.error(&text),
        },
        Some(request) if is("SHARE") => match begin_scan(ctx, request) {
            Ok(moment) => {
                ctx.reply.bulk(json!(moment).to_string().as_bytes());
                Flow::Continue
            }
            Err(text) => ctx.error(&text),
        },
        _ => ctx.error(USAGE),
    }
}

/// The nodes whose engines take part in a query, and the node that leads each shard. With one shard also its
/// followers, and the keys of this node.
fn cluster(node: &Node) -> Json {
    let options = &node.config.options;
    let address = |id: u32, address: &Address| {
        let port = options.sql.port_of(address.port());
        json!({"id": id, "address": address.clone().with_port(port).for_peers()})
    };
    let shards = 0..node.engine.keyspace.count();
    let known = node
        .cluster
        .peers()
        .and_then(|peers| Some((peers, peers.map.as_ref()?)));
    let Some((peers, map)) = known else {
        let own = options
            .bind
            .clone()
            .with_port(node.lifecycle.listening.port());
        let leaders: Vec<u32> = shards.map(|_| 0).collect();
        let has_cuts = leaders.len() > 1;
        return json!({"own": 0, "nodes": [address(0, &own)], "leaders": leaders, "cuts": has_cuts});
    };
    let own = peers.own.node;
    let leaders: Vec<Option<u32>> = shards.map(|shard| masters::leader(node, shard)).collect();
    // A node that stops would take its tasks with it, and the query would have to begin again.
    let is_fit = |id: u32| !peers.conditions.of(id).is_failing || leaders.contains(&Some(id));
    let members = map.nodes.iter();
    let members = members.filter(|&(&id, _)| id == own || peers.is_reachable(id) && is_fit(id));
    let nodes: Vec<Json> = members.map(|(&id, it)| address(id, &it.address)).collect();
    let replicas = map.voters(0).iter().map(|replica| replica.node());
    let is_follower = |id: &u32| matches!(leaders[..], [Some(leader)] if leader != *id);
    let followers: Vec<u32> = replicas.filter(is_follower).collect();
    let keys = node.engine.keyspace.len();
    json!({"own": own, "nodes": nodes, "leaders": leaders, "followers": followers, "keys": keys, "cuts": node.has_loans()})
}

/// The columns and keys of a table that a scan returns. `None`: the request is invalid.
fn scan_part(
    part: &Json,
    users: &[User],
    share: Option<(u64, u64)>,
    at_ms: u64,
) -> Option<(ColumnReader, Selection)> {
    let columns = part["columns"].as_array().into_iter().flatten();
    let columns = columns.map(|column| Some(column.as_u64()? as usize));
    let table = Table::named(part["table"].as_str()?)?;
    let selection = Selection {
        prefix: part["prefix"].as_str()?.as_bytes().to_vec(),
        key: part["key"].as_str().map(str::to_owned),
        users: users.to_vec(),
        share,
    };
    Some((
        ColumnReader::new(table, columns.collect::<Option<_>>()?, at_ms)?,
        selection,
    ))
}

/// Begins to read a `shard`, or a list of them: one table, or the `parts`. Returns the moment: the index of the last
/// applied entry, and the time by which keys expire. A follower reads its `share` at the `moment` of the leader.
fn begin_scan(ctx: &mut Context<'_, '_, '_>, request: &[u8]) -> Result<(u64, u64), String> {
    let invalid = || "ERR invalid scan".to_owned();
    let request: Json = serde_json::from_slice(request).map_err(|_| invalid())?;
    let number = |name: &str| request[name].as_u64();
    let shards = request["shard"]
        .as_array()
        .map_or(std::slice::from_ref(&request["shard"]), Vec::as_slice);
    let shard = |it: &Json| {
        u16::try_from(it.as_u64()?)
            .ok()
            .filter(|&it| it < ctx.node.engine.keyspace.count())
    };
    let shards: Option<BTreeSet<u16>> = shards.iter().map(shard).collect();
    let db = number("db").and_then(|db| u8::try_from(db).ok());
    let (shards, db) = shards.zip(db).ok_or_else(invalid)?;
    let readers = request["readers"].as_array().into_iter().flatten();
    let users = readers.map(|rules| User::parse("reader", rules.as_str()?).ok());
    let users: Vec<User> = users.collect::<Option<_>>().ok_or_else(invalid)?;
    // Only a cut names a list of shards. A query without one was planned before the cluster had further shards.
    if !request["shard"].is_array() && ctx.node.has_loans() && ctx.node.engine.owners().steps() > 0
    {
        return Err(MOVED.to_owned());
    }
    let engine = &mut ctx.node.engine;
    let clocks = engine.clocks(ctx.net.clock());
    let pair = |name: &str| request[name][0].as_u64().zip(request[name][1].as_u64());
    let (share, moment) = (pair("share"), pair("moment"));
    let at_ms = moment.map_or(engine.at_ms(), |(_, at_ms)| at_ms);
    let listed = request["parts"].as_array();
    let parts = listed.map_or(std::slice::from_ref(&request), Vec::as_slice);
    let parts = parts.iter().map(|it| scan_part(it, &users, share, at_ms));
    let parts: Vec<_> = parts.collect::<Option<_>>().ok_or_else(invalid)?;
    let prefixes = parts.iter().map(|(_, selection)| &selection.prefix[..]);
    let prefix = prefixes
        .reduce(|one, other| &one[..one.iter().zip(other).take_while(|(a, b)| a == b).count()]);
    let prefix = prefix.ok_or_else(invalid)?;
    for &shard in &shards {
        check_readable(&mut engine.keyspace, shard, moment, clocks)?;
    }
    let mut index = 0;
    for &shard in &shards {
        index = engine.keyspace.begin_scan(shard, db, prefix);
        // Followers read their shares at the same index.
        engine.keyspace.announce(shard, index);
        if let Some((number, count)) = share {
            log::debug!("shard {shard}: SQL reads share {number} of {count} at index {index}");
        }
    }
    let columns = Columns {
        parts,
        is_numbered: listed.is_some(),
    };
    let reader = engine.begin_reader(
        Consumer::Query,
        shards.into_iter().collect(),
        Some(Box::new(columns)),
    );
    if let Some(task) = ctx.node.waiting.queries.task(ctx.conn) {
        *task = Task::Scan(Scan::begin(engine, reader));
    }
    Ok((index, at_ms))
}

/// Checks that a scan of a shard can begin now: at the `moment` of its leader, or as the leader.
fn check_readable(
    keyspace: &mut Keyspace,
    shard: u16,
    moment: Option<(u64, u64)>,
    clocks: Clocks,
) -> Result<(), &'static str> {
    let applied = keyspace.applied(shard);
    match moment {
        None if !keyspace.can_read(shard, clocks) => Err(MOVED),
        Some((index, _)) if applied < index || keyspace.is_absent(shard) => Err(LAGGING),
        Some((index, _)) if applied > index => Err(AHEAD),
        _ if keyspace.is_snapshotting(shard, Taker::Query) => Err(SCANNED),
        _ => Ok(()),
    }
}
