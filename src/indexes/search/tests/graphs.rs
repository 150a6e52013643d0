//! Codes and graphs, against a scan of the vectors.

use std::io::ErrorKind;
use std::sync::{Arc, mpsc};

use super::ask;
use super::collection::{Collection, Shape, run};
use crate::search::codes::{Coder, Target};
use crate::search::graph::{Graph, State};
use crate::search::limits::DIMENSIONS_MAX;
use crate::search::memory::Room;
use crate::search::simd::Level;
use crate::search::vector::Space;

const METRICS: [&str; 3] = ["L2", "IP", "COSINE"];
const SMALL: &str = "HASH HNSW FLOAT32 8 L2 M 6 EF_CONSTRUCTION 24";
/// Data that suits codes badly.
const SHAPES: [(&str, Shape); 6] = [
    ("uniform", |it, _, _| it),
    ("offset", |it, _, _| it + 300.0),
    ("outlier", |it, at, _| if at == 1 { 500.0 * it } else { it }),
    ("clusters", |it, at, own| {
        it / 500.0 + ((own * 9.0).ceil() * (at + 1) as f64).sin()
    }),
    ("lengths", |it, _, own| it * (5.0 * own).exp()),
    (
        "duplicates",
        |it, at, _| if at < 4 { it.round() } else { 0.0 },
    ),
];
const IRREGULAR: Shape = |it, at, own| {
    let factors = [0.0, 1e-42, 1e-20, 1e-11, 1e14, 1e19, 1e38, f64::NAN];
    match (own * 40.0) as usize {
        39 if at == 0 => it * f64::INFINITY,
        kind => it * factors.get(kind).unwrap_or(&1.0) + 0.0,
    }
};
const INTEGERS: Shape = |it, _, _| (it.abs() * 127.0).round();

fn filled(arguments: &str, shape: Shape, count: usize) -> Collection {
    let mut all = Collection {
        shape,
        ..Collection::new(arguments)
    };
    all.write(0..count);
    all.settle();
    all
}

#[test]
fn all_instruction_sets_compute_the_same_bits() {
    for element in ["FLOAT32", "FLOAT64", "FLOAT16", "BFLOAT16", "INT8", "UINT8"] {
        for (metric, dimensions) in METRICS
            .into_iter()
            .flat_map(|it| [(it, 3), (it, 64), (it, 777)])
        {
            let shape = if element.ends_with('8') {
                INTEGERS
            } else {
                SHAPES[0].1
            };
            let mut all = filled(
                &format!("HASH HNSW {element} {dimensions} {metric}"),
                shape,
                0,
            );
            let vectors = [all.vector(), all.vector()];
            let results = |level| {
                let space = Space {
                    level,
                    ..all.space.clone()
                };
                let coder = Coder::new(&space, &[]);
                let [one, other] = vectors.each_ref().map(|it| coder.encode(it).ok().unwrap());
                let least = coder.least(9.0, [one.1, other.1], 1.0);
                (
                    space.distance(&vectors[0])(&vectors[1]),
                    Target::new(level, &one.0, one.1).estimate(&other.0, other.1),
                    least,
                    one.0,
                )
            };
            Level::all().for_each(|it| assert_eq!(results(it), results(Level::Baseline), "{it:?}"));
        }
    }
    for level in Level::all() {
        assert_eq!(
            level.dot(&[0x80; DIMENSIONS_MAX], &[0xFF; DIMENSIONS_MAX / 2]),
            -128 * 15 * DIMENSIONS_MAX as i32
        );
    }
}

#[test]
fn no_distance_is_below_the_bound_of_its_codes() {
    for (name, shape) in SHAPES
        .into_iter()
        .chain([("irregular", IRREGULAR), ("integers", INTEGERS)])
    {
        for (metric, kind) in METRICS
            .into_iter()
            .flat_map(|it| [(it, "FLOAT32 1"), (it, "FLOAT64 2"), (it, "FLOAT32 70")])
        {
            let mut all = filled(&format!("HASH HNSW {kind} {metric}"), shape, 0);
            let vectors = Vec::from_iter((0..50).map(|_| all.vector()));
            let coder = Coder::new(&all.space, &[&vectors[0], &vectors[1], &vectors[2]]);
            let coded = Vec::from_iter(
                vectors
                    .iter()
                    .filter_map(|it| Some((it, coder.encode(it).ok()?))),
            );
            for (query, (_, scale)) in &coded {
                let (distance, target) =
                    (all.space.distance(query), coder.query(query).ok().unwrap());
                for (vector, other) in &coded {
                    let least =
                        coder.least(target.estimate(&other.0, other.1), [*scale, other.1], 1.0);
                    assert!(
                        least <= distance(vector),
                        "{name} {kind} {metric}: {least} {}",
                        distance(vector)
                    );
                }
            }
        }
    }
}

