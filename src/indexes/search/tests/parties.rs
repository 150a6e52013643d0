//! Random requests over random divisions of the keys among parties. The reply is that of one run on all of them.

use fastrand::Rng;

use super::model::{SCHEMA, query, sample};
use super::*;
use crate::search::document::Changes;
use crate::search::error::{MALFORMED, Result};
use crate::search::manner::Manner;
use crate::search::request::Next;

const JSON_SCHEMA: &str = "ON JSON SCHEMA $.t AS t TEXT $.u AS u TEXT $.g[*] AS g TAG INDEXMISSING $.n AS n NUMERIC \
    $.p AS p GEO $.v AS v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC COSINE";
const SCORERS: &str = "||SCORER BM25STD.NORM|SCORER TFIDF|SCORER BM25|SCORER DISMAX";
const LOOKUPS: [&str; 7] = [
    "|||HIGHLIGHT|SUMMARIZE LEN 2 FRAGS 1 HIGHLIGHT FIELDS 1 t",
    "|WITHSCORES",
    "|WITHPAYLOADS WITHSORTKEYS",
    "||NOCONTENT|RETURN 2 n g|RETURN 5 d t AS x $..*",
    "|||SORTBY n|SORTBY n DESC|SORTBY g DESC|SORTBY t|SORTBY d",
    "|LIMIT 0 0|LIMIT 2 3|LIMIT 0 100|LIMIT 15 4",
    SCORERS,
];
const STEPS: &str = "LOAD *|LOAD 2 @g @__key|LOAD 1 @n|FILTER @n>3|FILTER exists(@g)|APPLY upper(@t) AS x|\
    APPLY split(@g) AS g|APPLY case(@n>4,@t+1,@n) AS x|LIMIT 1 6|LIMIT 0 0|SORTBY 2 @n DESC|SORTBY 2 @g @n MAX 20";
const REDUCERS: &str = "COUNT 0|SUM 1 n|AVG 1 n|MIN 1 n|MAX 1 n|QUANTILE 2 n .5|COUNT_DISTINCT 1 g|TOLIST 1 g|\
    FIRST_VALUE 1 t|FIRST_VALUE 4 t BY n DESC|RANDOM_SAMPLE 2 t 3";

fn pick<'a>(rng: &mut Rng, choices: &'a str) -> &'a str {
    rng.choice(Vec::from_iter(choices.split('|'))).unwrap()
}

fn steps(rng: &mut Rng) -> String {
    let some = |rng: &mut Rng| Vec::from_iter((0..rng.u8(..4)).map(|_| pick(rng, STEPS))).join(" ");
    let (first, keys) = (some(rng), pick(rng, "0|1 @g|2 @g @u"));
    let [one, other] = [(); 2].map(|()| pick(rng, REDUCERS));
    let group = format!("{first} GROUPBY {keys} REDUCE {one} AS n REDUCE {other} AS t");
    match rng.u8(..6) {
        0 => format!("{group} REDUCE STDDEV 1 n AS s APPLY floor(@s*1000+.123) AS s"),
        1 => format!("{group} {}", some(rng)),
        2 => format!(
            "{group} {}",
            pick(rng, "||GROUPBY 1 @n REDUCE RANDOM_SAMPLE 2 t 2")
        ),
        _ => first,
    }
}

fn request(rng: &mut Rng, is_json: bool) -> String {
    let (plain, filter) = (query(rng, 1).0, query(rng, 0).0);
    let text = match rng.u8(..6) {
        0 => "*".into(),
        1 | 2 => format!("({plain})=>[KNN {} @v $v AS d]", rng.u8(..12)),
        3 => format!("({plain})|@v:[VECTOR_RANGE 4 $v]=>{{$yield_distance_as:d}}"),
        _ => plain.clone(),
    };
    let form = pick(rng, if is_json { "2|3|3 FORMAT EXPAND" } else { "2" });
    let (scorer, steps) = (pick(rng, SCORERS), steps(rng));
    let line = match rng.u8(..16) {
        0 => return pick(rng, "FT.INFO i|FT.TAGVALS i g|FT.TAGVALS i n").into(),
        15 => format!("FT.SPELLCHECK i `{plain} fax` DISTANCE 2 DIALECT 2"),
        1..6 => format!(
            "FT.SEARCH i `{text}` {} DIALECT {form}",
            LOOKUPS.map(|it| pick(rng, it)).join(" ")
        ),
        6..9 => format!(
            "FT.HYBRID i SEARCH `{plain}` {scorer} YIELD_SCORE_AS a VSIM @v $v {} FILTER `{filter}` {} {steps}",
            pick(rng, "|KNN 2 K 3|RANGE 4 RADIUS 4 YIELD_SCORE_AS b"),
            pick(rng, "|NOSORT|COMBINE LINEAR 2 WINDOW 4"),
        ),
        _ => format!(
            "FT.AGGREGATE i `{text}` {scorer} {} {steps} DIALECT {form}",
            pick(rng, "|ADDSCORES|WITHCURSOR COUNT 3")
        ),
    };
    line + " PARAMS 2 v 05"
}

