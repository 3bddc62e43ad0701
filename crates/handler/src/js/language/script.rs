//! Compiles scripts that consist of one function expression.

use rquickjs::context::EvalOptions;
use rquickjs::{Ctx, Error, Function};

/// Evaluates a function expression in strict mode. Stack traces and dynamic imports use `name`.
pub(super) fn compile<'js>(
    ctx: &Ctx<'js>,
    name: &str,
    source: &str,
) -> Result<Function<'js>, Error> {
    let mut options = EvalOptions::default();
    options.filename = Some(name.to_owned());
    ctx.eval_with_options(source, options)
}
