//! Bitmaps: commands, operations and parsers.

use super::data::{ArgumentError, BitOperator, Call, Command, Many, Parsed};
use super::op::{Action, BitFieldOp, BitFieldVerb, BitPosRange, Overflow, Range, Unit};
use super::parse::{SYNTAX, integer, is};
use crate::config::VALUE_BYTES_MAX;
use crate::wire::number;
use crate::wire::request::Args;

macro_rules! bitmap_commands {
    ([$($rows:tt)*] $next:ident $($rest:ident)*) => { $next! { [$($rows)*
        Setbit(bitmap::set_bit) "setbit" 4 [WRITE DENYOOM] ONE Bitmap "2.2.0"
            {Write Leader Movable [RW ACCESS UPDATE] []} "O(1); O(N) if the string grows by N bytes"
            "key offset value"
            "Sets or clears one bit; returns its old value.",
        Getbit(bitmap::get_bit) "getbit" 3 [READONLY FAST] ONE Bitmap "2.2.0"
            {Read Leader Movable [RO ACCESS] []} "O(1)"
            "key offset"
            "Returns one bit.",
        Bitcount(bitmap::bit_count) "bitcount" -2 [READONLY] ONE Bitmap "2.6.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the length of the range"
            "key [start [end [BYTE|BIT]]]"
            "Returns the number of set bits in a value or a range of it.",
        Bitpos(bitmap::bit_pos) "bitpos" -3 [READONLY] ONE Bitmap "2.8.7"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the length of the range"
            "key bit [start [end [BYTE|BIT]]]"
            "Returns the position of the first bit that is 0 or 1.",
        Bitop(bitmap::bit_op) "bitop" -4 [WRITE DENYOOM] FROM_SECOND Bitmap "2.6.0"
            {Write Leader Movable [OW UPDATE, RO ACCESS] []} "O(N) where N is the total length of the strings"
            "<AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE> destkey key [key ...]"
            "Combines values bit by bit and stores the result; returns its length.",
        Bitfield(bitmap::bit_field) "bitfield" -2 [WRITE DENYOOM] ONE Bitmap "3.2.0"
            {Write Leader Movable [RW ACCESS UPDATE](key_access::of_bitfield) []} "O(N) where N is the number of operations"
            "key [GET encoding offset|[OVERFLOW <WRAP|SAT|FAIL>] <SET encoding offset value|INCRBY encoding offset increment> ...]"
            "Reads and changes integers of any width inside a value.",
        BitfieldRo(bitmap::bit_field_ro) "bitfield_ro" -2 [READONLY FAST] ONE Bitmap "6.0.0"
            {Read Leader Movable [RO ACCESS] []} "O(N) where N is the number of operations"
            "key [GET encoding offset [GET encoding offset ...]]"
            "Reads integers of any width inside a value.",
    ] $($rest)* } };
}

macro_rules! bitmap_operations {
    ([$($reads:tt)*] [$($writes:tt)*] $next:ident $($rest:ident)*) => { $next! {
        [$($reads)*
            /// The bit at `offset`, 0 beyond the end.
            String GetBit { offset: u64 },
            /// Number of set bits in the range, or in the whole value.
            String BitCount { range: Option<Range> },
            /// Position of the first bit equal to `bit`, as Redis's BITPOS defines it for ranges with and without end.
            String BitPos { bit: bool, range: BitPosRange },
            /// An array of the results; all subcommands are GET.
            String BitFieldRo { ops: Vec<BitFieldOp> },
        ]
        [$($writes)*
            /// The old value of the bit; sets it.
            0x08 "SETBIT" String SetBit { offset: u64, bit: bool },
            /// An array of the results, nil where OVERFLOW FAIL applies; runs the subcommands in order. Creates or
            /// grows the value only if one of them writes.
            0x09 "BITFIELD" String BitField { ops: Vec<BitFieldOp> },
        ]
        $($rest)*
    } };
}

const BIT_OFFSET: ArgumentError =
    ArgumentError::new("ERR bit offset is not an integer or out of range");

fn bit_offset(text: &[u8]) -> Result<u64, ArgumentError> {
    number::parse_i64(text)
        .and_then(|offset| u64::try_from(offset).ok())
        .filter(|offset| offset / 8 < VALUE_BYTES_MAX as u64)
        .ok_or(BIT_OFFSET)
}

