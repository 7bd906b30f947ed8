//! [`Variants`]: a serde serializer that only collects the enum variants within a value.

use std::collections::BTreeSet;
use std::fmt::Error;

use serde::ser::{self, Serialize, Serializer};

type Name = &'static str;
type Walked = Result<(), Error>;

/// Each enum with its variant.
pub(super) struct Variants<'a>(pub(super) &'a mut BTreeSet<(Name, Name)>);

/// Methods for values that have no enum within.
macro_rules! leaves {
    ($($method:ident($($argument:ty)?)),*) => {
        $(fn $method(self $(, _: $argument)?) -> Walked {
            Ok(())
        })*
    };
}

impl Serializer for &mut Variants<'_> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    leaves! {
        serialize_bool(bool), serialize_char(char), serialize_f32(f32), serialize_f64(f64),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64),
        serialize_i128(i128), serialize_u128(u128), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_none(), serialize_unit(), serialize_unit_struct(Name)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Walked {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: Name, value: &T) -> Walked {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, of: Name, _: u32, variant: Name) -> Walked {
        self.0.insert((of, variant));
        Ok(())
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        of: Name,
        _: u32,
        variant: Name,
        value: &T,
    ) -> Walked {
        self.0.insert((of, variant));
        value.serialize(self)
    }

    fn serialize_tuple_variant(
        self,
        of: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Self, Error> {
        self.0.insert((of, variant));
        Ok(self)
    }

    fn serialize_struct_variant(
        self,
        of: Name,
        _: u32,
        variant: Name,
        _: usize,
    ) -> Result<Self, Error> {
        self.0.insert((of, variant));
        Ok(self)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_struct(self, _: Name, _: usize) -> Result<Self, Error> {
        Ok(self)
    }
}

/// The traits for the parts of a compound value, each of which is walked in turn.
macro_rules! compounds {
    ($($kind:ident { $($method:ident($($key:ty)?)),+ })*) => {
        $(impl ser::$kind for &mut Variants<'_> {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $key,)? value: &T) -> Walked {
                value.serialize(&mut **self)
            })+

            fn end(self) -> Walked {
                Ok(())
            }
        })*
    };
}

compounds! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key(), serialize_value() }
    SerializeStruct { serialize_field(Name) }
    SerializeStructVariant { serialize_field(Name) }
}
