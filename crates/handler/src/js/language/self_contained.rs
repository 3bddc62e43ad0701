//! Decides whether the text of a function alone determines its results.

use oxc_allocator::Allocator;
use oxc_ast::AstKind;
use oxc_ast_visit::Visit;
use oxc_parser::Parser;
use oxc_span::SourceType;
use std::collections::BTreeSet;

/// Globals that a module is not expected to redefine.
const GLOBALS: &str = "Array BigInt Boolean Date Infinity JSON Math NaN Number Object String \
    isFinite isNaN parseFloat parseInt undefined";

#[derive(Default)]
struct Names {
    used: BTreeSet<String>,
    bound: BTreeSet<String>,
    /// Other code may give a function properties.
    functions: BTreeSet<String>,
}

impl<'a> Visit<'a> for Names {
    fn enter_node(&mut self, node: AstKind<'a>) {
        match node {
            AstKind::IdentifierReference(it) => _ = self.used.insert(it.name.to_string()),
            AstKind::BindingIdentifier(it) => _ = self.bound.insert(it.name.to_string()),
            AstKind::Function(it) => self.functions.extend(it.name().map(|name| name.to_string())),
            _ => {}
        }
    }
}

/// Whether a function names only its own variables and standard globals.
pub(super) fn is_self_contained(function: &str) -> bool {
    let (allocator, source) = (Allocator::default(), format!("({function}\n)"));
    let (parsed, mut names) =
        (Parser::new(&allocator, &source, SourceType::mjs()).parse(), Names::default());
    names.visit_program(&parsed.program);
    let is_own = |name: &String| names.bound.contains(name) && !names.functions.contains(name);
    parsed.errors.is_empty()
        && names.used.iter().all(|name| is_own(name) || GLOBALS.split(' ').any(|it| it == name))
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_function_that_names_anything_of_its_module_is_not_self_contained() {
        for (function, expected) in [
            ("(state) => state.until", true),
            ("({ at, days }) => { const day = 864e5; return Date.parse(at) + days * day; }", true),
            ("function expires(state) { return state.LIFE ?? undefined; }", true),
            ("(state) => state.at + LIFE", false),
            ("(state, life = limits.cart) => state.at + life", false),
            ("function expires(state) { return state.at + expires.life; }", false),
            ("function () { [native code] }", false),
            ("until(state) { return state.at; }", false),
        ] {
            assert_eq!(super::is_self_contained(function), expected, "{function}");
        }
    }
}
