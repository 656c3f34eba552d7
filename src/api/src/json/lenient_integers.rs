//! Parses integers in any notation. Data frames and spreadsheets write 2 as `2.0`, and some programs write 1000 as
//! `1e3`.
//!
//! serde_json accepts only integer notation for integers. If it rejects a text, the text is parsed again with this
//! deserializer, which looks at the number's value and delegates everything else to serde_json. User-supplied JSON
//! (args, meta, results) is preserved as written.

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{
        Expected, IntoDeserializer, MapAccess, Visitor,
        value::{MapDeserializer, SeqDeserializer},
    },
};
use serde_json::{Error, value::RawValue};

/// The text of one JSON value.
#[derive(Clone, Copy)]
pub struct LenientIntegers<'de>(pub &'de str);

impl<'de> LenientIntegers<'de> {
    fn text(self) -> serde_json::Deserializer<serde_json::de::StrRead<'de>> {
        serde_json::Deserializer::from_str(self.0)
    }

    fn integer<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match parse_integer(self.0) {
            Some(number) if number >= 0 => visitor.visit_u64(number as u64),
            Some(number) => visitor.visit_i64(number as i64),
            None => self.text().deserialize_i64(visitor),
        }
    }

    // The lists are built outside the generic methods. A closure in those methods would give each visitor its own
    // iterator type, and with it its own copy of serde's list and map deserializers.
    fn items(self) -> Result<Vec<Self>, Error> {
        let items: Vec<&RawValue> = serde_json::from_str(self.0)?;
        Ok(items.into_iter().map(|item| Self(item.get())).collect())
    }

    fn entries(self) -> Result<Vec<(String, Self)>, Error> {
        let Entries(entries) = serde_json::from_str(self.0)?;
        Ok(entries.into_iter().map(|(name, value)| (name, Self(value.get()))).collect())
    }

    fn not_a_list_error(self, expected: &dyn Expected) -> Error {
        let Err(error) = self.text().deserialize_seq(RejectingVisitor(expected));
        error
    }

    fn not_an_object_error(self, expected: &dyn Expected) -> Error {
        let Err(error) = self.text().deserialize_map(RejectingVisitor(expected));
        error
    }
}

/// Obtains serde_json's error for a value of the wrong type. Passing the real visitor would produce the same error, but
/// would compile that visitor and those of all its fields for one more deserializer.
struct RejectingVisitor<'a>(&'a dyn Expected);

impl Visitor<'_> for RejectingVisitor<'_> {
    type Value = !;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Expected::fmt(self.0, f)
    }
}

/// The value of a number without a fraction, if it fits into 64 bits.
pub fn parse_integer(text: &str) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');

    // Move the decimal point: append zeros, or remove digits that must all be zeros.
    let zeros = exponent.parse::<i32>().ok()?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let digits = format!("{integer}{fraction}");
    let digits = match usize::try_from(zeros) {
        Ok(zeros) => digits + &"0".repeat(Some(zeros).filter(|zeros| *zeros <= DIGITS_MAX)?),
        Err(_) => {
            let (whole, rest) = digits.split_at_checked(digits.len().checked_sub(zeros.unsigned_abs() as usize)?)?;
            rest.bytes().all(|digit| digit == b'0').then(|| whole.to_owned())?
        }
    };

    let number: i128 = digits.parse().ok()?;
    (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&number).then_some(number)
}

const DIGITS_MAX: usize = 20;

macro_rules! integers {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.integer(visitor)
        })*
    };
}

macro_rules! as_written {
    ($($method:ident)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.text().$method(visitor)
        })*
    };
}

impl<'de> Deserializer<'de> for LenientIntegers<'de> {
    type Error = Error;

    integers! { deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 }

    as_written! {
        deserialize_any deserialize_bool deserialize_f32 deserialize_f64 deserialize_char deserialize_str deserialize_string
        deserialize_bytes deserialize_byte_buf deserialize_unit deserialize_identifier deserialize_ignored_any
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0 == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        // serde_json uses names that begin with `$` to request the unparsed text.
        if name.starts_with('$') {
            return self.text().deserialize_newtype_struct(name, visitor);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.0.starts_with('[') {
            return Err(self.not_a_list_error(&visitor));
        }

        let mut items = SeqDeserializer::new(self.items()?.into_iter());
        let list = visitor.visit_seq(&mut items)?;
        items.end().map(|()| list)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.0.starts_with('{') {
            return Err(self.not_an_object_error(&visitor));
        }

        let mut entries = MapDeserializer::new(self.entries()?.into_iter());
        let map = visitor.visit_map(&mut entries)?;
        entries.end().map(|()| map)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        self.text().deserialize_unit_struct(name, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.text().deserialize_enum(name, variants, visitor)
    }
}

impl<'de> IntoDeserializer<'de, Error> for LenientIntegers<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// An object's fields in order. Duplicates are preserved so that the target type can reject them.
struct Entries<'de>(Vec<(String, &'de RawValue)>);

impl<'de> Deserialize<'de> for Entries<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(EntriesVisitor)
    }
}

struct EntriesVisitor;

impl<'de> Visitor<'de> for EntriesVisitor {
    type Value = Entries<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Entries<'de>, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry()? {
            entries.push(entry);
        }
        Ok(Entries(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_recognized_by_value() {
        for (text, number) in [
            ("2", 2),
            ("2.0", 2),
            ("-3.00", -3),
            ("1e3", 1000),
            ("1E+3", 1000),
            ("1.25e2", 125),
            ("1500e-2", 15),
            ("-0.0", 0),
            ("0e9", 0),
            ("1.8446744073709551615e19", i128::from(u64::MAX)),
        ] {
            assert_eq!(parse_integer(text), Some(number), "{text}");
        }
        for text in ["1.5", "1e-1", "1e400", "1e-400", "18446744073709551616", "null", "\"2\"", "[1]", "-", "15e-3"] {
            assert_eq!(parse_integer(text), None, "{text}");
        }
    }
}
