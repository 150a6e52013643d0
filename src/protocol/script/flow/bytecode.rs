//! The functions of a compiled chunk, read from the output of `lua_dump` of Lua 5.1 in this process.

/// The beginning of a dump: the signature, version 5.1, and the official format.
const SIGNATURE: &[u8] = b"\x1bLua\x51\0";
const HEADER_BYTES: usize = 12;
/// The bit of `is_vararg` by which a function receives its further arguments in the table `arg`.
const NEEDS_ARG_TABLE: u8 = 4;
/// The bit of an operand that names a constant instead of a register.
const CONSTANT_BIT: usize = 1 << 8;
/// What is added to the distance of a jump to make it positive.
const JUMP_BIAS: usize = (1 << 17) - 1;

/// An operation of the virtual machine, by its name in `lopcodes.h`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Op {
    Move,
    LoadK,
    LoadBool,
    LoadNil,
    GetUpval,
    GetGlobal,
    GetTable,
    SetGlobal,
    SetUpval,
    SetTable,
    NewTable,
    /// `SELF`.
    Method,
    /// `ADD`, `SUB`, `MUL`, `DIV`, `MOD` and `POW`.
    Arithmetic,
    /// `UNM` and `LEN`, which call only the metamethods of their own operand.
    Unary,
    Not,
    Concat,
    Jmp,
    /// `EQ`, `LT` and `LE`, which call a metamethod only if both operands have it.
    Compare,
    Test,
    TestSet,
    /// `CALL`, and `TAILCALL`, which a `RETURN` of all results follows.
    Call,
    Return,
    ForLoop,
    ForPrep,
    TForLoop,
    SetList,
    Close,
    Closure,
    Vararg,
}

/// A decoded instruction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Instruction {
    pub op: Op,
    pub a: usize,
    pub b: usize,
    pub c: usize,
    /// `b` and `c` as one operand.
    pub bx: usize,
}

impl Instruction {
    fn decode(word: u32) -> Option<Instruction> {
        let word = word as usize;
        let op = match word & 0x3f {
            0 => Op::Move,
            1 => Op::LoadK,
            2 => Op::LoadBool,
            3 => Op::LoadNil,
            4 => Op::GetUpval,
            5 => Op::GetGlobal,
            6 => Op::GetTable,
            7 => Op::SetGlobal,
            8 => Op::SetUpval,
            9 => Op::SetTable,
            10 => Op::NewTable,
            11 => Op::Method,
            12..=17 => Op::Arithmetic,
            18 | 20 => Op::Unary,
            19 => Op::Not,
            21 => Op::Concat,
            22 => Op::Jmp,
            23..=25 => Op::Compare,
            26 => Op::Test,
            27 => Op::TestSet,
            28 | 29 => Op::Call,
            30 => Op::Return,
            31 => Op::ForLoop,
            32 => Op::ForPrep,
            33 => Op::TForLoop,
            34 => Op::SetList,
            35 => Op::Close,
            36 => Op::Closure,
            37 => Op::Vararg,
            _ => return None,
        };
        Some(Instruction {
            op,
            a: (word >> 6) & 0xff,
            b: word >> 23,
            c: (word >> 14) & 0x1ff,
            bx: word >> 14,
        })
    }

    /// The target of a jump, given the position of the next instruction.
    pub(super) fn target(self, next: usize) -> Option<usize> {
        (next + self.bx).checked_sub(JUMP_BIAS)
    }
}

/// A literal of the source.
#[derive(Debug, Clone, Copy)]
pub(super) enum Constant<'d> {
    NilOrBoolean,
    Number,
    Text(&'d [u8]),
}

/// The code of one function.
#[derive(Debug, Default)]
pub(super) struct Prototype<'d> {
    /// The line at which it begins; 0 for the chunk itself.
    pub line: usize,
    pub upvalues: usize,
    pub parameters: usize,
    pub registers: usize,
    /// Whether the register after its parameters has a table of its further arguments.
    pub has_arg_table: bool,
    code: &'d [[u8; 4]],
    pub constants: Vec<Constant<'d>>,
    /// The positions in the chunk of the functions that it defines.
    pub children: Vec<usize>,
}

impl<'d> Prototype<'d> {
    pub(super) fn instruction(&self, at: usize) -> Option<Instruction> {
        Instruction::decode(u32::from_ne_bytes(*self.code.get(at)?))
    }

    /// The constant that an operand names; `None` if it names a register.
    pub(super) fn constant(&self, operand: usize) -> Option<Constant<'d>> {
        let at = operand.checked_sub(CONSTANT_BIT)?;
        self.constants.get(at).copied()
    }
}

/// The functions of a dump, first the chunk itself.
pub(super) fn parse(dump: &[u8]) -> Option<Vec<Prototype<'_>>> {
    let (header, rest) = dump.split_at_checked(HEADER_BYTES)?;
    let (mut reader, mut all) = (Reader(rest), Vec::new());
    header.starts_with(SIGNATURE).then_some(())?;
    reader.function(&mut all)?;
    reader.0.is_empty().then_some(all)
}

/// The rest of a dump. Numbers have the sizes and the byte order of this machine.
struct Reader<'d>(&'d [u8]);

impl<'d> Reader<'d> {
    fn bytes(&mut self, count: usize) -> Option<&'d [u8]> {
        self.0.split_off(..count)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.bytes(N)?.try_into().ok()
    }

    fn int(&mut self) -> Option<usize> {
        usize::try_from(i32::from_ne_bytes(self.array()?)).ok()
    }

    /// A count, and so many values of four bytes.
    fn words(&mut self) -> Option<&'d [[u8; 4]]> {
        let count = self.int()?;
        Some(self.bytes(4 * count)?.as_chunks().0)
    }

    /// A string, without the NUL byte at its end.
    fn text(&mut self) -> Option<&'d [u8]> {
        let len = usize::from_ne_bytes(self.array()?);
        Some(&self.bytes(len)?[..len.saturating_sub(1)])
    }

    fn constant(&mut self) -> Option<Constant<'d>> {
        match self.array::<1>()? {
            [0] => Some(Constant::NilOrBoolean),
            [1] => self.bytes(1).map(|_| Constant::NilOrBoolean),
            [3] => self.bytes(size_of::<f64>()).map(|_| Constant::Number),
            [4] => self.text().map(Constant::Text),
            _ => None,
        }
    }

    /// Appends a function and those within it, and returns its position. The compiler limits their depth to 200.
    fn function(&mut self, all: &mut Vec<Prototype<'d>>) -> Option<usize> {
        let position = all.len();
        all.push(Prototype::default());
        let (_source, line, _last_line) = (self.text()?, self.int()?, self.int()?);
        let [upvalues, parameters, vararg, registers] = self.array()?;
        let code = self.words()?;
        let constants = (0..self.int()?).map(|_| self.constant());
        let constants = constants.collect::<Option<_>>()?;
        let children = (0..self.int()?).map(|_| self.function(all));
        let children = children.collect::<Option<_>>()?;
        // The lines of its instructions, its local variables with their scopes, and the names of its upvalues.
        self.words()?;
        for _ in 0..self.int()? {
            self.text()?;
            self.bytes(2 * size_of::<i32>())?;
        }
        for _ in 0..self.int()? {
            self.text()?;
        }
        all[position] = Prototype {
            line,
            upvalues: upvalues.into(),
            parameters: parameters.into(),
            registers: registers.into(),
            has_arg_table: vararg & NEEDS_ARG_TABLE != 0,
            code,
            constants,
            children,
        };
        Some(position)
    }
}
