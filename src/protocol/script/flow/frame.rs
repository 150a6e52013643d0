//! Follows the registers of one function along all its branches.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::analysis::{Analysis, Upvalue, raise};
use super::bytecode::{Constant, Instruction, Op, Prototype};
use super::values::{List, Origin, Value};

/// A register of the virtual machine.
#[derive(Clone, Copy, Default)]
struct Register {
    value: Value,
    /// Whether it may be the upvalue of a closure, which may read and change it at any time.
    is_captured: bool,
}

/// A function that is being interpreted.
struct Frame<'a, 'c, 'd> {
    analysis: &'a mut Analysis<'c, 'd>,
    /// Its position in the chunk.
    function: usize,
    prototype: &'c Prototype<'d>,
    registers: Vec<Register>,
    /// The position of the next instruction.
    next: usize,
    /// The first register and the values of a list of unknown length, which the next instruction takes.
    open_list: Option<(usize, List)>,
    /// By position: the registers with which branches have reached it.
    targets: BTreeMap<usize, Vec<Register>>,
    /// The targets whose registers have grown since they were followed.
    pending: BTreeSet<usize>,
}

/// Interprets the function at a position in the chunk, with its arguments so far.
pub(super) fn interpret(analysis: &mut Analysis<'_, '_>, function: usize) -> Option<()> {
    let prototype = &analysis.code[function];
    let arguments = analysis.functions[function].arguments.clone();
    let mut frame = Frame {
        analysis,
        function,
        prototype,
        registers: vec![Register::default(); prototype.registers],
        next: 0,
        open_list: None,
        targets: BTreeMap::new(),
        pending: BTreeSet::new(),
    };
    frame.put_list(0, prototype.parameters + 1, arguments.clone())?;
    if prototype.has_arg_table {
        let further = arguments.skip(prototype.parameters).all();
        frame.analysis.escape(further)?;
        frame.set(prototype.parameters, Value::UNKNOWN)?;
    }
    frame.branch(0)?;
    while let Some(start) = frame.pending.pop_first() {
        frame.registers.clone_from(&frame.targets[&start]);
        frame.next = start;
        while frame.step()? {}
    }
    Some(())
}

impl<'d> Frame<'_, '_, 'd> {
    fn fetch(&mut self) -> Option<Instruction> {
        self.analysis.spend(1)?;
        self.next += 1;
        self.prototype.instruction(self.next - 1)
    }

    fn get(&self, at: usize) -> Option<Value> {
        let register = self.registers.get(at)?;
        Some(match register.is_captured {
            true => register.value | self.analysis.variable((self.function, at)),
            false => register.value,
        })
    }

    fn set(&mut self, at: usize, value: Value) -> Option<()> {
        let register = self.registers.get_mut(at)?;
        register.value = value;
        if register.is_captured {
            self.analysis.assign((self.function, at), value);
        }
        Some(())
    }

    fn capture(&mut self, at: usize) -> Option<Upvalue> {
        let value = self.get(at)?;
        self.registers[at].is_captured = true;
        self.set(at, value)?;
        Some(Upvalue {
            variable: (self.function, at),
            is_kept: false,
        })
    }

    fn upvalue(&self, at: usize) -> Option<Upvalue> {
        let function = &self.analysis.functions[self.function];
        let mut upvalue = *function.upvalues.get(at)?;
        upvalue.is_kept |= function.is_kept;
        Some(upvalue)
    }

    fn literal(&mut self, constant: Constant<'d>) -> Option<Value> {
        match constant {
            Constant::NilOrBoolean => Some(Value::NONE),
            Constant::Text(text) if self.analysis.is_command(text) => {
                self.analysis.value(Origin::Command(text))
            }
            Constant::Text(_) | Constant::Number => Some(Value::UNKNOWN),
        }
    }

    /// The value of an operand that names a register or a constant.
    fn operand(&mut self, operand: usize) -> Option<Value> {
        match self.prototype.constant(operand) {
            Some(constant) => self.literal(constant),
            None => self.get(operand),
        }
    }

