//! Fuzzes quoting: quoted arguments read back unchanged, and any other line is read or rejected.
#![cfg_attr(not(test), no_main)]

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::wire::quote::{double_quoted, quoted, split_line};

fuzz_target!(|data: &[u8]| {
    let (mut text, mut ranges) = (Vec::new(), Vec::new());
    if split_line(data, &mut text, &mut ranges).is_ok() {
        assert!(
            ranges
                .iter()
                .all(|range| range.start <= range.end && range.end <= text.len())
        );
        assert!(
            text.len() <= data.len(),
            "unquoting must not lengthen a line"
        );
    }
    // Zero bytes separate the arguments of one line.
    let arguments: Vec<&[u8]> = data.split(|&byte| byte == 0).collect();
    for write in [quoted, double_quoted] {
        let mut line = Vec::new();
        for argument in &arguments {
            write(argument, &mut line);
            line.push(b' ');
        }
        assert!(
            !line.contains(&b'\n') && !line.contains(&b'\r'),
            "more than one line"
        );
        assert!(std::str::from_utf8(&line).is_ok(), "not UTF-8");
        split_line(&line, &mut text, &mut ranges).expect("a quoted line can be split");
        let read: Vec<&[u8]> = ranges.iter().map(|range| &text[range.clone()]).collect();
        assert_eq!(read, arguments);
    }
});