/// Checks replies between random writes, short jobs and restarts.
fn check_changes(seed: u64) {
    let kinds = [
        ("HASH HNSW FLOAT32 40", " M 1 EF_CONSTRUCTION 1", IRREGULAR),
        (
            "JSON SVS-VAMANA FLOAT16 5",
            " GRAPH_MAX_DEGREE 8 CONSTRUCTION_WINDOW_SIZE 8",
            SHAPES[5].1,
        ),
        ("HASH FLAT FLOAT64 20", "", SHAPES[seed as usize / 12 % 6].1),
        ("HASH HNSW UINT8 6", " M 4 EF_CONSTRUCTION 8", INTEGERS),
    ];
    let (kind, options, shape) = kinds[seed as usize % 4];
    let mut all = filled(
        &format!("{kind} {}{options}", METRICS[seed as usize % 3]),
        shape,
        150,
    );
    let (mut rng, mut old) = (fastrand::Rng::with_seed(seed), (all.graph(), all.saved()));
    for _ in 0..30 {
        let keys = (rng.usize(..200)..200).take(rng.usize(..120));
        match rng.u8(..12) {
            0 => all.restart(Arc::clone(&old.0)),
            1 => all.restart(all.load(&old.1).unwrap()),
            2 | 3 if !all.index.graphs().is_empty() => old = (all.graph(), all.saved()),
            4 | 5 => keys.for_each(|it| all.put(it, None)),
            6 => all.settle(),
            _ => all.write(keys),
        }
        all.pace.steps = 1 << rng.u8(..13);
        (0..rng.u8(..12)).for_each(|_| _ = all.step());
        all.check();
    }
    all.settle();
}

#[test]
fn replies_are_exact_after_any_job() {
    (0..12).for_each(check_changes);
}

#[test]
fn large_number_of_seeds_has_exact_replies() {
    (12..300).for_each(check_changes);
}

fn check_recall(arguments: &str, count: usize, width: usize) {
    let mut all = filled(arguments, SHAPES[0].1, count);
    let fresh = all.recall("*", width);
    for round in 0..40 {
        all.write((round % 20..count).step_by(20));
        all.settle();
    }
    let (replaced, filtered) = (all.recall("*", width), all.recall("(@t:{7})", width));
    assert!(
        all.graph().nodes.len() as usize <= count * 5 / 4,
        "nodes are reused"
    );
    let bytes = all.graph().bytes();
    for round in 0..16 {
        (round..count).step_by(20).for_each(|it| all.put(it, None));
        all.settle();
    }
    let shrunk = all.recall("*", width);
    println!("recall: {fresh}, replaced {replaced}, filtered {filtered}, shrunk {shrunk}");
    assert!(replaced.min(shrunk) >= 0.95 && filtered >= 0.97);
    assert!(all.graph().bytes() <= bytes / 2);
}

#[test]
fn recall_stays_high_with_replacements_deletions_and_filters() {
    check_recall(SMALL, 1_500, 24);
}

#[test]
fn large_graph_keeps_its_recall() {
    check_recall(
        "HASH HNSW FLOAT32 24 COSINE EF_CONSTRUCTION 100",
        10_000,
        48,
    );
}

#[test]
fn large_graphs_of_unusual_data_have_a_high_recall() {
    let mut least = 1f64;
    for (name, shape) in SHAPES {
        for (metric, dimensions) in METRICS.into_iter().flat_map(|it| [(it, 2), (it, 24)]) {
            let arguments = format!("HASH HNSW FLOAT32 {dimensions} {metric} EF_CONSTRUCTION 64");

            let mut all = filled(&arguments, shape, 3_000);
            all.restart(all.load(&all.saved()).unwrap());
            all.settle();
            assert_eq!(all.graph().changes(), 0, "{name} {arguments}");
            let fresh = all.recall("*", 64);
            for round in 0..3 {
                all.write((round..3_000).step_by(3));
                all.settle();
            }
            let recall = all.recall("*", 64);
            println!("{name} {metric} {dimensions}: {fresh}, replaced {recall}");
            least = least.min(fresh).min(recall);
        }
    }
    assert!(least >= 0.95);
}

