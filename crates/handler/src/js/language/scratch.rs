//! The scratch global: a writable object that inherits from the frozen global object.
//!
//! Libraries keep their settings on `globalThis`. The scratch global belongs to one evaluation of a
//! module, like the module's own variables, so nothing on it survives a command.

use super::script;
use super::sources::mentions;
use rquickjs::{Ctx, Error, Function, Object, Undefined, Value};

/// The names of the scratch global.
pub(super) const NAMES: [&str; 3] = ["globalThis", "self", "global"];

/// The object that holds the scratch global of a realm.
pub(crate) struct Scratch<'js>(pub Object<'js>);

impl<'js> Scratch<'js> {
    /// Creates the holder. The prelude defines the names, unless no source contains one: script has
    /// no other way to reach a global object, and the accessors cost memory in each realm.
    pub(crate) fn new(ctx: &Ctx<'js>, sources: &[&String]) -> Result<Scratch<'js>, Error> {
        // An identifier can be spelled with escapes.
        let may_name = |text: &str| NAMES.iter().chain(&["\\u"]).any(|name| mentions(text, name));
        if !sources.iter().any(|text| may_name(text)) {
            let holder = Object::new(ctx.clone())?;
            holder.set("current", Undefined)?;
            holder.set("install", Function::new(ctx.clone(), |ctx: Ctx<'js>| ctx.globals())?)?;
            return Ok(Scratch(holder));
        }
        let script = script::compile(ctx, "quokka:global", include_str!("scratch.js"))?;
        script.call((NAMES.to_vec(),)).map(Scratch)
    }

    /// What the names refer to. It is undefined until one of them is used.
    pub(crate) fn get(&self) -> Result<Value<'js>, Error> {
        self.0.get("current")
    }

    /// Makes the names refer to another object.
    pub(crate) fn set(&self, global: Value<'js>) -> Result<(), Error> {
        self.0.set("current", global)
    }

    /// Drops the scratch global.
    pub(crate) fn clear(&self) -> Result<(), Error> {
        self.0.set("current", Undefined)
    }
}
