//! Objects of the engine as documents.

use quokka_core::batch::SchemaError;
use quokka_core::json::{DEPTH_MAX, write_f64, write_string};
use rquickjs::atom::PredefinedAtom;
use rquickjs::object::Filter;
use rquickjs::{Atom, Coerced, Error, Function, Object, Type, Value};
use std::fmt;

/// Where the last string of a document must end if [`Writer::bytes_max`] is lower. Up to here, the
/// check of the whole event reports the size, and a command that only reads succeeds.
const LAST_STRING_END_MAX: usize = 8 << 20;

/// Why a value could not be written.
#[derive(Debug)]
pub enum WriteError {
    /// It is no JSON, and where.
    Invalid(SchemaError),
    /// Script that ran on the way threw, or the engine broke; see the context.
    Engine(Error),
    /// Its text is longer than allowed.
    TooLarge,
    /// The command has used up its time.
    Overrun,
}

impl From<Error> for WriteError {
    fn from(error: Error) -> WriteError {
        WriteError::Engine(error)
    }
}

/// What writing gives.
pub type Written<T> = Result<T, WriteError>;

fn invalid<T>(message: impl Into<String>) -> Written<T> {
    Err(WriteError::Invalid(SchemaError { pointer: String::new(), message: message.into() }))
}

/// Puts one more step in front of the pointer of an error on its way up.
fn under<T>(written: Written<T>, step: impl fmt::Display) -> Written<T> {
    written.map_err(|error| match error {
        WriteError::Invalid(SchemaError { pointer, message }) => {
            let step = step.to_string().replace('~', "~0").replace('/', "~1");
            WriteError::Invalid(SchemaError { pointer: format!("/{step}{pointer}"), message })
        }
        other => other,
    })
}

/// Writes JavaScript values as canonical text.
pub struct Writer<'a, 'js> {
    /// The prelude's function that takes the primitive out of a wrapper.
    pub unbox: &'a Function<'js>,
    /// `Object.prototype`: what a plain object inherits from.
    pub plain: &'a Object<'js>,
    /// The function that gives what a recording proxy stands for, and nothing for any other; none
    /// where nothing is recorded.
    pub unwrap: Option<&'a Function<'js>>,
    /// Where the text goes.
    pub out: &'a mut String,
    /// The longest text.
    pub bytes_max: usize,
    /// Whether the command has used up its time.
    pub is_overrun: &'a dyn Fn() -> bool,
}

