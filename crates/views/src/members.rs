//! Statically finds fields of `set` in a view's source that are not columns.
//!
//! At run time, such a field turns the event into a dead letter. If its name appears in an object
//! literal such as `{ key, set: { owner: … } }`, it can be reported earlier.

use super::definition::Definition;
use oxc_allocator::Allocator;
use oxc_ast::ast::{Expression, ObjectExpression, ObjectPropertyKind};
use oxc_ast_visit::Visit;
use oxc_ast_visit::walk::walk_object_expression;
use oxc_parser::{ParseOptions, Parser};
use oxc_span::SourceType;
use quokka_handler::js::{Problem, locate};

/// Returns one problem for each unknown name. Spread and computed fields are not checked.
pub fn check(file: &str, source: &str, definition: &Definition) -> Vec<Problem> {
    let allocator = Allocator::default();
    let options = ParseOptions { preserve_parens: false, ..ParseOptions::default() };
    let language = SourceType::mjs().with_typescript(file.ends_with(".ts"));
    let module = Parser::new(&allocator, source, language).with_options(options).parse();
    let mut members = SetFields::default();
    members.visit_program(&module.program);
    let mut unknown = members.0;
    unknown.retain(|name| definition.column(name).is_none());
    unknown.sort();
    unknown.dedup();
    let problem = |name: String| Problem {
        file: file.to_owned(),
        place: locate(source, &["set", &name]),
        message: definition.no_column(&name),
    };
    unknown.into_iter().map(problem).collect()
}

/// The names of all fields that changes set.
#[derive(Default)]
struct SetFields(Vec<String>);

impl<'a> Visit<'a> for SetFields {
    fn visit_object_expression(&mut self, object: &ObjectExpression<'a>) {
        let Some(set) = set_of_change(object) else {
            return walk_object_expression(self, object);
        };
        // Anything nested deeper is the value of a column.
        self.0.extend(named(set).filter_map(|(name, _)| name));
    }
}

/// The `set` object of a change, or `None` if the object has fields that a change cannot have.
fn set_of_change<'o, 'a>(object: &'o ObjectExpression<'a>) -> Option<&'o ObjectExpression<'a>> {
    let (mut has_key, mut set) = (false, None);
    for (name, value) in named(object) {
        match (name.as_deref()?, value) {
            ("key", _) => has_key = true,
            ("set", Some(Expression::ObjectExpression(members))) => set = Some(&**members),
            _ => return None,
        }
    }
    set.filter(|_| has_key)
}

/// The fields of an object, with their names if these are static.
fn named<'o, 'a>(
    object: &'o ObjectExpression<'a>,
) -> impl Iterator<Item = (Option<String>, Option<&'o Expression<'a>>)> {
    object.properties.iter().map(|property| match property {
        ObjectPropertyKind::ObjectProperty(member) => {
            (member.key.static_name().map(|name| name.into_owned()), Some(&member.value))
        }
        ObjectPropertyKind::SpreadProperty(_) => (None, None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelt_columns_are_found_in_the_source() {
        let text = r#"{"from":["a"],"columns":{"owner":"string","last":"json"}}"#;
        let definition: Definition = serde_json::from_str(text).unwrap();
        for (returned, expected) in [
            ("({ key: id, set: { owner: 1, last: { any: 1, set: { x: 1 } } } })", &[][..]),
            ("({ key: id, set: { onwer: 1, ...rest, [name]: 2 } })", &["onwer"]),
            (
                "{ return [{ key, set: ({ owner, 'lsat': 1 }) }, make({ key, set: { b } })]; }",
                &["b", "lsat"],
            ),
            // These are not changes.
            ("({ key: id, set: { owner: { key: 1, set: { x: 1 } } } })", &[]),
            ("{ use({ key: 1, set: { x: 1 }, more: 1 }, { set: { x: 1 } }); }", &[]),
            ("({ key: id, set: state })", &[]),
        ] {
            let source = format!("export default {{\n  map: ({{ id }}) => {returned},\n}};");
            let found = check("v.js", &source, &definition);
            let names: Vec<&str> =
                found.iter().map(|problem| problem.message.split('"').nth(1).unwrap()).collect();
            assert_eq!(names, expected, "{returned}");
            assert!(found.iter().all(|problem| problem.place.is_some_and(|place| place.0 == 2)));
        }
        let told = check("v.js", "f({ key, set: { onwer: 1 } })", &definition);
        assert_eq!(
            told[0].to_string(),
            "v.js:1:17: the view has no column \"onwer\"; did you mean \"owner\"?"
        );
    }
}
