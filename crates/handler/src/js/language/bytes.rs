//! Lends the bytes of strings and typed arrays to host functions.
//!
//! A copy would not count against the memory limit of the handler. The callbacks may create values,
//! but must not run script, which could resize or detach an array.

#![allow(unsafe_code, reason = "the engine exposes its memory only through raw pointers")]

use rquickjs::{Error, TypedArray, Value};

/// Calls `read` with a string in UTF-8. A lone surrogate appears as three invalid bytes.
pub(super) fn with_utf8<T>(
    string: rquickjs::String<'_>,
    read: impl FnOnce(&[u8]) -> T,
) -> Result<T, Error> {
    let text = string.to_cstring()?;
    // SAFETY: `text` owns `len` bytes at this pointer until it is dropped, and they never change.
    Ok(read(unsafe { std::slice::from_raw_parts(text.as_ptr().cast(), text.len()) }))
}

/// Calls `read` with a string in UTF-8, or with the contents of a `Uint8Array`.
pub(super) fn with_bytes<T>(value: Value<'_>, read: impl FnOnce(&[u8]) -> T) -> Result<T, Error> {
    if let Some(string) = value.as_string() {
        return with_utf8(string.clone(), read);
    }
    let array = TypedArray::<u8>::from_value(value)?;
    // SAFETY: `array` keeps the buffer alive, and `read` runs no script.
    match unsafe { array.as_bytes() } {
        Some(bytes) => Ok(read(bytes)),
        None => {
            // The array is detached, and so is empty. The engine has thrown an error about it.
            array.ctx().catch();
            Ok(read(&[]))
        }
    }
}
