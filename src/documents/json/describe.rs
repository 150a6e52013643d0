//! A patch as commands, for people who read the log.

use super::build::{built, put_string};
use super::flat::Step;
use super::patch::{Change, Patch};
use super::print::plain;
use super::value::Value;

/// The name of a command, and its arguments after the key.
pub type Described = (&'static str, Vec<Vec<u8>>);

impl Patch<'_> {
    /// The commands that make its changes, one after the other.
    pub fn commands(&self) -> Vec<Described> {
        let mut all = Vec::new();
        self.describe(b"$", &mut all);
        all
    }

    fn describe(&self, path: &[u8], all: &mut Vec<Described>) {
        let number = |it: usize| it.to_string().into_bytes();
        let mut children = Vec::from_iter(self.children.iter().filter(|_| !self.replaces()));
        // A removal moves the later elements.
        children.sort_by_key(|(step, _)| std::cmp::Reverse(step.name().is_none().then_some(*step)));
        for (step, patch) in children {
            let step = match *step {
                Step::Name(name) => plain(Value::of_bytes(&built(|out| put_string(out, name)))),
                Step::Index(at) => number(at),
            };
            patch.describe(&[path, b"[", &step, b"]"].concat(), all);
        }
        let (name, mut args) = match &self.change {
            Change::None => return,
            Change::Set(value) => ("JSON.SET", vec![plain(Value::of_bytes(value))]),
            Change::Remove => ("JSON.DEL", Vec::new()),
            Change::Append(string) => ("JSON.STRAPPEND", vec![plain(Value::of_bytes(string))]),
            Change::Insert(at, array) => {
                let elements = Value::of_bytes(array).children().map(|it| plain(it.1));
                (
                    "JSON.ARRINSERT",
                    [number(*at)].into_iter().chain(elements).collect(),
                )
            }
            Change::Keep(range) if range.is_empty() => ("JSON.CLEAR", Vec::new()),
            Change::Keep(range) => (
                "JSON.ARRTRIM",
                vec![number(range.start), number(range.end - 1)],
            ),
        };
        args.insert(0, path.to_vec());
        all.push((name, args));
    }
}
