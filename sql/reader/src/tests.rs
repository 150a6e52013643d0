//! Examples, properties of generated files, and the corpus of the fuzz target. `MARLINE_SEED` sets the seed.

use std::io;
use std::sync::Arc;

use fastrand::Rng;

use crate::chooser::{Chooser, Circumstances, Detected};
use crate::file::File;
use crate::kind::Kind;
use crate::options::{Format, Options};
use crate::raw::RawRows;
use crate::reading::Rank;
use crate::records::{Record, Records};
use crate::survey::survey;
use crate::values::{self, Notation, Order, Precision, Width};

/// Replaces libFuzzer's macro.
macro_rules! fuzz_target {
    (|$data:ident: &[u8]| $body:block) => {
        pub fn run($data: &[u8]) $body
    };
}

#[path = "../../../tests/fuzz/src/text.rs"]
mod target;

fn random() -> Rng {
    Rng::with_seed(std::env::var("MARLINE_SEED").map_or(1, |it| it.parse().unwrap()))
}

/// The rows of CSV that is read in two parts. Totals are an error.
fn rows_around(text: &str, middle: usize) -> io::Result<Vec<Vec<String>>> {
    let (file, options): (File, _) = (Arc::new(text.as_bytes().to_vec()), Options::default());
    let (layout, mut rows) = (
        survey(&file, Format::Csv, &options, u64::MAX, &|| false)?.layout,
        Vec::new(),
    );
    for part in [0..middle as u64, middle as u64..file.bytes()] {
        let mut records = Records::open(&file, &layout, part)?;
        while records.advance(&options)?.is_some() {
            match records.current(&options).unwrap() {
                Record::Cells(text, cells) if records.totals().is_none() => {
                    rows.push(cells.iter().map(|it| text[it.clone()].to_owned()).collect())
                }
                _ => return Err(io::Error::other("totals")),
            }
        }
    }
    Ok(rows)
}

fn rows(text: &str) -> io::Result<Vec<Vec<String>>> {
    rows_around(text, text.len())
}

fn first_column(text: &str) -> Detected {
    first_column_with(text, &Options::default())
}

fn first_column_with(text: &str, options: &Options) -> Detected {
    let file: File = Arc::new(text.as_bytes().to_vec());
    let columns = survey(&file, Format::Csv, options, u64::MAX, &|| false)
        .unwrap()
        .profile
        .fields
        .unwrap()
        .all;
    let delimiters = vec![if text.contains(';') { b';' } else { b',' }];
    let files = Circumstances {
        name: String::new(),
        format: Format::Csv,
        delimiters,
        sampled: 0,
    };
    Chooser::new(options, files, &columns).detect(&columns[0].0, &columns[0].1)
}

#[test]
fn only_blank_rows_headers_and_units_are_skipped() {
    for text in [
        "a:,b:\nc,d\ne,f\n",
        "# title\n# a,b\nc,d\ne,f\n",
        "a,b\n,L\nc,1\n",
        "a,b\n\"\",\nc,1\n",
        "a,b\nc,1\nPossum,1\n",
        "a,b\nc,1\n,\na,b\nd,2\n",
        "a,b\n,[kg]\nc,1\nd,2\n",
        "a,b,c\n,kg,m\nd,1,2\ne,3,4\n",
        "id,1,2\n7,8,9\n4,5,6\n",
        "id,\"tags|labels\"\n1,\"a|b\"\n2,\"c|d\"\n",
        "name;\"price, EUR\"\nx;\"1,2\"\ny;\"3,4\"\n",
        "1,5;2,5\n3,5;4,5\n",
        "name,age\nAda,36\nname,NA\n",
    ] {
        assert_eq!(rows(text).unwrap().len(), 2, "{text}");
    }
}

#[test]
fn doubtful_rows_are_refused() {
    for (text, part) in [
        ("a,b,c\nd,1,5\ne,2,5\nTotal,3,10\n", "totals"),
        ("# a\nb,c\nd,1\n# e,2\n", "comment='#'"),
        (
            "id,v\n1,5\n2,6\nid,v,w\n3,7,1\n4,8,2\n5,9,3\n6,1,1\n",
            "skip=3",
        ),
        ("a,b\nc,d\n\na,b,e\nf,g,1\nh,i,2\nj,k,3\n", "skip=3"),
        ("x,y\n1,5\n\na,b,c\nd,1,2\ne,3,4\nf,5,6\n", "skip=3"),
        ("name;price, EUR\nx;1,2\ny;3,4\n", "delim=';'"),
        ("Ada;1,5\nBob;2,5\nCy;3,5\n", "delim=';'"),
        ("Report 2024\nname;price, EUR\nx;1,2\ny;3,4\n", "delim=';'"),
        ("a|b,c\n1|2,3\n4|5,6\n", "delim='|'"),
        ("1,unknown\n2,3\n4,5\n", "header=false"),
        ("a,b\n1,2\n3,\"4\n", "a quote is not closed"),
    ] {
        assert!(rows(text).unwrap_err().to_string().contains(part), "{text}");
    }
}

