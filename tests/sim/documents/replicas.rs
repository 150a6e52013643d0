//! Checks of the indexes of all replicas, also of those that no query reaches.

use std::collections::BTreeMap;
use std::time::Duration;

use marline::command::ranges::MAIN;
use marline::config::DATABASES;
use marline::store::databases::Databases;
use marline::store::{Entry, serialized};
use marline::wire::rdb::value::{Part, Value};
use marline_documents::json::answer::Answer;
use marline_indexes::search::definition::Definition;
use marline_indexes::search::error::Error;
use marline_indexes::search::graph::Graph;
use marline_indexes::search::limits::Allowance;
use marline_indexes::search::request::{Request, Views};
use marline_indexes::search::results::Outcome;

use super::super::world::World;
use super::super::world::troubles::Trouble;
use super::commands::{self, TARGET};

/// Time in which the last change of a definition reaches all replicas.
const SPREAD: Duration = Duration::from_secs(10);

/// The neighbours that each graph is searched for.
const NEIGHBOURS: usize = 3;

/// The fields of a hash with their values. A JSON document has its text in the field `$`.
type Fields = BTreeMap<String, String>;

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn stored_fields(entry: Entry<'_>, at_ms: u64) -> Fields {
    match &serialized::value_of(entry, at_ms, 0) {
        Value::Hash(words) | Value::ExpiringHash(words, _) => {
            let words = Vec::from_iter(words.args().iter());
            words
                .chunks(2)
                .map(|it| (text(it[0]), text(it[1])))
                .collect()
        }
        Value::Module(module) if let [Part::String(json)] = &module.parts[..] => {
            Fields::from([("$".to_owned(), text(json))])
        }
        other => panic!("not a document: {other:?}"),
    }
}

/// The documents of an index that match a query, by key. `None` if its build could not read one.
fn indexed(
    store: &mut Databases,
    db: u8,
    definition: &Definition,
    at_ms: u64,
    query: &str,
) -> Option<BTreeMap<String, Fields>> {
    let all = vec![store.latest_view(db, &definition.name).unwrap()];
    let words = [
        "FT.SEARCH",
        "index",
        query,
        "LIMIT",
        "0",
        "9999",
        "PARAMS",
        "2",
        "q",
        TARGET,
        "DIALECT",
        "2",
    ]
    .map(str::as_bytes);
    let request = Request::parse(definition, &words, false).unwrap();
    let outcome = request.run(
        Views {
            all,
            at_ms,
            progress: 1.0,
        },
        &Allowance::new(1 << 30, &|| false),
    );
    if outcome.as_ref().is_err_and(Error::is_unreadable) {
        return None;
    }
    let Outcome::Complete(Answer::Array(reply)) = outcome.unwrap() else {
        panic!("FT.SEARCH returns an array");
    };
    let bulk = |answer: &Answer| match answer {
        Answer::Bulk(bytes) => text(bytes),
        _ => panic!("not a string: {answer:?}"),
    };
    let row = |row: &[Answer]| match &row[1] {
        Answer::Array(all) | Answer::Map(all) => (
            bulk(&row[0]),
            all.chunks(2)
                .map(|it| (bulk(&it[0]), bulk(&it[1])))
                .collect(),
        ),
        other => panic!("not fields: {other:?}"),
    };
    Some(reply[1..].chunks(2).map(row).collect())
}

/// The distances of the nearest vectors among some documents.
fn least_distances(documents: &BTreeMap<String, Fields>) -> Vec<u32> {
    let vector = |fields: &Fields| match fields.get("$") {
        Some(json) => {
            let elements = json.rsplit_once('[')?.1.trim_end_matches("]}").split(',');
            Some(Vec::from_iter(elements.map(|it| it.parse::<u8>().unwrap())))
        }
        None => Some(fields.get("v")?.clone().into_bytes()),
    };
    let mut all = Vec::from_iter(
        documents
            .values()
            .filter_map(vector)
            .map(|it| commands::distance(&it)),
    );
    all.sort_unstable();
    all.truncate(NEIGHBOURS);
    all
}

/// The shards of which a running node has a loaded replica.
fn loaded_shards(world: &World, node: usize) -> Vec<u16> {
    let replicas = world
        .node(node)
        .into_iter()
        .flat_map(|it| it.engine.keyspace.replicas());
    let numbers = replicas
        .filter(|it| !it.is_loading())
        .map(marline::shard::Shard::number);
    // A move that was reversed before its first step leaves further shards, without keys and definitions.
    let count = world.layout().map_or(world.plan().shards, |it| it.shards);
    numbers.filter(|it| *it < count).collect()
}

