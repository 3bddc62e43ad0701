//! The host functions of `quokka:crypto`. They hash the engine's memory without copying it.

use crate::js::language::bytes::with_bytes;
use crate::js::language::script;
use hmac::{Hmac, Mac};
use rquickjs::{Ctx, Error, Function, Object, TypedArray, Value};
use sha2::{Digest, Sha256};

/// Creates the functions of the module.
pub(super) fn functions<'js>(ctx: &Ctx<'js>) -> Result<Object<'js>, Error> {
    let host = (Function::new(ctx.clone(), sha256)?, Function::new(ctx.clone(), hmac)?);
    script::compile(ctx, "quokka:crypto", include_str!("crypto.js"))?.call(host)
}

fn sha256<'js>(ctx: Ctx<'js>, data: Value<'js>) -> Result<TypedArray<'js, u8>, Error> {
    TypedArray::new_copy(ctx, with_bytes(data, |data| Sha256::digest(data))?)
}

fn hmac<'js>(
    ctx: Ctx<'js>,
    key: Value<'js>,
    data: Value<'js>,
) -> Result<TypedArray<'js, u8>, Error> {
    // HMAC accepts keys of any length.
    let mut mac = with_bytes(key, Hmac::<Sha256>::new_from_slice)?.map_err(|_| Error::Unknown)?;
    with_bytes(data, |data| mac.update(data))?;
    TypedArray::new_copy(ctx, mac.finalize().into_bytes())
}
