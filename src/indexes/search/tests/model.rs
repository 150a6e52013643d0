//! Random writes, jobs and queries. A direct evaluator, which shares no code with the index, gives the matches. One
//! fresh segment gives the whole reply, which must not depend on shards, segments, dead documents or sweeps.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::*;
use crate::search::memory::Room;

pub(super) const SCHEMA: &str = "SCHEMA t TEXT u TEXT WEIGHT 2 g TAG INDEXMISSING n NUMERIC p GEO \
    v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
const WORDS: [&str; 6] = ["red", "red", "rod", "sky", "ski", "fox"];
const ENDINGS: [&str; 7] = [
    "FT.SEARCH i `Q` WITHSCORES LIMIT 1 4",
    "FT.SEARCH i `Q` WITHSCORES SCORER TFIDF",
    "FT.SEARCH i `Q` SORTBY n DESC LIMIT 0 3",
    "FT.SEARCH i `Q` SORTBY g WITHSCORES SCORER BM25STD.NORM",
    "FT.SEARCH i `(Q)=>[KNN 3 @v $v]` WITHSCORES",
    "FT.AGGREGATE i `Q` ADDSCORES GROUPBY 1 @g REDUCE SUM 1 @__score REDUCE FIRST_VALUE 1 @n",
    "FT.AGGREGATE i `Q` LOAD 1 @__key SORTBY 2 @n ASC MAX 5",
];

pub(super) type Test = Box<dyn Fn(&dyn Document) -> bool>;

fn text<'d>(document: &'d dyn Document, field: &str) -> &'d str {
    str::from_utf8(document.field(field.as_bytes()).unwrap_or_default()).unwrap()
}

fn terms(document: &dyn Document) -> Vec<&str> {
    ["t", "u"]
        .iter()
        .flat_map(|it| text(document, it).split_whitespace())
        .collect()
}

pub(super) fn sample(rng: &mut Rng, now: u64) -> Sample {
    let mut some = |separator| {
        Vec::from_iter((0..rng.u8(1..4)).map(|_| WORDS[rng.usize(..6)])).join(separator)
    };
    let (t, u, g) = (some(" "), some(" "), some(","));
    let (n, p, v) = (rng.digit(11), rng.digit(10), rng.digit(10));
    let mut sample = Sample::of(&format!("t={t};u={u};g={g};n={n};p=0,{p};v=0{v};other=1"));
    sample
        .fields
        .retain(|it| it.0 == "other" || rng.u8(..6) > 0);
    let (kind, until_ms) = (rng.u8(..6), now + rng.u64(..60));
    sample
        .fields
        .iter_mut()
        .filter(|_| kind == 0 || kind == 1 && rng.bool())
        .for_each(|it| it.2 = until_ms);
    sample
}

fn leaf(rng: &mut Rng) -> (String, Test) {
    let (word, other, low) = (WORDS[rng.usize(..6)], WORDS[rng.usize(..6)], rng.u8(..10));
    let digit = |it: &dyn Document, field| text(it, field).bytes().last().map(|it| it - b'0');
    let any = |test: fn(&str, &str) -> bool| {
        Box::new(move |it: &dyn Document| terms(it).iter().any(|it| test(it, word))) as Test
    };
    match rng.u8(..13) {
        0 => (word.into(), any(|it, word| it == word)),
        1 => (
            format!("{}*", &word[..2]),
            any(|it, word| it[..2] == word[..2]),
        ),
        2 => (
            format!("*{}", &word[2..]),
            any(|it, word| it[2..] == word[2..]),
        ),
        3 => (
            format!("w'{}?*'", &word[..1]),
            any(|it, word| it[..1] == word[..1]),
        ),
        4 => (format!("%{word}%"), any(|it, word| it[..1] == word[..1])),
        5 => (
            format!("@u:{word}"),
            Box::new(move |it| text(it, "u").contains(word)),
        ),
        6 => (
            format!("\"{word} {other}\""),
            Box::new(move |it| terms(it).windows(2).any(|it| it == [word, other])),
        ),
        7 => {
            let is_close = move |it: &[&str]| it.contains(&word) && it.contains(&other);
            (
                format!("({word} {other})=>{{$slop:1}}"),
                Box::new(move |it| [terms(it), vec![""; 2]].concat().windows(3).any(is_close)),
            )
        }
        8 => (
            format!("@g:{{{word}|{other}}}"),
            Box::new(move |it| text(it, "g").split(',').any(|it| it == word || it == other)),
        ),
        9 => (
            "ismissing(@g)".into(),
            Box::new(|it| text(it, "g").is_empty()),
        ),
        10 => (
            format!("@n:[({low} 8]"),
            Box::new(move |it| digit(it, "n").is_some_and(|n| low < n && n <= 8)),
        ),
        11 => (
            format!("@p:[0 {low} 112 km]"),
            Box::new(move |it| digit(it, "p").is_some_and(|p| p.abs_diff(low) <= 1)),
        ),
        _ => (
            format!("@v:[VECTOR_RANGE {low} $v]"),
            Box::new(move |it| digit(it, "v").is_some_and(|v| v.abs_diff(5).pow(2) <= low)),
        ),
    }
}