pub(super) fn set_bit(call: Call<'_>) -> Parsed<'_> {
    let offset = bit_offset(call.args.at(2))?;
    let bit = match call.args.at(3) {
        b"0" => false,
        b"1" => true,
        _ => {
            return Err(ArgumentError::new(
                "ERR bit is not an integer or out of range",
            ));
        }
    };
    call.one(Action::SetBit { offset, bit })
}

pub(super) fn get_bit(call: Call<'_>) -> Parsed<'_> {
    let offset = bit_offset(call.args.at(2))?;
    call.one(Action::GetBit { offset })
}

fn unit(word: Option<&[u8]>) -> Result<Unit, ArgumentError> {
    match word {
        None => Ok(Unit::Byte),
        Some(word) if is(word, "BYTE") => Ok(Unit::Byte),
        Some(word) if is(word, "BIT") => Ok(Unit::Bit),
        Some(_) => Err(SYNTAX),
    }
}

pub(super) fn bit_count(call: Call<'_>) -> Parsed<'_> {
    let range = count_range(call.args)?;
    call.one(Action::BitCount { range })
}

fn count_range(args: Args<'_>) -> Result<Option<Range>, ArgumentError> {
    match args.len() {
        2 => Ok(None),
        3..=5 => {
            let (start, end) = (integer(args.at(2))?, args.get(3).map_or(Ok(-1), integer)?);
            let unit = unit(args.get(4))?;
            Ok(Some(Range { start, end, unit }))
        }
        _ => Err(SYNTAX),
    }
}

pub(super) fn bit_pos(call: Call<'_>) -> Parsed<'_> {
    let bit = match integer(call.args.at(2))? {
        0 => false,
        1 => true,
        _ => return Err(ArgumentError::new("ERR The bit argument must be 1 or 0.")),
    };
    let range = pos_range(call.args)?;
    call.one(Action::BitPos { bit, range })
}

fn pos_range(args: Args<'_>) -> Result<BitPosRange, ArgumentError> {
    match args.len() {
        3 => Ok(BitPosRange::All),
        4 => Ok(BitPosRange::From {
            start: integer(args.at(3))?,
        }),
        5 | 6 => {
            let start = integer(args.at(3))?;
            let unit = unit(args.get(5))?;
            let end = integer(args.at(4))?;
            Ok(BitPosRange::Closed(Range { start, end, unit }))
        }
        _ => Err(SYNTAX),
    }
}

pub(super) fn bit_op(call: Call<'_>) -> Parsed<'_> {
    /// The operators with their least numbers of sources.
    const OPERATORS: [(&str, BitOperator, usize); 8] = [
        ("AND", BitOperator::And, 1),
        ("OR", BitOperator::Or, 1),
        ("XOR", BitOperator::Xor, 1),
        ("NOT", BitOperator::Not, 1),
        ("DIFF", BitOperator::Diff, 2),
        ("DIFF1", BitOperator::Diff1, 2),
        ("ANDOR", BitOperator::AndOr, 2),
        ("ONE", BitOperator::One, 1),
    ];
    let found = OPERATORS
        .into_iter()
        .find(|(name, ..)| is(call.args.at(1), name));
    let ((name, operator, least), sources) = (found.ok_or(SYNTAX)?, call.args.skip(3));
    if sources.len() < least {
        let text = format!("ERR BITOP {name} must be called with at least two source keys.");
        return Err(text.into_bytes().into());
    }
    if operator == BitOperator::Not && sources.len() != 1 {
        return Err(ArgumentError::new(
            "ERR BITOP NOT must be called with a single source key.",
        ));
    }
    Ok(Command::Many(Many::BitOp {
        operator,
        destination: call.args.at(2),
        sources,
    }))
}

pub(super) fn bit_field(call: Call<'_>) -> Parsed<'_> {
    let ops = subcommands(call.args.skip(2))?;
    call.one(Action::BitField { ops })
}

pub(super) fn bit_field_ro(call: Call<'_>) -> Parsed<'_> {
    let ops = subcommands(call.args.skip(2))?;
    if ops.iter().any(|op| op.verb != BitFieldVerb::Get) {
        return Err(ArgumentError::new(
            "ERR BITFIELD_RO only supports the GET subcommand",
        ));
    }
    call.one(Action::BitFieldRo { ops })
}

fn subcommands(mut words: Args<'_>) -> Result<Vec<BitFieldOp>, ArgumentError> {
    let mut ops = Vec::new();
    let mut overflow = Overflow::Wrap;
    while let Some(word) = words.get(0) {
        let operands = words.len() - 1;
        if is(word, "OVERFLOW") && operands >= 1 {
            let named = |it: &Overflow| is(words.at(1), it.name());
            overflow = Overflow::ALL
                .into_iter()
                .find(named)
                .ok_or(ArgumentError::new("ERR Invalid OVERFLOW type specified"))?;
            words = words.skip(2);
            continue;
        }
        let taken = match () {
            () if is(word, "GET") && operands >= 2 => 3,
            () if (is(word, "SET") || is(word, "INCRBY")) && operands >= 3 => 4,
            () => return Err(SYNTAX),
        };
        let (signed, bits) = field_type(words.at(1))?;
        let offset = field_offset(words.at(2), bits)?;
        let verb = match taken {
            3 => BitFieldVerb::Get,
            _ => {
                let operand = integer(words.at(3))?;
                match is(word, "SET") {
                    true => BitFieldVerb::Set {
                        value: operand,
                        overflow,
                    },
                    false => BitFieldVerb::IncrBy {
                        delta: operand,
                        overflow,
                    },
                }
            }
        };
        ops.push(BitFieldOp {
            bits,
            signed,
            offset,
            verb,
        });
        words = words.skip(taken);
    }
    Ok(ops)
}

/// Parses `i16`, `u8` ...: whether the field is signed, and its width in bits.
fn field_type(text: &[u8]) -> Result<(bool, u8), ArgumentError> {
    let invalid = ArgumentError::new(
        "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
    );
    let (signed, digits) = match text {
        [b'i', digits @ ..] => (true, digits),
        [b'u', digits @ ..] => (false, digits),
        _ => return Err(invalid),
    };
    match number::parse_i64(digits) {
        Some(bits @ 1..=63) => Ok((signed, bits as u8)),
        Some(64) if signed => Ok((true, 64)),
        _ => Err(invalid),
    }
}

/// Parses a position in bits, or `#n`: the position of the n-th field of this width.
fn field_offset(text: &[u8], bits: u8) -> Result<u64, ArgumentError> {
    let Some(nth) = text.strip_prefix(b"#") else {
        return bit_offset(text);
    };
    number::parse_i64(nth)
        .and_then(|nth| u64::try_from(nth).ok()?.checked_mul(bits.into()))
        .filter(|offset| offset / 8 < VALUE_BYTES_MAX as u64)
        .ok_or(BIT_OFFSET)
}
