//! Hashes with fields that expire: random commands on two stores and a model. One store is swept, the other is not, as
//! replicas are at different times; every reply must be the same.

use std::collections::BTreeMap;

use marline_protocol::command::data::{Command, Time};
use marline_protocol::command::op::{Effect, Event};
use marline_protocol::command::{parse, table};
use marline_protocol::wire::reply::{Reply, ReplyFormat};
use marline_protocol::wire::request::OwnedArgs;
use marline_storage::store::HashSeed;
use marline_storage::store::Taker;
use marline_storage::store::database::Store;

use crate::settings::seed;

const KEY: &str = "h";
const BEGIN_MS: u64 = 1_700_000_000_000;

fn apply(store: &mut Store, words: &[String], at_ms: u64) -> (String, Effect) {
    let mut args = OwnedArgs::default();
    words.iter().for_each(|word| args.push(word.as_bytes()));
    let spec = table::find(words[0].as_bytes()).expect("a command");
    let Some(Ok(Command::One(op))) = parse::data(spec, args.args(), Time::exact(at_ms), 0) else {
        panic!("{words:?} is not valid");
    };
    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, ReplyFormat::Resp2);
    let effect = store.apply(&op, at_ms, &mut reply);
    assert!(reply.is_complete(), "{words:?}");
    (String::from_utf8_lossy(&out).into_owned(), effect)
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

struct Model {
    /// Value and expiry of each field.
    fields: BTreeMap<String, (String, Option<u64>)>,
    swept: Store,
    unswept: Store,
    random: fastrand::Rng,
    at_ms: u64,
}

impl Model {
    fn new(seed: u64) -> Model {
        let store = || Store::new(HashSeed(1, 2));
        Model {
            fields: BTreeMap::new(),
            swept: store(),
            unswept: store(),
            random: fastrand::Rng::with_seed(seed),
            at_ms: BEGIN_MS,
        }
    }

    /// Runs a command on both stores.
    fn run(&mut self, line: &str) -> String {
        let words = words(line);
        let (one, _) = apply(&mut self.swept, &words, self.at_ms);
        let (other, _) = apply(&mut self.unswept, &words, self.at_ms);
        assert_eq!(one, other, "{line}");
        one
    }

    fn step(&mut self, names: u32) {
        let field = format!("f{}", self.random.u32(..names));
        let at_ms = self.at_ms + self.random.u64(1..3_000);
        let (now_ms, value) = (self.at_ms, self.random.u16(..).to_string());
        self.fields
            .retain(|_, (_, expiry)| expiry.is_none_or(|expiry| now_ms <= expiry));
        let old = self.fields.get(&field).cloned();
        let expiry = old.as_ref().and_then(|(_, expiry)| *expiry);
        let is_new = u8::from(old.is_none());
        match self.random.u8(..14) {
            0..4 => {
                let reply = self.run(&format!("HSET {KEY} {field} {value}"));
                assert_eq!(reply, format!(":{is_new}\r\n"));
                self.fields.insert(field, (value, None));
            }
            4..7 => {
                let reply = self.run(&format!("HPEXPIREAT {KEY} {at_ms} FIELDS 1 {field}"));
                let code = if old.is_some() { 1 } else { -2 };
                assert_eq!(reply, format!("*1\r\n:{code}\r\n"));
                if let Some((_, expiry)) = self.fields.get_mut(&field) {
                    *expiry = Some(at_ms);
                }
            }
            7 => {
                self.run(&format!(
                    "HSETEX {KEY} PXAT {at_ms} FIELDS 1 {field} {value}"
                ));
                self.fields.insert(field, (value, Some(at_ms)));
            }
            8 => {
                self.run(&format!("HPERSIST {KEY} FIELDS 1 {field}"));
                if let Some((_, expiry)) = self.fields.get_mut(&field) {
                    *expiry = None;
                }
            }
            9 => {
                let reply = self.run(&format!("HDEL {KEY} {field}"));
                assert_eq!(reply, format!(":{}\r\n", 1 - is_new));
                self.fields.remove(&field);
            }
            10 => {
                let reply = self.run(&format!("HINCRBY {KEY} {field} 3"));
                let sum = old.map_or(0, |(value, _)| value.parse().expect("a number")) + 3_i64;
                assert_eq!(reply, format!(":{sum}\r\n"));
                self.fields.insert(field, (sum.to_string(), expiry));
            }
            11 => {
                // The choice depends on the expired fields that are left.
                let line = words(&format!("HRANDFIELD {KEY} 5"));
                for store in [&mut self.swept, &mut self.unswept] {
                    let (reply, _) = apply(store, &line, now_ms);
                    let chosen = reply.split("\r\n").filter(|part| part.starts_with('f'));
                    let mut chosen: Vec<&str> = chosen.collect();
                    chosen.dedup();
                    assert_eq!(chosen.len(), self.fields.len().min(5));
                    assert!(chosen.iter().all(|field| self.fields.contains_key(*field)));
                }
            }
            _ => {
                let reply = self.run(&format!("HPEXPIRETIME {KEY} FIELDS 1 {field}"));
                let time = match old {
                    None => -2,
                    Some(_) => expiry.map_or(-1, u64::cast_signed),
                };
                assert_eq!(reply, format!("*1\r\n:{time}\r\n"));
            }
        }
    }

