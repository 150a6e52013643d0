//! Replies and events of the store compared with those recorded from Redis 7.0.15, command after command.
//!
//! The events of one command are in the order of [`Event::ALL`]; those of Redis were sorted accordingly.

use marline_protocol::command::data::{Command, Many, Time};
use marline_protocol::command::op::{Action, Effect, Encoding, Event, Op};
use marline_protocol::command::{parse, table};
use marline_protocol::wire::reply::{Reply, ReplyFormat};
use marline_protocol::wire::request::OwnedArgs;
use marline_storage::store::HashSeed;
use marline_storage::store::database::Store;

const NOW_MS: u64 = 1_750_000_000_000;

/// Command, reply, events.
#[rustfmt::skip]
const CASES: &[(&str, &str, &str)] = &[
    ("set k v pxat 1", "+OK\r\n", "new set expire"),
    ("exists k", ":0\r\n", "expired keymiss"),
    ("set k v pxat 1", "+OK\r\n", "new set expire"),
    ("set k v", "+OK\r\n", "expired new set"),
    ("set k v pxat 4102444800000", "+OK\r\n", "set expire"),
    ("set k v2 keepttl", "+OK\r\n", "set"),
    ("pexpiretime k", ":4102444800000\r\n", ""),
    ("expiretime k", ":4102444800\r\n", ""),
    ("set k v", "+OK\r\n", "set"),
    ("pexpiretime k", ":-1\r\n", ""),
    ("set k2 v get", "$-1\r\n", "new set keymiss"),
    ("set k3 v xx get", "$-1\r\n", "keymiss"),
    ("set k v get nx", "$1\r\nv\r\n", ""),
    ("set k v nx", "$-1\r\n", ""),
    ("getset k v2", "$1\r\nv\r\n", "set"),
    ("getset nok v", "$-1\r\n", "new set keymiss"),
    ("setnx k 2", ":0\r\n", ""),
    ("incr n", ":1\r\n", "new incrby"),
    ("incrby n 41", ":42\r\n", "incrby"),
    ("incr k", "-ERR value is not an integer or out of range\r\n", ""),
    ("decr n", ":41\r\n", "incrby"),
    ("append ap x", ":1\r\n", "new append"),
    ("append ap y", ":2\r\n", "append"),
    (r#"append ap """#, ":2\r\n", "append"),
    (r#"append apn """#, ":0\r\n", "new append"),
    ("append ap12 12", ":2\r\n", "new append"),
    ("object encoding ap", "$3\r\nraw\r\n", ""),
    ("object encoding apn", "$6\r\nembstr\r\n", ""),
    ("object encoding ap12", "$3\r\nint\r\n", ""),
    ("incr ap12", ":13\r\n", "incrby"),
    ("object encoding ap12", "$3\r\nint\r\n", ""),
    ("incrbyfloat ap12 1", "$2\r\n14\r\n", "incrbyfloat"),
    ("object encoding ap12", "$6\r\nembstr\r\n", ""),
    ("incr ap12", ":15\r\n", "incrby"),
    (r#"setrange sr 3 """#, ":0\r\n", ""),
    ("setrange sr 3 x", ":4\r\n", "new setrange"),
    ("get sr", "$4\r\n\0\0\0x\r\n", ""),
    (r#"setrange sr 3 """#, ":4\r\n", ""),
    ("setrange sr 536870912 x", "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n", ""),
    ("setbit sb 7 0", ":0\r\n", "new setbit"),
    ("setbit sb 7 0", ":0\r\n", ""),
    ("setbit sb 100 0", ":0\r\n", "setbit"),
    ("setbit sb 7 1", ":0\r\n", "setbit"),
    ("strlen sb", ":13\r\n", ""),
    ("set emb hello", "+OK\r\n", "new set"),
    (r#"setrange emb 0 """#, ":5\r\n", ""),
    ("object encoding emb", "$6\r\nembstr\r\n", ""),
    ("setbit emb 1 1", ":1\r\n", ""),
    ("object encoding emb", "$3\r\nraw\r\n", ""),
    ("bitfield bf get u8 0", "*1\r\n:0\r\n", "keymiss"),
    ("bitfield bf overflow fail incrby u2 0 5", "*1\r\n$-1\r\n", "new"),
    ("exists bf", ":1\r\n", ""),
    ("bitfield bf set u8 0 0", "*1\r\n:0\r\n", ""),
    ("bitfield bf set u8 100 0", "*1\r\n:0\r\n", "setbit"),
    ("object encoding bf", "$3\r\nraw\r\n", ""),
    ("bitfield r4 set i64 0 -1 get u63 1 get i5 7", "*3\r\n:0\r\n:9223372036854775807\r\n:-1\r\n", "new setbit"),
    ("bitfield r5 set u8 0 -1 overflow sat set u8 0 -1 overflow sat set u8 0 300 overflow fail set u8 0 300 get u8 0", "*5\r\n:0\r\n:255\r\n:255\r\n$-1\r\n:255\r\n", "new setbit"),
    ("bitfield r6 overflow sat set i35 0 -9223372036854775808 get i35 0", "*2\r\n:0\r\n:17179869183\r\n", "new setbit"),
    ("getdel k", "$2\r\nv2\r\n", "del"),
    ("getdel k", "$-1\r\n", "keymiss"),
    ("getex k persist", "$-1\r\n", "keymiss"),
    ("set k v", "+OK\r\n", "new set"),
    ("getex k pxat 1", "$1\r\nv\r\n", "del"),
    ("set k v", "+OK\r\n", "new set"),
    ("getex k pxat 4102444800000", "$1\r\nv\r\n", "expire"),
    ("getex k persist", "$1\r\nv\r\n", "persist"),
    ("getex k persist", "$1\r\nv\r\n", ""),
    ("pexpireat k 1", ":1\r\n", "del"),
    ("pexpireat k 4102444800000", ":0\r\n", ""),
    ("set k v", "+OK\r\n", "new set"),
    ("pexpireat k 4102444800000 gt", ":0\r\n", ""),
    ("pexpireat k 4102444800000 lt", ":1\r\n", "expire"),
    ("pexpireat k 4102444900000 gt", ":1\r\n", "expire"),
    ("pexpireat k 4102444900000 gt", ":0\r\n", ""),
    ("pexpireat k 4102444800000 nx", ":0\r\n", ""),
    ("pexpireat k 4102444800000 xx lt", ":1\r\n", "expire"),
    ("persist k", ":1\r\n", "persist"),
    ("persist k", ":0\r\n", ""),
    ("pexpireat k 4102444800000 xx", ":0\r\n", ""),
    ("ttl nokey", ":-2\r\n", "keymiss"),
    ("ttl k", ":-1\r\n", ""),
    ("type nokey", "+none\r\n", "keymiss"),
    ("type k", "+string\r\n", ""),
    ("exists nokey", ":0\r\n", "keymiss"),
    ("touch nokey", ":0\r\n", "keymiss"),
    ("strlen nokey", ":0\r\n", "keymiss"),
    ("getrange nokey 0 1", "$0\r\n\r\n", "keymiss"),
    ("getrange k -1 -5", "$0\r\n\r\n", ""),
    ("getbit nokey 0", ":0\r\n", "keymiss"),
    ("bitcount nokey", ":0\r\n", "keymiss"),
    ("bitpos nokey 0", ":0\r\n", "keymiss"),
    ("bitpos nokey 1", ":-1\r\n", "keymiss"),
    ("object encoding nokey", "$-1\r\n", ""),
    ("object idletime nokey", "$-1\r\n", ""),
    ("object freq nokey", "$-1\r\n", ""),
    ("object freq k", "-ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.\r\n", ""),
    ("debug object nokey", "-ERR no such key\r\n", ""),
    ("set i 9999", "+OK\r\n", "new set"),
    ("object refcount i", ":2147483647\r\n", ""),
    ("incr i", ":10000\r\n", "incrby"),
    ("object refcount i", ":1\r\n", ""),
    ("object encoding i", "$3\r\nint\r\n", ""),
    ("set i 9223372036854775807", "+OK\r\n", "set"),
    ("incr i", "-ERR increment or decrement would overflow\r\n", ""),
    ("incrbyfloat i 1", "$19\r\n9223372036854775808\r\n", "incrbyfloat"),
    ("object encoding i", "$6\r\nembstr\r\n", ""),
    (r#"set i " 5""#, "+OK\r\n", "set"),
    ("incr i", "-ERR value is not an integer or out of range\r\n", ""),
    (r#"set i """#, "+OK\r\n", "set"),
    ("incr i", "-ERR value is not an integer or out of range\r\n", ""),
    ("incrbyfloat i 1", "-ERR value is not a valid float\r\n", ""),
    ("bitcount i", ":0\r\n", ""),
    ("bitpos i 0", ":-1\r\n", ""),
    ("set k 44444444444444444444444444444444444444444444", "+OK\r\n", "set"),
    ("object encoding k", "$6\r\nembstr\r\n", ""),
    ("set k 444444444444444444444444444444444444444444444", "+OK\r\n", "set"),
    ("object encoding k", "$3\r\nraw\r\n", ""),
    ("incrbyfloat k inf", "-ERR increment would produce NaN or Infinity\r\n", ""),
    ("del k", ":1\r\n", "del"),
    ("del k", ":0\r\n", ""),
];

fn run(store: &mut Store, command: &str, at_ms: u64) -> (String, Effect) {
    let mut args = OwnedArgs::default();
    // The only quoted words in the cases are an empty one, and a blank with a 5.
    for word in command.replace("\" 5\"", "_5").split(' ') {
        args.push(match word {
            "\"\"" => b"",
            "_5" => b" 5",
            word => word.as_bytes(),
        });
    }
    let args = args.args();
    let mut spec = table::find(args.at(0)).expect("a command");
    if spec.is_container() {
        spec = table::find_sub(spec, args.at(1)).expect("a subcommand");
    }
    let parsed = parse::data(spec, args, Time::exact(at_ms), 0).expect("a data command");
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, ReplyFormat::Resp2);
    let effect = match parsed {
        Ok(Command::One(op)) => store.apply(&op, at_ms, &mut reply),
        // SET with a time in the past, as earlier releases have logged it.
        Ok(Command::Many(Many::If(set))) => {
            let (db, key, action) = (0, set.key, set.action);
            store.apply(&Op { db, key, action }, at_ms, &mut reply)
        }
        Ok(Command::Many(_)) => panic!("{command} has several keys"),
        Err(fault) => {
            reply.error_bytes(&fault.text);
            Effect::default()
        }
    };
    (String::from_utf8(out).expect("text"), effect)
}

fn names(effect: Effect) -> String {
    effect
        .events()
        .map(Event::name)
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn replies_and_events_are_those_of_redis() {
    let mut store = Store::new(HashSeed(1, 2));
    for (line, &(command, reply, events)) in CASES.iter().enumerate() {
        let (ours, effect) = run(&mut store, command, NOW_MS);
        assert_eq!(
            (&*ours, &*names(effect)),
            (reply, events),
            "case {line}: {command}"
        );
        let is_change = effect.events().any(|event| event != Event::KeyMiss);
        assert_eq!(effect.is_modified(), is_change, "case {line}: {command}");
    }
}

#[test]
fn expiry_and_idle_time_depend_on_the_time_of_the_operation() {
    let mut store = Store::new(HashSeed(1, 2));
    run(&mut store, "set k v px 1400", 1000);
    assert_eq!(run(&mut store, "ttl k", 1000).0, ":1\r\n");
    assert_eq!(run(&mut store, "pttl k", 1500).0, ":900\r\n");
    let last = run(&mut store, "get k", 2400).0;
    assert_eq!(last, "$1\r\nv\r\n", "it exists in its last millisecond");
    assert!(store.lookup(b"k", 2401).is_none());
    assert_eq!((store.len(), store.expiring()), (1, 1));
    let (reply, effect) = run(&mut store, "get k", 2401);
    assert_eq!((&*reply, &*names(effect)), ("$-1\r\n", "expired keymiss"));
    assert!(effect.is_modified());
    assert_eq!((store.len(), store.expiring()), (0, 0));
    run(&mut store, "set k v", 10_000);
    assert_eq!(run(&mut store, "object idletime k", 75_000).0, ":65\r\n");
    run(&mut store, "exists k", 76_000);
    let idle = run(&mut store, "object idletime k", 77_000).0;
    assert_eq!(idle, ":67\r\n", "EXISTS does not update the access time");
    run(&mut store, "touch k", 77_000);
    assert_eq!(run(&mut store, "object idletime k", 77_000).0, ":0\r\n");
}

#[test]
fn a_read_does_not_remove_a_key_that_expired_after_the_settled_time() {
    let mut store = Store::new(HashSeed(1, 2));
    run(&mut store, "set n 1 pxat 2500", 1000);
    store.set_settled(2500);
    for (command, reply, events) in [
        ("get n", "$-1\r\n", "keymiss"),
        ("exists n", ":0\r\n", "keymiss"),
        ("strlen n", ":0\r\n", "keymiss"),
        ("ttl n", ":-2\r\n", "keymiss"),
        ("touch n", ":0\r\n", "keymiss"),
        ("object encoding n", "$-1\r\n", ""),
        ("memory usage n", "$-1\r\n", ""),
    ] {
        let (ours, effect) = run(&mut store, command, 2501);
        assert_eq!((&*ours, &*names(effect)), (reply, events), "{command}");
        assert!(!effect.is_modified(), "{command}");
        assert_eq!((store.len(), store.expiring()), (1, 1), "{command}");
    }
    let late = run(&mut store, "incr n", 2500);
    assert_eq!((&*late.0, &*names(late.1)), (":2\r\n", "incrby"));

    store.set_settled(2501);
    let (reply, effect) = run(&mut store, "get n", 2600);
    assert_eq!((&*reply, &*names(effect)), ("$-1\r\n", "expired keymiss"));
    assert_eq!((store.len(), store.expiring()), (0, 0));

    run(&mut store, "set n 1 pxat 2600", 2500);
    let (reply, effect) = run(&mut store, "incr n", 3000);
    assert_eq!(
        (&*reply, &*names(effect)),
        (":1\r\n", "expired new incrby"),
        "a write removes at any time"
    );
}

#[test]
fn put_and_remove_write_no_reply() {
    let mut store = Store::new(HashSeed(1, 2));
    let mut apply = |action| {
        let mut out = Vec::new();
        let op = Op {
            db: 0,
            key: b"k",
            action,
        };
        let effect = store.apply(&op, NOW_MS, &mut Reply::new(&mut out, ReplyFormat::Line));
        (String::from_utf8_lossy(&out).into_owned(), names(effect))
    };
    let put = |event| Action::Put {
        value: b"1",
        expire_at_ms: None,
        encoding: Encoding::Plain,
        event,
    };
    let expected = |reply: &str, events: &str| (reply.to_owned(), events.to_owned());
    assert_eq!(apply(put(Event::Set)), expected("", "new set"));
    assert_eq!(apply(put(Event::Set)), expected("", "set"));
    assert_eq!(apply(put(Event::RenameTo)), expected("", "new rename_to"));
    let cas = |expected, new| Action::Cas { expected, new };
    assert_eq!(apply(cas(b"2", b"3")), expected("0\n", ""));
    assert_eq!(apply(cas(b"1", b"3")), expected("1\n", "set"));
    let remove = || Action::Remove {
        event: Event::RenameFrom,
    };
    assert_eq!(apply(remove()), expected("", "rename_from"));
    assert_eq!(apply(remove()), expected("", ""));
    assert_eq!(apply(cas(b"1", b"3")), expected("(nil)\n", ""));
    assert_eq!(
        apply(Action::DebugObject),
        expected("-ERR no such key\n", "")
    );
    apply(put(Event::Set));
    let (line, _) = apply(Action::DebugObject);
    let want = "Value at:0x0 refcount:2147483647 encoding:int serializedlength:2 lru:";
    assert!(line.contains(want), "{line}");
    let (bytes, _) = apply(Action::MemoryUsage { with_cold: false });
    let bytes: u32 = bytes.trim().parse().expect("a number");
    assert!((8..200).contains(&bytes), "{bytes}");
}

#[test]
fn a_value_of_512_mib_is_created_by_one_setbit() {
    let mut store = Store::new(HashSeed(1, 2));
    assert_eq!(run(&mut store, "setbit k 4294967295 1", NOW_MS).0, ":0\r\n");
    assert_eq!(run(&mut store, "strlen k", NOW_MS).0, ":536870912\r\n");
    let too_long = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n";
    assert_eq!(run(&mut store, "append k x", NOW_MS).0, too_long);
    assert_eq!(
        run(&mut store, "getrange k -2 -1", NOW_MS).0,
        "$2\r\n\0\x01\r\n"
    );
    assert!(store.memory_bytes() > 512 << 20);
    run(&mut store, "set k v", NOW_MS);
    assert!(store.memory_bytes() < 1 << 20);
}
