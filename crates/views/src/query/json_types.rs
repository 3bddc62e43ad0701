//! The operand of `$type`: types of JSON values, under the names and numbers that MongoDB uses.

use crate::collection::documents::typed;
use crate::collection::paths::elements;
use crate::definition::value::{Kind, Value};

/// A set of types, with a bit for the number of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JsonTypes(u32);

const DOUBLE: u32 = 1;
const STRING: u32 = 2;
const OBJECT: u32 = 3;
const ARRAY: u32 = 4;
const BOOL: u32 = 8;
const NULL: u32 = 10;
const INT: u32 = 16;
const LONG: u32 = 18;
const NAMES: [(&str, u32); 8] = [
    ("double", DOUBLE),
    ("string", STRING),
    ("object", OBJECT),
    ("array", ARRAY),
    ("bool", BOOL),
    ("null", NULL),
    ("int", INT),
    ("long", LONG),
];
/// The most characters of an operand that an error repeats.
const SHOWN_MAX: usize = 100;

impl JsonTypes {
    /// Parses a name, a number, or an array of them. The types that only BSON has are errors,
    /// because they would silently match nothing.
    pub fn parse(json: &str) -> Result<JsonTypes, String> {
        let mut all = Vec::from_iter(elements(json));
        all.extend(all.is_empty().then_some(json));
        let bits = |json: &str| {
            let is_named = |(name, number): &(&str, u32)| {
                json == format!("\"{name}\"") || json.parse() == Ok(*number)
            };
            match NAMES.into_iter().find(is_named) {
                Some((_, number)) => Ok(1 << number),
                None if json == r#""number""# => Ok(1 << DOUBLE | 1 << INT | 1 << LONG),
                None => Err(format!(
                    "$type {} is not a type of JSON; the types are number, {}. A time is a string \
                     or a number",
                    String::from_iter(json.chars().take(SHOWN_MAX)),
                    NAMES.map(|(name, _)| name).join(", ")
                )),
            }
        };
        all.into_iter().try_fold(0, |set, json| Ok(set | bits(json)?)).map(JsonTypes)
    }

    /// Whether a canonical JSON value has one of these types.
    pub(crate) fn contains(self, json: &str) -> bool {
        let number = match json.as_bytes().first() {
            Some(b'"') => STRING,
            Some(b'{') => OBJECT,
            Some(b'[') => ARRAY,
            Some(b't' | b'f') => BOOL,
            Some(b'n') => NULL,
            // JavaScript handlers store 1.0 as 1, so the way of writing a number must not matter.
            _ => match typed(Kind::Integer, json) {
                Some(Value::Integer(whole)) if i32::try_from(whole).is_ok() => INT,
                Some(_) => LONG,
                None => DOUBLE,
            },
        };
        self.0 >> number & 1 == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_have_the_names_and_numbers_of_mongodb() {
        let values =
            ["1", "2147483648", "18446744073709551615", "1.0", "1.5", "\"1\"", "null", "[]"];
        for (operand, expected) in [
            (r#""int""#, "1 1.0"),
            ("18", "2147483648"),
            (r#""double""#, "18446744073709551615 1.5"),
            (r#""number""#, "1 2147483648 18446744073709551615 1.0 1.5"),
            (r#"[2,"null","array"]"#, "\"1\" null []"),
        ] {
            let types = JsonTypes::parse(operand).unwrap();
            let found = Vec::from_iter(values.into_iter().filter(|it| types.contains(it)));
            assert_eq!(found.join(" "), expected);
        }
        for wrong in [r#""date""#, r#""boolean""#, "9", "[]", "[[2]]", "null", "true"] {
            assert!(JsonTypes::parse(wrong).unwrap_err().contains("not a type"), "{wrong}");
        }
    }
}
