//! Compiles calls: PostgreSQL's system functions, and functions that return sets.

use datafusion::common::{Result, not_impl_err, plan_datafusion_err, plan_err};
use datafusion::sql::sqlparser::ast::{Expr, Function, FunctionArguments};

use super::compiler::{Compiler, Part, Scope, Typed, evaluate};
use super::definitions::{FUNCTIONS, last_part, parser};
use super::objects::{Objects, REGCLASS, REGTYPE};
use super::values::{BIGINT, INTEGER, TEXT, Type, Value, to_array};
use crate::postgres::{self, types};
use crate::syntax::tree;

/// The system functions that `functions.sql` cannot express.
const NATIVE: [&str; 5] = [
    "current_setting",
    "format_type",
    "set_config",
    "to_regclass",
    "to_regtype",
];
/// Other functions that the evaluator computes itself.
const GENERAL: [&str; 4] = ["coalesce", "json_build_object", "nullif", "pg_typeof"];
/// Functions in `functions.sql` whose names have other meanings in queries of keys and files.
const ORDINARY: [&str; 3] = ["array_lower", "array_upper", "user"];
/// The names of the arguments in `functions.sql`, beside `last`.
const ARGUMENTS: [&str; 3] = ["first", "second", "third"];
/// Functions that return sets.
pub const SETS: [&str; 4] = [
    "_pg_expandarray",
    "generate_series",
    "generate_subscripts",
    "unnest",
];

/// Whether a function reports on the catalog or the session.
pub fn is_system_function(name: &str) -> bool {
    NATIVE.contains(&name) || FUNCTIONS.contains_key(name) && !ORDINARY.contains(&name)
}

fn setting(name: &str, objects: &Objects) -> Result<Value> {
    let found = objects.settings.get(&name.to_ascii_lowercase());
    Ok(found
        .ok_or_else(|| plan_datafusion_err!("Marline has no setting {name}"))?
        .clone()
        .into())
}

/// `set_config` succeeds only if it changes nothing: a query cannot change its session.
fn set_config(arguments: &[Value], objects: &Objects) -> Result<Value> {
    let name = arguments[0].text().unwrap_or_default();
    match setting(name, objects)? {
        current if current == arguments[1] || arguments[1] == Value::Null => Ok(current),
        _ => plan_err!("set_config cannot change {name}: use SET"),
    }
}

/// `json_build_object` of values with these types.
fn json_object(arguments: &[Value], kinds: &[Type]) -> Result<Value> {
    let mut texts = Vec::new();
    for (value, kind) in arguments.chunks(1).zip(kinds) {
        texts.push(match (&value[0], kind) {
            (Value::Null, _) => "null".to_owned(),
            (Value::Text(json), Type::Text(types::JSON)) => json.to_string(),
            _ => postgres::values::json(&to_array(value, kind)?)?
                .value(0)
                .to_owned(),
        });
    }
    let members = Vec::from_iter(texts.chunks(2).map(|it| it.join(" : ")));
    Ok(format!("{{{}}}", members.join(", ")).into())
}

/// `generate_series` of integers.
fn series(arguments: Vec<Typed>, kind: Type) -> Typed {
    Typed::new(kind.list(), move |env| {
        let bounds: Option<Vec<_>> = evaluate(&arguments, env)?
            .iter()
            .map(Value::integer)
            .collect();
        let Some([first, last, step @ ..]) = bounds.as_deref() else {
            return Ok(Value::Null);
        };
        let step = step.first().copied().unwrap_or(1);
        if step == 0 {
            return Err(plan_datafusion_err!("the step of generate_series cannot be 0").into());
        }
        let count =
            ((i128::from(*last) - i128::from(*first) + i128::from(step)) / i128::from(step)).max(0);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        env.run.spend(count.saturating_mul(size_of::<Value>()))?;
        let all = std::iter::successors(Some(*first), |it| it.checked_add(step));
        Ok(Value::List(all.take(count).map(Value::Int).collect()))
    })
}

