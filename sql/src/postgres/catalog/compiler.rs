//! What the parts of the evaluator share. It compiles a query to closures, which read rows in memory.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::common::{DataFusionError, Result, exec_datafusion_err, not_impl_err, plan_err};
use datafusion::execution::SessionState;

use super::objects::Objects;
use super::values::{Row, Type, Value};

/// Expressions and queries that may be nested. Compiling and evaluating them is recursive.
const DEPTH_MAX: usize = 150;
/// Expressions and queries that may be compiled. Those in nested `WITH RECURSIVE` are compiled repeatedly.
const COMPILED_MAX: usize = 500_000;

/// Why an evaluation has no result.
pub enum Stop {
    /// It needs the columns of the table with this index.
    Pending(usize),
    Failed(DataFusionError),
}

impl From<DataFusionError> for Stop {
    fn from(error: DataFusionError) -> Stop {
        Stop::Failed(error)
    }
}

pub type Outcome<T> = Result<T, Stop>;
pub type Rows = Rc<Vec<Row>>;
type Compiled<T> = Rc<dyn Fn(&Env) -> Outcome<T>>;

/// One evaluation of a query.
pub struct Run<'a> {
    pub objects: &'a Objects,
    /// The tables that must be surveyed before the result is right.
    pub wanted: RefCell<BTreeSet<usize>>,
    /// Bytes that further rows may have.
    bytes: Cell<usize>,
    is_cancelled: &'a AtomicBool,
}

impl<'a> Run<'a> {
    /// An evaluation whose rows may have `bytes` in all.
    pub fn new(objects: &'a Objects, bytes: usize, is_cancelled: &'a AtomicBool) -> Run<'a> {
        Run {
            objects,
            wanted: RefCell::default(),
            bytes: bytes.into(),
            is_cancelled,
        }
    }

    /// Accounts for memory.
    ///
    /// # Errors
    /// The limit is reached, or the query is cancelled.
    pub fn spend(&self, bytes: usize) -> Result<()> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            return Err(exec_datafusion_err!("the client has left"));
        }
        let exhausted = || {
            DataFusionError::ResourcesExhausted("it reads too many rows of the catalog".to_owned())
        };
        self.bytes
            .set(self.bytes.get().checked_sub(bytes).ok_or_else(exhausted)?);
        Ok(())
    }
}

/// The current rows of a `SELECT`, one for each part of its [`Scope`], and those of the enclosing ones.
pub struct Env<'a> {
    pub run: &'a Run<'a>,
    pub parts: &'a [Row],
    pub outer: Option<&'a Env<'a>>,
}

impl Env<'_> {
    /// The environment of a `SELECT` inside this one.
    pub fn with<'a>(&'a self, parts: &'a [Row]) -> Env<'a> {
        Env {
            run: self.run,
            parts,
            outer: Some(self),
        }
    }
}

/// A compiled expression.
#[derive(Clone)]
pub struct Typed {
    pub kind: Type,
    pub eval: Compiled<Value>,
    /// Its name, such as `$1`, if it is a parameter without a value.
    pub parameter: Option<Rc<str>>,
}

impl Typed {
    /// An expression that a function evaluates.
    pub fn new(kind: Type, eval: impl Fn(&Env) -> Outcome<Value> + 'static) -> Typed {
        Typed {
            kind,
            eval: Rc::new(eval),
            parameter: None,
        }
    }

    /// An expression with a fixed value.
    pub fn constant(kind: Type, value: Value) -> Typed {
        Typed::new(kind, move |_| Ok(value.clone()))
    }

    /// A function of the values of `arguments`.
    pub fn apply(
        kind: Type,
        arguments: Vec<Typed>,
        function: impl Fn(&[Value], &Objects) -> Result<Value> + 'static,
    ) -> Typed {
        Typed::new(kind, move |env| {
            Ok(function(&evaluate(&arguments, env)?, env.run.objects)?)
        })
    }

