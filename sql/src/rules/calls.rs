//! Converts the arguments of functions. Their signatures decide which ones.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::functions_aggregate::array_agg::array_agg_udaf;
use datafusion::functions_nested::expr_fn::array_to_string;
use datafusion::logical_expr::expr::{AggregateFunction, ScalarFunction, WindowFunction};
use datafusion::logical_expr::type_coercion::functions::{UDFCoercionExt, fields_with_udf};
use datafusion::logical_expr::{
    AggregateUDF, Expr, Operator, WindowFrameBound, WindowFrameUnits, WindowFunctionDefinition,
    binary_expr, cast, lit, when,
};
use marline_reader::meaning::{Meaning, Sorting};
use marline_reader::reading::{Rank, Reading};

use super::scope::{Scope, constant, text_literal};
use super::{comparisons, fractions, meant, times, written};
use crate::functions::chain;
use crate::functions::sliding;
use crate::instants;
use crate::text::conversion::Conversion;

/// Arguments of a call whose conversions are tried in all combinations.
const TRIED_MAX: usize = 6;

/// Converts the arguments of a scalar function.
pub fn fit_scalar(scope: &mut Scope, mut call: ScalarFunction) -> Result<Expr> {
    let name = call.func.name();
    if let "greatest" | "least" = name
        && let Some(choice) = times::select_by_length(scope, &call)
    {
        return Ok(choice);
    }
    let parses_time = name.starts_with("to_time") || matches!(name, "to_date" | "to_unixtime");
    match (name, &mut call.args[..]) {
        ("concat" | "concat_ws", all) => all.iter_mut().for_each(|it| scope.as_written(it)),
        (chain::NAME, [operators, all @ ..]) => {
            if text_literal(operators).is_some_and(|it| it.starts_with("||")) {
                all.iter_mut().for_each(|it| scope.as_written(it));
            }
        }
        (_, [text, _, ..]) if parses_time => scope.as_written(text),
        ("nullif", [value, other]) => {
            if scope.is_value(other) {
                scope.as_value(value)?;
            }
            if let Some(mut equal) = comparisons::fit_each(scope, value, [(Operator::Eq, &*other)])?
            {
                return when(equal.remove(0), lit(ScalarValue::Null)).otherwise(value.clone());
            }
        }
        ("coalesce" | "nvl", [.., last]) if scope.meaning(last) == Meaning::Word => {
            // A word makes the result text.
            for value in &mut call.args {
                let mut cell = value.clone();
                scope.as_written(&mut cell);
                if cell != *value || written::excludes_words(&scope.data_type(value)) {
                    *value = written::unless_null(value, cell)?;
                }
            }
        }
        ("coalesce" | "nvl", all) => {
            let mut results: Vec<_> = all.iter_mut().collect();
            admit_words(scope, &mut results)?;
            unify(scope, results)?;
        }
        ("greatest" | "least", all) => {
            unify(scope, all.iter_mut().collect())?;
            let meaning = scope.merged(&*all);
            let mut keys: Vec<_> = all
                .iter()
                .map(|it| meant::attach(it.clone(), &meaning))
                .collect();
            keys.iter_mut().try_for_each(|it| scope.as_sorted(it))?;
            if let Some((_, reading)) = keys.iter().find_map(|it| Conversion::SortKey.arguments(it))
            {
                return Ok(Conversion::KeyText.call(call.func.call(keys), &reading));
            }
        }
        (_, all) => fit_arguments(scope, &*call.func, all)?,
    }
    if let ("date_part", [unit, value]) = (name, &mut call.args[..]) {
        times::fit_part(scope, unit, value)?;
    }
    if name == "date_bin" {
        fractions::keep_in_bins(scope.schema(), &mut call.args);
    }
    Ok(Expr::ScalarFunction(call))
}

/// Replaces the dates and booleans among the results of an expression by their cells, if another one has words.
pub fn admit_words(scope: &mut Scope, results: &mut [&mut Expr]) -> Result<()> {
    let has_words = results.iter().any(|it| scope.meaning(it).has_words());
    for result in results {
        if has_words && written::excludes_words(&scope.data_type(result)) {
            let (mut cells, meaning) = (Expr::clone(result), scope.meaning(result).as_written());
            scope.as_written(&mut cells);
            **result = meant::attach(written::unless_null(result, cells)?, &meaning);
        }
    }
    Ok(())
}

