//! Canonical JSON: the single form in which quokka stores and returns documents.
//!
//! A [`Json`] comes from [`Json::canonical`] or from another `Json`. It is valid UTF-8, has no
//! duplicate keys or whitespace, nests at most [`DEPTH_MAX`] levels, has only representable
//! numbers, and has its keys sorted by their UTF-8 bytes. Two documents are equal exactly when
//! their bytes are. Canonicalization is a single pass that writes the output directly, without
//! building a tree.
//!
//! A number is written as an integer if its value is an integer of at most 2^53-1, or if it is an
//! integer literal that fits i64 or u64. Any other number is written in the shortest form that
//! parses to the same f64, always with a point or an exponent so that it remains a float. A literal
//! with digits that its f64 would lose is refused.

mod reader;
mod rounding;

use bytestring::ByteString;
use reader::{LongDecimals, Reader};
use std::fmt;

pub use rounding::is_rounded;

/// The nesting limit for arrays and objects. MySQL's JSON functions have the same limit.
pub const DEPTH_MAX: usize = 100;

/// The largest integer that an f64 represents unambiguously: 2^53 - 1.
pub const SAFE_INTEGER_MAX: f64 = 9_007_199_254_740_991.0;

/// One JSON document in canonical form; a clone shares the text.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Json(ByteString);

/// Why the input is not valid JSON, and where.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason} at byte {offset}")]
pub struct JsonError {
    /// What is wrong.
    reason: JsonErrorReason,
    /// The byte offset in the input.
    pub offset: usize,
}

/// The kinds of invalid input.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum JsonErrorReason {
    /// The input ends inside a value.
    #[error("unexpected end of input")]
    UnexpectedEnd,
    /// A byte that is not valid here.
    #[error("unexpected character")]
    UnexpectedCharacter,
    /// More data after the value.
    #[error("unexpected data after the value")]
    TrailingData,
    /// A UTF-8 byte-order mark at the start.
    #[error("unexpected byte-order mark")]
    ByteOrderMark,
    /// Bytes that are not UTF-8.
    #[error("invalid UTF-8")]
    InvalidUtf8,
    /// A control character inside a string, unescaped.
    #[error("unescaped control character in a string")]
    ControlCharacter,
    /// A backslash that does not start a valid escape.
    #[error("invalid escape in a string")]
    InvalidEscape,
    /// Half of a surrogate pair.
    #[error("lone surrogate in a string")]
    LoneSurrogate,
    /// The same key twice in one object.
    #[error("duplicate key in an object")]
    DuplicateKey,
    /// A malformed number, such as `01` or `1.`.
    #[error("invalid number")]
    InvalidNumber,
    /// An integer outside i64 and u64.
    #[error(
        "integer outside the 64-bit range (send it as a string, and declare its field as a decimal)"
    )]
    IntegerRange,
    /// A number that an f64 turns into infinity or zero.
    #[error("number outside the range of a 64-bit float")]
    FloatRange,
    /// A number with digits that an f64 loses.
    #[error(
        "number with more digits than a 64-bit float keeps (send it as a string or as an integer \
         of a smaller unit, or round it to 15 digits)"
    )]
    FloatPrecision,
    /// Nested deeper than [`DEPTH_MAX`].
    #[error("nested deeper than 100 levels")]
    TooDeep,
}

impl Json {
    /// Parses JSON into its canonical form. [`JsonErrorReason`] lists the possible errors.
    pub fn canonical(text: &[u8]) -> Result<Json, JsonError> {
        Json::canonical_around(text, 0)
    }

    /// Like [`Json::canonical`], for an envelope that contains documents `levels` deep. Those may
    /// nest as deeply as a standalone document.
    pub fn canonical_around(text: &[u8], levels: usize) -> Result<Json, JsonError> {
        Json::read(text, levels, LongDecimals::Refuse)
    }

    /// Like [`Json::canonical`], for a sender that cannot correct its JSON. A number with digits
    /// that an f64 would lose becomes a string with its literal.
    pub fn canonical_quoting(text: &[u8]) -> Result<Json, JsonError> {
        Json::read(text, 0, LongDecimals::Quote)
    }

