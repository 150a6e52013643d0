//! The replies to chosen commands.

use super::*;
use crate::search::error::{KEEPS_DOCUMENTS, NO_SKIPPING};

const SHOP: &str = "SCHEMA title TEXT SORTABLE body TEXT kind TAG price NUMERIC v VECTOR HNSW 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2";
const GOODS: [&str; 4] = [
    "title=Running shoes;body=for the long\nroad;kind=Sport, Shoe;price=80.50;v=00",
    "title=red boots;body=they run small;kind=shoe;price=120;v=03",
    "title=ÜBER ball;body=a\\-b red;kind=team sport,x-y;v=01",
    "title=invalid;price=free",
];

#[test]
#[rustfmt::skip]
fn queries_find_their_keys_in_both_dialects() {
    let index = index(SHOP, &GOODS);
    for (query, first, second) in [
        ("*", "abc", "abc"), ("runs", "ab", "ab"), ("\"run\"", "b", "b"), ("über", "c", "c"), ("the", "", ""),
        ("road", "a", "a"), ("\"shoes for the long\"", "a", "a"), ("a\\-b", "c", "c"), ("*oot*", "b", "b"),
        ("%%bale%% -small", "c", "c"), ("@kind:{team sport | SPORT}", "ac", "ac"), ("@kind:{x\\-y}", "c", "c"),
        ("@price:[-inf (120]", "a", "a"), ("@price != 120", "ac", "ac"), ("@title|body:red", "bc", "bc"),
        ("-boots red", "ac", "c"), ("@title:ball red", "", "c"), ("red ba*|road", "c", "ac"),
        ("'boots red'", "b", ""), ("(small red)=>{$inorder:true}", "", ""),
    ] {
        for (dialect, keys) in [(1, first), (2, second)] {
            let found = ask(&index, &format!("FT.SEARCH i `{query}` NOCONTENT SCORER DOCSCORE DIALECT {dialect}"));
            assert_eq!(found.replace(' ', ""), format!("{}{keys}", keys.len()), "{query} in {dialect}");
        }
    }
}

#[test]
fn a_field_without_stems_is_searched_for_one_unless_the_query_names_it() {
    let index = index("SCHEMA t TEXT u TEXT NOSTEM", &["u=cat"]);
    assert_eq!(
        ["cats", "@u:cats"].map(|it| ask(&index, &format!("FT.SEARCH i {it} LIMIT 0 0"))),
        ["1", "0"]
    );
}

#[test]
fn scores_are_those_of_redis() {
    let index = index(
        "SCHEMA t TEXT",
        &["t=some text here", "t=some text more words here"],
    );
    let scores = |query| {
        ask(
            &index,
            &format!("FT.SEARCH i `{query}` NOCONTENT WITHSCORES"),
        )
    };
    assert_eq!(scores("*"), "2 a 1.1139240529250303 b 0.9072164933249958");
    assert_eq!(
        scores("text ~more"),
        "2 b 0.7942396779178669 a 0.203092367479523"
    );
    assert_eq!(scores("*ds"), "1 b 0.6288345545057012");
}

#[test]
#[rustfmt::skip]
fn rows_are_sorted_loaded_grouped_and_fused() {
    let index = index(SHOP, &GOODS);
    for (line, expected) in [
        ("SEARCH i * SORTBY price DESC RETURN 3 price AS p", "3 b (p 120) a (p 80.5) c ()"),
        ("SEARCH i * SORTBY title WITHSORTKEYS NOCONTENT LIMIT 1 1", "3 a $running shoes"),
        ("SEARCH i `*=>[KNN 2 @v $v AS d]` RETURN 1 d PARAMS 2 v 04", "2 b (d 1) c (d 9)"),
        ("AGGREGATE i * FILTER @price>100", "1 (price 120)"),
        ("AGGREGATE i * GROUPBY 0 REDUCE AVG 1 price AS a REDUCE STDDEV 1 price AS s", "1 (a 100.25 s 27.9307178569)"),
        ("AGGREGATE i run APPLY split(lower(@kind)) AS k GROUPBY 1 @k REDUCE COUNT 0 AS n", "2 (k shoe n 2) (k sport n 1)"),
        ("AGGREGATE i * GROUPBY 0 REDUCE FIRST_VALUE 4 kind BY price DESC AS k REDUCE QUANTILE 2 price .5 AS q", "1 (k shoe q 80.5)"),
        ("AGGREGATE i * LOAD 3 @__key AS k WITHCURSOR COUNT 2", "(3 (k a) (k b)) (3 (k c))"),
        ("AGGREGATE i road LOAD * GROUPBY 1 @price", "1 (price 80.50)"),
        ("TAGVALS i kind", "shoe sport team sport x-y"),
        ("HYBRID i SEARCH ball VSIM @v $v KNN 2 K 2 COMBINE RRF 2 CONSTANT 0 PARAMS 2 v 04",
            "total_results 2 results ((__key c __score 1.5) (__key b __score 1)) warnings () execution_time"),
    ] {
        assert_eq!(ask(&index, &format!("FT.{line}")), expected, "{line}");
    }
    let info = ask(&index, "FT.INFO i");
    assert!(info.contains("num_docs 3") && info.contains("'free' last indexing error key d"), "{info}");
}