#[test]
fn each_vector_is_found_while_other_threads_link() {
    let (mut all, (sender, views)) = (filled(SMALL, SHAPES[0].1, 300), mpsc::sync_channel(4));
    let definition = Arc::clone(all.index.definition());
    all.pace.steps = 500;
    std::thread::scope(|scope| {
        scope.spawn(move || {
            for key in 0..600 {
                all.write([key % 300]);
                all.step();
                for key in [key, key * 7].map(|it| format!("k{}", it % 300)) {
                    let document = all.documents[key.as_bytes()].clone().unwrap();
                    sender.send((all.index.view(true), key, document)).unwrap();
                }
            }
        });
        let line =
            "FT.SEARCH i `*=>[KNN 1 @v $q EF_RUNTIME 1 HYBRID_POLICY BATCHES]` NOCONTENT DIALECT 2";
        for (view, key, document) in views {
            assert_eq!(
                run(&definition, (&view, 0), line, document.field(b"v").unwrap()),
                format!("1 {key}")
            );
        }
    });
}

#[test]
fn a_restored_graph_is_not_built_again() {
    let mut all = filled(SMALL, SHAPES[0].1, 400);
    let saved = all.saved();
    assert_eq!(saved, filled(SMALL, SHAPES[0].1, 400).saved());
    for (graph, changes) in [(all.graph(), 400), (all.load(&saved).unwrap(), 0)] {
        all.restart(graph);
        assert_eq!(all.saved(), saved);
        all.settle();
        assert_eq!((all.graph().changes(), &all.saved()), (changes, &saved));
    }
    all.write(0..10);
    all.restart(all.load(&saved).unwrap());
    all.settle();
    assert_eq!(all.graph().changes(), 20);
}

#[test]
fn damaged_streams_are_rejected_or_harmless() {
    let mut all = filled(SMALL, SHAPES[0].1, 60);
    let (saved, mut accepted) = (all.saved(), 0);
    assert!(
        Collection::new("HASH HNSW FLOAT32 8 IP")
            .load(&saved)
            .is_err()
    );
    let error = Graph::load(all.index.definition(), &mut &saved[..], 100)
        .err()
        .unwrap();
    assert_eq!(error.kind(), ErrorKind::OutOfMemory);
    for at in (0..20).chain((20..saved.len()).step_by(11)) {
        assert!(all.load(&saved[..at]).is_err());
        let mut bytes = saved.clone();
        bytes[at] = all.rng.u8(..64);
        if let Ok(graph) = all.load(&bytes) {
            all.restart(graph);
            all.settle();
            all.check();
            accepted += 1;
        }
    }
    assert!(accepted > 20);
}

#[test]
fn a_loaded_graph_with_arbitrary_links_is_built_again() {
    let mut all = filled(SMALL, SHAPES[0].1, 400);
    let (mut graph, mut bytes) = (Graph::clone(&all.graph()), Vec::new());
    (0..400).for_each(|it| graph.set_links(it, 0, &[all.rng.u32(..400)]));
    graph.save(&mut bytes).unwrap();
    all.restart(all.load(&bytes).unwrap());
    all.settle();
    assert_eq!(all.graph().changes(), 400);
}

#[test]
fn a_loaded_graph_is_ready_before_its_dead_nodes_are_removed() {
    let mut all = filled(SMALL, SHAPES[0].1, 1_000);
    (0..150).for_each(|it| all.put(it, None));
    all.restart(all.load(&all.saved()).unwrap());
    all.pace.steps = 100;
    while all.step() && (all.graph().lacks_codes() || all.index.graph_progress().waiting > 0) {}
    assert_eq!(all.graph().count(State::Dead), 150);
    assert!(all.recall("*", 24) >= 0.95);
}

#[test]
fn a_node_among_dead_ones_gets_links() {
    let mut all = filled(SMALL, SHAPES[0].1, 700);
    all.shape = SHAPES[1].1;
    all.write(700..740);
    all.settle();
    (700..740).for_each(|it| all.put(it, None));
    all.restart(all.graph());
    all.settle();
    all.write([700]);
    all.settle();
    assert_eq!(all.graph().count(State::Dead), 40);
    assert!(all.graph().links(740, 0).len() >= 6);
}

