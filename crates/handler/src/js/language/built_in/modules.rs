//! The names and exports of the built-in modules.

use super::{crypto, time};
use rquickjs::module::{Declarations, Exports, ModuleDef};
use rquickjs::{Ctx, Error, Function, Module, Object};

/// A module that the host implements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BuiltIn {
    Time,
    Crypto,
}

impl BuiltIn {
    /// The module with this import specifier.
    pub(crate) fn named(name: &str) -> Option<BuiltIn> {
        match name {
            "quokka:time" => Some(BuiltIn::Time),
            "quokka:crypto" => Some(BuiltIn::Crypto),
            _ => None,
        }
    }

    /// The names that it exports, sorted like those of a module namespace.
    pub(crate) fn names(self) -> &'static [&'static str] {
        match self {
            BuiltIn::Time => &["add", "instant", "local"],
            BuiltIn::Crypto => &["hmac", "sha256"],
        }
    }

    /// Creates its exports, deeply frozen.
    pub(crate) fn exports<'js>(self, ctx: &Ctx<'js>) -> Result<Object<'js>, Error> {
        let functions = match self {
            BuiltIn::Time => time::functions(ctx)?,
            BuiltIn::Crypto => crypto::functions(ctx)?,
        };
        let freeze: Function<'js> = ctx.globals().get::<_, Object<'js>>("Object")?.get("freeze")?;
        let exports = Object::new(ctx.clone())?;
        exports.set_prototype(None)?;
        for name in self.names() {
            let function = functions.get::<_, Function<'js>>(*name)?.with_name(name)?;
            exports.set(*name, freeze.call::<_, Function<'js>>((function,))?)?;
        }
        freeze.call((exports,))
    }

    fn of(module: &Module<'_>) -> Result<BuiltIn, Error> {
        BuiltIn::named(&module.name::<String>()?).ok_or(Error::Unknown)
    }
}

/// Defines the module under whose specifier it is declared.
impl ModuleDef for BuiltIn {
    fn declare(declarations: &Declarations<'_>) -> Result<(), Error> {
        let names = BuiltIn::of(declarations.module())?.names();
        names.iter().try_for_each(|name| declarations.declare(*name).map(drop))
    }

    fn evaluate<'js>(ctx: &Ctx<'js>, exports: &Exports<'js>) -> Result<(), Error> {
        let built_in = BuiltIn::of(exports.module())?;
        let functions = built_in.exports(ctx)?;
        for name in built_in.names() {
            exports.export(*name, functions.get::<_, Function<'js>>(*name)?)?;
        }
        Ok(())
    }
}
