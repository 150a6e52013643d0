//! `sum` of integers that fails if the result is too large. DataFusion's wraps around.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::arrow::array::{
    Array, ArrayRef, ArrowNativeTypeOp, ArrowPrimitiveType, AsArray, BooleanArray,
};
use datafusion::arrow::datatypes::{DataType, FieldRef, Int64Type, UInt64Type};
use datafusion::common::{DataFusionError, Result, ScalarValue, exec_datafusion_err};
use datafusion::functions_aggregate::sum::Sum;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDFImpl, Documentation, EmitTo, GroupsAccumulator, ReversedUDAF,
    Signature,
};
use datafusion_functions_aggregate_common::aggregate::groups_accumulator::prim_op::PrimitiveGroupsAccumulator;

fn overflow() -> DataFusionError {
    exec_datafusion_err!(
        "overflow of 64 bits in sum: cast its argument to DECIMAL(38, 0) or DOUBLE"
    )
}

/// DataFusion's function with other accumulators for integers. Their states are the same.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
pub struct CheckedSum(Sum);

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
        Ok(match (args.return_type().is_integer(), args.is_distinct) {
            (true, false) => Box::new(Total::new(args.return_type())),
            (true, true) => Box::new(Distinct(self.0.accumulator(args)?)),
            (false, _) => self.0.accumulator(args)?,
        })
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        match args.return_type().is_integer() && !args.is_distinct {
            true => self.accumulator(args),
            false => self.0.create_sliding_accumulator(args),
        }
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        self.0.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(
        &self,
        args: AccumulatorArgs,
    ) -> Result<Box<dyn GroupsAccumulator>> {
        match args.return_type() {
            DataType::Int64 => Ok(Box::new(Groups::new::<Int64Type>())),
            DataType::UInt64 => Ok(Box::new(Groups::new::<UInt64Type>())),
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

/// One sum, in 128 bits.
#[derive(Debug)]
struct Total {
    is_signed: bool,
    sum: i128,
    count: usize,
}

impl Total {
    fn new(data_type: &DataType) -> Total {
        Total {
            is_signed: data_type.is_signed_integer(),
            sum: 0,
            count: 0,
        }
    }

    /// The sum and the number of the values that are not NULL.
    fn of(&self, array: &ArrayRef) -> (i128, usize) {
        fn sum<T: ArrowPrimitiveType<Native: Into<i128>>>(array: &ArrayRef) -> i128 {
            let array = array.as_primitive::<T>();
            let (values, mut sum) = (&array.values()[..], 0);
            match array.nulls() {
                Some(nulls) => nulls
                    .valid_indices()
                    .for_each(|at| sum += values[at].into()),
                None => {
                    for value in values {
                        sum += (*value).into();
                    }
                }
            }
            sum
        }
        let sum = if self.is_signed {
            sum::<Int64Type>(array)
        } else {
            sum::<UInt64Type>(array)
        };
        (sum, array.len() - array.null_count())
    }
}

impl Accumulator for Total {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let (sum, count) = self.of(&values[0]);
        (self.sum, self.count) = (self.sum + sum, self.count + count);
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let (sum, count) = self.of(&values[0]);
        (self.sum, self.count) = (self.sum - sum, self.count - count);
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
        let value = match self.is_signed {
            true => sum.map(i64::try_from).transpose().map(ScalarValue::Int64),
            false => sum.map(u64::try_from).transpose().map(ScalarValue::UInt64),
        };
        value.map_err(|_| overflow())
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

/// A sum for each group.
struct Groups {
    sums: Box<dyn GroupsAccumulator>,
    has_overflowed: Arc<AtomicBool>,
}

impl Groups {
    fn new<T: ArrowPrimitiveType + Send>() -> Groups {
        let has_overflowed = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&has_overflowed);
        let add = move |sum: &mut T::Native, value| match sum.add_checked(value) {
            Ok(next) => *sum = next,
            Err(_) => flag.store(true, Ordering::Relaxed),
        };
        Groups {
            sums: Box::new(PrimitiveGroupsAccumulator::<T, _>::new(&T::DATA_TYPE, add)),
            has_overflowed,
        }
    }

    fn check(&self) -> Result<()> {
        if self.has_overflowed.load(Ordering::Relaxed) {
            Err(overflow())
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
