//! The subcommands of BITFIELD in the [log](super::encode).

use super::binary::{Coded, Malformed, Reader, put_fixed, put_number};
use super::field::{Field, Line};
use super::op::{BitFieldOp, BitFieldVerb, Overflow};

/// Fewest bytes of a subcommand of BITFIELD: form, bits, offset.
const SUBCOMMAND_BYTES_MIN: usize = 3;
const SIGNED: u8 = 0b1_0000;

impl Field<'_> for Vec<BitFieldOp> {
    fn encode(&self, out: &mut Vec<u8>) {
        put_number(self.len() as u64, out);
        self.iter().for_each(|op| put_subcommand(op, out));
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let count = reader.number()?;
        if count > (reader.left() / SUBCOMMAND_BYTES_MIN) as u64 {
            return Err(Malformed::Truncated);
        }
        (0..count).map(|_| subcommand_from(reader)).collect()
    }

    /// OVERFLOW applies to all subcommands after it, so it is written only where it changes.
    fn describe(&self, line: &mut Line) {
        let mut current = Overflow::Wrap;
        for op in self {
            let (verb, operand) = match op.verb {
                BitFieldVerb::Get => ("GET", None),
                BitFieldVerb::Set { value, overflow } => ("SET", Some((value, overflow))),
                BitFieldVerb::IncrBy { delta, overflow } => ("INCRBY", Some((delta, overflow))),
            };
            if let Some((_, overflow)) = operand.filter(|&(_, overflow)| overflow != current) {
                line.word("OVERFLOW");
                line.word(overflow.name());
                current = overflow;
            }
            line.word(verb);
            line.word(&format!("{}{}", if op.signed { 'i' } else { 'u' }, op.bits));
            line.number(op.offset);
            if let Some((operand, _)) = operand {
                line.number(operand);
            }
        }
    }
}

fn put_subcommand(op: &BitFieldOp, out: &mut Vec<u8>) {
    let (verb, operand) = match op.verb {
        BitFieldVerb::Get => (0, None),
        BitFieldVerb::Set { value, overflow } => (1 | overflow.code() << 2, Some(value)),
        BitFieldVerb::IncrBy { delta, overflow } => (2 | overflow.code() << 2, Some(delta)),
    };
    let signed = if op.signed { SIGNED } else { 0 };
    out.extend_from_slice(&[verb | signed, op.bits]);
    put_number(op.offset, out);
    if let Some(operand) = operand {
        put_fixed(operand.cast_unsigned(), out);
    }
}

fn subcommand_from(reader: &mut Reader<'_>) -> Result<BitFieldOp, Malformed> {
    let form = reader.byte()?;
    let unknown = Malformed::Code {
        field: "the form in BITFIELD",
        code: form,
    };
    let (bits, signed) = (reader.byte()?, form & SIGNED != 0);
    let bits_max = if signed { 64 } else { 63 };
    if !(1..=bits_max).contains(&bits) {
        return Err(Malformed::Width(bits));
    }
    let offset = reader.number()?;
    let (verb, overflow) = (form & 0b11, form >> 2 & 0b11);
    let verb = match verb {
        _ if form >= SIGNED << 1 => return Err(unknown),
        0 if overflow == 0 => BitFieldVerb::Get,
        1 => BitFieldVerb::Set {
            value: reader.fixed()?.cast_signed(),
            overflow: Overflow::of(overflow)?,
        },
        2 => BitFieldVerb::IncrBy {
            delta: reader.fixed()?.cast_signed(),
            overflow: Overflow::of(overflow)?,
        },
        _ => return Err(unknown),
    };
    Ok(BitFieldOp {
        bits,
        signed,
        offset,
        verb,
    })
}
