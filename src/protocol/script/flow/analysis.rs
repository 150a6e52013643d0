//! The sets of one chunk that do not belong to a register: tables, captured variables, arguments and results.

use std::collections::BTreeMap;

use super::bytecode::Prototype;
use super::rule::Rule;
use super::values::{List, ORIGINS_MAX, Origin, Value};

/// The work for one chunk, in instructions and in values that are copied.
const WORK_MAX: usize = 200_000;

/// A captured variable: its function and its register.
pub(super) type Variable = (usize, usize);

/// The access of a closure to a captured variable.
#[derive(Clone, Copy)]
pub(super) struct Upvalue {
    pub variable: Variable,
    /// Whether an enclosing function may have captured it in an earlier call of a library.
    pub is_kept: bool,
}

/// What is known of all closures of one function.
#[derive(Default)]
pub(super) struct Function {
    pub is_called: bool,
    pub arguments: List,
    pub results: List,
    pub upvalues: Vec<Upvalue>,
    /// Whether it, or a function that it calls, may use an undeclared key.
    pub is_open: bool,
    /// Whether it may outlast the call of a library that has created it.
    pub is_kept: bool,
}

/// The sets of one chunk. Its methods return `None` if nothing can be proved.
pub(super) struct Analysis<'c, 'd> {
    pub code: &'c [Prototype<'d>],
    pub rule: Rule,
    pub is_library: bool,
    /// By number: each origin, and the values that were stored in it if it is a table.
    pub origins: Vec<(Origin<'d>, Value)>,
    numbers: BTreeMap<Origin<'d>, usize>,
    /// The origins that are tables of the chunk, or of declared keys.
    pub tables: Value,
    pub functions: Vec<Function>,
    variables: BTreeMap<Variable, Value>,
    escaped: Value,
    /// Whether a set has grown in this round.
    pub has_grown: bool,
    work: usize,
}

impl<'c, 'd> Analysis<'c, 'd> {
    pub(super) fn new(code: &'c [Prototype<'d>], rule: Rule, is_library: bool) -> Self {
        Analysis {
            code,
            rule,
            is_library,
            origins: Value::FIRST.map(|it| (it, Value::NONE)).to_vec(),
            numbers: Value::FIRST.into_iter().zip(0..).collect(),
            tables: Value::NONE,
            functions: code.iter().map(|_| Function::default()).collect(),
            variables: BTreeMap::new(),
            escaped: Value::NONE,
            has_grown: true,
            work: 0,
        }
    }

    /// Does with the escaped values all that other code can do.
    pub(super) fn follow_escaped(&mut self) -> Option<()> {
        for number in self.escaped.numbers() {
            self.spend(1)?;
            match self.origins[number] {
                (Origin::Table(..) | Origin::Keys(_), contents) => {
                    self.has_grown |= self.origins[number].1.add(Value::UNKNOWN);
                    self.escape(contents)?;
                }
                (Origin::Closure(at), _) => {
                    self.keep(Value::of(number))?;
                    let results = self.enter(at, &List::repeating(Value::UNKNOWN))?;
                    self.escape(results.all())?;
                    (!self.functions[at].is_open).then_some(())?;
                }
                _ => {}
            }
        }
        Some(())
    }

    pub(super) fn spend(&mut self, work: usize) -> Option<()> {
        self.work += work;
        (self.work <= WORK_MAX).then_some(())
    }

    /// The set of one origin.
    pub(super) fn value(&mut self, origin: Origin<'d>) -> Option<Value> {
        if let Some(&number) = self.numbers.get(&origin) {
            return Some(Value::of(number));
        }
        let number = Some(self.origins.len()).filter(|&it| it < ORIGINS_MAX)?;
        let contents = match origin {
            Origin::Keys(_) => Value::KEY,
            _ => Value::NONE,
        };
        if matches!(origin, Origin::Table(..) | Origin::Keys(_)) {
            self.tables.add(Value::of(number));
        }
        self.origins.push((origin, contents));
        self.numbers.insert(origin, number);
        Some(Value::of(number))
    }

    pub(super) fn escape(&mut self, value: Value) -> Option<()> {
        self.has_grown |= self.escaped.add(value);
        (!value.meets(Value::REDIS | Value::CALL)).then_some(())
    }

    /// Returns the origins of a value once it is in a place that may outlast the current call.
    pub(super) fn keep(&mut self, value: Value) -> Option<Value> {
        if !self.is_library {
            return Some(value);
        }
        for number in value.numbers() {
            self.spend(1)?;
            match self.origins[number].0 {
                Origin::Keys(_) => self.escape(Value::of(number))?,
                Origin::Closure(at) => self.has_grown |= raise(&mut self.functions[at].is_kept),
                _ => {}
            }
        }
        Some(match value.meets(Value::KEY) {
            true => value | Value::UNKNOWN,
            false => value,
        })
    }

    pub(super) fn variable(&self, variable: Variable) -> Value {
        self.variables.get(&variable).copied().unwrap_or_default()
    }

    pub(super) fn assign(&mut self, variable: Variable, value: Value) {
        self.has_grown |= self.variables.entry(variable).or_default().add(value);
    }

    /// The fields of a value: the one with this name, or any.
    pub(super) fn load(&mut self, table: Value, name: Option<&[u8]>) -> Option<Value> {
        let mut fields = Value::NONE;
        for number in table.numbers() {
            self.spend(1)?;
            let (origin, contents) = self.origins[number];
            fields.add(match origin {
                Origin::Table(..) | Origin::Keys(_) => contents,
                _ => self.value(field(origin, name)?)?,
            });
        }
        Some(fields)
    }

    /// Stores a value in some field of a table.
    pub(super) fn store(&mut self, table: Value, value: Value) -> Option<()> {
        let value = self.keep(value)?;
        for number in (table & self.tables).numbers() {
            self.spend(1)?;
            self.has_grown |= self.origins[number].1.add(value);
        }
        if !table.is_within(self.tables) {
            self.escape(value)?;
        }
        Some(())
    }

    /// Calls the function at a position in the chunk. Returns its results so far.
    pub(super) fn enter(&mut self, at: usize, arguments: &List) -> Option<List> {
        let function = &mut self.functions[at];
        self.has_grown |= raise(&mut function.is_called) | function.arguments.add(arguments);
        let (count, results) = (function.arguments.first.len(), function.results.clone());
        self.spend(count + results.first.len())?;
        Some(results)
    }

    /// Notes that a function may use an undeclared key. In a script, that decides.
    pub(super) fn open(&mut self, at: usize) -> Option<()> {
        self.has_grown |= raise(&mut self.functions[at].is_open);
        self.is_library.then_some(())
    }
}

/// Sets a flag. Returns whether it was clear.
pub(super) fn raise(flag: &mut bool) -> bool {
    !std::mem::replace(flag, true)
}

/// The origin of a field of a value that is not a table of the chunk: the field with this name, or any.
/// `None`: it may be `redis.call` or something else.
fn field<'d>(owner: Origin<'d>, name: Option<&[u8]>) -> Option<Origin<'d>> {
    Some(match (owner, name) {
        (Origin::Redis, None) => return None,
        (Origin::Redis, Some(b"call" | b"pcall")) => Origin::Call,
        (Origin::Redis, Some(b"register_function")) => Origin::Register,
        (Origin::TableLibrary, Some(b"insert")) => Origin::Insert,
        (Origin::TableLibrary, Some(b"remove")) => Origin::Remove,
        (Origin::TableLibrary, Some(b"concat" | b"getn" | b"maxn")) => Origin::Inspect,
        _ => Origin::Unknown,
    })
}
