//! `marline cli --scan`: lists the keys of a database with `SCAN`, one on each line.

use std::thread;

use crate::tools::EXIT_OK;
use crate::tools::connection::{Connection, Reply, Target};
use crate::tools::failure::ConnectionError;
use crate::tools::failure::Failure;
use crate::tools::options::{Options, Scan};
use crate::tools::output::{Style, print, write_reply};
use crate::wire::decode::Value;

/// Prints the keys.
pub(in crate::tools) fn run(options: &Options, scan: &Scan) -> Result<i32, Failure> {
    let mut connection = Connection::open(&Target::new(options)?, None)?;
    let (style, count, mut cursor) = (Style::of(options), scan.count.to_string(), "0".to_owned());
    loop {
        let mut words = vec!["SCAN", &cursor, "COUNT", &count];
        words.extend(scan.pattern.iter().flat_map(|pattern| ["MATCH", pattern]));
        let page = match connection.call(&words)?.checked("SCAN")? {
            Reply::Value(Value::Array(page)) => page.try_into().ok(),
            _ => None,
        };
        let Some([Value::Bulk(next), Value::Array(keys)]): Option<[Value; 2]> = page else {
            let reason = "not a cursor and keys".to_owned();
            return Err(ConnectionError::Unexpected("SCAN", reason).into());
        };
        let mut out = Vec::new();
        for key in keys {
            write_reply(&Reply::Value(key), style, &mut out);
        }
        print(&out)?;
        cursor = String::from_utf8_lossy(&next).into_owned();
        if cursor == "0" {
            return Ok(EXIT_OK);
        }
        thread::sleep(scan.interval);
    }
}
