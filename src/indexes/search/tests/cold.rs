//! Cold documents: when they are read, and what an index keeps of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use super::{Sample, ask, define, reply};
use crate::json::value::Value;
use crate::search::document::{Cold, ColdId, Document};
use crate::search::error::{Error, Result};
use crate::search::index::Index;
use crate::search::limits::Allowance;
use crate::search::memory::Room;
use crate::search::tail::Change;

/// A cold document that counts its reads.
#[derive(Default)]
struct OnDisk {
    id: u64,
    text: String,
    reads: AtomicUsize,
    is_damaged: AtomicBool,
}

impl Cold for OnDisk {
    fn id(&self) -> ColdId {
        ColdId {
            value: self.id,
            at_ms: 0,
        }
    }

    fn read(&self, key: &[u8]) -> Result<Arc<dyn Document>> {
        self.reads.fetch_add(1, Relaxed);
        match self.is_damaged.load(Relaxed) {
            true => Err(Error(format!("IOERR {}", key.escape_ascii()).into())),
            false => Ok(Arc::new(Sample::of(&self.text))),
        }
    }
}

impl Document for OnDisk {
    fn bytes(&self) -> usize {
        100
    }

    fn cold(&self) -> Option<&dyn Cold> {
        Some(self)
    }

    fn whole_until_ms(&self) -> u64 {
        u64::MAX
    }

    fn at(&self, _: u64) -> Option<Arc<dyn Document>> {
        unreachable!("it does not expire")
    }

    fn field(&self, _: &[u8]) -> Option<&[u8]> {
        unreachable!("it is cold")
    }

    fn fields(&self) -> Vec<(&[u8], &[u8])> {
        unreachable!("it is cold")
    }

    fn root(&self) -> Option<Value<'_>> {
        unreachable!("it is cold")
    }
}

fn on_disk(id: u64, text: &str) -> Arc<OnDisk> {
    Arc::new(OnDisk {
        id,
        text: text.to_owned(),
        ..OnDisk::default()
    })
}

fn write(document: &Arc<OnDisk>) -> Change {
    Some(Arc::clone(document) as Arc<dyn Document>).into()
}

fn relocation(document: &Arc<OnDisk>) -> Change {
    Change {
        is_relocation: true,
        ..write(document)
    }
}

fn settle(index: &mut Index) {
    loop {
        let mut jobs = [Vec::new(), Vec::new()];
        index.advance(1, &mut Room::default(), &mut jobs);
        if jobs.iter().all(Vec::is_empty) {
            return;
        }
        jobs.into_iter().flatten().for_each(|job| job());
    }
}

/// A built index of cold documents, whose keys are `a`, `b` and so on. Their reads are counted from now on.
fn built(arguments: &str, texts: &[&str]) -> (Index, Vec<Arc<OnDisk>>) {
    let mut index = Index::new(define(arguments));
    let all = Vec::from_iter((0..).zip(texts).map(|(id, text)| on_disk(id, text)));
    for (key, document) in (b'a'..).zip(&all) {
        index.change(&[key], write(document));
    }
    settle(&mut index);
    assert_eq!(take_reads(&all), vec![1; all.len()]);
    (index, all)
}

fn take_reads(all: &[Arc<OnDisk>]) -> Vec<usize> {
    all.iter().map(|it| it.reads.swap(0, Relaxed)).collect()
}

#[test]
fn a_row_takes_one_read_and_a_query_without_content_none() {
    let (index, all) = built("SCHEMA t TAG n NUMERIC", &["t=x;n=2", "t=y;n=1", "t=x;n=3"]);
    assert_eq!(ask(&index, "FT.SEARCH i * SORTBY n NOCONTENT"), "3 b a c");
    assert_eq!(take_reads(&all), [0, 0, 0]);
    assert_eq!(
        ask(&index, "FT.SEARCH i @t:{x} SORTBY n LIMIT 0 1"),
        "2 a (n 2 t x)"
    );
    assert_eq!(take_reads(&all), [1, 0, 0]);
}