#[test]
#[rustfmt::skip]
fn expressions_have_their_values() {
    let index = index("SCHEMA n NUMERIC", &["other=1"]);
    for (expression, value) in [
        ("1 + 2*3^2^-1*0 - 4-1", "-4"), ("1/3e5", "3.33333333333e-06"), ("!1 == 2 && '10' > 9", "1"), ("1 || @n", "1"),
        ("case(exists(@n), @n, NULL)", "Nil"), ("substr('hello', -4, -1)", "ell"), ("contains('aaa', 'aa')", "2"),
        ("format('%s%%%s', 1.5, upper('a'))", "1.5%A"), ("timefmt(month(1e9))", "2001-09-01T00:00:00Z"),
        ("dayofweek(parsetime('2024-02-29', '%F'))", "4"), ("geodistance('0,0', 0, 1)", "111226.3"),
        ("timefmt(1700000000, '%c')", "Tue Nov 14 22:13:20 2023"),
    ] {
        assert_eq!(ask(&index, &format!("FT.AGGREGATE i * APPLY `{expression}` AS x")), format!("1 (x {value})"));
    }
}

#[test]
#[rustfmt::skip]
fn json_documents_have_several_values_in_a_field() {
    let schema = "ON JSON FILTER `@__key != 'd'` SCHEMA $.t[*] AS t TEXT $.g AS g TAG $.n AS n NUMERIC SORTABLE \
        $.v AS v VECTOR FLAT 6 TYPE FLOAT16 DIM 1 DISTANCE_METRIC COSINE";
    let index = index(schema, &[r#"{"t":["x y","z"],"g":true,"n":[3,9],"v":[-2]}"#, r#"{"g":["a,b",null],"n":5}"#, r#"{"g":1}"#, "{}"]);
    for (line, expected) in [
        ("* RETURN 2 g $.t", r#"2 b (g ["a,b",null]) a (g 1 $.t ["x y","z"])"#),
        ("`@g:{true} @n:[9 9] x z` RETURN 1 t DIALECT 3", r#"1 a (t ["x y","z"])"#),
        ("`\"y z\" | @n:[6 8] | @g:{a}` DIALECT 2", "0"),
        ("* RETURN 1 n DIALECT 3", "2 b (n 5) a (n [[3,9]])"),
        ("@g:{a\\,b}", r#"1 b ($ {"g":["a,b",null],"n":5})"#),
        ("`*=>[KNN 5 @v $v]` RETURN 1 __v_score PARAMS 2 v @@", "1 a (__v_score 2)"),
    ] {
        assert_eq!(ask(&index, &format!("FT.SEARCH i {line}")), expected, "{line}");
    }
}

#[test]
fn a_catalog_is_rebuilt_from_its_commands() {
    let (mut catalog, mut copy) = (Catalog::default(), Catalog::default());
    for (line, expected) in [
        ("FT.CREATE i SCHEMA t TEXT weight NUMERIC", "OK"),
        ("FT.ALIASADD old i", "OK"),
        ("FT.CREATE old SCHEMA t TEXT", "Index already exists"),
        ("FT.ALTER old SCHEMA ADD sortable TAG", "OK"),
        (
            "FT.ALTER i SCHEMA ADD u TAG t TAG",
            "SEARCH_QUERY_BAD Duplicate field in schema - t",
        ),
        ("FT.CREATE j SCHEMA t TEXT", "OK"),
        ("FT.ALIASUPDATE old j", "OK"),
        ("FT.ALIASADD new i", "OK"),
        ("FT.DROPINDEX old", "OK"),
        ("FT.DROPINDEX old", "Unknown index name"),
    ] {
        assert_eq!(revise(&mut catalog, line), expected, "{line}");
    }
    catalog
        .commands()
        .for_each(|it| copy.apply(copy.check(it.args()).unwrap()));
    assert_eq!(
        (
            copy.commands().count(),
            copy.find(b"new").unwrap().fields.len()
        ),
        (3, 3)
    );
}

#[test]
fn a_log_with_skipinitialscan_replays_but_its_index_refuses_to_delete_keys() {
    let mut catalog = Catalog::default();
    let refusal = |catalog: &Catalog, line| {
        let command = OwnedArgs::from_iter(words(line));
        catalog.admit(command.args()).err()
    };
    for line in [
        "FT.CREATE i SKIPINITIALSCAN SCHEMA t TEXT",
        "FT.ALTER i SKIPINITIALSCAN SCHEMA ADD n NUMERIC",
        "FT.SYNUPDATE i g SKIPINITIALSCAN boy child",
    ] {
        assert_eq!(refusal(&catalog, line), Some(NO_SKIPPING), "{line}");
        assert_eq!(revise(&mut catalog, line), "OK", "{line}");
    }
    assert_eq!(refusal(&catalog, "FT.DROPINDEX i"), None);
    assert_eq!(
        refusal(&catalog, "FT.DROPINDEX i DD"),
        Some(KEEPS_DOCUMENTS)
    );
    assert_eq!(revise(&mut catalog, "FT.DROPINDEX i DD"), "OK");
}

#[test]
fn fields_and_phrases_hold_with_nofields_and_nooffsets() {
    let index = index(
        "NOFIELDS NOOFFSETS SCHEMA t TEXT u TEXT",
        &["t=green tea;u=cup", "t=tea green cup"],
    );
    for query in ["@u:cup", "`\"green tea\"`", "`green tea` SLOP 0 INORDER"] {
        let found = ask(&index, &format!("FT.SEARCH i {query} NOCONTENT"));
        assert_eq!(found, "1 a", "{query}");
    }
}
