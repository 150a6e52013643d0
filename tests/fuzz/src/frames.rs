//! Fuzzes the frames between nodes, except Raft messages: forwarded commands, their replies and the cluster map. Any
//! input decodes or returns an error, and what was decoded encodes to the same bytes.
//!
//! The first byte selects one of the three decoders.
#![cfg_attr(not(test), no_main)]

#[cfg(not(test))]
use libfuzzer_sys::fuzz_target;
use marline::node::peers::frames;
use marline::topology::map::Map;

fn commands(mut frame: &[u8]) {
    let mut ranges = Vec::new();
    while !frame.is_empty() {
        let (mut skimmed, before) = (frame, frame);
        let keys = frames::skim(&mut skimmed);
        let Ok(command) = frames::take_request(&mut frame, &mut ranges) else {
            return;
        };
        let used = &before[..before.len() - frame.len()];
        let mut encoded = Vec::new();
        frames::put_head(&mut encoded, command.head, command.pipeline);
        frames::put_args(&mut encoded, command.args);
        assert_eq!(encoded, used);
        let two = command
            .args
            .get(1)
            .map(|key| (command.head.db, [command.args.at(0), key]));
        assert_eq!((keys, skimmed), (Ok(two), frame));
    }
}

fn replies(mut frame: &[u8]) {
    while !frame.is_empty() {
        let before = frame;
        let Ok((id, outcome)) = frames::take_response(&mut frame) else {
            return;
        };
        let mut encoded = Vec::new();
        frames::put_response(&mut encoded, id, outcome);
        assert_eq!(encoded, before[..before.len() - frame.len()]);
    }
}

fuzz_target!(|data: &[u8]| {
    let Some((choice, rest)) = data.split_first() else {
        return;
    };
    match choice % 3 {
        0 => commands(rest),
        1 => replies(rest),
        _ => {
            if let Ok(map) = Map::decode(rest) {
                assert_eq!(map.encode().as_bytes(), rest);
            }
        }
    }
});
