//! Fuzzes the reader of SQL: a file is rejected, or a scan finds the rows of its survey, and these fit their kinds.
#![cfg_attr(not(test), no_main)]

use std::sync::Arc;

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline_reader::chooser::{Chooser, Circumstances};
use marline_reader::file::File;
use marline_reader::kind::Kind;
use marline_reader::meaning::Meaning;
use marline_reader::options::{Format, Options};
use marline_reader::records::{Record, Records};
use marline_reader::survey::survey;

fn read(file: &File, format: Format) {
    let options = Options::default();
    let Ok(found) = survey(file, format, &options, u64::MAX, &|| false) else {
        return;
    };
    let columns = found.profile.fields.unwrap_or_default().all;
    let files = Circumstances {
        name: String::new(),
        format,
        delimiters: vec![b';'],
        sampled: 0,
    };
    let chooser = Chooser::new(&options, files, &columns);
    let meanings: Vec<_> = columns
        .iter()
        .map(|it| chooser.detect(&it.0, &it.1).meaning)
        .collect();
    let mut records = Records::open(file, &found.layout, 0..file.bytes()).unwrap();
    let mut rows = 0;
    while records.totals().is_none() && records.advance(&options).unwrap().is_some() {
        rows += 1;
        let Record::Cells(text, cells) = records.current(&options).unwrap() else {
            continue;
        };
        for (cell, meaning) in cells
            .iter()
            .map(|it| text[it.clone()].trim())
            .zip(&meanings)
        {
            let reading = match meaning {
                Meaning::Typed(reading) => reading,
                Meaning::Text(texts) => &texts.reading,
                _ => continue,
            };
            let has_ranks = !reading.kind.is_text() && reading.kind != Kind::Boolean;
            assert!(
                !has_ranks || options.is_missing(cell) || reading.rank(cell).is_some(),
                "{cell:?} in {reading:?}"
            );
        }
    }
    assert_eq!(rows, found.rows);
}

fuzz_target!(|data: &[u8]| {
    let file: File = Arc::new(data.to_vec());
    for format in [Format::Csv, Format::Json, Format::Lines] {
        read(&file, format);
    }
});
