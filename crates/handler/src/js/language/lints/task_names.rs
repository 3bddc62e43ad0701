//! Finds `context.cancel("name")` if the type's code cannot set a task of that name.

use crate::js::language::sources::{location_of, mentions};
use crate::js::process::protocol::Problem;
use oxc_allocator::Allocator;
use oxc_ast::AstKind;
use oxc_ast::ast::{CallExpression, Expression};
use oxc_ast_visit::Visit;
use oxc_parser::Parser;
use oxc_span::SourceType;
use std::collections::BTreeSet;

#[derive(Default)]
struct Names {
    /// The variables that may be a context, which is the third parameter of a handler.
    contexts: BTreeSet<String>,
    /// The names that are set, and the known beginnings of computed ones.
    set: BTreeSet<String>,
    prefixes: Vec<String>,
    /// The cancelled names of the current file, with their offsets.
    cancelled: Vec<(String, u32)>,
}

/// Takes the paths and sources of a module and its imports.
pub(crate) fn find(files: &[(&String, &String)]) -> Vec<Problem> {
    if !files.iter().any(|(_, source)| mentions(source, ".cancel(")) {
        return Vec::new();
    }
    let (mut names, mut cancelled) = (Names::default(), Vec::new());
    for (file, source) in files {
        let allocator = Allocator::default();
        names.contexts = ["context".into(), "ctx".into()].into();
        names.visit_program(&Parser::new(&allocator, source, SourceType::mjs()).parse().program);
        cancelled.extend(names.cancelled.drain(..).map(|(name, at)| (name, *file, *source, at)));
    }
    cancelled.retain(|(name, ..)| {
        !names.set.contains(name) && !names.prefixes.iter().any(|it| name.starts_with(it))
    });
    let problem = |(name, file, source, at): (String, &String, &String, u32)| {
        let message = format!("cancel({name:?}): no command of this type sets a task of that name");
        Problem::at(file, location_of(source, at as usize), message)
    };
    cancelled.into_iter().map(problem).collect()
}

/// The text with which a computed string is known to begin.
fn prefix(name: &Expression<'_>) -> String {
    match name {
        Expression::StringLiteral(it) => it.value.to_string(),
        Expression::TemplateLiteral(it) => it.quasis[0].value.raw.to_string(),
        Expression::BinaryExpression(it) => prefix(&it.left),
        _ => String::new(),
    }
}

impl Names {
    fn add(&mut self, call: &CallExpression<'_>) -> Option<()> {
        let (method, name) = (call.callee_name()?, call.arguments.first()?.as_expression()?);
        let object = call.callee.get_member_expr().map(|member| member.object());
        let is_context = object.map(|it| self.contexts.iter().any(|name| it.is_specific_id(name)));
        match (method, name, call.arguments.len()) {
            ("cancel", Expression::StringLiteral(it), 1) if is_context == Some(true) => {
                self.cancelled.push((it.value.to_string(), it.span.start));
            }
            ("schedule" | "call" | "each", Expression::StringLiteral(it), 2) => {
                self.set.insert(it.value.to_string());
            }
            // Functions and libraries have such methods too.
            ("call" | "each", ..) if is_context == Some(false) => {}
            ("schedule" | "call" | "each", _, 2) => self.prefixes.push(prefix(name)),
            _ => {}
        }
        Some(())
    }
}

impl<'a> Visit<'a> for Names {
    fn enter_node(&mut self, node: AstKind<'a>) {
        match node {
            AstKind::CallExpression(call) => _ = self.add(call),
            AstKind::FormalParameters(all) => {
                let third = all.items.get(2).and_then(|it| it.pattern.get_identifier_name());
                self.contexts.extend(third.map(|name| name.to_string()));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_cancelled_name_must_be_one_that_can_be_set() {
        let module = "const pay = (order, _, c) => { c.cancel('hold-1'); order.cancel('late'); };";
        for (import, warnings) in [
            ("", 1),
            ("context.schedule('hold-2', {})", 1),
            ("context.schedule(`remind-${id}`, {}); other.call(self, 1); context.call({})", 1),
            ("schedule('hold-1', {})", 0),
            ("context.call('hold-' + id, {})", 0),
            ("context.each(`hold-${id}`, {})", 0),
            ("any.schedule(name, {})", 0),
        ] {
            let [file, module, import] = ["order.js", module, import].map(String::from);
            let found = super::find(&[(&file, &module), (&file, &import)]);
            assert_eq!(found.len(), warnings, "{import}");
        }
    }
}
