//! Commands that wait until no change to their keys is pending.

use fastrand::Rng;

/// A random command on keys in the slot of one of these tags.
pub fn command(rng: &mut Rng, tags: &[&str]) -> String {
    let tag = tags[rng.usize(..tags.len())];
    let [from, to] = [0, 1].map(|_| format!("{{{tag}}}m{}", rng.u8(..3)));
    match rng.u8(..6) {
        0 | 1 => format!("MSETNX {from} 1 {to} 2"),
        2 => format!("BITOP NOT {to} {from}"),
        3 => format!("COPY {from} {to} REPLACE"),
        _ => format!("RENAME {from} {to}"),
    }
}
