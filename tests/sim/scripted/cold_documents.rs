//! Indexes whose documents are on disk only: queries, starts, compaction and damage.

use std::time::Duration;

use marline::store::indexing::upkeep::Upkeep;
use marline::testing::buggify::{self, Size};
use marline_indexes::search::memory::Room;

use super::script::play_in;
use super::seed;
use super::tiering::{bytes, cluster, files, hot_keys, save, standalone, value};
use super::world::World;
use super::world::plan::Plan;

const SECOND: Duration = Duration::from_secs(1);
const KEYS: usize = 60;
const CREATE: &str = "FT.CREATE i PREFIX 1 doc SCHEMA n NUMERIC t TAG SORTABLE words TEXT";

fn expect(world: &mut World, command: &str, expected: &str) {
    let reply = world.request(1, command);
    assert!(reply.contains(expected), "{command}: {reply}");
}

fn hash(number: usize) -> String {
    let (tag, body) = (number % 7, value(number));
    format!("HSET doc{number} n {number} t t{tag} words 'red owl{tag} flies' body {body}")
}

fn wait_until_cold(world: &mut World) {
    let is_cold = |world: &World, node| {
        let keyspace = &world.node(node).unwrap().engine.keyspace;
        keyspace.cold().keys == keyspace.len()
    };
    world.run_until("all values are cold", |world| {
        world.nodes().all(|it| is_cold(world, it))
    });
    world.run_for(SECOND);
}

/// A standalone node with cold hashes, each in a block of its own. Afterwards nothing is spilled.
fn filled(create: Option<&str>) -> World {
    let mut world = standalone(seed());
    buggify::set(Size::ValueFile, Some(8 << 10));
    create.inspect(|it| expect(&mut world, it, "OK"));
    (0..KEYS).for_each(|it| expect(&mut world, &hash(it), "4"));
    wait_until_cold(&mut world);
    save(&mut world);
    buggify::set(Size::HotBytes, None);
    world
}

/// Checks that a query finds a key, with the value of this number.
fn check_found(world: &mut World, key: &str, number: usize) {
    let query = format!("FT.SEARCH i '@n:[{number} {number}]' RETURN 1 body");
    let found = format!("id {key} extra_attributes *2 body {} ", value(number));
    expect(world, &query, &found);
}

fn check_count(world: &mut World, count: usize) {
    let total = format!("total_results {count} ");
    expect(world, "FT.SEARCH i * LIMIT 0 0", &total);
}

fn blocking_reads(world: &mut World) -> u64 {
    world.run_for(SECOND / 5);
    let nodes = world.nodes().filter_map(|it| world.node(it));
    let reports = nodes.map(|it| it.engine.tiering_report());
    reports.map(|it| it.counts.blocking_reads).sum()
}

fn delete_all(world: &mut World) {
    (0..KEYS).for_each(|it| expect(world, &format!("DEL doc{it}"), "1"));
}

/// Flips a bit of the value of a document on node 1.
fn damage(world: &mut World, number: usize) {
    let needle = &value(number).into_bytes()[200..220];
    let mut own = (world.files(1).into_iter()).filter(|it| it.0.starts_with("values-"));
    let found = own.find_map(|(name, bytes)| {
        let offset = bytes.windows(needle.len()).position(|it| it == needle)?;
        Some((name, offset))
    });
    let (name, offset) = found.expect("a file has the value");
    world.flip(1, &name, offset);
}