#[test]
fn a_first_row_that_may_be_data_is_refused() {
    for text in [
        "ann@example.com\nbob.lee@example.org\n",
        "https://example.com/a\nhttps://example.com/b/c\n",
        "SKU-001,chair\nSKU-002,table\n",
        "a.jpg,cat\nb.jpg,dog\n",
        "Ada,$5\nBob,$7\n",
        "Ada,Oslo\nBob,Rome\nCy,Oslo\n",
        "Ada,NA\nBob,3\n",
        "Ada,2000\nBob,1500\nCy,300\n",
        "12,Ada\nA7,Bob\nB8,Cy\n",
        "1,Ada,3\n",
        "Values,\nname,city\nAda,Oslo\n",
        "product,1,2,3,4\nchair,5,9,2,7\n",
        "shoe,36,38,40\nboot,5,9,2\n",
    ] {
        let error = rows(text).unwrap_err().to_string();
        assert!(error.contains("header=true or header=false"), "{text}");
    }
}

#[test]
fn plain_names_are_a_header_and_ordinary_numbers_are_data() {
    for text in [
        "email\nann@example.com\nbob@example.org\n",
        "col1,col2\nval1,val2\nval3,val4\n",
        "path,sha256\n/a,9f86d081\n/b,60303ae2\n",
        "Country/Region,E-mail,user.name\nNorway,none,ada\nItaly,ask,bob\n",
        ",name\na,Ada\nb,Bob\n",
        "name,2026-01-01,2026-01-02\nAda,here,ill\nBob,ill,here\n",
        "land,2024\nNorway,5.5\nItaly,59\n",
        "Ada,1,2,3\nBob,4,5,6\n",
        "Ada,1,2\nBob,9,5\n",
    ] {
        assert_eq!(rows(text).unwrap().len(), 2, "{text}");
    }
}

#[test]
fn a_row_that_may_have_units_is_refused() {
    for units in [",kg,", ",,$", ",mg/dL,", ",S,M", ",,-"] {
        let error = rows(&format!("a,b,c\n{units}\nd,1,2\ne,3,4\n")).unwrap_err();
        assert!(error.to_string().contains("units='skip'"), "{units}");
    }
}

#[test]
fn row_names_are_read_in_the_form_of_r_and_refused_in_others() {
    for delimiter in [" ", ",", ";", "\t"] {
        let text = "\"x\"_\"y\"\n\"a, b\"_1_\"c\"\n\"d, e\"_2_\"f\"\n".replace('_', delimiter);
        assert_eq!(
            rows(&text).unwrap(),
            [["a, b", "1", "c"], ["d, e", "2", "f"]]
        );
    }
    let error = rows("name,price\nAda,3,5\nBob,4,25\n").unwrap_err();
    assert!(error.to_string().contains("row_names=true"));
}

/// The first cell of the first row, or the error of the survey.
fn first_cell(bytes: &[u8], encoding: Option<&str>) -> Result<String, String> {
    let file: File = Arc::new(bytes.to_vec());
    let options = Options {
        encoding: encoding.map(str::to_owned),
        ignores_errors: true,
        ..Options::default()
    };
    let found = survey(&file, Format::Csv, &options, u64::MAX, &|| false);
    let columns = found.map_err(|it| it.to_string())?.profile.fields.unwrap();
    Ok(columns.all[0].1.first.clone().unwrap())
}

#[test]
fn an_encoding_follows_from_the_byte_order_mark_or_the_option() {
    for (bytes, encoding, expected) in [
        (&b"x\n\xa312\n"[..], Some("latin-1"), "'£12'"),
        (b"x\n25 \xb5g\n", Some("windows-1252"), "'25 µg'"),
        (b"\xef\xbb\xbfx\n\xc3\xa9\n", Some("windows-1252"), "'é'"),
        (b"\xff\xfex\0\n\0\xfd\xff", None, "'\u{fffd}'"),
        (b"\0x\0\n\0\xe9", Some("utf-16be"), "'é'"),
        (b"x\n\xc3\n\xc3\xa9\n", Some("utf-8"), "'é'"),
    ] {
        assert_eq!(first_cell(bytes, encoding).as_deref(), Ok(expected));
    }
}