pub(super) fn query(rng: &mut Rng, depth: u8) -> (String, Test) {
    if depth == 0 || rng.u8(..4) == 0 {
        return leaf(rng);
    }
    let [(a, one), (b, two), (c, three)] = [(); 3].map(|()| query(rng, depth - 1));
    match rng.u8(..5) {
        0 => (
            format!("({a}) ({b})"),
            Box::new(move |it| one(it) && two(it)),
        ),
        1 => (
            format!("({a}) ({b}) ({c})"),
            Box::new(move |it| one(it) && two(it) && three(it)),
        ),
        2 => (
            format!("({a})|({b})|({c})"),
            Box::new(move |it| one(it) || two(it) || three(it)),
        ),
        3 => (format!("-({a})"), Box::new(move |it| !one(it))),
        _ => (format!("({a}) ~({b})"), one),
    }
}

fn check(rng: &mut Rng, shards: &[Index], keys: &BTreeMap<String, Sample>, now: u64) -> usize {
    let (mut fresh, (query, test)) = (
        Index::new(Arc::clone(shards[0].definition())),
        query(rng, 2),
    );
    let mut expected = Vec::new();
    for (key, document) in keys.iter().filter_map(|it| Some((it.0, it.1.at(now)?))) {
        expected.extend(
            (text(&*document, "n") != "a" && test(&*document)).then(|| format!(" (__key {key})")),
        );
        fresh.put(key.as_bytes(), Some(document));
    }
    let line = |pattern: &str| pattern.replace('Q', &query) + " DIALECT 2 PARAMS 2 v 05";
    let of_shards = |line: &str| {
        let views = (shards.iter().map(|it| it.view(true)).collect(), now);
        reply(
            fresh.definition(),
            views,
            &Allowance::new(1 << 28, &|| false),
            line,
        )
    };
    assert_eq!(
        of_shards(&line("FT.AGGREGATE i `Q` LOAD 1 @__key")),
        format!("{}{}", expected.len(), expected.concat()),
        "{query}"
    );
    let line = line(ENDINGS[rng.usize(..ENDINGS.len())]);
    let found = of_shards(&line);
    assert!(found.starts_with(char::is_numeric), "{line}: {found}");
    assert_eq!(found, ask(&fresh, &line), "{line}");
    assert_eq!(of_shards("FT.TAGVALS i g"), ask(&fresh, "FT.TAGVALS i g"));
    expected.len()
}

#[test]
fn replies_depend_only_on_the_documents() {
    let first: u64 = std::env::var("MARLINE_SEED").map_or(1, |it| it.parse().unwrap());
    let (definition, mut matches, mut merges) = (define(SCHEMA), 0, 0);
    for seed in 6 * first..6 * first + 6 {
        println!("seed {seed}");
        let (mut rng, mut keys, mut jobs) = (
            Rng::with_seed(seed),
            BTreeMap::new(),
            [Vec::new(), Vec::new()],
        );
        let mut shards =
            Vec::from_iter((0..=seed % 3).map(|_| Index::new(Arc::clone(&definition))));
        for now in 0..300 {
            for _ in 0..if now % 100 == 0 { 300 } else { rng.u16(..4) } {
                let (number, count) = (rng.usize(..[30, 300][seed as usize % 2]), shards.len());
                let document = (rng.u8(..5) > 0).then(|| sample(&mut rng, now));
                keys.insert(number.to_string(), document.clone().unwrap_or_default());
                shards[number % count].put(
                    number.to_string().as_bytes(),
                    document.map(|it| Arc::new(it) as _),
                );
            }
            shards.iter_mut().for_each(|it| {
                let job_max = [usize::MAX, 20_000][seed as usize % 2];
                it.advance(
                    rng.usize(..3),
                    &mut Room {
                        job_max,
                        ..Room::default()
                    },
                    &mut jobs,
                );
            });
            jobs[0].extract_if(.., |_| rng.bool()).for_each(|job| job());
            merges += jobs[1]
                .extract_if(.., |_| rng.u8(..8) == 0)
                .map(|job| job())
                .count();
            if now % 3 == 0 {
                matches += check(&mut rng, &shards, &keys, now);
            }
        }
    }
    assert!(
        matches > 5_000 && merges > 20,
        "{matches} matches, {merges} merges"
    );
}
