//! Parses JSON into JavaScript values.

use crate::integers::SchemaNode;
use quokka_core::Json;
use quokka_core::json::SAFE_INTEGER_MAX;
use rquickjs::object::Property;
use rquickjs::{Array, Atom, BigInt, Ctx, Error, Object, Value};
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use std::fmt;

/// Parses a document, or the part of one at `node`. Fails only if the engine is out of memory, and
/// leaves its exception pending.
///
/// `node` determines which integers are always `BigInt`. Integers that a Number cannot represent
/// become `BigInt` anywhere.
pub(crate) fn to_js<'js>(
    ctx: &Ctx<'js>,
    json: &Json,
    node: Option<SchemaNode<'_>>,
) -> Result<Value<'js>, Error> {
    let text = json.as_str();
    let node = node.filter(|node| !node.is_empty());
    if node.is_some() || has_long_number(text.as_bytes()) {
        let mut reader = serde_json::Deserializer::from_str(text);
        return Build { ctx, node }.deserialize(&mut reader).map_err(|_| Error::Exception);
    }
    // One extra byte for the terminator that the engine requires.
    let mut bytes = Vec::with_capacity(text.len() + 1);
    bytes.extend_from_slice(text.as_bytes());
    ctx.json_parse(bytes)
}

/// Whether the JSON may contain an integer beyond 2^53-1, that is, a run of 16 digits.
///
/// Any such run includes one of the sampled positions, so most bytes are never read.
pub(super) fn has_long_number(text: &[u8]) -> bool {
    const DIGITS: usize = 16;
    (DIGITS - 1..text.len()).step_by(DIGITS).any(|at| {
        let is_digit = |byte: &&u8| byte.is_ascii_digit();
        let before = text[..at].iter().rev().take(DIGITS).take_while(is_digit).count();
        text[at].is_ascii_digit()
            && before + text[at..].iter().take(DIGITS).take_while(is_digit).count() >= DIGITS
    })
}

/// Builds a JavaScript value during deserialization.
struct Build<'a, 'js> {
    ctx: &'a Ctx<'js>,
    /// The value's location, or `None` if the schema declares no `BigInt` at or below it.
    node: Option<SchemaNode<'a>>,
}

impl<'a, 'js> Build<'a, 'js> {
    fn below(&self, step: impl FnOnce(&SchemaNode<'a>) -> SchemaNode<'a>) -> Build<'a, 'js> {
        Build { ctx: self.ctx, node: self.node.as_ref().map(step).filter(|node| !node.is_empty()) }
    }

    fn is_big(&self) -> bool {
        self.node.as_ref().is_some_and(SchemaNode::is_big)
    }
}

impl<'de, 'js> DeserializeSeed<'de> for Build<'_, 'js> {
    type Value = Value<'js>;

    fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<Value<'js>, D::Error> {
        reader.deserialize_any(self)
    }
}

impl<'de, 'js> Visitor<'de> for Build<'_, 'js> {
    type Value = Value<'js>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<Value<'js>, E> {
        Ok(Value::new_null(self.ctx.clone()))
    }

    fn visit_bool<E: serde::de::Error>(self, value: bool) -> Result<Value<'js>, E> {
        Ok(Value::new_bool(self.ctx.clone(), value))
    }

    fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<Value<'js>, E> {
        if value.unsigned_abs() <= SAFE_INTEGER_MAX as u64 && !self.is_big() {
            return self.visit_f64(value as f64);
        }
        BigInt::from_i64(self.ctx.clone(), value).map(BigInt::into_value).map_err(E::custom)
    }

    fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<Value<'js>, E> {
        if value <= SAFE_INTEGER_MAX as u64 && !self.is_big() {
            return self.visit_f64(value as f64);
        }
        BigInt::from_u64(self.ctx.clone(), value).map(BigInt::into_value).map_err(E::custom)
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Value<'js>, E> {
        Ok(Value::new_number(self.ctx.clone(), value))
    }

    fn visit_str<E: serde::de::Error>(self, value: &str) -> Result<Value<'js>, E> {
        rquickjs::String::from_str(self.ctx.clone(), value)
            .map(rquickjs::String::into_value)
            .map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Value<'js>, A::Error> {
        let array = Array::new(self.ctx.clone()).map_err(serde::de::Error::custom)?;
        let mut index = 0;
        while let Some(element) =
            elements.next_element_seed(self.below(|node| node.element(index)))?
        {
            array.set(index, element).map_err(serde::de::Error::custom)?;
            index += 1;
        }
        Ok(array.into_value())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value<'js>, A::Error> {
        let object = Object::new(self.ctx.clone()).map_err(serde::de::Error::custom)?;
        while let Some(key) = members.next_key::<std::borrow::Cow<'de, str>>()? {
            let member = members.next_value_seed(self.below(|node| node.member(&key)))?;
            let atom = Atom::from_str(self.ctx.clone(), &key).map_err(serde::de::Error::custom)?;
            // Define rather than set, so that keys such as "__proto__" and "constructor" are plain
            // data.
            let property = Property::from(member).writable().enumerable().configurable();
            object.prop(atom, property).map_err(serde::de::Error::custom)?;
        }
        Ok(object.into_value())
    }
}