#[test]
fn an_invalid_byte_is_an_error_even_if_malformed_rows_are_skipped() {
    for (bytes, encoding, part) in [
        (&b"x\na\n\xa312\n"[..], None, "line 3: '\u{fffd}12'"),
        (b"caf\xe9\na\n", None, "line 1: 'caf\u{fffd}'"),
        (b"x\na\x93\nb\n", Some("shift_jis"), "line 2: 'a\u{fffd}'"),
        (b"\xff\xfex\0\n\0a\0\x34\xd8", None, "line 2: 'a\u{fffd}'"),
        (b"x\0\n\0a\0", None, "utf-16le"),
    ] {
        let error = first_cell(bytes, encoding).unwrap_err();
        assert!(
            error.contains(part) && error.contains("encoding="),
            "{error}"
        );
    }
}

#[test]
fn raw_rows_end_outside_of_quotes() {
    let many = vec!["1,a\n"; 300];
    for expected in [
        &["n,x\n", "\"a \\\"\nq\",1\n", "b,2\n"][..],
        &["n,x\n", "1,\"a \\\"b\\\"\nc\"\n", "2,d\n"],
        &["n,x\n", "\"C:\\\",\"D:\\\"\n", "b,2\n"],
        &[
            "Title\n",
            "n;x\r\n",
            "5\" disk;\"a\r\n\"\"b\"\r\n",
            "c\r\"d\";e\n",
            "f",
        ],
        &[&many[..], &["1,\"a \\\"b\\\"\nc\"\n", "2,d\n"]].concat(),
    ] {
        let text = expected.concat();
        let mut rows = RawRows::open(text.as_bytes(), 0).unwrap();
        for row in expected {
            let mut found = Vec::new();
            rows.read(&mut found).unwrap();
            assert_eq!(String::from_utf8_lossy(&found), *row);
        }
        assert!(rows.has_ended().unwrap());
    }
}

#[test]
fn kinds_and_orders_follow_from_the_values() {
    let number = |notation, width| Kind::Number {
        notation,
        width,
        is_loose: false,
    };
    for (text, kind, order) in [
        ("x\n4\nNA\n", number(Notation::Plain, Width::Integer), None),
        (
            "x;y\n1.250;1,5\n",
            number(Notation::Comma, Width::Integer),
            None,
        ),
        (
            "x,y\n1.250,\"1,5\"\n",
            number(Notation::Plain, Width::Float),
            None,
        ),
        (
            "x\n3/25/2026\n",
            Kind::Moment(Order::MonthFirst, Precision::Day),
            None,
        ),
        ("x\n005\n20\n", Kind::Text, Some("ordered as numbers")),
        ("x\n9:30\n", Kind::Text, Some("ordered as times")),
        ("x\n01/02/2026\n", Kind::Text, Some("no order")),
        ("version\n1.9\n1.10\n", Kind::Text, Some("no order")),
    ] {
        let found = first_column(text);
        assert_eq!(
            (found.kind, found.meaning.describe_order()),
            (kind, order),
            "{text}"
        );
    }
}

#[test]
fn dates_without_a_century_are_text_without_an_order() {
    for date in [
        "25/03/65",
        "3/25/65 9:30",
        "25.03.65",
        "25-Mar-65",
        "29/02/00",
        "Thu, 25 Mar 65 10:00:00 +0100",
    ] {
        for before in ["", "2026-01-15;1\n"] {
            let found = first_column(&format!("x;n\n{before}{date};1\n"));
            assert_eq!(found.kind, Kind::Text, "{date}");
            assert_eq!(found.meaning.describe_order(), Some("no order"));
            assert!(found.note.contains(&format!("'{date}', have no century")));
        }
        // A row after the sample must not fit a column of dates either.
        for order in [Order::Evident, Order::DayFirst, Order::MonthFirst] {
            assert_eq!(values::moment(date, order, &[]), None, "{date}");
        }
    }
}

#[test]
fn a_year_of_two_digits_is_read_only_by_a_format_for_such_years() {
    for (text, formats, expected) in [
        ("25/03/65", &["%d/%m/%y"][..], Some("2065-03-25")),
        ("25/03/70", &["%d/%m/%Y", "%d/%m/%y"], Some("1970-03-25")),
        ("25/03/65", &["%d/%m/%Y"], None),
        ("25/03/65", &["%Y%m%d"], None),
        ("01/01/0001", &["%d/%m/%Y"], Some("0001-01-01")),
        ("10:30 25/03/1965", &["%H:%M %d/%m/%Y"], Some("1965-03-25")),
    ] {
        let options = Options {
            date_formats: formats.iter().map(|it| it.to_string()).collect(),
            ..Options::default()
        };
        let moment = values::moment(text, Order::Evident, &options.date_formats);
        let day = moment.map(|it| it.0.date().to_string());
        assert_eq!(day.as_deref(), expected, "{text} {formats:?}");
        let found = first_column_with(&format!("x;n\n{text};1\n"), &options);
        assert_eq!(found.kind == Kind::Text, expected.is_none(), "{text}");
        assert_eq!(found.note.contains("no century"), expected.is_none());
    }
}

