//! Creates objects whose properties are read-only from the start. Every command needs one as its
//! context, and a literal with `Object.freeze` takes about 1.5 times as long.

#![allow(unsafe_code, reason = "the safe functions are slower than `Object.freeze`")]

use rquickjs::object::Property;
use rquickjs::{Ctx, Error, Object, Value, qjs};
use std::ffi::c_int;
use std::slice;

/// What a factory holds for a property: its name, whether it is enumerable, and an object with all
/// properties up to it. That object keeps its shape in the engine's cache.
type Field<V> = [V; 3];

/// Returns a function that makes an object of its arguments, which are the values of these
/// properties in order. The object is still extensible.
pub(super) fn factory<'js>(
    ctx: Ctx<'js>,
    enumerable: Vec<Value<'js>>,
    hidden: Vec<Value<'js>>,
) -> Result<Value<'js>, Error> {
    let names = Vec::from_iter(enumerable.iter().chain(&hidden));
    let mut fields: Vec<Field<Value<'js>>> = Vec::new();
    for (last, name) in names.iter().enumerate() {
        let sample = Object::new(ctx.clone())?;
        for (at, name) in names[..=last].iter().enumerate() {
            let property = Property::from(0);
            let property = if at < enumerable.len() { property.enumerable() } else { property };
            sample.prop(Value::clone(name), property)?;
        }
        let is_enumerable = Value::new_bool(ctx.clone(), last < enumerable.len());
        fields.push([Value::clone(name), is_enumerable, sample.into_value()]);
    }
    let mut data = Vec::from_iter(fields.as_flattened().iter().map(Value::as_raw));
    // The engine stores this length in one byte.
    let len = u8::try_from(data.len()).map_err(|_| Error::Unknown)?.into();
    let (raw, count) = (ctx.as_raw().as_ptr(), fields.len() as c_int);
    // SAFETY: `fields` keeps the `len` values of `data` alive, and the engine duplicates them. The
    // caller owns the result.
    unsafe {
        let made = qjs::JS_NewCFunctionData(raw, Some(make), count, count, len, data.as_mut_ptr());
        if qjs::JS_IsException(made) {
            Err(Error::Exception)
        } else {
            Ok(Value::from_raw(ctx, made))
        }
    }
}

unsafe extern "C" fn make(
    ctx: *mut qjs::JSContext,
    _this: qjs::JSValue,
    _argument_count: c_int,
    arguments: *mut qjs::JSValue,
    count: c_int,
    data: *mut qjs::JSValue,
) -> qjs::JSValue {
    // SAFETY: the engine passes the `count` fields from `factory`, and pads the arguments to the
    // function's length, which is `count` too. Only `object` and `atom` are owned here.
    unsafe {
        let fields = slice::from_raw_parts(data.cast::<Field<qjs::JSValue>>(), count as usize);
        let object = qjs::JS_NewObject(ctx);
        if qjs::JS_IsException(object) {
            return object;
        }
        for (at, [name, is_enumerable, _]) in fields.iter().enumerate() {
            let mut flags = qjs::JS_PROP_HAS_VALUE | qjs::JS_PROP_HAS_ENUMERABLE;
            if qjs::JS_VALUE_GET_BOOL(*is_enumerable) {
                flags |= qjs::JS_PROP_ENUMERABLE;
            }
            let atom = qjs::JS_ValueToAtom(ctx, *name);
            let (value, none) = (*arguments.add(at), qjs::JS_UNDEFINED);
            let has_failed = atom == qjs::JS_ATOM_NULL
                || qjs::JS_DefineProperty(ctx, object, atom, value, none, none, flags as c_int) < 0;
            qjs::JS_FreeAtom(ctx, atom);
            if has_failed {
                qjs::JS_FreeValue(ctx, object);
                return qjs::JS_EXCEPTION;
            }
        }
        object
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rquickjs::{Context, Function, Runtime};

    /// The engine asserts that no object is left when its runtime is dropped.
    fn eval(memory_limit: usize, script: &str) -> String {
        let runtime = Runtime::new().unwrap();
        runtime.set_memory_limit(memory_limit);
        Context::full(&runtime).unwrap().with(|ctx| {
            ctx.globals().set("factory", Function::new(ctx.clone(), factory)).unwrap();
            ctx.eval(format!("const make = factory(['b', 'a'], ['c', 'd']); {script}")).unwrap()
        })
    }

    #[test]
    fn arguments_become_read_only_properties() {
        let script = "JSON.stringify([make(), make({}, 2, [3], 4, 5)].map((it) =>
            [Object.isFrozen(Object.preventExtensions(it)), Reflect.ownKeys(it).join(''), it, it.c]))";
        let expected = r#"[[true,"bacd",{},null],[true,"bacd",{"b":{},"a":2},[3]]]"#;
        assert_eq!(eval(1 << 20, script), expected);
    }

    #[test]
    fn running_out_of_memory_throws_and_leaks_nothing() {
        let script = "let last;
            try { do last = make(last, 1, 2, 3); while (last.d === 3); } catch { last = 'thrown'; }
            last";
        for extra in 0..64 {
            assert_eq!(eval((1 << 19) + extra * 8, script), "thrown");
        }
    }
}
