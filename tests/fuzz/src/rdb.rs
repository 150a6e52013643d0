//! Fuzzes the reader of Redis dumps (RDB). Any input is read to its end or to an error, with the same result for every
//! size of reads.
#![cfg_attr(not(test), no_main)]

use std::io::Read;

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::wire::rdb::error::RdbError;
use marline::wire::rdb::value::Value;
use marline::wire::rdb::{Event, Rdb};

/// LZF compresses 264 bytes to 3 at best: the highest possible ratio.
const COMPRESSION_RATIO_MAX: usize = 88;

struct ShortReads<'b>(&'b [u8]);

impl Read for ShortReads<'_> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        let most = into.len().min(3);
        self.0.read(&mut into[..most])
    }
}

fn read(source: impl Read) -> Result<Vec<Event>, RdbError> {
    let mut rdb = Rdb::new(source)?;
    let mut events = Vec::new();
    while let Some(event) = rdb.next_event()? {
        events.push(event);
    }
    Ok(events)
}

fuzz_target!(|data: &[u8]| {
    let read_at_once = read(data);
    assert_eq!(
        read_at_once,
        read(ShortReads(data)),
        "the result depends on the size of reads"
    );
    match read_at_once {
        Ok(events) => {
            for event in events {
                if let Event::Key(key) = event
                    && let Value::String(value) = key.value
                {
                    let most = data.len() * COMPRESSION_RATIO_MAX;
                    assert!(
                        key.name.len() + value.len() <= most,
                        "more data than the input can hold"
                    );
                }
            }
        }
        Err(error) => assert!(error.offset <= data.len() as u64, "{error}"),
    }
});
