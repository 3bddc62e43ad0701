//! Parses JSON and writes its canonical form.

use super::{JsonError, JsonErrorReason, first_to_escape, is_rounded, write_f64, write_string};
use std::borrow::Cow;
use std::ops::Range;

/// A field of the object being written: its key, and the range of `"key":value` in the output.
pub(super) struct Field<'a> {
    pub(super) key: Cow<'a, str>,
    pub(super) written: Range<usize>,
}

/// What to do with a number that has digits which an f64 would lose.
#[derive(Clone, Copy)]
pub(super) enum LongDecimals {
    Refuse,
    /// Write its literal as a string.
    Quote,
}

pub(super) struct Reader<'a> {
    pub(super) text: &'a str,
    pub(super) bytes: &'a [u8],
    pub(super) at: usize,
    pub(super) out: String,
    pub(super) depth: usize,
    pub(super) depth_max: usize,
    pub(super) long_decimals: LongDecimals,
}

impl<'a> Reader<'a> {
    pub(super) fn fail<T>(&self, reason: JsonErrorReason) -> Result<T, JsonError> {
        Err(JsonError { reason, offset: self.at })
    }

    /// Fails for the next byte, or because there is none.
    fn fail_at_next<T>(&self, reason: JsonErrorReason) -> Result<T, JsonError> {
        self.fail(if self.at < self.bytes.len() { reason } else { JsonErrorReason::UnexpectedEnd })
    }

    pub(super) fn space(&mut self) {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.bytes.get(self.at) {
            self.at += 1;
        }
    }

