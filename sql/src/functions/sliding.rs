//! Sums, means, variances and regressions of floating-point numbers in a window that moves or grows.
//!
//! DataFusion subtracts the rows that leave the window. Their rounding errors stay, and so does an infinity. Here a
//! result is computed from the rows of its window alone, in constant time on average: they are kept in two stacks.

use datafusion::arrow::array::{ArrayRef, AsArray};
use datafusion::arrow::datatypes::{DataType, Float64Type};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Signature, Volatility,
};

/// Computes a result from at least one number.
type Formula = fn(Moments) -> Option<f64>;

/// The names are those of DataFusion's functions after [`PREFIX`].
const FUNCTIONS: [(&str, Formula); 17] = [
    ("sliding sum", |it| Some(it.sum)),
    ("sliding avg", |it| Some(it.sum / it.count)),
    ("sliding var", |it| it.variance(1.0)),
    ("sliding var_pop", |it| it.variance(0.0)),
    ("sliding stddev", |it| it.variance(1.0).map(f64::sqrt)),
    ("sliding stddev_pop", |it| it.variance(0.0).map(f64::sqrt)),
    ("sliding covar_samp", |it| {
        (it.count > 1.0).then(|| it.products / (it.count - 1.0))
    }),
    ("sliding covar_pop", |it| Some(it.products / it.count)),
    ("sliding corr", |it| it.correlation()),
    ("sliding regr_r2", |it| {
        it.slope().map(|_| it.correlation().unwrap_or(1.0).powi(2))
    }),
    ("sliding regr_slope", |it| it.slope()),
    ("sliding regr_intercept", |it| {
        Some(it.mean - it.slope()? * it.other_mean)
    }),
    ("sliding regr_avgy", |it| Some(it.mean)),
    ("sliding regr_avgx", |it| Some(it.other_mean)),
    ("sliding regr_syy", |it| Some(it.squares)),
    ("sliding regr_sxx", |it| Some(it.other_squares)),
    ("sliding regr_sxy", |it| Some(it.products)),
];
/// The position of the first function with two arguments.
const FIRST_OF_PAIRS: usize = 6;
const PREFIX: &str = "sliding ";

/// All of these functions.
pub fn functions() -> impl Iterator<Item = AggregateUDF> {
    let types = |at: usize| vec![DataType::Float64; 1 + usize::from(at >= FIRST_OF_PAIRS)];
    (0..FUNCTIONS.len())
        .map(move |at| Sliding(at, Signature::exact(types(at), Volatility::Immutable)).into())
}

/// The function that replaces one of DataFusion, unless that computes exactly with this type.
pub fn replacement(name: &str, argument: &DataType) -> Option<AggregateUDF> {
    let is_exact = match name {
        "sum" => !argument.is_floating(),
        "avg" => argument.is_decimal(),
        _ => false,
    };
    functions()
        .find(|it| it.name().strip_prefix(PREFIX) == Some(name))
        .filter(|_| argument.is_numeric() && !is_exact)
}

/// What the functions need of some numbers.
#[derive(Debug, Clone, Copy, Default)]
struct Moments {
    count: f64,
    sum: f64,
    mean: f64,
    /// The sum of the squared distances from the mean.
    squares: f64,
    /// The same of the second arguments, and the sum of the products of both distances.
    other_mean: f64,
    other_squares: f64,
    products: f64,
}

impl Moments {
    fn of([number, other]: [f64; 2]) -> Moments {
        Moments {
            count: 1.0,
            sum: number,
            mean: number,
            other_mean: other,
            ..Moments::default()
        }
    }

    /// The formula of Chan, Golub and LeVeque.
    fn merge(self, other: Moments) -> Moments {
        if self.count == 0.0 || other.count == 0.0 {
            return if self.count == 0.0 { other } else { self };
        }
        let (count, distance) = (self.count + other.count, other.mean - self.mean);
        let shift = distance * other.count / count;
        let other_distance = other.other_mean - self.other_mean;
        let other_shift = other_distance * other.count / count;
        Moments {
            other_mean: self.other_mean + other_shift,
            other_squares: self.other_squares
                + other.other_squares
                + other_distance * other_shift * self.count,
            products: self.products + other.products + distance * other_shift * self.count,
            count,
            sum: self.sum + other.sum,
            mean: self.mean + shift,
            squares: self.squares + other.squares + distance * shift * self.count,
        }
    }

    fn slope(self) -> Option<f64> {
        (self.other_squares != 0.0).then(|| self.products / self.other_squares)
    }

    fn correlation(self) -> Option<f64> {
        let spread = self.squares.sqrt() * self.other_squares.sqrt();
        (spread != 0.0).then(|| self.products / spread)
    }

    fn variance(self, lost_degrees: f64) -> Option<f64> {
        (self.count > lost_degrees).then(|| self.squares / (self.count - lost_degrees))
    }
}

/// Has a position in [`FUNCTIONS`].
#[derive(Debug, PartialEq, Eq, Hash)]
struct Sliding(usize, Signature);

impl AggregateUDFImpl for Sliding {
    fn name(&self) -> &str {
        FUNCTIONS[self.0].0
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Float64)
    }

    fn accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Window::boxed(FUNCTIONS[self.0].1, false))
    }

    fn create_sliding_accumulator(&self, _: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(Window::boxed(FUNCTIONS[self.0].1, true))
    }
}

/// The numbers of a window.
#[derive(Debug)]
struct Window {
    formula: Formula,
    /// Whether rows leave it. Otherwise the stacks stay empty.
    is_sliding: bool,
    /// The oldest is last. Each element covers its own number and those before it in this list.
    older: Vec<Moments>,
    /// The newest is last.
    newer: Vec<[f64; 2]>,
    of_newer: Moments,
}

impl Window {
    fn boxed(formula: Formula, is_sliding: bool) -> Box<dyn Accumulator> {
        Box::new(Window {
            formula,
            is_sliding,
            older: Vec::new(),
            newer: Vec::new(),
            of_newer: Moments::default(),
        })
    }

    fn of_older(&self) -> Moments {
        self.older.last().copied().unwrap_or_default()
    }
}

/// The first and the last argument in the rows in which neither is NULL.
fn pairs(values: &[ArrayRef]) -> impl Iterator<Item = [f64; 2]> {
    let [first, last] =
        [0, values.len() - 1].map(|at| values[at].as_primitive::<Float64Type>().iter());
    first.zip(last).filter_map(|it| Some([it.0?, it.1?]))
}

impl Accumulator for Window {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for number in pairs(values) {
            self.newer.extend(self.is_sliding.then_some(number));
            self.of_newer = self.of_newer.merge(Moments::of(number));
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        self.is_sliding
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for _ in pairs(values) {
            if self.older.is_empty() {
                while let Some(number) = self.newer.pop() {
                    self.older.push(Moments::of(number).merge(self.of_older()));
                }
                self.of_newer = Moments::default();
            }
            self.older.pop();
        }
        Ok(())
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let all = Some(self.of_older().merge(self.of_newer));
        Ok(all
            .filter(|it| it.count > 0.0)
            .and_then(self.formula)
            .into())
    }

    fn size(&self) -> usize {
        size_of::<Window>()
            + self.older.capacity() * size_of::<Moments>()
            + self.newer.capacity() * size_of::<[f64; 2]>()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        plan_err!("this function needs OVER")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        self.state().map(drop)
    }
}
