//! Ordering for values that many jobs share.

/// Implements `Ord` by comparing fields. Live jobs share these values, so most comparisons short-circuit on pointer
/// equality.
macro_rules! order_by {
    ($type:ident: $($field:ident),+) => {
        impl Ord for $type {
            fn cmp(&self, other: &Self) -> std::cmp::Ordering {
                if std::ptr::eq(self, other) {
                    return std::cmp::Ordering::Equal;
                }
                // Destructure exhaustively. Values that differ only in an omitted field would compare as equal.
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
