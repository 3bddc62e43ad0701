//! Statically finds the fields that a view's source sets.
//!
//! At run time, a field that is not a column turns the event into a dead letter. If its name
//! appears in an object literal such as `{ key, set: { owner: … } }`, it can be reported earlier.

use oxc_allocator::Allocator;
use oxc_ast::ast::{Expression, ObjectExpression, Statement};
use oxc_ast_visit::{Visit, walk};
use oxc_parser::{ParseOptions, Parser};
use oxc_span::SourceType;
use std::collections::BTreeSet;

/// Deeper code is skipped, so that this check cannot end a process that can run the view.
const DEPTH_MAX: usize = 500;

/// The names in all changes of a JavaScript source. Spread and computed fields are skipped.
pub(crate) fn find(source: &str) -> BTreeSet<String> {
    let allocator = Allocator::default();
    let options = ParseOptions { preserve_parens: false, ..ParseOptions::default() };
    let module = Parser::new(&allocator, source, SourceType::mjs()).with_options(options).parse();
    let mut fields = SetFields::default();
    fields.visit_program(&module.program);
    fields.names
}

#[derive(Default)]
struct SetFields {
    names: BTreeSet<String>,
    depth: usize,
}

impl SetFields {
    fn descend(&mut self, visit: impl FnOnce(&mut SetFields)) {
        if self.depth < DEPTH_MAX {
            self.depth += 1;
            visit(self);
            self.depth -= 1;
        }
    }
}

impl<'a> Visit<'a> for SetFields {
    fn visit_expression(&mut self, expression: &Expression<'a>) {
        self.descend(|fields| walk::walk_expression(fields, expression));
    }

    fn visit_statement(&mut self, statement: &Statement<'a>) {
        self.descend(|fields| walk::walk_statement(fields, statement));
    }

    fn visit_object_expression(&mut self, object: &ObjectExpression<'a>) {
        let Some(set) = set_of_change(object) else {
            return walk::walk_object_expression(self, object);
        };
        // Anything nested deeper is the value of a column.
        let names = set.properties.iter().filter_map(|it| it.as_property()?.key.static_name());
        self.names.extend(names.map(String::from));
    }
}

/// The `set` object of a change, or `None` if the object has fields that a change cannot have.
fn set_of_change<'o, 'a>(object: &'o ObjectExpression<'a>) -> Option<&'o ObjectExpression<'a>> {
    let (mut has_key, mut set) = (false, None);
    for property in &object.properties {
        let property = property.as_property()?;
        match (&*property.key.static_name()?, &property.value) {
            ("key", _) => has_key = true,
            ("set", Expression::ObjectExpression(members)) => set = Some(&**members),
            _ => return None,
        }
    }
    set.filter(|_| has_key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fields_of_changes_are_found() {
        let sum = format!("({{ key, set: {{ a }} }}) && id{}", " + id".repeat(100_000));
        for (returned, expected) in [
            ("({ key: id, set: { a: 1, b: { any: 1, set: { x: 1 } } } })", &["a", "b"][..]),
            ("({ key: id, set: { a: 1, ...rest, [name]: 2 } })", &["a"]),
            (
                "{ return [{ key, set: ({ a, 'c': 1 }) }, make({ key, set: { b } })]; }",
                &["a", "b", "c"],
            ),
            (&sum, &["a"]),
            // These are not changes.
            ("({ key: id, set: { a: { key: 1, set: { x: 1 } } } })", &["a"]),
            ("{ use({ key: 1, set: { x: 1 }, more: 1 }, { set: { x: 1 } }); }", &[]),
            ("({ key: id, set: state })", &[]),
        ] {
            let found = find(&format!("export default {{ map: ({{ id }}) => {returned} }};"));
            assert_eq!(Vec::from_iter(found), expected, "{returned:.80}");
        }
    }
}