    /// The value at a position in a part of the `SELECT` that is `levels` further out.
    pub fn column(kind: Type, levels: usize, part: usize, at: usize) -> Typed {
        Typed::new(kind, move |env| {
            let own = std::iter::successors(Some(env), |it| it.outer).nth(levels);
            match own.and_then(|it| it.parts.get(part)?.get(at)) {
                Some(Value::Pending(table)) => Err(Stop::Pending(*table)),
                value => Ok(value.cloned().into()),
            }
        })
    }
}

/// The values of expressions.
pub fn evaluate(all: &[Typed], env: &Env) -> Outcome<Vec<Value>> {
    env.run.spend(0)?;
    all.iter().map(|it| (it.eval)(env)).collect()
}

/// As [`evaluate`], for keys that stay in memory.
pub fn evaluate_keys(all: &[Typed], env: &Env) -> Outcome<Vec<Value>> {
    let values = evaluate(all, env)?;
    env.run.spend(values.iter().map(Value::bytes).sum())?;
    Ok(values)
}

/// A compiled query or table.
#[derive(Clone)]
pub struct Relation {
    pub columns: Vec<(String, Type)>,
    pub rows: Compiled<Rows>,
    /// Whether it never has rows.
    pub is_empty: bool,
}

impl Relation {
    /// A relation whose rows a function computes.
    pub fn new(
        columns: Vec<(String, Type)>,
        rows: impl Fn(&Env) -> Outcome<Rows> + 'static,
    ) -> Relation {
        Relation {
            columns,
            rows: Rc::new(rows),
            is_empty: false,
        }
    }

    /// The same relation, computed only once.
    pub fn cached(self) -> Relation {
        let (rows, cache) = (self.rows, RefCell::new(None));
        let once = move |env: &Env| {
            let known = cache.borrow().clone();
            let found = known.map_or_else(|| rows(env), Ok)?;
            cache.replace(Some(Rc::clone(&found)));
            Ok(found)
        };
        Relation {
            rows: Rc::new(once),
            ..self
        }
    }
}

/// A table in `FROM`.
pub struct Part {
    pub name: String,
    pub columns: Vec<(String, Type)>,
    /// The columns in `USING`, which only qualified names denote.
    pub hidden: Vec<String>,
}

/// Expressions to sort by.
#[derive(Default)]
pub struct Order {
    pub keys: Vec<Typed>,
    /// Whether each key is descending, and whether its nulls are first.
    pub directions: Vec<(bool, bool)>,
}

/// Computes an aggregate from the arguments in each row.
pub type Fold = fn(Vec<Vec<Value>>) -> Result<Value>;

/// A call of an aggregate function.
pub struct Aggregate {
    pub fold: Fold,
    pub arguments: Vec<Typed>,
    pub filter: Option<Typed>,
    pub order: Order,
    pub is_distinct: bool,
    pub keeps_nulls: bool,
}

/// A call of `row_number`, `rank` or `dense_rank`.
pub struct Window {
    pub name: String,
    pub partition: Vec<Typed>,
    pub order: Order,
}

/// The names in a `SELECT`. At run time, three rows follow those of `parts`: the results of its aggregates, of its
/// window functions, and of its set-returning functions.
#[derive(Default)]
pub struct Scope {
    pub parts: Vec<Part>,
    /// A bit for each part that was read.
    pub used: u64,
    /// The columns that were read outside of aggregates, each with its part.
    pub read: Vec<(usize, String)>,
    /// Whether `FROM` never has rows.
    pub is_empty: bool,
    pub aggregates: Vec<Aggregate>,
    pub windows: Vec<Window>,
    /// Each returns its rows as an array.
    pub sets: Vec<Typed>,
}

/// Compiles one statement.
pub struct Compiler<'a> {
    pub state: &'a SessionState,
    /// The outermost one first.
    pub scopes: Vec<Scope>,
    /// The tables that `WITH` defines.
    pub named: Vec<(String, Relation)>,
    /// How many scopes enclose the outermost one that was read; 0 after a table of `WITH` was read.
    pub reach: usize,
    /// Whether a definition of a catalog or a function is being compiled.
    pub is_internal: bool,
    /// The types that parameters were converted to, by their names.
    pub parameters: BTreeMap<String, Type>,
    depth: usize,
    compiled: usize,
}