    /// Lets an operand escape, because a metamethod or an iterator may receive it.
    fn expose(&mut self, operand: usize) -> Option<()> {
        if self.prototype.constant(operand).is_none() {
            let value = self.get(operand)?;
            self.analysis.escape(value)?;
        }
        Some(())
    }

    /// The field of a table whose index is an operand.
    fn index(&mut self, table: Value, operand: usize) -> Option<Value> {
        self.expose(operand)?;
        let name = match self.prototype.constant(operand) {
            Some(Constant::Text(name)) => Some(name),
            _ => None,
        };
        self.analysis.load(table, name)
    }

    /// The values from a register on. `count` is their number plus one, or 0 if they end with the open list.
    fn take_list(&mut self, first: usize, count: usize) -> Option<List> {
        let (end, mut list) = match count {
            0 => self.open_list.take()?,
            _ => (first + count - 1, List::default()),
        };
        let values = (first..end).map(|at| self.get(at));
        let mut values: Vec<Value> = values.collect::<Option<_>>()?;
        values.append(&mut list.first);
        self.analysis.spend(values.len())?;
        list.first = values;
        Some(list)
    }

    /// The inverse of [`take_list`](Self::take_list).
    fn put_list(&mut self, first: usize, count: usize, list: List) -> Option<()> {
        self.analysis.spend(count + list.first.len())?;
        if count == 0 {
            self.open_list = Some((first, list));
            return Some(());
        }
        (0..count - 1).try_for_each(|at| self.set(first + at, list.at(at)))
    }

    /// Lets a later pass continue at a position with the current registers, unless it has had them all.
    fn branch(&mut self, target: usize) -> Option<()> {
        self.analysis.spend(self.registers.len())?;
        let mut has_grown = false;
        match self.targets.entry(target) {
            Entry::Vacant(entry) => {
                entry.insert(self.registers.clone());
                has_grown = true;
            }
            Entry::Occupied(entry) => {
                for (known, new) in entry.into_mut().iter_mut().zip(&self.registers) {
                    has_grown |= known.value.add(new.value);
                    has_grown |= new.is_captured && raise(&mut known.is_captured);
                }
            }
        }
        self.pending.extend(has_grown.then_some(target));
        Some(())
    }

    /// Interprets one instruction. Returns whether the next one follows without a branch.
    fn step(&mut self) -> Option<bool> {
        let instruction = self.fetch()?;
        let Instruction { op, a, b, c, .. } = instruction;
        match op {
            Op::Jmp | Op::ForPrep => self.branch(instruction.target(self.next)?)?,
            Op::LoadBool => {
                self.set(a, Value::NONE)?;
                self.branch(self.next + usize::from(c != 0))?;
            }
            Op::Compare => {
                self.branch(self.next)?;
                self.branch(self.next + 1)?;
            }
            Op::Test | Op::TestSet => self.test(instruction)?,
            Op::ForLoop => {
                self.branch(self.next)?;
                self.set(a + 3, Value::UNKNOWN)?;
                self.branch(instruction.target(self.next)?)?;
            }
            Op::TForLoop => {
                let (iterator, arguments) = (self.get(a)?, self.take_list(a + 1, 3)?);
                let results = self.analysis.call(self.function, iterator, &arguments)?;
                self.set(a + 2, results.at(0))?;
                self.put_list(a + 3, c + 1, results)?;
                self.branch(self.next)?;
                self.branch(self.next + 1)?;
            }
            Op::Return => {
                let results = self.take_list(a, b)?;
                let known = &mut self.analysis.functions[self.function].results;
                self.analysis.has_grown |= known.add(&results);
                let count = known.first.len();
                self.analysis.spend(count)?;
            }
            _ => return self.execute(instruction).map(|()| true),
        }
        Some(false)
    }

    /// The next instruction is a jump, which is taken if the truth of the tested value is `c`.
    fn test(&mut self, Instruction { op, a, b, c, .. }: Instruction) -> Option<()> {
        self.branch(self.next + 1)?;
        match (op, c) {
            (_, 0) => self.set(a, Value::NONE)?,
            (Op::TestSet, _) => self.set(a, self.get(b)?)?,
            _ => {}
        }
        self.branch(self.next)
    }

