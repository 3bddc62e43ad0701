//! Decides whether the text of a function alone determines its results.

use oxc_allocator::Allocator;
use oxc_ast::AstKind;
use oxc_ast_visit::Visit;
use oxc_parser::Parser;
use oxc_span::SourceType;
use std::collections::BTreeSet;
use std::mem::{replace, take};

/// Globals that a module is not expected to redefine.
const GLOBALS: &str = "Array BigInt Boolean Date Infinity JSON Math NaN Number Object String \
    isFinite isNaN parseFloat parseInt undefined";

#[derive(Default)]
struct Scope {
    used: BTreeSet<String>,
    /// A `var` counts only for its block, which errs on the safe side.
    bound: BTreeSet<String>,
}

#[derive(Default)]
struct Names {
    scope: Scope,
    outer: Vec<Scope>,
    /// Other code may give a function properties.
    functions: BTreeSet<String>,
}

/// Whether a node may declare names that the code around it cannot see.
fn is_scope(node: AstKind<'_>) -> bool {
    use AstKind::*;
    matches!(
        node,
        Function(_) | ArrowFunctionExpression(_) | FunctionBody(_) | Class(_) | StaticBlock(_)
    ) || matches!(node, BlockStatement(_) | CatchClause(_) | SwitchCase(_))
        || matches!(node, ForStatement(_) | ForInStatement(_) | ForOfStatement(_))
}

impl<'a> Visit<'a> for Names {
    fn enter_node(&mut self, node: AstKind<'a>) {
        if is_scope(node) {
            self.outer.push(take(&mut self.scope));
        }
        match node {
            AstKind::IdentifierReference(it) => _ = self.scope.used.insert(it.name.to_string()),
            AstKind::BindingIdentifier(it) => _ = self.scope.bound.insert(it.name.to_string()),
            AstKind::Function(it) => self.functions.extend(it.name().map(|name| name.to_string())),
            _ => {}
        }
    }

    fn leave_node(&mut self, node: AstKind<'a>) {
        if is_scope(node) {
            let outer = self.outer.pop().unwrap_or_default();
            let Scope { used, bound } = replace(&mut self.scope, outer);
            let is_free = |name: &String| !bound.contains(name) || self.functions.contains(name);
            self.scope.used.extend(used.into_iter().filter(is_free));
        }
    }
}

/// Whether a function names only its own variables and standard globals.
pub(crate) fn is_self_contained(function: &str) -> bool {
    let (allocator, source) = (Allocator::default(), format!("({function}\n)"));
    let (parsed, mut names) =
        (Parser::new(&allocator, &source, SourceType::mjs()).parse(), Names::default());
    names.visit_program(&parsed.program);
    let is_global = |name: &String| GLOBALS.split(' ').any(|it| it == name);
    parsed.errors.is_empty() && names.scope.used.iter().all(is_global)
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_function_that_names_anything_of_its_module_is_not_self_contained() {
        for (function, expected) in [
            ("(state) => state.until", true),
            ("({ at, days }) => { const day = 864e5; return Date.parse(at) + days * day; }", true),
            ("function expires(state) { return state.LIFE ?? undefined; }", true),
            ("(state) => Math.max(...state.items.map((item) => item.at + state.life))", true),
            ("(state) => { for (const at of state.times) { if (at) return at; } }", true),
            ("(state) => state.at + LIFE", false),
            ("(state) => state.times.map((life) => life)[0] + life", false),
            ("(state) => { if (state.life) { const { life } = state; } return life; }", false),
            ("(state) => { for (const life of state.times); return life; }", false),
            ("(state, at = life) => { const life = 1; return at + life; }", false),
            ("(state, life = limits.cart) => state.at + life", false),
            ("function expires(state) { return state.at + expires.life; }", false),
            ("function () { [native code] }", false),
            ("until(state) { return state.at; }", false),
        ] {
            assert_eq!(super::is_self_contained(function), expected, "{function}");
        }
    }
}
