//! Finds NaN and infinity in a request. `serde_json` would write them as `null`.

use serde::Serialize;
use serde::ser::{self, Error as _};
use serde_json::Error;

/// Whether JSON can represent every number in the value.
pub(super) fn is_finite(value: &impl Serialize) -> bool {
    value.serialize(Finite).is_ok()
}

/// Writes nothing, and fails at the first number that is not finite.
struct Finite;

type Checked = Result<(), Error>;

macro_rules! accept {
    ($($method:ident($($argument:ty),*)),* => $accepted:tt: $output:ty) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$output, Error> {
            Ok($accepted)
        }
    )*};
}

macro_rules! descend {
    ($receiver:ty: $($method:ident($($argument:ty),*)),*) => {$(
        fn $method<T>(self: $receiver, $(_: $argument,)* value: &T) -> Checked
        where
            T: Serialize + ?Sized,
        {
            value.serialize(Finite)
        }
    )*};
}

macro_rules! compound {
    ($($kind:ident: $($method:ident($($argument:ty),*)),*;)*) => {$(
        impl ser::$kind for Finite {
            type Ok = ();
            type Error = Error;

            descend!(&mut Self: $($method($($argument),*)),*);
            accept!(end() => (): ());
        }
    )*};
}

impl ser::Serializer for Finite {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    fn serialize_f32(self, number: f32) -> Checked {
        self.serialize_f64(number.into())
    }

    fn serialize_f64(self, number: f64) -> Checked {
        if number.is_finite() { Ok(()) } else { Err(Error::custom(number)) }
    }

    accept! {
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64),
        serialize_bool(bool), serialize_char(char), serialize_str(&str), serialize_bytes(&[u8]),
        serialize_none(), serialize_unit(), serialize_unit_struct(&str),
        serialize_unit_variant(&str, u32, &str) => (): ()
    }
    accept! {
        serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize),
        serialize_tuple_struct(&str, usize), serialize_tuple_variant(&str, u32, &str, usize),
        serialize_struct(&str, usize), serialize_struct_variant(&str, u32, &str, usize)
        => Finite: Self
    }
    descend! {
        Self: serialize_some(), serialize_newtype_struct(&str),
        serialize_newtype_variant(&str, u32, &str)
    }
}

compound! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(&str);
    SerializeStructVariant: serialize_field(&str);
}