impl<'js> Writer<'_, 'js> {
    /// Writes one document. `undefined`, functions and symbols are no documents.
    pub fn document(&mut self, value: Value<'js>) -> Written<()> {
        if self.value(value, Key::None, 0)? {
            Ok(())
        } else {
            invalid("undefined, functions and symbols are no JSON")
        }
    }

    /// Writes a value that stands at `key` inside a document, `depth` levels below its top. False,
    /// and nothing, where JSON leaves it out.
    pub fn value(&mut self, value: Value<'js>, key: Key<'_>, depth: usize) -> Written<bool> {
        if (self.is_overrun)() {
            return Err(WriteError::Overrun);
        }
        if self.out.len() > self.bytes_max {
            return Err(WriteError::TooLarge);
        }
        match value.type_of() {
            Type::Null => self.out.push_str("null"),
            Type::Bool => {
                self.out.push_str(if value.as_bool() == Some(true) { "true" } else { "false" })
            }
            Type::Int => {
                self.out.push_str(itoa::Buffer::new().format(value.as_int().unwrap_or_default()))
            }
            Type::Float => {
                let number = value.as_float().unwrap_or(f64::NAN);
                if !write_f64(self.out, number) {
                    let name = if number.is_nan() {
                        "NaN"
                    } else if number > 0.0 {
                        "Infinity"
                    } else {
                        "-Infinity"
                    };
                    return invalid(format!("{name} is no JSON"));
                }
            }
            Type::String => self.string(&text(&value)?)?,
            Type::BigInt => self.big_int(value)?,
            Type::Array | Type::Object | Type::Exception => return self.nested(value, key, depth),
            // The engine does not tell whether it stands for an array.
            Type::Proxy => {
                if let Some(unwrap) = self.unwrap {
                    let recorded: Value<'js> = unwrap.call((value,))?;
                    if recorded.is_object() {
                        return self.nested(recorded, key, depth);
                    }
                }
                return invalid("a Proxy is no JSON; copy it into a plain object or an array");
            }
            Type::Promise => {
                return invalid("a promise is no JSON; handlers run to their end without waiting");
            }
            Type::Undefined
            | Type::Uninitialized
            | Type::Symbol
            | Type::Function
            | Type::Constructor => return Ok(false),
            Type::Module | Type::Unknown => return invalid("an internal value is no JSON"),
        }
        Ok(true)
    }

    /// Checks the length before the copy, and again after it because of escapes.
    fn string(&mut self, text: &str) -> Written<()> {
        let bytes_max = self.bytes_max.max(LAST_STRING_END_MAX);
        if self.out.len() + text.len() > bytes_max {
            return Err(WriteError::TooLarge);
        }
        write_string(self.out, text);
        if self.out.len() > bytes_max { Err(WriteError::TooLarge) } else { Ok(()) }
    }

    fn big_int(&mut self, value: Value<'js>) -> Written<()> {
        let Coerced(digits) = value.get::<Coerced<String>>()?;
        if digits.parse::<i64>().is_err() && digits.parse::<u64>().is_err() {
            return invalid("an integer beyond 64 bits is no JSON here");
        }
        self.out.push_str(&digits);
        Ok(())
    }

    fn nested(&mut self, value: Value<'js>, key: Key<'_>, depth: usize) -> Written<bool> {
        let Some(object) = value.as_object() else {
            return invalid("an internal value is no JSON");
        };
        if depth == DEPTH_MAX {
            return invalid(format!("nested deeper than {DEPTH_MAX} levels, or a part of itself"));
        }
        let to_json: Value<'js> = object.get(PredefinedAtom::ToJSON)?;
        if let Some(to_json) = to_json.as_function() {
            let shown: Value<'js> =
                to_json.call((rquickjs::function::This(object.clone()), key.to_string()))?;
            // What `toJSON` gives is shown as it is: its own `toJSON` is not asked.
            return match shown.type_of() {
                Type::Array | Type::Object | Type::Exception => self.container(shown, depth),
                _ => self.value(shown, key, depth),
            };
        }
        self.container(value, depth)
    }

    fn container(&mut self, value: Value<'js>, depth: usize) -> Written<bool> {
        let Some(object) = value.as_object() else {
            return invalid("an internal value is no JSON");
        };
        if value.is_array() {
            self.array(object, depth)?;
            return Ok(true);
        }
        if object.get_prototype().is_some_and(|prototype| prototype != *self.plain) {
            let shown: Value<'js> = self.unbox.call((object.clone(),))?;
            if shown.is_undefined() {
                return invalid(
                    "a Map or Set holds nothing that JSON shows; use a plain object or an array",
                );
            }
            if !shown.is_object() {
                return self.value(shown, Key::None, depth);
            }
        }
        self.object(object, depth)?;
        Ok(true)
    }

    fn array(&mut self, array: &Object<'js>, depth: usize) -> Written<()> {
        let length: f64 = array.get(PredefinedAtom::Length)?;
        // Each element takes a byte and a comma at least: an array without end is refused at once,
        // and not when the command's time is used up.
        if self.out.len() as f64 + 2.0 * length > self.bytes_max as f64 {
            return Err(WriteError::TooLarge);
        }
        self.out.push('[');
        let mut index = 0_u32;
        while f64::from(index) < length {
            if index > 0 {
                self.out.push(',');
            }
            let element: Value<'js> = array.get(index)?;
            if !under(self.value(element, Key::Index(index), depth + 1), index)? {
                self.out.push_str("null");
            }
            index += 1;
        }
        self.out.push(']');
        Ok(())
    }

    fn object(&mut self, object: &Object<'js>, depth: usize) -> Written<()> {
        let mut keys = Vec::new();
        let (mut is_sorted, mut key_bytes) = (true, 0);
        for atom in object.own_keys::<Atom<'js>>(Filter::default()) {
            let atom = atom?;
            let key = match text(&atom.to_value()?) {
                Err(WriteError::Invalid(_)) => {
                    return invalid("a key holds half of a surrogate pair");
                }
                other => other?,
            };
            key_bytes += key.len();
            if key_bytes > self.bytes_max {
                return Err(WriteError::TooLarge);
            }
            is_sorted = is_sorted && keys.last().is_none_or(|(last, _)| *last < key);
            keys.push((key, atom));
        }
        if !is_sorted {
            keys.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        }
        self.out.push('{');
        let mut is_first = true;
        for (key, atom) in keys {
            let member: Value<'js> = object.get(atom)?;
            let start = self.out.len();
            if !is_first {
                self.out.push(',');
            }
            write_string(self.out, &key);
            self.out.push(':');
            if under(self.value(member, Key::Name(&key), depth + 1), &key)? {
                is_first = false;
            } else {
                self.out.truncate(start);
            }
        }
        self.out.push('}');
        Ok(())
    }
}

/// The text of a string value.
pub(super) fn text(value: &Value<'_>) -> Written<String> {
    let Some(string) = value.as_string() else { return invalid("an internal value is no JSON") };
    match string.to_string() {
        Ok(text) => Ok(text),
        Err(Error::Utf8(_)) => invalid("a string holds half of a surrogate pair"),
        Err(error) => Err(WriteError::Engine(error)),
    }
}

/// Under which key a value stands, as `toJSON` is told.
#[derive(Clone, Copy)]
pub enum Key<'a> {
    /// Under none.
    None,
    /// A place in an array.
    Index(u32),
    /// A key of an object.
    Name(&'a str),
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::None => Ok(()),
            Key::Index(index) => index.fmt(f),
            Key::Name(name) => f.write_str(name),
        }
    }
}
