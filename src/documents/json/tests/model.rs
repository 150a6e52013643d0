//! Random writes on each form of a document, beside a plain tree.

use std::fmt;

use fastrand::Rng;

use super::{FORMS, Key};
use crate::json::apply::Document;
use crate::json::patch::Patch;
use crate::json::value::Value;

#[derive(Clone)]
enum Model {
    Integer(i64),
    Text(String),
    /// The text of any other scalar.
    Literal(&'static str),
    Array(Vec<Model>),
    Object(Vec<(char, Model)>),
}

impl fmt::Display for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let member = |(name, value): &(char, Model)| format!("\"{name}\":{value}");
        match self {
            Model::Integer(value) => write!(f, "{value}"),
            Model::Text(text) => write!(f, "\"{text}\""),
            Model::Literal(text) => f.write_str(text),
            Model::Array(all) => write!(
                f,
                "[{}]",
                Vec::from_iter(all.iter().map(Model::to_string)).join(",")
            ),
            Model::Object(all) => write!(
                f,
                "{{{}}}",
                Vec::from_iter(all.iter().map(member)).join(",")
            ),
        }
    }
}

fn draw(rng: &mut Rng, depth: usize) -> Model {
    let float = |rng: &mut Rng| {
        Model::Literal(["0.5", "0.10000000149011612", "-1.2345678901e-7"][rng.usize(..3)])
    };
    match rng.usize(..if depth == 0 { 4 } else { 9 }) {
        0 => Model::Integer(rng.i64(..) >> rng.u32(2..64)),
        1 => Model::Text("é".repeat([0, 1, 63, 64][rng.usize(..4)])),
        2 => Model::Literal(["null", "null", "true"][rng.usize(..3)]),
        3 => float(rng),
        4 => Model::Array((0..rng.usize(..6)).map(|_| float(rng)).collect()),
        5 | 6 => Model::Array((0..rng.usize(..5)).map(|_| draw(rng, depth - 1)).collect()),
        _ => {
            let mut names = ['a', 'b', 'c', 'd', 'e'];
            rng.shuffle(&mut names);
            Model::Object(
                names[rng.usize(..=5)..]
                    .iter()
                    .map(|&it| (it, draw(rng, depth - 1)))
                    .collect(),
            )
        }
    }
}

impl Model {
    fn merge(&mut self, new: Model) {
        match (self, new) {
            (Model::Object(all), Model::Object(changes)) => {
                for (name, value) in changes {
                    if matches!(value, Model::Literal("null")) {
                        all.retain(|it| it.0 != name);
                        continue;
                    }
                    if all.iter().all(|it| it.0 != name) {
                        all.push((name, Model::Integer(0)));
                    }
                    all.iter_mut()
                        .find(|it| it.0 == name)
                        .unwrap()
                        .1
                        .merge(value);
                }
            }
            (old, new @ Model::Object(_)) => {
                *old = Model::Object(Vec::new());
                old.merge(new);
            }
            (old, new) => *old = new,
        }
    }

    /// Changes this value or a descendant. Returns the command for that change.
    fn change(&mut self, rng: &mut Rng, path: &str) -> String {
        let (new, some) = (draw(rng, 2), rng.usize(..));
        match (rng.usize(..20), self) {
            (0..10, Model::Array(all)) if let Some(at) = some.checked_rem(all.len()) => {
                all[at].change(rng, &format!("{path}[{at}]"))
            }
            (0..10, Model::Object(all)) if let Some(at) = some.checked_rem(all.len()) => {
                let (name, child) = &mut all[at];
                child.change(rng, &format!("{path}.{name}"))
            }
            (0..16, Model::Array(all)) => {
                let at = some % (all.len() + 1);
                all.splice(at..at, [new.clone(), Model::Literal("0.5")]);
                format!("arrinsert {path} {at} {new} 0.5")
            }
            (16, Model::Array(all)) => {
                *all = all
                    .iter()
                    .take(some % 9 + 1)
                    .skip(some % 2)
                    .cloned()
                    .collect();
                format!("arrtrim {path} {} {}", some % 2, some % 9)
            }
            (17, Model::Array(all)) => {
                *all = all.iter().step_by(2).cloned().collect();
                format!("del {path}[1::2]")
            }
            (18, Model::Array(all)) => {
                all.pop();
                format!("arrpop {path}")
            }
            (0..10, Model::Integer(value)) => {
                *value -= 300;
                format!("numincrby {path} -300")
            }
            (0..10, Model::Text(text)) => {
                text.push('x');
                format!("strappend {path} \"x\"")
            }
            (19, old) => {
                *old = new;
                format!("set {path} {old}")
            }
            (_, old) => {
                old.merge(new.clone());
                format!("merge {path} {new}")
            }
        }
    }
}

/// The number of records that are reached from a value.
fn reached(value: Value<'_>) -> usize {
    match value {
        Value::Flat(_) => 0,
        Value::Large(..) => value.children().fold(1, |sum, (step, it)| {
            sum + 1 + usize::from(step.name().is_some()) + reached(it)
        }),
    }
}

/// The text of a key, whose document must meet its invariants.
fn checked(key: &mut Key) -> String {
    match &key.document {
        Some(Document::Large(records)) => {
            assert_eq!(reached(Value::of_records(records)), records.len());
        }
        Some(flat) => assert!(matches!(flat.root(), Value::Flat(it) if it.is_valid(0))),
        None => {}
    }
    key.run(&["get"])
}

#[test]
fn all_forms_follow_the_model_and_log_the_same_patch() {
    for seed in 0..150 {
        let mut rng = Rng::with_seed(seed);
        let mut model = draw(&mut rng, 4);
        let mut keys = FORMS.map(|it| Key::new(it, &model.to_string()));
        for _ in 0..40 {
            let command = model.change(&mut rng, "$");
            for key in &mut keys {
                key.answer(&command.split(' ').collect::<Vec<_>>()).unwrap();
                assert_eq!(checked(key), model.to_string(), "seed {seed}: {command}");
            }
            assert!(
                keys.iter().all(|it| it.logged == keys[0].logged),
                "seed {seed}: {command}"
            );
        }
    }
}

#[test]
fn a_damaged_patch_is_rejected_or_has_one_valid_result_in_all_forms() {
    let mut accepted = 0;
    for seed in 0..3000 {
        let mut rng = Rng::with_seed(seed);
        let mut model = draw(&mut rng, 3);
        let text = model.to_string();
        let mut leader = Key::new(FORMS[0], &text);
        leader.run(&model.change(&mut rng, "$").split(' ').collect::<Vec<_>>());
        let Some(mut bytes) = leader.logged else {
            continue;
        };
        let at = rng.usize(..bytes.len());
        assert!(Patch::decode(&bytes[..at]).is_none(), "seed {seed}");
        bytes[at] ^= 1 << rng.u8(..8);
        let Some(patch) = Patch::decode(&bytes) else {
            continue;
        };
        let mut keys = FORMS.map(|it| Key::new(it, &text));
        keys.iter_mut().for_each(|it| it.apply(&patch));
        let texts = keys.each_mut().map(checked);
        assert!(
            texts.iter().all(|it| *it == texts[0]),
            "seed {seed}: {texts:?}"
        );
        accepted += 1;
    }
    assert!(accepted > 300, "{accepted}");
}