    fn check(&mut self) {
        let now_ms = self.at_ms;
        self.fields
            .retain(|_, (_, expiry)| expiry.is_none_or(|expiry| now_ms <= expiry));
        let len = self.fields.len();
        assert_eq!(self.run(&format!("HLEN {KEY}")), format!(":{len}\r\n"));
        let exists = u8::from(len > 0);
        assert_eq!(self.run(&format!("EXISTS {KEY}")), format!(":{exists}\r\n"));
        for line in [
            "HGETALL h",
            "HSCAN h 0 COUNT 100000",
            "DUMP h",
            "HRANDFIELD h 100000",
        ] {
            let reply = self.run(line);
            let count = self.fields.keys().filter(|field| {
                let bulk = format!("${}\r\n{field}\r\n", field.len());
                line == "DUMP h" || reply.contains(&bulk)
            });
            assert_eq!(count.count(), len, "{line}");
        }
        assert_eq!(self.swept.digest(now_ms), self.unswept.digest(now_ms));
    }
}

#[test]
fn replicas_that_remove_expired_fields_at_different_times_give_the_same_replies() {
    let seed = seed();
    for (round, names) in [3, 20, 100, 2_000, 5_000].into_iter().enumerate() {
        let mut model = Model::new(seed.wrapping_add(round as u64));
        for step in 0..20_000 {
            model.step(names);
            model.at_ms += model.random.u64(..4);
            if model.random.u8(..20) == 0 {
                let at_ms = model.at_ms;
                model.swept.sweep(at_ms, 1, &mut |_, _| {});
            }
            if step % 1_000 == 999 {
                model.check();
            }
        }
        // Everything that can expire does.
        model.at_ms += 10_000;
        model.check();
        let at_ms = model.at_ms;
        for _ in 0..1_000 {
            model.swept.sweep(at_ms, 1, &mut |_, _| {});
        }
        model.check();
        assert_eq!(model.swept.is_empty(), model.fields.is_empty());
    }
}

#[test]
fn a_snapshot_keeps_the_expiry_of_fields() {
    for count in [5, 40_000] {
        let mut store = Store::new(HashSeed(1, 2));
        for number in 0..count {
            let at_ms = BEGIN_MS + 1 + number % 1_000;
            let time = if number % 3 == 0 {
                ""
            } else {
                &format!("PXAT {at_ms} ")
            };
            let line = format!("HSETEX {KEY} {time}FIELDS 1 f{number} v");
            apply(&mut store, &words(&line), BEGIN_MS);
        }
        let mut restored = Store::new(HashSeed(1, 2));
        store.begin_snapshot();
        while store.is_snapshotting(Taker::Saver) {
            store.advance_snapshot(Taker::Saver, 10);
            if store.is_gathered(Taker::Saver) || store.snapshot_bytes(Taker::Saver) > 0 {
                let block = store.take_snapshot_block(Taker::Saver, 1 << 16);
                // The clock is far ahead of the log, whose next entries may find the fields alive.
                restored
                    .load(&block, BEGIN_MS + 5_000)
                    .expect("a valid block");
            }
        }
        for at_ms in [BEGIN_MS, BEGIN_MS + 300, BEGIN_MS + 2_000] {
            assert_eq!(store.digest(at_ms), restored.digest(at_ms));
            let len = |store: &mut Store| apply(store, &words("HLEN h"), at_ms).0;
            assert_eq!(len(&mut store), len(&mut restored));
        }
    }
}

#[test]
fn a_sweep_reports_expired_fields_and_removes_a_limited_number_at_a_time() {
    let mut store = Store::new(HashSeed(1, 2));
    for number in 0..5_000 {
        let line = format!("HSETEX {KEY} PXAT {} FIELDS 1 f{number} v", BEGIN_MS + 10);
        apply(&mut store, &words(&line), BEGIN_MS);
    }
    apply(&mut store, &words("HSET h last v"), BEGIN_MS);
    let (mut sweeps, mut events) = (0, Vec::new());
    let full = store.memory_bytes();
    while events.len() == sweeps {
        sweeps += 1;
        store.sweep(BEGIN_MS + 11, 1, &mut |_, effect| {
            events.extend(effect.events());
        });
    }
    assert!(events.iter().all(|event| *event == Event::HExpired));
    assert!((3..50).contains(&events.len()), "{} sweeps", events.len());
    assert!(store.memory_bytes() + 200_000 < full);
    assert_eq!(apply(&mut store, &words("HLEN h"), BEGIN_MS).0, ":1\r\n");
    apply(
        &mut store,
        &words("HPEXPIREAT h 1700000000020 FIELDS 1 last"),
        BEGIN_MS,
    );
    let mut events = Vec::new();
    store.sweep(BEGIN_MS + 21, 1, &mut |_, effect| {
        events.extend(effect.events());
    });
    assert_eq!(events, [Event::HExpired, Event::Del]);
    assert!(store.is_empty());
}
