//! `sum` of integers and long decimals that fails if the result is too large. DataFusion's wraps around.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::arrow::array::{
    Array, ArrayRef, ArrowNativeTypeOp, ArrowPrimitiveType, AsArray, BooleanArray,
};
use datafusion::arrow::datatypes::{DataType, Decimal128Type, FieldRef, Int64Type, UInt64Type};
use datafusion::common::{DataFusionError, Result, ScalarValue, exec_datafusion_err, internal_err};
use datafusion::functions_aggregate::sum::Sum;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Documentation, EmitTo, GroupsAccumulator,
    ReversedUDAF, Signature,
};
use datafusion_functions_aggregate_common::aggregate::groups_accumulator::prim_op::PrimitiveGroupsAccumulator;

/// The greatest decimal, without its point.
const DECIMAL_MAX: u128 = 10u128.pow(38) - 1;

fn overflow(data_type: &DataType) -> DataFusionError {
    match data_type.is_integer() {
        true => exec_datafusion_err!(
            "overflow of 64 bits in sum: cast its argument to DECIMAL(38, 0) or DOUBLE"
        ),
        false => exec_datafusion_err!("overflow of 38 digits in sum: cast its argument to DOUBLE"),
    }
}

/// Whether a sum of this type may overflow. Shorter decimals have ten digits more than their values.
fn is_checked(data_type: &DataType) -> bool {
    data_type.is_integer() || matches!(data_type, DataType::Decimal128(38, _))
}

/// Calls `visit` with the values that are not NULL.
fn for_each(array: &ArrayRef, visit: impl FnMut(i128)) {
    fn of<T: ArrowPrimitiveType<Native: Into<i128>>>(
        array: &ArrayRef,
        mut visit: impl FnMut(i128),
    ) {
        let array = array.as_primitive::<T>();
        let values = &array.values()[..];
        match array.nulls() {
            Some(nulls) => nulls
                .valid_indices()
                .for_each(|at| visit(values[at].into())),
            None => {
                for value in values {
                    visit((*value).into());
                }
            }
        }
    }
    match array.data_type() {
        DataType::Int64 => of::<Int64Type>(array, visit),
        DataType::UInt64 => of::<UInt64Type>(array, visit),
        _ => of::<Decimal128Type>(array, visit),
    }
}

/// The function for DataFusion.
pub fn function() -> Arc<AggregateUDF> {
    Arc::new(CheckedSum::default().into())
}

/// DataFusion's function with other accumulators for integers. Their states are the same.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct CheckedSum(Sum);

impl AggregateUDFImpl for CheckedSum {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        self.0.return_type(types)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        self.0.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        Ok(match (is_checked(args.return_type()), args.is_distinct) {
            (true, false) => Box::new(Total::new(args.return_type())),
            (true, true) => Box::new(Distinct(self.0.accumulator(args)?)),
            (false, _) => self.0.accumulator(args)?,
        })
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        match (is_checked(args.return_type()), args.is_distinct) {
            (true, false) => self.accumulator(args),
            (true, true) => Ok(Box::new(SlidingDistinct(
                Total::new(args.return_type()),
                HashMap::new(),
            ))),
            (false, _) => self.0.create_sliding_accumulator(args),
        }
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        self.0.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        let sum = args.return_type();
        match sum {
            DataType::Int64 => Ok(Box::new(Groups::new::<Int64Type>(sum))),
            DataType::UInt64 => Ok(Box::new(Groups::new::<UInt64Type>(sum))),
            _ if is_checked(sum) => Ok(Box::new(Groups::new::<Decimal128Type>(sum))),
            _ => self.0.create_groups_accumulator(args),
        }
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        self.0.reverse_expr()
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.0.order_sensitivity()
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.0.documentation()
    }
}

/// One sum.
#[derive(Debug)]
struct Total {
    data_type: DataType,
    sum: i128,
    /// How often `sum` has wrapped around upwards, less how often downwards.
    wraps: i64,
    count: usize,
}

impl Total {
    fn new(data_type: &DataType) -> Total {
        Total {
            data_type: data_type.clone(),
            sum: 0,
            wraps: 0,
            count: 0,
        }
    }

