//! The order of values that many jobs share.

/// Orders a type by its fields. Live jobs share these values, so most comparisons are of a value with itself.
macro_rules! order_by {
    ($type:ident: $($field:ident),+) => {
        impl Ord for $type {
            fn cmp(&self, other: &Self) -> std::cmp::Ordering {
                if std::ptr::eq(self, other) {
                    return std::cmp::Ordering::Equal;
                }
                // Every field is named: values that differ only in one left out would be taken for one.
                let Self { $($field),+ } = self;
                std::cmp::Ordering::Equal$(.then_with(|| $field.cmp(&other.$field)))+
            }
        }

        impl PartialOrd for $type {
            fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
                Some(self.cmp(other))
            }
        }
    };
}
pub(crate) use order_by;