    fn read(text: &[u8], levels: usize, long_decimals: LongDecimals) -> Result<Json, JsonError> {
        let fail = |reason, offset| Err(JsonError { reason, offset });
        if text.starts_with(b"\xef\xbb\xbf") {
            return fail(JsonErrorReason::ByteOrderMark, 0);
        }
        let text = match std::str::from_utf8(text) {
            Ok(text) => text,
            Err(error) => return fail(JsonErrorReason::InvalidUtf8, error.valid_up_to()),
        };
        let mut reader = Reader {
            text,
            bytes: text.as_bytes(),
            at: 0,
            out: String::with_capacity(text.len()),
            depth: 0,
            depth_max: DEPTH_MAX + levels,
            long_decimals,
        };
        reader.space();
        reader.value()?;
        reader.space();
        if reader.at < text.len() {
            return fail(JsonErrorReason::TrailingData, reader.at);
        }
        Ok(Json(reader.out.into()))
    }

    /// Wraps JSON that quokka itself wrote in canonical form, such as a stored column.
    ///
    /// Nothing is checked: the caller guarantees the form.
    pub fn trusted(text: impl Into<ByteString>) -> Json {
        Json(text.into())
    }

    /// The document `null`.
    pub fn null() -> Json {
        Json(ByteString::from_static("null"))
    }

    /// The document `{}`.
    pub fn empty_object() -> Json {
        Json(ByteString::from_static("{}"))
    }

    /// An object of these fields, given in canonical order with canonical values.
    pub fn object<'f>(fields: impl IntoIterator<Item = (&'f str, &'f str)>) -> Json {
        let mut text = String::from("{");
        for (name, value) in fields {
            text.push_str(if text.len() > 1 { "," } else { "" });
            write_string(&mut text, name);
            text.push(':');
            text.push_str(value);
        }
        Json::trusted(text + "}")
    }

    /// Serializes a value as canonical JSON. Fails if the value nests too deeply or contains a map
    /// whose keys are not strings.
    pub fn from_serialize<T: serde::Serialize + ?Sized>(value: &T) -> Result<Json, String> {
        let text = serde_json::to_vec(value).map_err(|error| error.to_string())?;
        Json::canonical(&text).map_err(|error| error.to_string())
    }

    /// The canonical text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether both share one buffer, which proves equality without reading it. Documents in
    /// different buffers may still be equal.
    pub fn is_same_buffer(&self, other: &Json) -> bool {
        std::ptr::eq(self.as_str(), other.as_str())
    }

    /// Length of the text in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Always false, because a document has at least one character.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the document is `null`.
    pub fn is_null(&self) -> bool {
        self.as_str() == "null"
    }

    /// The document as a serde value, for schemas and typed handlers.
    pub fn parse<T: serde::de::DeserializeOwned>(&self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.as_str())
    }
}

impl fmt::Debug for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Serializes as a string that contains the JSON. quokka's processes exchange documents in this
/// form.
impl serde::Serialize for Json {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> serde::Deserialize<'de> for Json {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Json, D::Error> {
        String::deserialize(deserializer).map(Json::trusted)
    }
}

/// Appends a string literal in canonical form: the short escapes, `\u00xx` for other control
/// characters, all else as is.
pub fn write_string(out: &mut String, text: &str) {
    out.push('"');
    let mut rest = text;
    while let Some(at) = first_to_escape(rest.as_bytes()) {
        let byte = rest.as_bytes()[at];
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        match byte {
            b'"' => out.push_str("\\\""),
            b'\\' => out.push_str("\\\\"),
            0x08 => out.push_str("\\b"),
            0x09 => out.push_str("\\t"),
            0x0a => out.push_str("\\n"),
            0x0c => out.push_str("\\f"),
            0x0d => out.push_str("\\r"),
            control => {
                const HEX: &[u8; 16] = b"0123456789abcdef";
                out.push_str("\\u00");
                out.push(HEX[usize::from(control >> 4)] as char);
                out.push(HEX[usize::from(control & 15)] as char);
            }
        }
    }
    out.push_str(rest);
    out.push('"');
}

/// The position of the first quote, backslash or control character. Tests eight bytes at a time.
fn first_to_escape(bytes: &[u8]) -> Option<usize> {
    let repeated = |byte: u8| u64::from_ne_bytes([byte; 8]);
    // A subtraction sets the high bit of the first byte that is below the bound.
    let has_below =
        |word: u64, bound: u8| word.wrapping_sub(repeated(bound)) & !word & repeated(0x80) != 0;
    let has = |word: u64, byte: u8| has_below(word ^ repeated(byte), 1);
    let is_plain = |word: &u64| !(has_below(*word, 0x20) || has(*word, b'"') || has(*word, b'\\'));
    let words = bytes.as_chunks().0.iter().map(|chunk| u64::from_ne_bytes(*chunk));
    let skipped = 8 * words.take_while(is_plain).count();
    let at = bytes[skipped..].iter().position(|byte| matches!(byte, ..0x20 | b'"' | b'\\'))?;
    Some(skipped + at)
}

