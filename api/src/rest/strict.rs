//! Reads a request body as its JSON schema describes it.
//!
//! `serde_json` alone would take an array for a struct and an object for an enumeration value, and
//! would refuse `3.0` for an integer.
//!
//! Invariant: an error names the field, and never quotes a value of the wrong type, which may be a
//! secret.

use std::fmt::Display;

use serde::de::value::{MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{self, DeserializeOwned, Expected, IntoDeserializer, Unexpected, Visitor};
use serde_json::{Number, Value};

/// Up to here, a floating-point number holds every integer exactly.
const EXACT_MAX: f64 = (1_u64 << 53) as f64;

/// Why a body does not fit its form.
#[derive(Debug, thiserror::Error)]
#[error("{}: {message}", if path.is_empty() { "the body" } else { path })]
pub(super) struct Mismatch {
    /// The keys that lead to the value, joined by dots.
    path: String,
    message: String,
}

impl Mismatch {
    /// The keys that lead to the value, unless it is the whole body.
    pub(super) fn field(&self) -> Option<String> {
        (!self.path.is_empty()).then(|| self.path.clone())
    }
}

impl de::Error for Mismatch {
    fn custom<T: Display>(message: T) -> Self {
        let (path, message) = (String::new(), message.to_string());
        Self { path, message }
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let expected = expected.to_string();
        let in_json = match expected.as_str() {
            "u8" => "an integer from 0 to 255",
            "u16" => "an integer from 0 to 65535",
            "u32" => "an integer from 0 to 2^32 - 1",
            "u64" => "an integer from 0 to 2^63 - 1",
            "a sequence" => "an array",
            other => other,
        };
        Self::custom(format!("expected {in_json}"))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }
}

/// Reads `value` as a `T`.
pub(super) fn read<T: DeserializeOwned>(value: &Value) -> Result<T, Mismatch> {
    T::deserialize(Field { key: "", value })
}

#[derive(Clone, Copy)]
struct Field<'a> {
    /// Empty for the whole body, and for the items of an array.
    key: &'a str,
    value: &'a Value,
}

impl Field<'_> {
    fn locate(self, mut error: Mismatch) -> Mismatch {
        let dot = if self.key.is_empty() || error.path.is_empty() {
            ""
        } else {
            "."
        };
        error.path = format!("{}{dot}{}", self.key, error.path);
        error
    }

    fn expected(self, what: &str) -> Mismatch {
        self.locate(de::Error::custom(format!("expected {what}")))
    }
}

/// OpenAPI's `int64` is signed, and generated clients could not read a larger number back.
#[expect(clippy::cast_possible_truncation, reason = "it is whole and in range")]
fn unsigned(number: &Number) -> Option<u64> {
    let is_whole = |float: &f64| float.fract() == 0.0 && float.abs() <= EXACT_MAX;
    let whole = || number.as_f64().filter(is_whole).map(|float| float as i64);
    u64::try_from(number.as_i64().or_else(whole)?).ok()
}

impl<'de> de::Deserializer<'de> for Field<'de> {
    type Error = Mismatch;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        let result = match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(*flag),
            Value::Number(number) => match unsigned(number) {
                Some(integer) => visitor.visit_u64(integer),
                None => visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::String(text) => visitor.visit_str(text),
            Value::Array(items) => {
                let items = items.iter().map(|value| Field { key: "", value });
                visitor.visit_seq(SeqDeserializer::new(items))
            }
            Value::Object(fields) => {
                let fields = fields
                    .iter()
                    .map(|(key, value)| (key.as_str(), Field { key, value }));
                visitor.visit_map(MapDeserializer::new(fields))
            }
        };
        result.map_err(|error| self.locate(error))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Mismatch> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.value {
            Value::Object(_) => self.deserialize_any(visitor),
            _ => Err(self.expected("a JSON object")),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Mismatch> {
        match self.value.as_str().filter(|text| variants.contains(text)) {
            Some(variant) => visitor.visit_enum(StrDeserializer::new(variant)),
            None => Err(self.expected(&format!("one of {}", variants.join(", ")))),
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Mismatch> for Field<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use hedgerow_admin::DiskChange;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_error_names_the_field_and_not_its_value() {
        let chap = json!({ "access": { "chap": { "user": "u", "secret": 123_456_789_012_u64 } } });
        for (body, expected) in [
            (json!([]), "the body: expected a JSON object"),
            (
                json!({ "qos": [10, 1 << 20] }),
                "qos: expected a JSON object",
            ),
            (
                json!({ "residence": { "hdd": null } }),
                "residence: expected one of hdd, flash, auto",
            ),
            (
                json!({ "qos": { "max_iops": -1 } }),
                "qos.max_iops: expected an integer from 0 to 2^63 - 1",
            ),
            (
                json!({ "replication_factor": 256 }),
                "replication_factor: expected an integer from 0 to 255",
            ),
            (
                json!({ "data_centres": [1] }),
                "data_centres: expected a string",
            ),
            (
                json!({ "access": { "chap": "user:secret" } }),
                "access.chap: expected a JSON object",
            ),
            (chap, "access.chap.secret: expected a string"),
        ] {
            assert_eq!(read::<DiskChange>(&body).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn null_differs_from_absent_and_a_whole_number_is_an_integer() {
        let body = json!({ "tenant": null, "replication_factor": 2.0 });
        let change: DiskChange = read(&body).unwrap();
        assert_eq!((change.tenant, change.class), (Some(None), None));
        assert_eq!(change.replication_factor, Some(2));
        for number in [json!(2.5), json!(1_u64 << 63), json!(1e18)] {
            assert!(read::<DiskChange>(&json!({ "qos": { "max_iops": number } })).is_err());
        }
    }
}