impl Compiler<'_> {
    /// Compiles a call in an expression.
    pub fn call(&mut self, call: &Function) -> Result<Typed> {
        let name = last_part(&call.name);
        if let (FunctionArguments::Subquery(query), "array") = (&call.args, &*name) {
            return Ok(self.column_of(query)?.1);
        }
        if let Some(result) = self.aggregate_or_window(&name, call)? {
            return Ok(result);
        }
        let is_own = GENERAL.contains(&&*name) || SETS.contains(&&*name);
        if !is_own && !NATIVE.contains(&&*name) && !FUNCTIONS.contains_key(&*name) {
            let mut call = call.clone();
            call.name.0.drain(..call.name.0.len() - 1);
            return self.delegate(&Expr::Function(call));
        }
        let arguments = self.exprs(tree::arguments(call))?;
        if !SETS.contains(&&*name) {
            return self.function(&name, arguments);
        }
        let ((kind, set), scope) = (self.set(&name, arguments)?, self.scope());
        scope.sets.push(set);
        Ok(Typed::column(
            kind,
            0,
            scope.parts.len() + 2,
            scope.sets.len() - 1,
        ))
    }

    /// Compiles a call of a scalar function.
    pub fn function(&mut self, name: &str, mut arguments: Vec<Typed>) -> Result<Typed> {
        if let Some(body) = FUNCTIONS.get(name) {
            return self.defined(body, arguments);
        }
        let count = arguments.len();
        let mut typed = |kinds: &[Type]| {
            Vec::from_iter(
                arguments
                    .drain(..)
                    .zip(kinds)
                    .map(|it| self.convert(it.0, it.1)),
            )
        };
        Ok(match (name, count) {
            ("current_setting", 1 | 2) => {
                Typed::apply(TEXT, typed(&[TEXT, Type::Bool]), |it, objects| {
                    let found = it[0]
                        .text()
                        .map_or(Ok(Value::Null), |name| setting(name, objects));
                    if it.get(1) == Some(&Value::Bool(true)) {
                        found.or(Ok(Value::Null))
                    } else {
                        found
                    }
                })
            }
            ("set_config", 3) => Typed::apply(TEXT, typed(&[TEXT, TEXT, Type::Bool]), set_config),
            ("format_type", 1 | 2) => Typed::apply(
                TEXT,
                typed(&[Type::Int(types::OID), INTEGER]),
                |it, objects| {
                    Ok(it[0]
                        .integer()
                        .map(|id| objects.title(id, it.get(1).and_then(Value::integer)))
                        .into())
                },
            ),
            ("to_regclass" | "to_regtype", 1) => {
                let kind = if name == "to_regclass" {
                    REGCLASS
                } else {
                    REGTYPE
                };
                Typed::apply(Type::Int(kind), typed(&[TEXT]), move |it, objects| {
                    Ok(it[0]
                        .text()
                        .and_then(|name| objects.find(kind, name))
                        .into())
                })
            }
            _ => return self.general(name, arguments),
        })
    }

    /// Compiles a call of one of the [`GENERAL`] functions.
    fn general(&mut self, name: &str, arguments: Vec<Typed>) -> Result<Typed> {
        let count = arguments.len();
        Ok(match (name, count) {
            ("pg_typeof", 1) => Typed::constant(Type::Int(REGTYPE), arguments[0].kind.id().into()),
            ("json_build_object", _) if count.is_multiple_of(2) => {
                let sent = arguments.into_iter().map(|it| {
                    let kind = it.kind.sent();
                    self.convert(it, &kind)
                });
                let all: Vec<_> = sent.collect();
                let kinds: Vec<_> = all.iter().map(|it| it.kind.clone()).collect();
                Typed::apply(Type::Text(types::JSON), all, move |it, _| {
                    json_object(it, &kinds)
                })
            }
            ("nullif", 2) => {
                let (both, kind) = self.unify(arguments)?;
                Typed::apply(kind, both, |it, _| {
                    Ok((it[0] != it[1]).then(|| it[0].clone()).into())
                })
            }
            ("coalesce", 1..) => {
                let (all, kind) = self.unify(arguments)?;
                Typed::new(kind, move |env| {
                    let mut values = all.iter().map(|it| (it.eval)(env));
                    values
                        .find(|it| !matches!(it, Ok(Value::Null)))
                        .unwrap_or(Ok(Value::Null))
                })
            }
            _ => return plan_err!("the function {name} cannot take {count} arguments"),
        })
    }

    /// Compiles a call of a function in `functions.sql`.
    fn defined(&mut self, body: &str, mut arguments: Vec<Typed>) -> Result<Typed> {
        let null = Typed::constant(Type::Unknown, Value::Null);
        let last = arguments.last().unwrap_or(&null).clone();
        arguments.resize(ARGUMENTS.len(), null);
        arguments.push(last);
        let names = ARGUMENTS.into_iter().chain(["last"]);
        let columns = names
            .zip(&arguments)
            .map(|(name, it)| (name.to_owned(), it.kind.clone()))
            .collect();
        let parts = vec![Part {
            name: String::new(),
            columns,
            hidden: Vec::new(),
        }];
        let mut compiler = self.internal();
        compiler.scopes.push(Scope {
            parts,
            ..Scope::default()
        });
        let Typed { kind, eval, .. } = compiler.expr(&parser(body)?.parse_expr()?)?;
        Ok(Typed::new(kind.known(), move |env| {
            eval(&env.with(&[evaluate(&arguments, env)?.into()]))
        }))
    }

    /// The type of the values that a function returns, and these as an array. A scalar function returns one.
    pub fn set(&mut self, name: &str, arguments: Vec<Typed>) -> Result<(Type, Typed)> {
        let element = arguments.first().and_then(|it| match &it.kind {
            Type::List(element) => Some((**element).clone()),
            _ => None,
        });
        let numbered = |kind: Type, arguments, value: fn(Value, Value) -> Value| {
            let all = Typed::apply(kind.clone().list(), arguments, move |it, _| {
                let all = (1u32..).zip(it[0].elements());
                Ok(Value::List(
                    all.map(|(position, it)| value(it.clone(), position.into()))
                        .collect(),
                ))
            });
            Ok((kind, all))
        };
        match (name, element, arguments.len()) {
            ("unnest", Some(element), 1) => numbered(element, arguments, |value, _| value),
            ("generate_subscripts", Some(_), 2) => {
                numbered(INTEGER, arguments, |_, position| position)
            }
            ("_pg_expandarray", Some(element), 1) => {
                let record =
                    Type::Record(vec![("x".to_owned(), element), ("n".to_owned(), INTEGER)]);
                numbered(record, arguments, |value, position| {
                    Value::List([value, position].into())
                })
            }
            ("generate_series", None, 2 | 3) => match self.unify(arguments)? {
                (bounds, kind @ Type::Int(_)) => Ok((kind.clone(), series(bounds, kind))),
                (bounds, Type::Text(_)) => {
                    let bounds = bounds
                        .into_iter()
                        .map(|it| self.convert(it, &BIGINT))
                        .collect();
                    Ok((BIGINT, series(bounds, BIGINT)))
                }
                _ => not_impl_err!("generate_series takes only integers in a query of the catalog"),
            },
            _ => not_impl_err!("the function {name} cannot take these arguments"),
        }
    }
}