fn as_json(hash: &Sample) -> Sample {
    let members = hash.fields.iter().map(|(name, value, _)| match &name[..] {
        "g" => format!("\"g\":{:?}", Vec::from_iter(value.split(','))),
        "v" => format!("\"v\":{:?}", value.as_bytes()),
        "n" if value != "a" => format!("\"n\":{value}"),
        _ => format!("{name:?}:{value:?}"),
    });
    Sample::of(&format!("{{{}}}", Vec::from_iter(members).join(",")))
}

/// Parties with two shards each. Every shard has all documents, and hides those of the others.
fn parties(rng: &mut Rng, definition: &Definition) -> (View, Vec<Views>) {
    let documents = Changes::from_iter((0..rng.u8(..80)).map(|key| {
        let hash = sample(rng, 0);
        let document = if definition.is_json {
            as_json(&hash)
        } else {
            hash
        };
        ([key].into(), Some(Arc::new(document) as _))
    }));
    let (whole, count) = (
        View::default().with(documents).indexed(definition, 0),
        rng.u8(1..5),
    );
    let owners = [(); 80].map(|()| rng.u8(..2 * count));
    let shard = |own| {
        whole
            .clone()
            .without(Arc::new(move |key| owners[usize::from(key[0])] != own))
    };
    let all =
        (0..count).map(|it| views(vec![shard(2 * it), shard(2 * it + 1)]).indexed(definition));
    (whole.clone(), all.collect())
}

fn views(all: Vec<View>) -> Views {
    Views {
        all,
        at_ms: 20,
        progress: 1.0,
    }
}

fn plenty() -> Allowance<'static> {
    Allowance::new(1 << 28, &|| false)
}

fn answers(outcome: Outcome) -> Vec<Answer> {
    match outcome {
        Outcome::Complete(answer) => vec![answer],
        Outcome::Timed(all) | Outcome::Page(all) => all,
        Outcome::Cursors(sides) => sides.map(|mut it| it.read(true)).into(),
        Outcome::Cursor(mut cursor) => (0..30).map(|_| cursor.read(true)).collect(),
        Outcome::Profiled(outcome, _) => answers(*outcome),
    }
}

/// The reply, and the number of rounds. Each message passes `send`.
fn across(
    request: &Request<'_>,
    parties: &[Views],
    send: impl FnMut(Vec<u8>) -> Vec<u8>,
) -> Result<(Vec<Answer>, usize)> {
    outcome_across(request, parties, send).map(|it| (answers(it.0), it.1))
}

fn outcome_across(
    request: &Request<'_>,
    parties: &[Views],
    mut send: impl FnMut(Vec<u8>) -> Vec<u8>,
) -> Result<(Outcome, usize)> {
    let (mut rounds, mut question) = (Vec::new(), Vec::new());
    loop {
        let all = parties.iter().map(|it| {
            request
                .answer(it.clone(), &question, &plenty())
                .map(&mut send)
        });
        rounds.push(all.collect::<Result<_>>()?);
        assert!(rounds.len() <= 3);
        match request.combine(&rounds, &plenty())? {
            Next::Ask(next) => question = send(next),
            Next::Done(outcome) => return Ok((outcome, rounds.len())),
        }
    }
}

