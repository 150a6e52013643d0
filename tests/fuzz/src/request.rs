//! Fuzzes the request parser: input that arrives in pieces is parsed like the same input at once.
//!
//! The first byte selects the limits, the second the sizes of the pieces.
#![cfg_attr(not(test), no_main)]

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::wire::request::{Limits, Parser, Progress, ProtocolError};

/// The result for one part of the input.
#[derive(Debug, PartialEq, Eq)]
enum Event {
    Request(Vec<Vec<u8>>, usize),
    Nothing(usize),
    Telnet(usize, &'static [u8]),
    ProtocolError(ProtocolError),
}

fn limits(choice: u8) -> Limits {
    match choice & 3 {
        0 => Limits::trusted(512 << 20),
        1 => Limits::UNAUTHENTICATED,
        // Small enough for a short input to exceed them all.
        _ => Limits {
            line_bytes_max: 24,
            arguments_max: 4,
            argument_bytes_max: 12,
            unauthenticated: choice & 1 != 0,
        },
    }
}

/// Parses `input`, which arrives in pieces of `piece(n)` bytes, up to the first protocol error that closes the
/// connection.
fn events(
    input: &[u8],
    lenient: bool,
    limits: &Limits,
    piece: impl Fn(usize) -> usize,
) -> Vec<Event> {
    let (mut parser, mut events) = (Parser::default(), Vec::new());
    let (mut start, mut end, mut pieces) = (0, 0, 0);
    while end < input.len() {
        end = (end + piece(pieces).max(1)).min(input.len());
        pieces += 1;
        while start < end {
            let bytes = &input[start..end];
            let consumed = match parser.next(bytes, limits, lenient) {
                Ok(Progress::Incomplete) => break,
                Ok(Progress::Request { consumed }) => {
                    let args = parser.args(bytes);
                    assert!(
                        !args.is_empty() && args.len() <= limits.arguments_max.max(bytes.len())
                    );
                    let args: Vec<Vec<u8>> = args.iter().map(<[u8]>::to_vec).collect();
                    events.push(Event::Request(args, consumed));
                    consumed
                }
                // Skipped lines may be consumed in several steps.
                Ok(Progress::Skipped { consumed }) => {
                    match events.last_mut() {
                        Some(Event::Nothing(before)) => *before += consumed,
                        _ => events.push(Event::Nothing(consumed)),
                    }
                    consumed
                }
                Ok(Progress::Telnet { consumed, refusal }) => {
                    events.push(Event::Telnet(consumed, refusal));
                    consumed
                }
                Err(error) => {
                    events.push(Event::ProtocolError(error));
                    if !(lenient && error.is_recoverable()) {
                        return events;
                    }
                    parser.discard_line();
                    continue;
                }
            };
            assert!(
                consumed > 0 && consumed <= bytes.len(),
                "consumed more than the input"
            );
            start += consumed;
        }
    }
    events
}

fuzz_target!(|data: &[u8]| {
    let [choice, cut_bits, input @ ..] = data else {
        return;
    };
    let (limits, lenient) = (limits(*choice), choice & 4 != 0);
    let whole = events(input, lenient, &limits, |_| input.len());
    let bytewise = events(input, lenient, &limits, |_| 1);
    assert_eq!(whole, bytewise, "one byte at a time");
    let uneven = |piece: usize| 1 + (usize::from(*cut_bits) >> (piece % 4 * 2) & 3) * 5;
    assert_eq!(
        whole,
        events(input, lenient, &limits, uneven),
        "in uneven pieces"
    );
});