    /// Interprets an instruction that is no branch.
    fn execute(&mut self, instruction: Instruction) -> Option<()> {
        let Instruction { op, a, b, c, bx } = instruction;
        let result = match op {
            Op::Move => self.get(b)?,
            Op::LoadK => self.literal(*self.prototype.constants.get(bx)?)?,
            Op::LoadNil => return self.put_list(a, (b + 2).checked_sub(a)?, List::default()),
            Op::GetUpval => {
                let upvalue = self.upvalue(b)?;
                let value = self.analysis.variable(upvalue.variable);
                match upvalue.is_kept {
                    true => self.analysis.keep(value)?,
                    false => value,
                }
            }
            Op::GetGlobal => match *self.prototype.constants.get(bx)? {
                Constant::Text(name) => self.analysis.global(name)?,
                _ => return None,
            },
            Op::GetTable => self.index(self.get(b)?, c)?,
            Op::NewTable => {
                let origin = Origin::Table(self.function, self.next);
                self.analysis.value(origin)?
            }
            Op::Method => {
                let object = self.get(b)?;
                let method = self.index(object, c)?;
                self.set(a + 1, object)?;
                method
            }
            Op::Arithmetic => {
                self.expose(b)?;
                self.expose(c)?;
                Value::UNKNOWN
            }
            Op::Concat => {
                let parts = self.take_list(b, (c + 2).checked_sub(b)?)?;
                self.analysis.escape(parts.all())?;
                Value::UNKNOWN
            }
            Op::Unary => Value::UNKNOWN,
            Op::Not => Value::NONE,
            Op::Call => {
                let (callee, arguments) = (self.get(a)?, self.take_list(a + 1, b)?);
                let results = self.analysis.call(self.function, callee, &arguments)?;
                return self.put_list(a, c, results);
            }
            Op::Vararg => {
                let arguments = &self.analysis.functions[self.function].arguments;
                let further = arguments.skip(self.prototype.parameters);
                return self.put_list(a, b, further);
            }
            Op::Closure => return self.closure(a, *self.prototype.children.get(bx)?),
            _ => return self.write(instruction),
        };
        self.set(a, result)
    }

    /// Interprets an instruction that changes a table or an upvalue.
    fn write(&mut self, Instruction { op, a, b, c, .. }: Instruction) -> Option<()> {
        match op {
            Op::SetGlobal => self.expose(a),
            Op::SetUpval => {
                let variable = self.upvalue(b)?.variable;
                let value = self.get(a)?;
                let value = self.analysis.keep(value)?;
                self.analysis.assign(variable, value);
                Some(())
            }
            Op::SetTable => {
                self.expose(b)?;
                let (table, value) = (self.get(a)?, self.operand(c)?);
                self.analysis.store(table, value)
            }
            Op::SetList => {
                let count = if b == 0 { 0 } else { b + 1 };
                let (table, values) = (self.get(a)?, self.take_list(a + 1, count)?);
                // A large `c` is in the next word.
                self.next += usize::from(c == 0);
                self.analysis.store(table, values.all())
            }
            Op::Close => {
                self.analysis.spend(self.registers.len())?;
                for at in a..self.registers.len() {
                    self.registers[at] = Register {
                        value: self.get(at)?,
                        is_captured: false,
                    };
                }
                Some(())
            }
            _ => None,
        }
    }

    /// Creates a closure. A further instruction for each of its upvalues names a register, or an upvalue of this one.
    fn closure(&mut self, at: usize, child: usize) -> Option<()> {
        let closure = self.analysis.value(Origin::Closure(child))?;
        self.set(at, closure)?;
        let mut upvalues = Vec::new();
        for _ in 0..self.analysis.code[child].upvalues {
            let Instruction { op, b, .. } = self.fetch()?;
            upvalues.push(match op {
                Op::Move => self.capture(b)?,
                _ => self.upvalue(b)?,
            });
        }
        self.analysis.functions[child].upvalues = upvalues;
        Some(())
    }
}