#[test]
fn a_spill_reads_nothing_and_frees_the_hot_document() {
    let (mut index, hot) = (
        Index::new(define("SCHEMA t TAG")),
        Arc::new(Sample::of("t=x")),
    );
    index.put(b"a", Some(Arc::clone(&hot) as Arc<dyn Document>));
    settle(&mut index);
    let cold = [on_disk(0, "t=x")];
    index.change(b"a", relocation(&cold[0]));
    settle(&mut index);
    assert_eq!((Arc::strong_count(&hot), take_reads(&cold)), (1, vec![0]));
    assert_eq!(ask(&index, "FT.SEARCH i @t:{x}"), "1 a (t x)");
}

#[test]
fn a_spill_does_not_hide_a_write_that_awaits_its_build() {
    let (mut index, _) = built("SCHEMA t TAG", &["t=x"]);
    index.put(b"a", Some(Arc::new(Sample::of("t=y"))));
    index.change(b"a", relocation(&on_disk(1, "t=y")));
    settle(&mut index);
    assert_eq!(ask(&index, "FT.SEARCH i @t:{y}"), "1 a (t y)");
}

#[test]
fn a_dead_document_is_not_read_and_keeps_its_place_in_an_older_view() {
    let texts = ["t=w", "t=v", "t=x", "t=y", "t=z", "t=zz"];
    let (mut index, all) = built("SCHEMA t TAG SORTABLE", &texts);
    let (older, query) = (index.view(true), "FT.SEARCH i * SORTBY t LIMIT 0 1");
    index.put(b"b", Some(Arc::new(Sample::of("t=zzz"))));
    assert_eq!(ask(&index, query), "6 a (t w)");
    assert_eq!(take_reads(&all)[1], 0);
    let allowance = Allowance::new(1 << 20, &|| false);
    let of_older = reply(index.definition(), (vec![older], 0), &allowance, query);
    assert_eq!(of_older, "6 b (t v)");
}

#[test]
fn each_use_of_a_damaged_document_is_an_error() {
    let arguments = "PAYLOAD_FIELD p SCHEMA t TAG SORTABLE";
    let (index, all) = built(arguments, &["t=x;p=1", "t=y;p=2"]);
    all[1].is_damaged.store(true, Relaxed);
    for query in [
        "FT.SEARCH i *",
        "FT.SEARCH i * RETURN 1 t",
        "FT.SEARCH i * NOCONTENT WITHPAYLOADS",
        "FT.SEARCH i * NOCONTENT SORTBY t LIMIT 0 1",
        "FT.SEARCH i * NOCONTENT SCORER HAMMING PAYLOAD 1",
        "FT.AGGREGATE i * LOAD *",
        "FT.AGGREGATE i * GROUPBY 1 @t",
    ] {
        assert_eq!(ask(&index, query), "IOERR b", "{query}");
    }
    assert_eq!(ask(&index, "FT.SEARCH i @t:{x}"), "1 a (t x)");
}

#[test]
fn a_document_that_its_build_cannot_read_fails_all_queries_until_a_retry() {
    let (mut index, _) = built("SCHEMA t TAG", &["t=x"]);
    let damaged = on_disk(1, "t=x");
    damaged.is_damaged.store(true, Relaxed);
    index.change(b"b", write(&damaged));
    settle(&mut index);
    assert_eq!(ask(&index, "FT.SEARCH i @t:{x} NOCONTENT"), "IOERR b");
    assert_eq!(Vec::from_iter(index.cold_retries(&Room::default())), [b"b"]);
    damaged.is_damaged.store(false, Relaxed);
    index.change(b"b", write(&damaged));
    settle(&mut index);
    assert_eq!(ask(&index, "FT.SEARCH i @t:{x} NOCONTENT"), "2 a b");
    assert!(index.is_tidy());
}