/// Converts the texts among the possible results of an expression, if another one is no text.
pub fn unify(scope: &Scope, results: Vec<&mut Expr>) -> Result<()> {
    let Some(value) = results.iter().find(|it| scope.is_value(it)) else {
        return Ok(());
    };
    let (data_type, meaning) = (scope.data_type(value), scope.meaning(value));
    for result in results {
        scope.as_value(result)?;
        if let Some(text) = text_literal(result).filter(|_| written::excludes_words(&data_type)) {
            let local = match &meaning {
                Meaning::Typed(reading) => comparisons::time_literal(reading, text),
                _ => None,
            };
            let literal = local.unwrap_or(lit(text));
            let exact = fractions::keep_in_literal(scope.schema(), literal, &data_type);
            *result = meant::attach(exact, &Meaning::Constant);
        }
    }
    Ok(())
}

/// Converts the arguments of an aggregate. If it selects among sort keys, functions around it restore the texts.
pub fn fit_aggregate(scope: &mut Scope, mut call: AggregateFunction) -> Result<Expr> {
    let (before, params) = (call.params.args.clone(), &mut call.params);
    let keys = fit_aggregated(scope, &call.func, &mut params.args)?;
    if params.distinct && call.func.name() == "count" {
        times::as_lengths(
            scope,
            params
                .args
                .iter_mut()
                .filter(|it| times::is_interval(scope, it))
                .take(1),
        );
    }
    params
        .filter
        .iter_mut()
        .try_for_each(|it| scope.as_value(it))?;
    for order in &mut params.order_by {
        // DataFusion requires the same expression in `DISTINCT` and `ORDER BY`.
        match before
            .iter()
            .position(|it| params.distinct && *it == order.expr)
        {
            Some(at) => order.expr = params.args[at].clone(),
            None => scope.as_sorted(&mut order.expr)?,
        }
    }
    match (call.func.name(), &params.order_by[..], before.first()) {
        ("array_agg" | "string_agg", [order], Some(value))
            if params.distinct && order.expr == params.args[0] =>
        {
            sort_distinct(scope, call, value)
        }
        _ => Ok(restore(Expr::AggregateFunction(call), keys)),
    }
}

/// Lets `array_agg(DISTINCT value ORDER BY value)` or `string_agg` collect sort keys, if the value has them.
fn sort_distinct(scope: &Scope, mut call: AggregateFunction, value: &Expr) -> Result<Expr> {
    let text = call.params.args[0].clone();
    let reading = match scope.meaning(value) {
        Meaning::Text(texts) if matches!(texts.sorting, Sorting::Values { .. }) => {
            texts.reading.clone()
        }
        Meaning::Typed(reading) if text != *value => Reading::clone(&reading),
        _ => return Ok(Expr::AggregateFunction(call)),
    };
    let last = binary_expr(
        lit(Rank::LAST.key("")),
        Operator::StringConcat,
        cast(text.clone(), DataType::Utf8),
    );
    let key = coalesce(vec![
        instants::sort_key(&scope.zone, text.clone(), &reading),
        last,
    ]);
    let separator = std::mem::replace(&mut call.params.args, vec![key.clone()])
        .into_iter()
        .nth(1);
    (call.func, call.params.order_by[0].expr) = (array_agg_udaf(), key);
    if separator.is_some() {
        let conditions = call.params.filter.take().into_iter().map(|it| *it);
        call.params.filter = Some(Box::new(conditions.fold(text.is_not_null(), Expr::and)));
    }
    let texts = restore(
        Expr::AggregateFunction(call),
        Some(Keys::Texts(reading.into())),
    );
    Ok(separator.into_iter().fold(texts, array_to_string))
}

/// What a call selects among, in place of its values.
enum Keys {
    /// The sort keys of a reading.
    Texts(Box<Reading>),
    /// Intervals with their lengths.
    Intervals,
}

/// The values of a call that returns keys.
fn restore(call: Expr, keys: Option<Keys>) -> Expr {
    match keys {
        Some(Keys::Texts(reading)) => Conversion::KeyText.call(call, &reading),
        Some(Keys::Intervals) => times::unpack(call),
        None => call,
    }
}

