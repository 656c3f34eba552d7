//! Ties each key to the type of its value.
//!
//! Storage handles all rows alike, as a [`RowKey`] and a [`Row`]. Other code uses the structs in [`super::keys`], so the
//! compiler rejects a value of the wrong type, and a reader has no variant to match.
//!
//! ```text
//!   changes.put(keys::Counts(id), counts)
//!   rows.read(keys::Counts(id))                     Option<JobCounts>
//!   rows.scan_prefix(keys::Attempt(id, 0, 0))       the attempts of one job
//!   rows.scan_all::<keys::Token>()                  all tokens
//! ```

use crate::rows::{Row, RowKey, RowReader, Scan};

/// A key whose row holds a value of a known type.
pub trait TypedKey: Into<RowKey> {
    type Value;

    fn encode(value: Self::Value) -> Row;

    /// Returns `None` if no version stores this variant under such a key.
    fn decode(row: Row) -> Option<Self::Value>;
}

/// A key that a scan can return.
pub trait ScanKey: Clone + Into<RowKey> {
    /// Returns `None` for a key of another type.
    fn from_row_key(key: RowKey) -> Option<Self>;
}

/// A key with several parts. The first part, such as a job or a group, is its prefix.
pub trait PrefixedKey: ScanKey {
    /// Returns the lowest key after all keys with this prefix, or `None` if no key of this kind can follow them.
    fn prefix_end(&self) -> Option<RowKey>;
}

/// Typed reads of the stored rows. Apply uses the same methods of [`super::RowChanges`], which include its own writes.
///
/// # Panics
///
/// A read panics if a row holds a value of the wrong type, which is a broken invariant.
pub trait TypedRows {
    fn as_reader(&self) -> &dyn RowReader;

    fn read<K: TypedKey>(&self, key: K) -> Option<K::Value> {
        self.as_reader().get(&key.into()).map(decode::<K>)
    }

    /// Selects all rows with keys of this type, which must not have several rows per job ([`RowReader::scan`]).
    fn scan_all<K: TypedKey + ScanKey + Default>(&self) -> Scan<'_, K> {
        self.scan_from(K::default())
    }

    /// Selects the rows with keys of this type, starting at `first`.
    fn scan_from<K: TypedKey + ScanKey>(&self, first: K) -> Scan<'_, K> {
        Scan::new(self.as_reader(), None, first)
    }

    /// Selects the rows that have the same prefix as `first`, starting at `first`.
    fn scan_prefix<K: TypedKey + PrefixedKey>(&self, first: K) -> Scan<'_, K> {
        self.scan_from(first).within_prefix()
    }
}

impl<R: RowReader> TypedRows for R {
    fn as_reader(&self) -> &dyn RowReader {
        self
    }
}

impl TypedRows for dyn RowReader + '_ {
    fn as_reader(&self) -> &dyn RowReader {
        self
    }
}

pub(super) fn decode<K: TypedKey>(row: Row) -> K::Value {
    K::decode(row).unwrap_or_else(|| panic!("a row of {} has a value of the wrong type", std::any::type_name::<K>()))
}
