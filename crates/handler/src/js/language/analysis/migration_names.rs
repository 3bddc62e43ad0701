//! Checks of the names in `export const reshape = { … }` that the evaluated object cannot show.

use oxc_allocator::Allocator;
use oxc_ast::ast::{Declaration, Expression, Statement};
use oxc_parser::Parser;
use oxc_span::SourceType;
use std::collections::BTreeSet;

/// A name that the object literal has twice, as a merge of two branches may leave it. JavaScript
/// keeps only the later function, at the position of the earlier one.
pub(crate) fn duplicate_name(source: &str) -> Option<String> {
    let allocator = Allocator::default();
    let parsed = Parser::new(&allocator, source, SourceType::mjs()).parse();
    let declarations = parsed.program.body.iter().filter_map(|statement| match statement {
        Statement::ExportNamedDeclaration(export) => export.declaration.as_ref(),
        other => other.as_declaration(),
    });
    let variables = declarations.filter_map(|declaration| match declaration {
        Declaration::VariableDeclaration(variables) => Some(&variables.declarations),
        _ => None,
    });
    let reshape = variables
        .flatten()
        .find(|variable| variable.id.get_identifier_name().is_some_and(|name| name == "reshape"))?;
    let Expression::ObjectExpression(object) = reshape.init.as_ref()?.without_parentheses() else {
        return None;
    };
    let mut visited = BTreeSet::new();
    let mut names = object.properties.iter().filter_map(|it| it.as_property()?.key.static_name());
    names.find(|name| !visited.insert(name.to_string())).map(Into::into)
}