    pub(super) fn value(&mut self) -> Result<(), JsonError> {
        match self.bytes.get(self.at) {
            Some(b'{') => self.nested(Self::object),
            Some(b'[') => self.nested(Self::array),
            Some(b'"') => self.string().map(drop),
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b't') => self.word("true"),
            Some(b'f') => self.word("false"),
            Some(b'n') => self.word("null"),
            _ => self.fail_at_next(JsonErrorReason::UnexpectedCharacter),
        }
    }

    pub(super) fn nested(
        &mut self,
        read: fn(&mut Self) -> Result<(), JsonError>,
    ) -> Result<(), JsonError> {
        if self.depth == self.depth_max {
            return self.fail(JsonErrorReason::TooDeep);
        }
        self.depth += 1;
        self.at += 1;
        read(self)?;
        self.depth -= 1;
        Ok(())
    }

    pub(super) fn word(&mut self, word: &str) -> Result<(), JsonError> {
        let rest = &self.bytes[self.at..];
        if rest.starts_with(word.as_bytes()) {
            self.at += word.len();
            self.out.push_str(word);
            return Ok(());
        }
        self.at += rest.iter().zip(word.bytes()).take_while(|(a, b)| **a == *b).count();
        self.fail_at_next(JsonErrorReason::UnexpectedCharacter)
    }

    /// Consumes `byte` if it is the next one, and returns whether it was.
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.bytes.get(self.at) == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Skips whitespace and consumes `byte`, or fails.
    pub(super) fn expect(&mut self, byte: u8) -> Result<(), JsonError> {
        self.space();
        if self.take(byte) {
            return Ok(());
        }
        self.fail_at_next(JsonErrorReason::UnexpectedCharacter)
    }

    /// Consumes the delimiter after an element. Returns true for a comma and false for `close`.
    pub(super) fn another(&mut self, close: u8) -> Result<bool, JsonError> {
        self.space();
        if self.take(b',') {
            self.space();
            return Ok(true);
        }
        self.expect(close).map(|()| false)
    }

    /// Consumes `close` and returns true if the array or object is empty.
    pub(super) fn closes(&mut self, close: u8) -> bool {
        self.space();
        self.take(close)
    }

    pub(super) fn array(&mut self) -> Result<(), JsonError> {
        self.out.push('[');
        if !self.closes(b']') {
            loop {
                self.value()?;
                if !self.another(b']')? {
                    break;
                }
                self.out.push(',');
            }
        }
        self.out.push(']');
        Ok(())
    }

    pub(super) fn object(&mut self) -> Result<(), JsonError> {
        self.out.push('{');
        if !self.closes(b'}') {
            let start = self.out.len();
            let mut members: Vec<Field<'a>> = Vec::new();
            let mut sorted = true;
            loop {
                let key_at = self.at;
                if self.bytes.get(self.at) != Some(&b'"') {
                    return self.fail_at_next(JsonErrorReason::UnexpectedCharacter);
                }
                let from = self.out.len();
                let key = self.string()?;
                if let Some(last) = members.last() {
                    match last.key.cmp(&key) {
                        std::cmp::Ordering::Less => {}
                        std::cmp::Ordering::Equal => {
                            return Err(JsonError {
                                reason: JsonErrorReason::DuplicateKey,
                                offset: key_at,
                            });
                        }
                        std::cmp::Ordering::Greater => sorted = false,
                    }
                }
                self.expect(b':')?;
                self.out.push(':');
                self.space();
                self.value()?;
                members.push(Field { key, written: from..self.out.len() });
                if !self.another(b'}')? {
                    break;
                }
                self.out.push(',');
            }
            if !sorted {
                self.sort(start, members)?;
            }
        }
        self.out.push('}');
        Ok(())
    }

    /// Sorts the fields written since `start` by key.
    pub(super) fn sort(
        &mut self,
        start: usize,
        mut members: Vec<Field<'a>>,
    ) -> Result<(), JsonError> {
        members.sort_by(|a, b| a.key.cmp(&b.key));
        if members.windows(2).any(|pair| pair[0].key == pair[1].key) {
            return self.fail(JsonErrorReason::DuplicateKey);
        }
        let mut ordered = String::with_capacity(self.out.len() - start);
        for (index, member) in members.into_iter().enumerate() {
            if index > 0 {
                ordered.push(',');
            }
            ordered.push_str(&self.out[member.written]);
        }
        self.out.truncate(start);
        self.out.push_str(&ordered);
        Ok(())
    }

    /// Writes a string literal, starting at its opening quote. Returns its content.
    fn string(&mut self) -> Result<Cow<'a, str>, JsonError> {
        let from = self.at;
        self.at += 1;
        let plain = self.unescaped();
        if self.take(b'"') {
            self.out.push_str(&self.text[from..self.at]);
            return Ok(Cow::Borrowed(plain));
        }
        let text = self.rest_of_string(plain.to_owned())?;
        write_string(&mut self.out, &text);
        Ok(Cow::Owned(text))
    }

    /// Consumes the characters of a string that stand for themselves.
    fn unescaped(&mut self) -> &'a str {
        let rest = &self.text[self.at..];
        let length = first_to_escape(rest.as_bytes()).unwrap_or(rest.len());
        self.at += length;
        &rest[..length]
    }

    /// Decodes the rest of a string literal, and appends it to `text`.
    fn rest_of_string(&mut self, mut text: String) -> Result<String, JsonError> {
        loop {
            text.push_str(self.unescaped());
            match self.bytes.get(self.at) {
                None => return self.fail(JsonErrorReason::UnexpectedEnd),
                Some(b'"') => {
                    self.at += 1;
                    return Ok(text);
                }
                Some(b'\\') => text.push(self.escape()?),
                Some(_) => return self.fail(JsonErrorReason::ControlCharacter),
            }
        }
    }

    /// Decodes one escape, starting at its backslash.
    pub(super) fn escape(&mut self) -> Result<char, JsonError> {
        let start = self.at;
        self.at += 1;
        let Some(kind) = self.bytes.get(self.at) else {
            return self.fail(JsonErrorReason::UnexpectedEnd);
        };
        let simple = match kind {
            b'"' => '"',
            b'\\' => '\\',
            b'/' => '/',
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                self.at += 1;
                let unit = self.hex4()?;
                let lone = Err(JsonError { reason: JsonErrorReason::LoneSurrogate, offset: start });
                let code = match unit {
                    0xd800..=0xdbff if self.bytes[self.at..].starts_with(b"\\u") => {
                        self.at += 2;
                        match self.hex4()? {
                            low @ 0xdc00..=0xdfff => {
                                0x10000 + ((unit - 0xd800) << 10) + (low - 0xdc00)
                            }
                            _ => return lone,
                        }
                    }
                    unit => unit,
                };
                return char::from_u32(code).map_or(lone, Ok);
            }
            _ => return self.fail(JsonErrorReason::InvalidEscape),
        };
        self.at += 1;
        Ok(simple)
    }

    pub(super) fn hex4(&mut self) -> Result<u32, JsonError> {
        let mut unit = 0;
        for _ in 0..4 {
            let digit = self.bytes.get(self.at).and_then(|byte| char::from(*byte).to_digit(16));
            let Some(digit) = digit else {
                return self.fail_at_next(JsonErrorReason::InvalidEscape);
            };
            unit = unit * 16 + digit;
            self.at += 1;
        }
        Ok(unit)
    }

    /// Consumes one or more digits.
    pub(super) fn digits(&mut self) -> Result<(), JsonError> {
        let from = self.at;
        while self.bytes.get(self.at).is_some_and(u8::is_ascii_digit) {
            self.at += 1;
        }
        if self.at > from {
            return Ok(());
        }
        self.fail_at_next(JsonErrorReason::InvalidNumber)
    }

    pub(super) fn number(&mut self) -> Result<(), JsonError> {
        let from = self.at;
        let fail = |reason| Err(JsonError { reason, offset: from });
        self.take(b'-');
        let leading_zero = self.bytes.get(self.at) == Some(&b'0');
        let integer_from = self.at;
        self.digits()?;
        if leading_zero && self.at > integer_from + 1 {
            return fail(JsonErrorReason::InvalidNumber);
        }
        let integer_end = self.at;
        if self.take(b'.') {
            self.digits()?;
        }
        let mantissa = &self.bytes[from..self.at];
        if self.take(b'e') || self.take(b'E') {
            if let Some(b'+' | b'-') = self.bytes.get(self.at) {
                self.at += 1;
            }
            self.digits()?;
        }
        let literal = &self.text[from..self.at];
        if self.at == integer_end {
            if let Ok(number) = literal.parse::<i64>() {
                self.out.push_str(itoa::Buffer::new().format(number));
            } else if let Ok(number) = literal.parse::<u64>() {
                self.out.push_str(itoa::Buffer::new().format(number));
            } else {
                return fail(JsonErrorReason::IntegerRange);
            }
            return Ok(());
        }
        let Ok(number) = literal.parse::<f64>() else {
            return fail(JsonErrorReason::InvalidNumber);
        };
        // Underflow to zero loses the value, just as overflow to infinity does.
        let underflow = number == 0.0 && mantissa.iter().any(|byte| (b'1'..=b'9').contains(byte));
        if underflow || !number.is_finite() {
            return fail(JsonErrorReason::FloatRange);
        }
        if !is_rounded(literal, number) {
            write_f64(&mut self.out, number);
            return Ok(());
        }
        match self.long_decimals {
            LongDecimals::Refuse => return fail(JsonErrorReason::FloatPrecision),
            LongDecimals::Quote => write_string(&mut self.out, literal),
        }
        Ok(())
    }
}
