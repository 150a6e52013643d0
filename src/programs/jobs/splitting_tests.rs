//! The property of splitting: however an input is saved and cut, its tasks have each record exactly once, in order.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use fastrand::Rng;
use flate2::write::GzEncoder;

use super::blocks;
use super::files::{self, Decoding};

const CASES: u64 = 400;

/// A file that is removed when it is dropped.
struct Saved(PathBuf);

impl Saved {
    fn new(name: &str, bytes: &[u8]) -> Saved {
        let path = std::env::temp_dir().join(format!("marline-{}-{name}", std::process::id()));
        fs::write(&path, bytes).unwrap();
        Saved(path)
    }
}

impl Drop for Saved {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

fn word(random: &mut Rng, alphabet: &str) -> String {
    let alphabet: Vec<char> = alphabet.chars().collect();
    let length = random.usize(..8);
    (0..length)
        .map(|_| alphabet[random.usize(..alphabet.len())])
        .collect()
}

/// A header and further records, each with its LF, except perhaps the last one.
fn table(random: &mut Rng, has_quotes: bool) -> Vec<String> {
    let delimiter = [",", ";", "\t", "|"][random.usize(..4)];
    let mut records = vec![format!("id{delimiter}name\n")];
    for _ in 0..random.usize(..20) {
        let field = |random: &mut Rng| match has_quotes && random.bool() {
            true => format!(
                "\"{}\"",
                word(random, "a\n\n\",;\t| é").replace('"', "\"\"")
            ),
            false => format!("x{}", word(random, "ab \"é𝄞\u{10a}")),
        };
        records.push(match random.u8(..8) {
            0 => "\n".to_owned(),
            _ => format!("{}{delimiter}{}\n", field(random), field(random)),
        });
    }
    if random.bool() {
        records.push("last".to_owned());
    }
    records
}

/// The text with any line end, encoding and compression.
fn save(random: &mut Rng, text: &str) -> Vec<u8> {
    let text = text.replace('\n', ["\n", "\n", "\r\n", "\r\n", "\r"][random.usize(..5)]);
    let marked = format!("\u{feff}{text}");
    let has_mark = random.usize(..2) == 1;
    let bytes: Vec<u8> = match random.u8(..8) {
        0 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        1 => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        _ if has_mark => marked.into_bytes(),
        _ => text.into_bytes(),
    };
    if random.u8(..8) > 0 {
        return bytes;
    }
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&bytes).unwrap();
    encoder.finish().unwrap()
}

fn parts_of_file(path: &Path, split: u64, decoding: Decoding) -> Vec<Vec<u8>> {
    let read = |range: files::FileRange| {
        let (file, mut part) = (File::open(path).unwrap(), Vec::new());
        range.open(&file).unwrap().read_to_end(&mut part).unwrap();
        part
    };
    let ranges = files::cut(path, split, decoding).unwrap();
    ranges.into_iter().map(read).collect()
}

fn parts_of_stream(bytes: &[u8], split: u64, decoding: Decoding) -> Vec<Vec<u8>> {
    let mut parts = Vec::new();
    let pass = |part| {
        parts.push(part);
        true
    };
    blocks::cut(bytes, split, decoding, pass).unwrap();
    parts
}

/// Checks that each part is the header and the next whole records, and that no record is left.
fn check(parts: &[Vec<u8>], header: &str, records: &[String], case: &str) {
    let mut records = records.iter();
    for part in parts {
        let part = str::from_utf8(part).expect(case);
        let mut rest = part.strip_prefix(header).expect(case);
        while !rest.is_empty() {
            let record = records.next().expect(case);
            rest = rest.strip_prefix(record.as_str()).expect(case);
        }
    }
    assert_eq!(records.next(), None, "{case}");
}

#[test]
fn each_record_is_in_exactly_one_task() {
    let mut cut_files = 0;
    for seed in 0..CASES {
        let random = &mut Rng::with_seed(seed);
        let has_quotes = random.bool();
        let records = table(random, has_quotes);
        let bytes = save(random, &records.concat());
        let split = random.u64(1..80);
        let file = Saved::new(if has_quotes { "table.csv" } else { "table.txt" }, &bytes);
        let case = format!("seed {seed}, split {split}: {}", bytes.escape_ascii());
        let parts = parts_of_file(&file.0, split, Decoding::Text);
        check(&parts, "", &records, &case);
        cut_files += u64::from(parts.len() > 1);
        for parts in [
            parts_of_file(&file.0, split, Decoding::WithHeader(Some(1))),
            parts_of_stream(&bytes, split, Decoding::WithHeader(Some(1))),
        ] {
            check(&parts, &records[0], &records[1..], &case);
            assert!(!parts.is_empty(), "{case}");
        }
        let text = records.concat();
        let lines: Vec<String> = text.split_inclusive('\n').map(str::to_owned).collect();
        check(
            &parts_of_stream(&bytes, split, Decoding::Text),
            "",
            &lines,
            &case,
        );
    }
    assert!(cut_files > CASES / 3, "{cut_files} files had several parts");
}

#[test]
fn raw_tasks_have_each_byte_exactly_once() {
    for seed in 0..CASES {
        let random = &mut Rng::with_seed(seed);
        let alphabet = b"\xef\xbb\xbf\xff\xfe\r\n\n\"a\0";
        let length = random.usize(..60);
        let bytes: Vec<u8> = (0..length)
            .map(|_| alphabet[random.usize(..alphabet.len())])
            .collect();
        let (file, split) = (Saved::new("raw.csv", &bytes), random.u64(1..20));
        for mut parts in [
            parts_of_file(&file.0, split, Decoding::Raw),
            parts_of_stream(&bytes, split, Decoding::Raw),
        ] {
            assert_eq!(parts.concat(), bytes, "seed {seed}");
            parts.retain(|part| !part.is_empty());
            parts.pop();
            assert!(
                parts.iter().all(|part| part.ends_with(b"\n")),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn blocks_of_stdin_end_with_a_line() {
    let blocks = parts_of_stream(b"one\ntwo\nthree\nfour", 5, Decoding::Text);
    assert_eq!(blocks, [&b"one\ntwo\n"[..], b"three\n", b"four"]);
}

#[test]
fn only_files_that_need_decoding_have_tasks_that_older_workers_reject() {
    let is_raw = |bytes: &[u8], decoding| {
        let file = Saved::new("kind.txt", bytes);
        let ranges = files::cut(&file.0, 2, decoding).unwrap();
        ranges.iter().all(|range| range.header_end.is_none())
    };
    assert!(is_raw(b"a\nb\nc\n", Decoding::Text));
    assert!(!is_raw(b"a\nb\nc\n", Decoding::WithHeader(Some(1))));
    assert!(!is_raw(b"a\r\nb\r\n", Decoding::Text));
}