#[test]
fn vectors_are_linked_while_a_reload_lacks_memory() {
    let mut all = filled(SMALL, SHAPES[0].1, 300);
    let mut graph = Graph::clone(&all.graph());
    graph.needs_reload = true;
    all.restart(Arc::new(graph));
    all.write(300..310);
    all.step();
    all.index
        .advance(1, &mut Room::default(), &mut Default::default());
    let room = || Room {
        spare: 50_000,
        job_max: 20_000,
        taken: [0; 2],
    };
    while let Some(job) = all.index.advance_graphs(all.pace, &mut room()) {
        job();
    }
    assert!(all.graph().needs_reload && all.graph().linked() == 310);
    all.settle();
    assert!(!all.graph().needs_reload);
}

#[test]
fn huge_options_are_limited() {
    let huge = 10u64.pow(18);
    let mut all = filled(
        &format!("HASH HNSW FLOAT32 3 L2 M {huge} EF_CONSTRUCTION {huge} EF_RUNTIME {huge}"),
        SHAPES[0].1,
        50,
    );
    all.restart(all.load(&all.saved()).unwrap());
    all.settle();
    assert_eq!(all.recall("*", 50), 1.0);
}

#[test]
fn graphs_wait_for_memory_and_free_it() {
    let mut all = Collection::new("HASH HNSW FLOAT32 768 L2 EF_CONSTRUCTION 1");
    all.write(0..256);
    all.step();
    all.index
        .advance(1, &mut Room::default(), &mut Default::default());
    let mut room = Room {
        spare: 9_999,
        ..Room::default()
    };
    assert!(all.index.advance_graphs(all.pace, &mut room).is_none() && !all.index.is_tidy());
    assert!(
        ask(&all.index, "FT.INFO i").contains("vectors_waiting 256 percent_vectors_indexed 0 ")
    );
    all.settle();
    assert!(ask(&all.index, "FT.INFO i").contains("vectors_waiting 0 percent_vectors_indexed 1 "));
    // These hashes share nothing with a store, so the footprint includes their vectors.
    let ratio = all.index.footprint().living as f64 / (256.0 * 3_072.0);
    assert!((1.25..1.35).contains(&ratio), "{ratio}");
    (0..256).for_each(|it| all.put(it, None));
    assert!(all.index.footprint().living < 256);
    all.settle();
    assert_eq!(all.index.footprint().dead, 0);
}

#[test]
fn a_guess_from_the_high_digits_is_rarely_above_the_estimate() {
    for ((name, shape), metric) in SHAPES
        .into_iter()
        .flat_map(|it| METRICS.map(|metric| (it, metric)))
    {
        let mut all = filled(&format!("HASH HNSW FLOAT32 130 {metric}"), shape, 0);
        let vectors = Vec::from_iter((0..40).map(|_| all.vector()));
        let coder = Coder::new(
            &all.space,
            &Vec::from_iter(vectors.iter().map(Vec::as_slice)),
        );
        let codes = Vec::from_iter(vectors.iter().filter_map(|it| coder.encode(it).ok()));
        let mut above = 0;
        for target in vectors.iter().filter_map(|it| coder.query(it).ok()) {
            for (code, scale) in &codes {
                let guess = target.guess(&code[..code.len() / 2], *scale);
                above += usize::from(guess.is_nan() || guess > target.estimate(code, *scale));
            }
        }
        assert!(10 * above < codes.len().pow(2), "{name} {metric}: {above}");
    }
}

#[test]
fn a_guess_keeps_neighbours_that_only_the_low_digits_show() {
    let mut rng = fastrand::Rng::with_seed(1);
    let dense = Vec::from_iter((0..1536).map(|_| 238.0 * rng.f32() - 119.0));
    let peaked = |peak: f32, size: f32| {
        Vec::from_iter(
            [peak]
                .into_iter()
                .chain(dense[1..].iter().map(|&it| size.copysign(it))),
        )
    };
    for (metric, vectors) in [
        ("IP", [peaked(119.0, 2.0), peaked(0.0, 4.0)]),
        ("L2", [peaked(119.0, 2.0), peaked(119.0, 4.0)]),
        (
            "L2",
            [dense.clone(), dense.iter().map(|it| it - 20.0).collect()],
        ),
    ] {
        let coder = Coder::new(
            &Collection::new(&format!("HASH HNSW FLOAT32 1536 {metric}")).space,
            &[],
        );
        let [node, query] =
            vectors.map(|it| Vec::from_iter(it.into_iter().flat_map(f32::to_le_bytes)));
        let ((code, scale), target) = (
            coder.encode(&node).ok().unwrap(),
            coder.query(&query).ok().unwrap(),
        );
        assert!(
            target.guess(&code[..768], scale) <= target.estimate(&code, scale),
            "{metric}"
        );
    }
}