impl<'a> Compiler<'a> {
    /// A compiler that takes further functions from `state`.
    pub fn new(state: &'a SessionState) -> Compiler<'a> {
        Compiler {
            state,
            scopes: Vec::new(),
            named: Vec::new(),
            reach: usize::MAX,
            is_internal: false,
            parameters: BTreeMap::new(),
            depth: 0,
            compiled: 0,
        }
    }

    /// A compiler for a definition, which sees none of the names of the query.
    pub fn internal(&self) -> Compiler<'a> {
        Compiler {
            is_internal: true,
            ..Compiler::new(self.state)
        }
    }

    /// Compiles a nested part, and then ends the scopes and forgets the tables that it has added.
    pub fn nested<T>(&mut self, compile: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == DEPTH_MAX {
            return not_impl_err!("a query of the catalog may be nested {DEPTH_MAX} levels deep");
        }
        self.compiled += 1;
        if self.compiled > COMPILED_MAX {
            return not_impl_err!("this query of the catalog is too complex");
        }
        let (scopes, named) = (self.scopes.len(), self.named.len());
        self.depth += 1;
        let result = compile(self);
        self.depth -= 1;
        self.scopes.truncate(scopes);
        self.named.truncate(named);
        result
    }

    /// The innermost scope.
    pub fn scope(&mut self) -> &mut Scope {
        self.scopes
            .last_mut()
            .expect("expressions are compiled in a scope")
    }

    /// Compiles something, and returns which parts of the innermost scope it reads.
    pub fn tracked<T>(&mut self, compile: impl FnOnce(&mut Self) -> Result<T>) -> Result<(T, u64)> {
        let before = std::mem::take(&mut self.scope().used);
        let result = compile(self);
        let used = self.scope().used;
        self.scope().used |= before;
        Ok((result?, used))
    }

    /// The column with a name.
    pub fn column(&mut self, table: Option<&str>, name: &str) -> Result<Typed> {
        let count = self.scopes.len();
        for (level, scope) in self.scopes.iter_mut().enumerate().rev() {
            let is_visible = |it: &Part| {
                table.map_or(it.hidden.iter().all(|it| it != name), |table| {
                    table == it.name
                })
            };
            let parts = scope.parts.iter().enumerate().filter(|it| is_visible(it.1));
            let mut found = parts.filter_map(|(part, it)| {
                let at = it.columns.iter().position(|it| it.0 == name)?;
                Some((
                    part,
                    Typed::column(it.columns[at].1.clone(), count - 1 - level, part, at),
                ))
            });
            match (found.next(), found.next()) {
                (Some((part, column)), None) => {
                    scope.used |= 1 << part;
                    scope.read.push((part, name.to_owned()));
                    self.reach = self.reach.min(level + 1);
                    return Ok(column);
                }
                (Some(_), Some(_)) => {
                    return plan_err!("the column {name} is ambiguous: name its table");
                }
                _ => {}
            }
        }
        plan_err!(
            "there is no column {}{name}",
            table.map(|it| format!("{it}.")).unwrap_or_default()
        )
    }

    /// An expression in another type.
    pub fn convert(&mut self, value: Typed, to: &Type) -> Typed {
        if let Some(name) = value.parameter.as_ref().filter(|_| *to != Type::Unknown) {
            self.parameters
                .entry(name.to_string())
                .or_insert_with(|| to.clone());
        }
        if value.kind == *to {
            return value;
        }
        let (Typed { kind, eval, .. }, to) = (value, to.clone());
        Typed::new(to.clone(), move |env| {
            Ok(eval(env)?.cast(&kind, &to, env.run.objects)?)
        })
    }

    /// Expressions in their common type, and that type.
    pub fn unify(&mut self, all: Vec<Typed>) -> Result<(Vec<Typed>, Type)> {
        let kind = all
            .iter()
            .try_fold(Type::Unknown, |kind, it| kind.common(&it.kind))?
            .known();
        Ok((
            all.into_iter().map(|it| self.convert(it, &kind)).collect(),
            kind,
        ))
    }
}