fn damage(rng: &mut Rng, mut bytes: Vec<u8>) -> Vec<u8> {
    let at = rng.usize(..bytes.len());
    match rng.u8(..12) {
        0 => bytes.truncate(at),
        1 | 2 => bytes[at] = rng.u8(..7),
        3 => _ = bytes.splice(at..=at, [0xFF; 9].into_iter().chain([1])),
        4 => _ = bytes.splice(at..at, [3, 1].repeat(20_000)),
        _ => {}
    }
    bytes
}

#[test]
fn parties_reply_as_one_and_survive_damaged_messages() {
    let first: u64 = std::env::var("MARLINE_SEED").map_or(1, |it| it.parse().unwrap());
    let definitions = [
        define(&format!("PAYLOAD_FIELD p {SCHEMA}")),
        define(JSON_SCHEMA),
    ];
    let (mut replies, mut refusals) = (0, 0);
    for seed in 20 * first..20 * first + 20 {
        let (rng, definition) = (&mut Rng::with_seed(seed), &definitions[seed as usize % 2]);
        let (whole, parties) = parties(rng, definition);
        for _ in 0..60 {
            let line = request(rng, definition.is_json);
            let words = words(&line);
            let manner = [Manner::Eager, Manner::KeysFirst];
            let Ok(request) = Request::parse(definition, &words, definition.is_json) else {
                continue;
            };
            let request = request.in_manner(&manner[rng.usize(..2)]);
            let all = match &line[..] {
                "FT.INFO i" => parties.iter().flat_map(|it| it.all.clone()).collect(),
                _ => vec![whole.clone()],
            };
            let expected = request.run(views(all), &plenty()).map(answers);
            let found = across(&request, &parties, |it| it).map(|it| it.0);
            assert!(
                format!("{found:?}") == format!("{expected:?}"),
                "seed {seed}: {line}: {:#?}",
                [found, expected].map(|it| it.map(|it| list(&it)))
            );
            replies += usize::from(expected.is_ok());
            refusals +=
                usize::from(across(&request, &parties, |it| damage(rng, it)) == Err(MALFORMED));
        }
    }
    assert!(replies > 700 && refusals > 200, "{replies}, {refusals}");
}

/// The reads of a cursor that has only keys. `run` returns the outcome of its request in a manner.
fn paged(run: impl Fn(&Manner) -> Result<Outcome>) -> Result<Vec<Answer>> {
    let Outcome::Cursor(mut cursor) = run(&Manner::Listing)? else {
        panic!("a listing is a cursor");
    };
    let read = |_| {
        let keys = cursor.next_keys(usize::MAX);
        let Outcome::Page(rows) = run(&Manner::Page(keys.clone()))? else {
            panic!("keys get a page");
        };
        assert!(cursor.fill(&keys, rows));
        Ok(cursor.read(true))
    };
    (0..30).map(read).collect()
}

#[test]
fn the_pages_of_a_listing_have_the_rows_of_a_whole_cursor() {
    let first: u64 = std::env::var("MARLINE_SEED").map_or(1, |it| it.parse().unwrap());
    let (definitions, mut compared) = ([define(SCHEMA), define(JSON_SCHEMA)], 0);
    for seed in 20 * first..20 * first + 20 {
        let (rng, definition) = (&mut Rng::with_seed(seed), &definitions[seed as usize % 2]);
        let (whole, parties) = parties(rng, definition);
        for _ in 0..15 {
            let (text, scores) = (query(rng, 1).0, pick(rng, "|ADDSCORES SCORER BM25STD.NORM"));
            let line = format!(
                "FT.AGGREGATE i `{text}` {scores} {} WITHCURSOR COUNT 3 DIALECT 2",
                steps(rng)
            );
            let words = words(&line);
            if Request::parse(definition, &words, true).is_err() {
                continue;
            }
            let request = || Request::parse(definition, &words, true).unwrap();
            let alone = |manner: &Manner| {
                request()
                    .in_manner(manner)
                    .run(views(vec![whole.clone()]), &plenty())
            };
            let (true, Ok(expected)) = (request().can_list(), alone(&Manner::Eager).map(answers))
            else {
                continue;
            };
            let shared = |manner: &Manner| {
                Ok(outcome_across(&request().in_manner(manner), &parties, |it| it)?.0)
            };
            for found in [paged(alone), paged(shared)] {
                assert_eq!(
                    found.map(|it| list(&it)),
                    Ok(list(&expected)),
                    "seed {seed}: {line}"
                );
            }
            compared += 1;
        }
    }
    assert!(compared > 50, "{compared}");
}

