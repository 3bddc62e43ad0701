//! The names and exports of the built-in modules.

use super::{crypto, time};
use rquickjs::module::{Declarations, Declared, Exports, ModuleDef};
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

    /// Declares it to the engine under its specifier.
    pub(crate) fn declare<'js>(
        self,
        ctx: &Ctx<'js>,
        name: &str,
    ) -> Result<Module<'js, Declared>, Error> {
        match self {
            BuiltIn::Time => Module::declare_def::<Time, _>(ctx.clone(), name),
            BuiltIn::Crypto => Module::declare_def::<Crypto, _>(ctx.clone(), name),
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

    fn declare_names(self, declarations: &Declarations<'_>) -> Result<(), Error> {
        self.names().iter().try_for_each(|name| declarations.declare(*name).map(drop))
    }

    fn export<'js>(self, ctx: &Ctx<'js>, exports: &Exports<'js>) -> Result<(), Error> {
        let functions = self.exports(ctx)?;
        for name in self.names() {
            exports.export(*name, functions.get::<_, Function<'js>>(*name)?)?;
        }
        Ok(())
    }
}

struct Time;

impl ModuleDef for Time {
    fn declare(declarations: &Declarations<'_>) -> Result<(), Error> {
        BuiltIn::Time.declare_names(declarations)
    }

    fn evaluate<'js>(ctx: &Ctx<'js>, exports: &Exports<'js>) -> Result<(), Error> {
        BuiltIn::Time.export(ctx, exports)
    }
}

struct Crypto;

impl ModuleDef for Crypto {
    fn declare(declarations: &Declarations<'_>) -> Result<(), Error> {
        BuiltIn::Crypto.declare_names(declarations)
    }

    fn evaluate<'js>(ctx: &Ctx<'js>, exports: &Exports<'js>) -> Result<(), Error> {
        BuiltIn::Crypto.export(ctx, exports)
    }
}