/// Appends a finite number in canonical form. For NaN and the infinities, appends nothing and
/// returns false.
pub fn write_f64(out: &mut String, number: f64) -> bool {
    if !number.is_finite() {
        return false;
    }
    if number.fract() == 0.0 && number.abs() <= SAFE_INTEGER_MAX {
        out.push_str(itoa::Buffer::new().format(number as i64));
    } else {
        out.push_str(ryu::Buffer::new().format_finite(number));
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use JsonErrorReason::*;

    fn canonical(text: &str) -> String {
        Json::canonical(text.as_bytes()).map_or_else(
            |error| format!("{:?}@{}", error.reason, error.offset),
            |json| json.to_string(),
        )
    }

    #[test]
    fn every_byte_to_escape_is_found_at_every_position() {
        for filler in [b' ', b'#', b'a', 0x80, 0xa2, 0xff] {
            for byte in 0..=u8::MAX {
                for at in 0..19 {
                    let mut bytes = [filler; 19];
                    bytes[at] = byte;
                    let expected = (byte < 0x20 || b"\"\\".contains(&byte)).then_some(at);
                    assert_eq!(first_to_escape(&bytes), expected, "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn input_is_canonicalized() {
        for (text, expected) in [
            (" null ", "null"),
            ("true", "true"),
            (r#"{"zeta":1, "alpha":[1 , 2],"b":{}}"#, r#"{"alpha":[1,2],"b":{},"zeta":1}"#),
            (
                r#"{"b":{"d":1,"c":2},"a":{"f":[{"z":1,"y":2}]}}"#,
                r#"{"a":{"f":[{"y":2,"z":1}]},"b":{"c":2,"d":1}}"#,
            ),
            (
                r#""\u0041\/\u00e9\ud83d\ude00\u0000\u001f\u007f\n""#,
                "\"A/é😀\\u0000\\u001f\u{7f}\\n\"",
            ),
            (r#"{"__proto__":1,"constructor":2}"#, r#"{"__proto__":1,"constructor":2}"#),
            (r#"{"a\"b":1,"\u00e9":2}"#, "{\"a\\\"b\":1,\"é\":2}"),
            ("9007199254740993", "9007199254740993"),
            ("18446744073709551615", "18446744073709551615"),
            ("-9223372036854775808", "-9223372036854775808"),
            ("-0", "0"),
            ("-0.0", "0"),
            ("1.0", "1"),
            ("1e2", "100"),
            ("0e999999999", "0"),
            ("9007199254740991.0", "9007199254740991"),
            ("9007199254740992.0", "9007199254740992.0"),
            ("1e20", "1e20"),
            ("1e308", "1e308"),
            ("5e-324", "5e-324"),
            ("1.5777777777770001", "1.5777777777770001"),
            ("117.63331139400017", "117.63331139400017"),
            ("0.10000000000000001", "0.1"),
        ] {
            assert_eq!(canonical(text), expected, "{text}");
        }
    }

    #[test]
    fn invalid_input_fails_with_its_offset() {
        for (text, reason, offset) in [
            ("", UnexpectedEnd, 0),
            ("\u{feff}1", ByteOrderMark, 0),
            ("1 2", TrailingData, 2),
            ("{}x", TrailingData, 2),
            ("nul", UnexpectedEnd, 3),
            ("nulL", UnexpectedCharacter, 3),
            ("NaN", UnexpectedCharacter, 0),
            ("[1,]", UnexpectedCharacter, 3),
            (r#"{"a":1,}"#, UnexpectedCharacter, 7),
            (r#"{"a" 1}"#, UnexpectedCharacter, 5),
            (r#"{"charge":1,"charge":1000}"#, DuplicateKey, 12),
            (r#"{"a":1,"\u0061":2}"#, DuplicateKey, 7),
            (r#""\ud800""#, LoneSurrogate, 1),
            (r#""\udc00""#, LoneSurrogate, 1),
            (r#""\ud800\ud800""#, LoneSurrogate, 1),
            (r#""\x""#, InvalidEscape, 2),
            ("\"a\nb\"", ControlCharacter, 2),
            ("01", InvalidNumber, 0),
            ("1.", UnexpectedEnd, 2),
            ("1.x", InvalidNumber, 2),
            ("-", UnexpectedEnd, 1),
            ("[12345678901234567.89]", FloatPrecision, 1),
            ("9007199254740993.0", FloatPrecision, 0),
            ("1e400", FloatRange, 0),
            ("-1e400", FloatRange, 0),
            ("1e309", FloatRange, 0),
            ("1e-400", FloatRange, 0),
            ("1e999999999", FloatRange, 0),
            ("18446744073709551616", IntegerRange, 0),
            ("-9223372036854775809", IntegerRange, 0),
        ] {
            assert_eq!(
                Json::canonical(text.as_bytes()),
                Err(JsonError { reason, offset }),
                "{text}"
            );
        }
        let unsorted = Json::canonical(br#"{"b":1,"a":2,"b":3}"#);
        assert_eq!(unsorted.map_err(|error| error.reason), Err(DuplicateKey));
        assert_eq!(Json::canonical(b"\"\xff\"").map_err(|error| error.reason), Err(InvalidUtf8));
        assert_eq!(
            Json::canonical("9".repeat(10_000).as_bytes()).map_err(|error| error.reason),
            Err(IntegerRange)
        );
    }

    #[test]
    fn only_numbers_that_would_be_rounded_are_quoted() {
        let text = br#"{"b":-1.000000000000000001E+2,"a":[19.90,9007199254740993,3e-324]}"#;
        let expected = r#"{"a":[19.9,9007199254740993,"3e-324"],"b":"-1.000000000000000001E+2"}"#;
        assert_eq!(Json::canonical_quoting(text).unwrap().as_str(), expected);
    }

    #[test]
    fn nesting_is_accepted_to_one_hundred_levels() {
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        assert!(Json::canonical_around(nested(DEPTH_MAX + 3).as_bytes(), 3).is_ok());
        for depth in [1, 31, 32, 100] {
            assert_eq!(canonical(&nested(depth)), nested(depth));
        }
        for depth in [101, 127, 128, 10_000, 1_000_000] {
            assert_eq!(
                Json::canonical(nested(depth).as_bytes()).map_err(|error| error.reason),
                Err(TooDeep),
                "{depth}"
            );
            assert_eq!(
                Json::canonical_around(nested(depth + 3).as_bytes(), 3)
                    .map_err(|error| error.reason),
                Err(TooDeep),
                "{depth}"
            );
        }
    }

    mod properties {
        use super::*;
        use proptest::prelude::*;
        use serde_json::Value;

        fn value() -> impl Strategy<Value = Value> {
            let leaf = prop_oneof![
                Just(Value::Null),
                any::<bool>().prop_map(Value::from),
                any::<i64>().prop_map(Value::from),
                any::<u64>().prop_map(Value::from),
                any::<f64>().prop_map(Value::from),
                any::<String>().prop_map(Value::from),
            ];
            leaf.prop_recursive(6, 64, 8, |inner| {
                prop_oneof![
                    prop::collection::vec(inner.clone(), 0..8).prop_map(Value::from),
                    prop::collection::vec((any::<String>(), inner), 0..8)
                        .prop_map(|members| Value::Object(members.into_iter().collect())),
                ]
            })
        }

        /// Equal as documents: numbers by value, so that `1.0` is `1`.
        fn same(a: &Value, b: &Value) -> bool {
            match (a, b) {
                (Value::Number(a), Value::Number(b)) => {
                    a == b
                        || (a.is_f64() != b.is_f64() && a.as_f64() == b.as_f64())
                        || a.as_f64() == Some(0.0) && b.as_f64() == Some(0.0)
                }
                (Value::Array(a), Value::Array(b)) => {
                    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
                }
                (Value::Object(a), Value::Object(b)) => {
                    a.len() == b.len()
                        && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| same(a, b)))
                }
                (a, b) => a == b,
            }
        }

        proptest! {
            #[test]
            fn canonical_text_means_the_same_and_is_stable(value in value()) {
                for text in [serde_json::to_string(&value).unwrap(), serde_json::to_string_pretty(&value).unwrap()] {
                    let json = Json::canonical(text.as_bytes()).unwrap();
                    prop_assert!(same(&value, &json.parse().unwrap()), "{text} became {json}");
                    prop_assert_eq!(&Json::canonical(json.as_str().as_bytes()).unwrap(), &json);
                }
            }

            #[test]
            fn whatever_is_accepted_is_json(bytes in prop::collection::vec(prop::sample::select(b"{}[]\":,\\u0d8eE+-.19 tfn\xc3\xa9".to_vec()), 0..40)) {
                if let Ok(json) = Json::canonical(&bytes) {
                    let ours: Value = json.parse().unwrap();
                    prop_assert!(same(&serde_json::from_slice(&bytes).unwrap(), &ours));
                }
            }
        }
    }

    #[test]
    fn the_error_for_a_long_integer_suggests_a_string() {
        let error = Json::canonical(b"18446744073709551616").unwrap_err().to_string();
        assert!(error.contains("send it as a string"), "{error}");
    }
}