/// As [`fit_aggregate`], for a window function.
pub fn fit_window(scope: &mut Scope, mut call: WindowFunction) -> Result<Expr> {
    let (params, mut keys) = (&mut call.params, None);
    match (&call.fun, &mut params.args[..]) {
        (WindowFunctionDefinition::AggregateUDF(function), all) => {
            keys = fit_aggregated(scope, function, all)?
        }
        (_, [value, _, default]) if scope.is_value(default) => {
            scope.as_value(value)?;
            // DataFusion gives the default the type of the value.
            fractions::keep(scope.schema(), value, default);
            let number = constant(default).and_then(|it| it.cast_to(&DataType::Float64).ok());
            let has_fraction =
                matches!(number, Some(ScalarValue::Float64(Some(it))) if it.fract() != 0.0);
            if has_fraction && scope.data_type(value).is_integer() {
                *value = cast(std::mem::take(value), DataType::Float64);
            }
        }
        (_, [value, _, default]) => fractions::keep(scope.schema(), value, default),
        _ => {}
    }
    if let [value, ..] = &params.args[..]
        && !params.distinct
        // DataFusion may reverse a growing frame.
        && !(params.window_frame.is_ever_expanding() && params.window_frame.end_bound.is_unbounded())
        && let Some(function) = sliding::replacement(call.fun.name(), &scope.data_type(value))
    {
        for value in &mut params.args {
            *value = cast(std::mem::take(value), DataType::Float64);
        }
        call.fun = WindowFunctionDefinition::AggregateUDF(Arc::new(function));
    }
    for key in params
        .partition_by
        .iter_mut()
        .filter(|it| times::is_interval(scope, it))
    {
        times::as_lengths(scope, [key]);
    }
    let frame = &params.window_frame;
    let is_distance =
        |it: &WindowFrameBound| !it.is_unbounded() && *it != WindowFrameBound::CurrentRow;
    let has_distances = frame.units == WindowFrameUnits::Range
        && (is_distance(&frame.start_bound) || is_distance(&frame.end_bound));
    for order in &mut params.order_by {
        match has_distances {
            true => {
                scope.as_value(&mut order.expr)?;
                times::fit_range(scope, order, &mut params.window_frame)?;
            }
            false => scope.as_sorted(&mut order.expr)?,
        }
    }
    params
        .filter
        .iter_mut()
        .try_for_each(|it| scope.as_value(it))?;
    Ok(restore(call.into(), keys))
}

/// Returns the kind of keys, if the function selects among such.
fn fit_aggregated(
    scope: &mut Scope,
    function: &AggregateUDF,
    arguments: &mut [Expr],
) -> Result<Option<Keys>> {
    if let ("avg", [value]) = (function.name(), &mut *arguments) {
        fractions::refine_duration(scope.schema(), value);
    }
    let ("min" | "max", [value]) = (function.name(), &mut *arguments) else {
        return fit_arguments(scope, function, arguments).map(|()| None);
    };
    if times::pack(scope, value)? {
        return Ok(Some(Keys::Intervals));
    }
    scope.as_sorted(value)?;
    Ok(Conversion::SortKey
        .arguments(value)
        .map(|it| Keys::Texts(it.1.into())))
}

/// Converts the fewest arguments with which a call is valid, and those that DataFusion would cast from or to text.
fn fit_arguments(
    scope: &mut Scope,
    function: &impl UDFCoercionExt,
    arguments: &mut [Expr],
) -> Result<()> {
    let other_type = |(at, argument): (usize, &Expr)| match scope.meaning(argument) {
        Meaning::Typed(_) => Some((at, DataType::Utf8)),
        Meaning::Text(_) | Meaning::Empty => {
            let mut value = argument.clone();
            Some((
                at,
                scope
                    .as_number(&mut value)
                    .map_or(DataType::Null, |()| scope.data_type(&value)),
            ))
        }
        _ => None,
    };
    let others: Vec<_> = arguments
        .iter()
        .enumerate()
        .filter_map(other_type)
        .take(TRIED_MAX)
        .collect();
    if others.is_empty() {
        return Ok(());
    }
    let field = |data_type| Arc::new(Field::new("", data_type, true));
    let own: Vec<FieldRef> = arguments
        .iter()
        .map(|it| field(scope.data_type(it)))
        .collect();
    let mut choices: Vec<usize> = (0..1 << others.len()).collect();
    choices.sort_by_key(|it| it.count_ones());
    let accepted = choices.into_iter().find_map(|choice| {
        let mut fields = own.clone();
        for (_, (at, other)) in others
            .iter()
            .enumerate()
            .filter(|it| choice >> it.0 & 1 == 1)
        {
            fields[*at] = field(other.clone());
        }
        fields_with_udf(&fields, function).ok()
    });
    let Some(accepted) = accepted else {
        return Ok(());
    };
    for (at, _) in others {
        match accepted[at].data_type() {
            wanted if wanted.is_string() => scope.as_written(&mut arguments[at]),
            wanted if wanted.is_numeric() => scope.as_number(&mut arguments[at])?,
            wanted if !wanted.is_binary() => scope.as_value(&mut arguments[at])?,
            _ => {}
        }
    }
    Ok(())
}