#[test]
fn a_first_row_with_a_date_without_a_century_is_data() {
    for text in [
        "Ada,25/03/65\nBob,14/01/71\n",
        "name,born\nAda,25/03/65\nBob,14/01/71\n",
    ] {
        assert_eq!(rows(text).unwrap().len(), 2, "{text}");
    }
}

#[test]
fn an_empty_file_has_no_rows_and_no_columns() {
    let file: File = Arc::new(Vec::new());
    for format in [Format::Csv, Format::Json, Format::Lines] {
        let found = survey(&file, format, &Options::default(), u64::MAX, &|| false).unwrap();
        assert_eq!(found.rows, 0);
        assert!(found.profile.fields.is_none_or(|it| it.all.is_empty()));
    }
}

#[test]
fn generated_tables_are_read_back_wherever_they_are_divided() {
    let mut random = random();
    for _ in 0..500 {
        let (delimiter, end) = (
            random.choice([",", ";", "\t", "|"]).unwrap(),
            random.choice(["\n", "\r\n"]).unwrap(),
        );
        let mut text = ["id", "note"].join(delimiter) + end;
        let (head, mut expected) = (text.len(), Vec::new());
        for id in 0..random.u32(1..12) {
            let note: String = (0..random.u32(..5))
                .map(|_| {
                    random
                        .choice(['a', 'é', '東', ' ', '"', ',', ';', '#', '\n'])
                        .unwrap()
                })
                .collect();
            text += &format!("{id}{delimiter}\"{}\"{end}", note.replace('"', "\"\""));
            expected.push(vec![id.to_string(), note]);
        }
        let has_breaks = expected.iter().any(|it| it[1].contains('\n'));
        let middle = if has_breaks {
            text.len()
        } else {
            random.usize(head..text.len())
        };
        assert_eq!(
            rows_around(&text, middle).unwrap(),
            expected,
            "{text:?} at {middle}"
        );
    }
}

#[test]
fn the_kind_of_a_column_does_not_depend_on_the_order_of_its_rows() {
    let mut random = random();
    let mut cells = [
        "1",
        "007",
        "2.5",
        "1,5",
        "1.234",
        "NA",
        "2026-01-15",
        "3/25/2026",
        "01/02/2026",
        "true",
    ];
    for _ in 0..500 {
        random.shuffle(&mut cells);
        let kind = |order: [usize; 3]| {
            first_column(&format!(
                "x;n\n{};1\n",
                order.map(|at| cells[at]).join(";1\n")
            ))
            .kind
        };
        assert_eq!(kind([0, 1, 2]), kind([2, 0, 1]), "{cells:?}");
    }
}

#[test]
fn sort_keys_are_in_the_order_of_values_and_then_of_texts() {
    let mut random = random();
    for _ in 0..5000 {
        let (base, distance) = (
            random.i128(..) >> random.u32(3..128),
            1 << random.u32(..100),
        );
        let [one, other] = [(); 2].map(|()| {
            let value = base + random.i128(-distance..distance);
            (
                value,
                format!("{value:0width$}", width = random.usize(..30)),
            )
        });
        let key = |text| Rank::of_number(text, Notation::Plain).unwrap().key(text);
        assert_eq!(
            key(&one.1).cmp(&key(&other.1)),
            one.cmp(&other),
            "{one:?} {other:?}"
        );
    }
}

#[test]
fn generated_dates_have_their_values_in_each_form() {
    let mut random = random();
    for _ in 0..500 {
        let day = chrono::NaiveDate::from_epoch_days(random.i32(0..36_000)).unwrap();
        for (form, order) in [
            ("%F", Order::Evident),
            ("%d.%m.%Y", Order::Evident),
            ("%b %-d, %Y", Order::Evident),
            ("%d/%m/%Y", Order::DayFirst),
            ("%-m/%-d/%Y", Order::MonthFirst),
        ] {
            assert_eq!(
                values::date(&day.format(form).to_string(), order),
                Some(day),
                "{form}"
            );
        }
    }
}

#[test]
fn the_fuzz_corpus_passes_also_with_changed_bytes() {
    let corpus = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fuzz/corpus/text");
    for entry in std::fs::read_dir(corpus).unwrap() {
        let (mut random, original) = (random(), std::fs::read(entry.unwrap().path()).unwrap());
        for round in 0..400 {
            let mut bytes = original.clone();
            for _ in 0..round % 8 {
                bytes[random.usize(..original.len())] = *random.choice(&original).unwrap();
            }
            target::run(&bytes);
        }
    }
}
