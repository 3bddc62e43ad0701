//! The host functions of `encoding.js`.

use crate::js::language::bytes::{with_bytes, with_utf8};
use rquickjs::convert::List;
use rquickjs::{Ctx, Error, Function, Object, TypedArray, Value};

/// How many bytes one call decodes. Replacing invalid bytes can triple their size.
const CHUNK: usize = 1 << 16;

/// Adds the functions to `host`.
pub(super) fn offer<'js>(host: &Object<'js>) -> Result<(), Error> {
    host.set("encodeUtf8", Function::new(host.ctx().clone(), encode)?)?;
    host.set("decodeUtf8", Function::new(host.ctx().clone(), decode)?)
}

fn encode<'js>(ctx: Ctx<'js>, text: rquickjs::String<'js>) -> Result<TypedArray<'js, u8>, Error> {
    with_utf8(text, |bytes| TypedArray::new_copy(ctx, bytes))?
}

/// Decodes a chunk that starts at `from`. Returns its text, its end, and whether it was valid.
///
/// The chunk ends before an incomplete character, unless that is the end of the whole input.
fn decode(bytes: Value<'_>, from: usize, is_last: bool) -> Result<List<Decoded>, Error> {
    with_bytes(bytes, |bytes| {
        let rest = bytes.get(from..).unwrap_or_default();
        let mut chunk = &rest[..rest.len().min(CHUNK)];
        if !is_last || chunk.len() < rest.len() {
            chunk = &chunk[..chunk.len() - incomplete_len(chunk)];
        }
        let text = String::from_utf8_lossy(chunk);
        let is_valid = matches!(text, std::borrow::Cow::Borrowed(_));
        List((text.into_owned(), from + chunk.len(), is_valid))
    })
}

type Decoded = (String, usize, bool);

/// How many bytes at the end are the beginning of a valid character.
fn incomplete_len(bytes: &[u8]) -> usize {
    let is_incomplete = |len: &usize| {
        std::str::from_utf8(&bytes[bytes.len() - len..])
            .is_err_and(|error| error.valid_up_to() == 0 && error.error_len().is_none())
    };
    (1..=bytes.len().min(3)).find(is_incomplete).unwrap_or(0)
}