    #[inline]
    fn add(&mut self, value: i128) {
        let has_wrapped;
        (self.sum, has_wrapped) = self.sum.overflowing_add(value);
        if has_wrapped {
            self.wraps += value.signum() as i64;
        }
    }
}

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for_each(&values[0], |value| self.add(value));
        self.count += values[0].len() - values[0].null_count();
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for_each(&values[0], |value| self.add(-value));
        self.count -= values[0].len() - values[0].null_count();
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.update_batch(states)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let sum = (self.count > 0).then_some(self.sum);
        let value = match self.data_type {
            DataType::Decimal128(precision, scale) => {
                let fits = self.wraps == 0 && self.sum.unsigned_abs() <= DECIMAL_MAX;
                fits.then_some(ScalarValue::Decimal128(sum, precision, scale))
            }
            DataType::Int64 => sum
                .map(i64::try_from)
                .transpose()
                .map(ScalarValue::Int64)
                .ok(),
            _ => sum
                .map(u64::try_from)
                .transpose()
                .map(ScalarValue::UInt64)
                .ok(),
        };
        value.ok_or_else(|| overflow(&self.data_type))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }
}

/// The sum of distinct values, which DataFusion's accumulator has as its state.
#[derive(Debug)]
struct Distinct(Box<dyn Accumulator>);

impl Accumulator for Distinct {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        self.0.update_batch(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        self.0.merge_batch(states)
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let values = self.0.state()?[0].to_array()?.as_list::<i32>().value(0);
        let mut total = Total::new(values.data_type());
        total.update_batch(&[values])?;
        total.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        self.0.state()
    }

    fn size(&self) -> usize {
        self.0.size()
    }
}

/// The sum of the distinct values in a sliding window, and how often the window has each.
#[derive(Debug)]
struct SlidingDistinct(Total, HashMap<i128, usize>);

impl Accumulator for SlidingDistinct {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for_each(&values[0], |value| {
            let count = self.1.entry(value).or_default();
            *count += 1;
            if *count == 1 {
                self.0.add(value);
            }
        });
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        for_each(&values[0], |value| match self.1.get_mut(&value) {
            Some(count @ 2..) => *count -= 1,
            _ => {
                self.1.remove(&value);
                self.0.add(-value);
            }
        });
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> Result<()> {
        internal_err!("windows are not merged")
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        self.0.count = self.1.len();
        self.0.evaluate()
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("windows are not merged")
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.1.capacity() * size_of::<(i128, usize)>()
    }
}

/// A sum for each group.
struct Groups {
    data_type: DataType,
    sums: Box<dyn GroupsAccumulator>,
    has_overflowed: Arc<AtomicBool>,
}

impl Groups {
    fn new<T: ArrowPrimitiveType<Native: Into<i128>> + Send>(data_type: &DataType) -> Groups {
        let has_overflowed = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_overflowed);
        let add = move |sum: &mut T::Native, value| match sum.add_checked(value) {
            Ok(next) if next.into().unsigned_abs() <= DECIMAL_MAX => *sum = next,
            _ => flag.store(true, Ordering::Relaxed),
        };
        Groups {
            data_type: data_type.clone(),
            sums: Box::new(PrimitiveGroupsAccumulator::<T, _>::new(data_type, add)),
            has_overflowed,
        }
    }

    fn check(&self) -> Result<()> {
        if self.has_overflowed.load(Ordering::Relaxed) {
            Err(overflow(&self.data_type))
        } else {
            Ok(())
        }
    }
}

impl GroupsAccumulator for Groups {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        count: usize,
    ) -> Result<()> {
        self.sums.update_batch(values, groups, filter, count)?;
        self.check()
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], count: usize) -> Result<()> {
        self.sums.merge_batch(states, groups, count)?;
        self.check()
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> Result<ArrayRef> {
        self.sums.evaluate(emit_to)
    }

    fn state(&mut self, emit_to: EmitTo) -> Result<Vec<ArrayRef>> {
        self.sums.state(emit_to)
    }

    fn convert_to_state(
        &self,
        values: &[ArrayRef],
        filter: Option<&BooleanArray>,
    ) -> Result<Vec<ArrayRef>> {
        self.sums.convert_to_state(values, filter)
    }

    fn size(&self) -> usize {
        self.sums.size()
    }
}