/// Checks that each index, with the marked and the uncommitted keys, has exactly the keys of its replica. It
/// reads all cold documents, so it leaves out the nodes on which that may fail.
pub fn check_indexes(world: &mut World) {
    let has_failed_reads = world.troubles.any_since(0, |it| it == Trouble::Unreadable);
    let is_readable = |&node: &usize| !world.may_fail_cold_reads(node);
    for node in Vec::from_iter(world.nodes().filter(is_readable)) {
        for shard in loaded_shards(world, node) {
            let engine = &mut world.node_mut(node).unwrap().engine;
            let at_ms = engine.at_ms();
            let store = engine.keyspace.shard_mut(shard).store_mut();
            let of_db = |db| {
                store
                    .catalog(db)
                    .definitions()
                    .map(move |it| (db, it.clone()))
            };
            for (db, definition) in Vec::from_iter((0..DATABASES).flat_map(of_db)) {
                let has_vectors = !Graph::identities(&definition).is_empty();
                let mut find = |query: &str| indexed(store, db, &definition, at_ms, query);
                let Some(mut indexed) = find("@n:[-inf +inf]") else {
                    // The index reads that document again soon.
                    assert!(has_failed_reads, "node {node} cannot read a document");
                    continue;
                };
                let nearest = has_vectors.then(|| find(&commands::nearest(NEIGHBOURS)).unwrap());
                let name = format!(
                    "index {} of node {node}, shard {shard}",
                    text(&definition.name)
                );
                assert!(
                    nearest
                        .as_ref()
                        .is_none_or(|it| least_distances(it) == least_distances(&indexed)),
                    "{name} has other neighbours: {nearest:?} among {indexed:?}"
                );
                store.for_each(at_ms, &mut |of, key, entry| {
                    if of == db && definition.covers(key) {
                        let (key, stored) = (text(key), Some(stored_fields(entry.read(), at_ms)));
                        let found = indexed.remove(&key);
                        assert!(
                            found == stored,
                            "{name} differs from the key {key}: {found:?} instead of {stored:?}"
                        );
                    }
                });
                assert!(indexed.is_empty(), "{name} has absent keys: {indexed:?}");
            }
        }
    }
}

/// The nodes and shards of all replicas, by their definitions.
fn definitions(world: &World) -> BTreeMap<Vec<String>, Vec<(usize, u16)>> {
    let mut replicas = BTreeMap::<_, Vec<_>>::new();
    for node in world.members() {
        for shard in loaded_shards(world, node) {
            let store = world
                .node(node)
                .unwrap()
                .engine
                .keyspace
                .shard(shard)
                .store();
            let of_db = |db| {
                let commands = store.catalog(db).shared_commands();
                commands.map(move |it| {
                    format!(
                        "{db}: {}",
                        Vec::from_iter(it.args().iter().map(text)).join(" ")
                    )
                })
            };
            replicas
                .entry((0..DATABASES).flat_map(of_db).collect())
                .or_default()
                .push((node, shard));
        }
    }
    replicas
}

/// Checks that each leader without a lock has the definitions of `main`. A query would repair a difference.
pub fn check_leaders(world: &mut World) {
    let readers = BTreeMap::from_iter(world.readers().map(|(node, shard)| (shard, node)));
    let main = readers.get(&MAIN).and_then(|it| world.node(*it));
    let (shards, mut of_main) = (main.map_or(0, |it| it.engine.owners().shards()), None);
    for (&shard, &node) in readers.range(..shards) {
        let store = world
            .node_mut(node)
            .unwrap()
            .engine
            .keyspace
            .shard_mut(shard)
            .store_mut();
        let own = Vec::from_iter((0..DATABASES).map(|db| {
            let all = store.committed_catalog(db).definitions();
            Vec::from_iter(all.map(|it| (text(&it.name), it.commands.len())))
        }));
        let expected = of_main.get_or_insert_with(|| own.clone());
        assert!(
            own == *expected || !store.ledger().committed().locks().is_empty(),
            "shard {shard} has other definitions than main: {own:?} instead of {expected:?}"
        );
    }
}

/// Checks that all replicas of all shards have the same definitions, when all faults have ended.
pub fn check_definitions(world: &mut World) {
    let are_equal = world.run_within(SPREAD, |it| definitions(it).len() == 1);
    assert!(
        are_equal,
        "the shards have different definitions: {:?}",
        definitions(world)
    );
}

/// Checks that all graphs get their vectors and their files, when all faults have ended.
pub fn check_graphs(world: &mut World) {
    let pending = |world: &World| {
        Vec::from_iter(world.members().into_iter().map(|it| {
            let node = world.node(it).unwrap();
            let unsaved = node.indexes.unsaved_graphs();
            (node.metrics.index_report().vectors_waiting, unsaved)
        }))
    };
    let is_done = world.run_within(3 * SPREAD, |it| pending(it).iter().all(|it| *it == (0, 0)));
    assert!(
        is_done,
        "waiting vectors and unsaved graphs of each member: {:?}",
        pending(world)
    );
}