#[test]
fn queries_of_cold_documents_reply_as_of_hot_ones_and_block_no_reactor() {
    let queries = [
        "FT.SEARCH i owl3 WITHSCORES",
        "FT.SEARCH i red SORTBY t DESC LIMIT 5 30 HIGHLIGHT FIELDS 1 words",
        "FT.AGGREGATE i * LOAD * SORTBY 2 @n DESC LIMIT 0 20",
        "FT.AGGREGATE i * LOAD 1 body GROUPBY 1 @t REDUCE COUNT_DISTINCT 1 @body SORTBY 1 @t",
        "FT.SEARCH j '@n:[10 40]' SORTBY n LIMIT 0 99",
        "FT.SEARCH j '*=>[KNN 3 @v $q]' RETURN 1 $.body PARAMS 2 q ab DIALECT 2",
        "FT.AGGREGATE j * LOAD 3 $.body AS body FILTER 'startswith(@body,\"a\")==0'",
    ];
    for shards in [1, 3] {
        let mut world = World::bootstrapped(Plan {
            shards,
            ..Plan::new(seed())
        });
        let schema = "$.n AS n NUMERIC $.v AS v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
        expect(&mut world, CREATE, "OK");
        expect(
            &mut world,
            &format!("FT.CREATE j ON JSON SCHEMA {schema}"),
            "OK",
        );
        for it in 0..KEYS {
            let json = format!(r#"{{"n":{it},"v":[{it},7],"body":"{}"}}"#, value(it));
            expect(&mut world, &hash(it), "4");
            expect(&mut world, &format!("JSON.SET json{it} $ '{json}'"), "OK");
        }
        let replies = |world: &mut World| queries.map(|it| world.request(1, it));
        let of_hot = replies(&mut world);
        assert!(
            of_hot.iter().all(|it| it.contains("extra_attributes")),
            "{of_hot:?}"
        );
        buggify::set(Size::HotBytes, Some(1));
        wait_until_cold(&mut world);
        buggify::set(Size::HotBytes, None);
        assert_eq!(replies(&mut world), of_hot);
        assert_eq!(blocking_reads(&mut world), 0);
        wait_until_cold(&mut world);
    }
}

#[test]
fn an_index_keeps_no_value_that_is_spilled() {
    let mut world = standalone(seed());
    buggify::set(Size::HotBytes, None);
    expect(&mut world, CREATE, "OK");
    (0..KEYS).for_each(|it| expect(&mut world, &format!("HSET doc{it} body {}", value(it)), "1"));
    let bytes = |world: &mut World| {
        world.run_for(SECOND);
        let store = world
            .node_mut(1)
            .unwrap()
            .engine
            .keyspace
            .shard_mut(0)
            .store_mut();
        let footprint = store.committed_index(0, b"i").unwrap().0.footprint();
        footprint.living + footprint.dead
    };
    let of_hot = bytes(&mut world);
    buggify::set(Size::HotBytes, Some(1));
    wait_until_cold(&mut world);
    let of_cold = bytes(&mut world);
    // The bytes of a value that only a segment keeps would count as dead ones.
    assert!(of_cold < of_hot * 3 / 4, "{of_cold} of {of_hot} bytes");
}

#[test]
fn a_new_index_an_altered_one_and_a_start_leave_the_documents_cold() {
    let mut world = filled(None);
    expect(&mut world, CREATE, "OK");
    check_found(&mut world, "doc7", 7);
    expect(&mut world, "FT.ALTER i SCHEMA ADD body TAG", "OK");
    let query = format!("FT.SEARCH i '@body:{{{}}}' NOCONTENT", value(9));
    expect(&mut world, &query, "id doc9 ");
    assert_eq!((hot_keys(&world, 1), blocking_reads(&mut world)), (0, 0));
    let mut world = play_in(world, "restart 1\nall have leaders within 3 s");
    (0..KEYS).for_each(|it| check_found(&mut world, &format!("doc{it}"), it));
    assert_eq!((hot_keys(&world, 1), blocking_reads(&mut world)), (0, 0));
}

#[test]
fn a_follower_indexes_the_documents_that_it_spills_from_a_snapshot() {
    let mut world = play_in(cluster(Plan::new(seed())), "crash 3");
    expect(&mut world, CREATE, "OK");
    (0..2 * KEYS).for_each(|it| expect(&mut world, &hash(it), "4"));
    let mut world = play_in(world, "start 3\nreplicas are equal");
    wait_until_cold(&mut world);
    assert_eq!(world.request(3, "CLUSTER FAILOVER"), "OK");
    (0..2 * KEYS).for_each(|it| check_found(&mut world, &format!("doc{it}"), it));
    assert_eq!((hot_keys(&world, 3), blocking_reads(&mut world)), (0, 0));
}

#[test]
fn an_index_follows_the_commands_that_read_no_value() {
    let mut world = filled(Some(CREATE));
    for command in [
        "RENAME doc1 doc100",
        "RENAME doc2 other",
        "COPY other doc200",
        "DEL doc3",
        "SET doc4 text",
        "PEXPIRE doc5 500",
        "PEXPIRE doc6 500000",
        "SWAPDB 0 1",
        "SWAPDB 0 1",
    ] {
        assert!(!world.request(1, command).starts_with('-'), "{command}");
    }
    world.run_for(SECOND);
    save(&mut world);
    for (key, number) in [("doc100", 1), ("doc200", 2), ("doc6", 6)] {
        check_found(&mut world, key, number);
    }
    check_count(&mut world, KEYS - 3);
    assert_eq!((hot_keys(&world, 1), blocking_reads(&mut world)), (1, 0));
    expect(&mut world, "FLUSHALL", "OK");
    save(&mut world);
    assert_eq!(files(&world, 1, "values-"), []);
}

#[test]
fn dropping_an_index_deletes_its_cold_documents_without_reading_them() {
    let mut world = standalone(seed());
    expect(&mut world, CREATE, "OK");
    (0..400).for_each(|it| expect(&mut world, &hash(it), "4"));
    let invalid = format!("HSET doc-invalid n {}", value(0));
    expect(&mut world, &invalid, "1");
    wait_until_cold(&mut world);
    expect(&mut world, "FT.DROPINDEX i DD", "OK");
    assert_eq!(world.request(1, "KEYS *"), "*1 doc-invalid");
    assert_eq!(blocking_reads(&mut world), 0);
}

#[test]
fn an_index_follows_a_load_before_compaction_drops_the_value() {
    let mut world = filled(Some(CREATE));
    for number in (0..KEYS).flat_map(|it| [it, it]) {
        expect(
            &mut world,
            &format!("HGET doc{number} body"),
            &value(number),
        );
    }
    assert_eq!(hot_keys(&world, 1), KEYS);
    // A shard without a write gets no snapshot.
    expect(&mut world, "SET a 1", "OK");
    save(&mut world);
    assert_eq!(files(&world, 1, "values-"), []);
    (0..KEYS).for_each(|it| check_found(&mut world, &format!("doc{it}"), it));
}

#[test]
fn compaction_waits_for_the_view_of_a_cursor() {
    let mut world = filled(Some(CREATE));
    let id = open_large_cursor(&mut world);
    delete_all(&mut world);
    save(&mut world);
    for number in 1..KEYS {
        expect(
            &mut world,
            &format!("FT.CURSOR READ i {id}"),
            &value(number),
        );
    }
    world.run_for(SECOND);
    assert_eq!(files(&world, 1, "values-"), []);
}

/// Opens a cursor that keeps a view, and returns its id.
fn open_large_cursor(world: &mut World) -> String {
    // The rows exceed this limit, so the cursor reads each page from its view.
    world.node_mut(1).unwrap().config.options.client_memory_max = 100_000;
    let columns = "body AS a body AS b body AS c body AS d";
    let query = format!("FT.AGGREGATE i * LOAD 12 {columns} SORTBY 1 @n MAX 99 WITHCURSOR COUNT 1");
    let first = world.request(1, &query);
    first.rsplit(' ').next().unwrap().to_owned()
}

#[test]
fn cursors_that_overlap_do_not_delay_compaction_for_ever() {
    let mut world = filled(Some(CREATE));
    let (before, earlier) = (bytes(&world, "values-"), open_large_cursor(&mut world));
    (0..KEYS / 2).for_each(|it| expect(&mut world, &format!("DEL doc{it}"), "1"));
    save(&mut world);
    open_large_cursor(&mut world);
    expect(&mut world, "SET other 1", "OK");
    save(&mut world);
    assert_eq!(bytes(&world, "values-"), before);
    expect(&mut world, &format!("FT.CURSOR DEL i {earlier}"), "OK");
    world.run_for(SECOND);
    assert!(bytes(&world, "values-") < before);
}

#[test]
fn a_full_disk_ends_the_cursor_that_keeps_deleted_values() {
    let mut world = filled(Some(CREATE));
    let id = open_large_cursor(&mut world);
    delete_all(&mut world);
    save(&mut world);
    world.limit_disk_visibly(1, 0);
    world.run_until("the disk is full", |world| {
        world
            .request(1, &format!("APPEND filler {}", value(0).repeat(50)))
            .starts_with("-NOSPACE")
    });
    world.run_for(5 * SECOND);
    assert_eq!(files(&world, 1, "values-"), []);
    assert!(
        world
            .request(1, &format!("FT.CURSOR READ i {id}"))
            .starts_with('-')
    );
}

#[test]
fn compaction_waits_for_a_build_whose_documents_are_deleted() {
    let mut world = filled(None);
    // The test takes the scan and the job of its build from the node, and runs that job late.
    world.node_mut(1).unwrap().indexes.pause_scans(u64::MAX);
    expect(&mut world, CREATE, "OK");
    let (keyspace, mut jobs) = (&mut world.node_mut(1).unwrap().engine.keyspace, Vec::new());
    while jobs.is_empty() {
        let store = keyspace.shard_mut(0).store_mut();
        let mut upkeep = Upkeep::of_turn(Room::default(), true);
        upkeep.is_thorough = true;
        store.keep_indexes(&mut upkeep);
        jobs.extend(upkeep.jobs.into_iter().flatten());
    }
    delete_all(&mut world);
    save(&mut world);
    jobs.into_iter().for_each(|job| job());
    let store = world.node(1).unwrap().engine.keyspace.shard(0).store();
    assert_eq!(store.value_files().unwrap().damages().len(), 0);
    world.run_for(2 * SECOND);
    check_count(&mut world, 0);
    assert_eq!(files(&world, 1, "values-"), []);
}

#[test]
fn a_damaged_document_is_an_error_with_its_key_until_it_is_deleted() {
    let mut world = filled(Some(CREATE));
    let error = "-IOERR cannot read the value of 'doc7' ";
    damage(&mut world, 7);
    expect(&mut world, "FT.SEARCH i '@n:[5 9]'", error);
    expect(&mut world, "FT.AGGREGATE i * LOAD 1 body", error);
    check_count(&mut world, KEYS);
    check_found(&mut world, "doc8", 8);
    for command in ["MULTI", "SET a 1", "FT.SEARCH i '@n:[7 7]'"] {
        world.request(1, command);
    }
    expect(&mut world, "EXEC", error);
    assert_eq!(world.request(1, "EXISTS a"), "0");
    // The index of a start does not know which queries the document matches.
    let mut world = play_in(world, "restart 1\nall have leaders within 3 s");
    expect(&mut world, "FT.SEARCH i '@n:[8 8]'", error);
    expect(&mut world, "FT.INFO i", &error[1..]);
    expect(&mut world, "DEL doc7", "1");
    check_count(&mut world, KEYS - 1);
}

#[test]
fn a_build_reads_a_document_again_after_an_error_of_the_disk() {
    let mut world = filled(None);
    world.fail_read(1, 5);
    expect(&mut world, CREATE, "OK");
    expect(&mut world, "FT.SEARCH i * LIMIT 0 0", "-IOERR");
    world.run_for(SECOND);
    check_count(&mut world, KEYS);
}

#[test]
fn a_query_in_a_transaction_counts_its_reads_as_blocking() {
    let mut world = filled(Some(CREATE));
    for command in ["MULTI", "RENAME doc1 doc100", "FT.SEARCH i '@n:[1 2]'"] {
        world.request(1, command);
    }
    let reply = world.request(1, "EXEC");
    assert!(
        reply.contains("id doc100 ") && reply.contains(&value(2)),
        "{reply}"
    );
    // The renamed document is also read for its postings.
    assert_eq!(blocking_reads(&mut world), 3);
}

#[test]
fn hashes_whose_long_vectors_an_index_shares_are_loaded_and_stay_hot() {
    let mut world = filled(Some(CREATE));
    let field = "body VECTOR HNSW 6 TYPE UINT8 DIM 500 DISTANCE_METRIC L2";
    expect(
        &mut world,
        &format!("FT.CREATE v PREFIX 1 doc SCHEMA {field}"),
        "OK",
    );
    buggify::set(Size::HotBytes, Some(1));
    let query = format!(
        "FT.SEARCH v '*=>[KNN 1 @body $q]' NOCONTENT PARAMS 2 q {} DIALECT 2",
        value(9)
    );
    expect(&mut world, &query, "id doc9 ");
    save(&mut world);
    assert_eq!(
        (hot_keys(&world, 1), files(&world, 1, "values-")),
        (KEYS, vec![])
    );
    check_found(&mut world, "doc7", 7);
    expect(&mut world, "FT.DROPINDEX v", "OK");
    wait_until_cold(&mut world);
}
