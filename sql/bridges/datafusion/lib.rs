//! DataFusion 56 under the version number 55. `sql/Cargo.toml` has the reason.

use std::borrow::Cow;

use newer::physical_plan::metrics::{
    Count, ExecutionPlanMetricsSet, Gauge, Label, MetricBuilder as Builder, MetricValue, Time,
};
pub use newer::*;

/// Exports modules of DataFusion with our [`MetricBuilder`].
macro_rules! with_own_builder {
    ($($name:ident)*) => {$(
        pub mod $name {
            pub use newer::$name::*;

            pub mod metrics {
                pub use newer::$name::metrics::*;

                pub use crate::MetricBuilder;
            }
        }
    )*};
}

with_own_builder!(physical_plan physical_expr_common);

/// DataFusion's builder without `bytes_counter`, which would hide the method that `datafusion-distributed` adds.
pub struct MetricBuilder<'a>(Builder<'a>);

/// Passes methods on to DataFusion's builder.
macro_rules! forward {
    ($($name:ident($($argument:ident: $kind:ty),*) $(-> $result:ty)?;)*) => {$(
        pub fn $name(self, $($argument: $kind),*) $(-> $result)? {
            self.0.$name($($argument),*)
        }
    )*};
}

impl<'a> MetricBuilder<'a> {
    pub fn new(metrics: &'a ExecutionPlanMetricsSet) -> Self {
        Self(Builder::new(metrics))
    }

    pub fn with_label(self, label: Label) -> Self {
        Self(self.0.with_label(label))
    }

    forward! {
        build(value: MetricValue);
        counter(name: impl Into<Cow<'static, str>>, partition: usize) -> Count;
        elapsed_compute(partition: usize) -> Time;
        global_counter(name: impl Into<Cow<'static, str>>) -> Count;
        global_gauge(name: impl Into<Cow<'static, str>>) -> Gauge;
        output_bytes(partition: usize) -> Count;
        output_rows(partition: usize) -> Count;
    }
}
