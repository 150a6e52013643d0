//! Writes lengths and strings.

/// Appends a length or another number.
pub(super) fn length(length: u64, out: &mut Vec<u8>) {
    match length {
        0..0x40 => out.push(length as u8),
        0x40..0x4000 => out.extend([0x40 | (length >> 8) as u8, length as u8]),
        _ => match u32::try_from(length) {
            Ok(length) => {
                out.push(0x80);
                out.extend(length.to_be_bytes());
            }
            Err(_) => {
                out.push(0x81);
                out.extend(length.to_be_bytes());
            }
        },
    }
}

/// Appends a string.
pub(super) fn string(text: &[u8], out: &mut Vec<u8>) {
    length(text.len() as u64, out);
    out.extend_from_slice(text);
}