#[test]
fn the_ranks_of_a_sortable_field_give_the_order_of_its_values() {
    let rng = &mut Rng::with_seed(1);
    let value = |_| pick(rng, "t=b;g=x|t=B;g=Y|t=a c;g=y,a|t=é|g=z|t=ab;g=|n=1");
    let documents = Vec::from_iter((0..150).map(value));
    let index = index(
        "SCHEMA t TEXT SORTABLE g TAG SORTABLE UNF n NUMERIC",
        &documents,
    );
    for order in ["t", "t DESC", "g", "g DESC"] {
        let keys = |limit: &str| {
            let reply = ask(
                &index,
                &format!("FT.SEARCH i * NOCONTENT WITHSORTKEYS SORTBY {order} LIMIT 0 {limit}"),
            );
            reply + " "
        };
        // With all rows, no hit is left out by its rank.
        let all = keys("150");
        for count in ["1", "30", "149"] {
            assert!(
                all.starts_with(&keys(count)),
                "{order}, {count}: {}",
                keys(count)
            );
        }
    }
}

#[test]
fn rounds_are_few_and_messages_short() {
    let index = index(
        "SCHEMA t TEXT n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2",
        &["t=x;n=1;v=1"; 150],
    );
    let half = |own| {
        views(vec![
            index
                .view(true)
                .without(Arc::new(move |key| key[0] % 2 == own)),
        ])
    };
    for (line, expected) in [
        ("SEARCH i x SORTBY n LIMIT 0 2", 1),
        ("SEARCH i `x=>[KNN 2 @v $v AS d]` SORTBY d DIALECT 2", 1),
        ("SEARCH i x LIMIT 0 2 SCORER BM25STD.NORM", 2),
        (
            "AGGREGATE i x GROUPBY 1 @t REDUCE COUNT 0 REDUCE STDDEV 1 n",
            1,
        ),
        ("AGGREGATE i x ADDSCORES SORTBY 1 @n MAX 2", 2),
        ("AGGREGATE i x ADDSCORES SCORER BM25STD.NORM LIMIT 0 2", 3),
        ("HYBRID i SEARCH x VSIM @v $v COMBINE RRF 2 WINDOW 1", 2),
    ] {
        let line = format!("FT.{line} PARAMS 2 v 1");
        let words = words(&line);
        let request = Request::parse(index.definition(), &words, false).unwrap();
        let found = across(&request, &[half(0), half(1)], |it| {
            assert!(it.len() < 150, "{line}: {}", it.len());
            it
        });
        assert_eq!(found.unwrap().1, expected, "{line}");
    }
}

#[test]
fn the_progress_is_the_mean_of_all_shards() {
    let (definition, words) = (define("SCHEMA t TEXT"), words("FT.INFO i"));
    let request = Request::parse(&definition, &words, false).unwrap();
    let parties = [(3, 1.0), (1, 0.5)].map(|(count, progress)| Views {
        progress,
        ..views(vec![View::default(); count])
    });
    let found = list(&across(&request, &parties, |it| it).unwrap().0);
    assert!(
        found.contains("indexing 1 percent_indexed 0.875"),
        "{found}"
    );
}

#[test]
fn a_fingerprint_changes_with_alter_and_not_with_a_reload() {
    let (mut catalog, mut reloaded) = (Catalog::default(), Catalog::default());
    let fingerprint = |it: &Catalog| it.find(b"i").unwrap().fingerprint();
    revise(&mut catalog, "ft.create i SCHEMA t TEXT");
    let first = fingerprint(&catalog);
    revise(&mut catalog, "FT.ALIASADD other i");
    revise(&mut catalog, "ft.alter other SCHEMA ADD g TAG");
    catalog
        .commands()
        .for_each(|it| reloaded.apply(reloaded.check(it.args()).unwrap()));
    assert_ne!(fingerprint(&catalog), first);
    assert_eq!(fingerprint(&catalog), fingerprint(&reloaded));
}
