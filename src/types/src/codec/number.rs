//! Encodes numbers in as few bytes as they need. Up to 250 a number is one byte. A larger one is a marker for its
//! length, then its bytes, the lowest first.

pub(super) const ONE_BYTE_MAX: u8 = 250;
pub(super) const U16: u8 = 251;
pub(super) const U32: u8 = 252;
pub(super) const U64: u8 = 253;
pub(super) const U128: u8 = 254;

/// Maps small numbers of either sign to small numbers without one: 0, -1, 1, -2 become 0, 1, 2, 3.
pub(super) fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)).cast_unsigned()
}

pub(super) fn unzigzag(value: u64) -> i64 {
    (value >> 1).cast_signed() ^ -(value & 1).cast_signed()
}
