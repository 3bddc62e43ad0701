//! Lints for handlers: `async` handlers, and `int64` fields that are used as Numbers.
//!
//! Only the handler's own body is analyzed, including local aliases of parts of the state and
//! request. Functions that it calls are not. [`locale`] searches the module and all its imports.

mod nullable;
mod task_names;

use super::locale;
use super::module::Module;
use super::sources::location_of;
use crate::integers::{Integers, SchemaNode};
use crate::js::process::protocol::{Manifest, Problem};
use crate::schema::Schema;
use oxc_allocator::Allocator;
use oxc_ast::AstKind;
use oxc_ast::ast::{
    BinaryExpression, BindingPattern, BindingPatternKind, CallExpression, Expression,
    ForOfStatement, ForStatementLeft, FormalParameters, FunctionBody, MemberExpression,
    VariableDeclarator,
};
use oxc_ast_visit::Visit;
use oxc_parser::Parser;
use oxc_span::{GetSpan, SourceType, Span};
use oxc_syntax::operator::{BinaryOperator, UnaryOperator};
use oxc_syntax::scope::{ScopeFlags, ScopeId};
use rquickjs::Function;
use rquickjs::function::This;
use std::cell::Cell;
use std::collections::BTreeMap;

const ASYNC: &str = "an async handler fails on every command: handlers must be synchronous";
const NEVER_EQUAL: &str =
    "int64 fields are BigInts, which are never === a Number: use BigInts, as in 5n";
const MIXED: &str =
    "int64 fields are BigInts, and arithmetic with a Number throws: use BigInts, as in 5n";
const NO_NUMBER: &str = "int64 fields are BigInts, and this operation requires a Number";
const NO_JSON: &str = "int64 fields are BigInts, which JSON.stringify cannot serialize";

/// Lints all handlers of a module, including those defined in imported files.
pub(crate) fn find(
    module: &Module,
    manifest: &Manifest,
    files: &BTreeMap<String, String>,
) -> Vec<Problem> {
    let mut found = Vec::new();
    for (name, command) in &module.declared.commands {
        let text = module.context.with(|ctx| {
            let to_string: Function<'_> = Function::prototype(ctx.clone()).get("toString")?;
            to_string.call::<_, String>((This(command.handle.clone().restore(&ctx)?),))
        });
        let Ok(text) = text else { continue };
        let integers = [module.integers(), command.request.as_deref().and_then(Schema::integers)];
        for (span, reason) in in_handler(&text, integers) {
            let mut own = [&module.file].into_iter().chain(&manifest.imports);
            let written = own.find_map(|file| {
                let source = files.get(file)?;
                // Several commands may have identical source.
                let from = source
                    .find(&format!("{name}:"))
                    .filter(|at| source[*at..].contains(&text))
                    .unwrap_or(0);
                let start = from + source[from..].find(&text)?;
                Some((file, location_of(source, start + span.start as usize)))
            });
            let (file, place) = written.unwrap_or((&module.file, None));
            let code = span.source_text(&text).lines().next().unwrap_or_default();
            found.push(Problem::at(file, place, format!("{name}: `{code}`: {reason}")));
        }
    }
    let is_own = |file: &String| *file == module.file || manifest.imports.contains(file);
    let own = Vec::from_iter(files.iter().filter(|(file, _)| is_own(file)));
    found.extend(own.iter().flat_map(|(file, source)| locale::find(file, source)));
    found.extend(task_names::find(&own));
    found.extend(nullable::find(module, manifest, files));
    found.sort();
    found
}

/// Lints the source of a function or method whose parameters are the state and the request.
fn in_handler(text: &str, integers: [Option<&Integers>; 2]) -> Vec<(Span, &'static str)> {
    if integers.iter().all(Option::is_none) && !text.starts_with("async") {
        return Vec::new();
    }
    let allocator = Allocator::default();
    // Both wrappers add a prefix of two bytes.
    for source in [format!("( {text})"), format!("({{{text}}})")] {
        let parsed = Parser::new(&allocator, &source, SourceType::mjs()).parse_expression();
        let Some((is_async, parameters, body)) = parsed.as_ref().ok().and_then(function) else {
            continue;
        };
        if is_async {
            return vec![(Span::new(0, "async".len() as u32), ASYNC)];
        }
        let mut uses = Uses::default();
        for (parameter, integers) in parameters.items.iter().zip(integers) {
            uses.bind(&parameter.pattern, integers.map(Integers::root));
        }
        uses.visit_function_body(body);
        let in_text = |(span, reason): (Span, _)| (Span::new(span.start - 2, span.end - 2), reason);
        return uses.found.into_iter().map(in_text).collect();
    }
    Vec::new()
}

/// Whether a function is async, its parameters and its body.
fn function<'e, 'a>(
    expression: &'e Expression<'a>,
) -> Option<(bool, &'e FormalParameters<'a>, &'e FunctionBody<'a>)> {
    match expression.without_parentheses() {
        Expression::FunctionExpression(it) => Some((it.r#async, &it.params, it.body.as_ref()?)),
        Expression::ArrowFunctionExpression(it) => Some((it.r#async, &it.params, &it.body)),
        Expression::ObjectExpression(it) => function(&it.properties.first()?.as_property()?.value),
        _ => None,
    }
}

/// Tracks parts of the state and request through a handler.
#[derive(Default)]
struct Uses<'i> {
    /// The names in scope, innermost last, each with the location that it refers to, if known.
    names: Vec<(String, Option<SchemaNode<'i>>)>,
    /// The length of `names` at the start of each scope.
    scopes: Vec<usize>,
    found: Vec<(Span, &'static str)>,
}

impl<'i> Uses<'i> {
    fn bind(&mut self, pattern: &BindingPattern<'_>, node: Option<SchemaNode<'i>>) {
        match &pattern.kind {
            BindingPatternKind::BindingIdentifier(it) => {
                self.names.push((it.name.to_string(), node))
            }
            BindingPatternKind::AssignmentPattern(it) => self.bind(&it.left, node),
            BindingPatternKind::ObjectPattern(it) => {
                for property in &it.properties {
                    let member = node.as_ref().zip(property.key.static_name());
                    self.bind(&property.value, member.map(|(node, name)| node.member(&name)));
                }
            }
            BindingPatternKind::ArrayPattern(_) => {}
        }
    }

    fn schema_node(&self, expression: &Expression<'_>) -> Option<SchemaNode<'i>> {
        match expression.without_parentheses() {
            Expression::Identifier(it) => {
                self.names.iter().rfind(|(name, _)| name == it.name.as_str())?.1.clone()
            }
            Expression::LogicalExpression(it) if !it.operator.is_and() => {
                self.schema_node(&it.left)
            }
            Expression::ChainExpression(it) => self.member(it.expression.as_member_expression()?),
            other => self.member(other.as_member_expression()?),
        }
    }

    fn member(&self, member: &MemberExpression<'_>) -> Option<SchemaNode<'i>> {
        let object = self.schema_node(member.object())?;
        match member.static_property_name() {
            Some(name) => Some(object.member(name)),
            // Any array element, or any value of a map.
            None => [object.element(usize::MAX), object.member("")]
                .into_iter()
                .find(|it| !it.is_empty()),
        }
    }

    fn is_big(&self, expression: &Expression<'_>) -> bool {
        match expression.without_parentheses() {
            Expression::BinaryExpression(it) if it.operator.is_arithmetic() => {
                self.is_big(&it.left) && self.is_big(&it.right)
            }
            other => self.schema_node(other).is_some_and(|node| node.is_big()),
        }
    }

    fn in_binary(&self, it: &BinaryExpression<'_>) -> Option<&'static str> {
        let is_mixed = |big, other| self.is_big(big) && may_be_number(other);
        if !is_mixed(&it.left, &it.right) && !is_mixed(&it.right, &it.left) {
            return None;
        }
        match it.operator {
            BinaryOperator::StrictEquality | BinaryOperator::StrictInequality => Some(NEVER_EQUAL),
            operator => (operator.is_arithmetic() || operator.is_bitwise()).then_some(MIXED),
        }
    }

    fn in_call(&self, it: &CallExpression<'_>) -> Option<&'static str> {
        let callee = it.callee.as_member_expression()?;
        let (object, name) = (callee.object(), callee.static_property_name()?);
        let mut arguments = it.arguments.iter().filter_map(|argument| argument.as_expression());
        if object.is_specific_id("JSON") && name == "stringify" && it.arguments.len() == 1 {
            return (!self.schema_node(arguments.next()?)?.is_empty()).then_some(NO_JSON);
        }
        let takes_numbers = object.is_specific_id("Math")
            || (object.is_specific_id("Number") && name.starts_with("is"));
        let is_wrong = (takes_numbers && arguments.any(|argument| self.is_big(argument)))
            || (name == "toFixed" && self.is_big(object));
        is_wrong.then_some(NO_NUMBER)
    }

    fn mistake(&self, node: AstKind<'_>) -> Option<&'static str> {
        match node {
            AstKind::BinaryExpression(it) => self.in_binary(it),
            AstKind::CallExpression(it) => self.in_call(it),
            AstKind::UnaryExpression(it) if it.operator == UnaryOperator::UnaryPlus => {
                self.is_big(&it.argument).then_some(NO_NUMBER)
            }
            AstKind::AssignmentExpression(it) if it.operator.is_arithmetic() => {
                let is_big = self.member(it.left.as_member_expression()?)?.is_big();
                (is_big && may_be_number(&it.right)).then_some(MIXED)
            }
            AstKind::SwitchStatement(it) if self.is_big(&it.discriminant) => it
                .cases
                .iter()
                .flat_map(|case| &case.test)
                .any(may_be_number)
                .then_some(NEVER_EQUAL),
            _ => None,
        }
    }
}

/// Whether the syntax shows that the expression can be a Number.
fn may_be_number(expression: &Expression<'_>) -> bool {
    match expression.without_parentheses() {
        Expression::NumericLiteral(_) => true,
        Expression::UnaryExpression(it) => {
            it.operator.is_arithmetic() && may_be_number(&it.argument)
        }
        Expression::LogicalExpression(it) => may_be_number(&it.right),
        Expression::CallExpression(it) => it.callee.is_specific_id("Number"),
        _ => false,
    }
}

impl<'a> Visit<'a> for Uses<'_> {
    fn enter_scope(&mut self, _: ScopeFlags, _: &Cell<Option<ScopeId>>) {
        self.scopes.push(self.names.len());
    }

    fn leave_scope(&mut self) {
        self.names.truncate(self.scopes.pop().unwrap_or_default());
    }

    fn enter_node(&mut self, node: AstKind<'a>) {
        self.found.extend(self.mistake(node).map(|reason| (node.span(), reason)));
        if let AstKind::BindingIdentifier(it) = node {
            self.names.push((it.name.to_string(), None));
        }
    }

    fn leave_node(&mut self, node: AstKind<'a>) {
        match node {
            AstKind::VariableDeclarator(VariableDeclarator { id, init: Some(value), .. }) => {
                self.bind(id, self.schema_node(value))
            }
            AstKind::AssignmentExpression(it)
                if it.operator.is_assign() && !it.left.is_member_expression() =>
            {
                let assigned = it.left.get_identifier_name();
                if let Some(known) =
                    self.names.iter_mut().rfind(|(name, _)| Some(name.as_str()) == assigned)
                {
                    known.1 = None;
                }
            }
            _ => {}
        }
    }

    fn visit_for_of_statement(&mut self, it: &ForOfStatement<'a>) {
        let before = self.names.len();
        self.visit_expression(&it.right);
        let element = self.schema_node(&it.right).map(|list| list.element(usize::MAX));
        self.visit_for_statement_left(&it.left);
        if let ForStatementLeft::VariableDeclaration(declared) = &it.left
            && let Some(first) = declared.declarations.first()
        {
            self.bind(&first.id, element);
        }
        self.visit_statement(&it.body);
        self.names.truncate(before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn direct_misuses_are_found_without_false_positives() {
        let big = json!({"format": "int64"});
        let schema = json!({"properties": {"a": big, "list": {"items": big}, "map": {"additionalProperties": big}}});
        let integers = Integers::of(&schema).unwrap();
        for (text, expected) in [
            ("handle(s, r) { if (r.a === 5) throw 1 }", "r.a === 5"),
            ("function (s, r) { return -1 !== r?.a }", "-1 !== r?.a"),
            ("(s, r) => (s.b ?? 0) + r.a", "(s.b ?? 0) + r.a"),
            ("(s, { a: cents }) => cents * 1.19", "cents * 1.19"),
            ("(s, r) => { const { a = 0n } = r ?? {}; return +a }", "+a"),
            ("(s, r) => (s.a + r.a) / 2", "(s.a + r.a) / 2"),
            ("s => { s.map[key] += 1 }", "s.map[key] += 1"),
            ("s => { for (const x of s.list) Math.abs(x) }", "Math.abs(x)"),
            ("s => JSON.stringify(s)", "JSON.stringify(s)"),
            ("s => s.list[0].toFixed(2)", "s.list[0].toFixed(2)"),
            ("s => { switch (s.a) { case 1: } }", "switch (s.a) { case 1: }"),
            ("async handle() {}", "async"),
            ("async s => 1", "async"),
            ("async => 1", ""),
            ("(s, r) => [r.a === 5n, r.a == 5, r.a > 5, Number(r.a) + 1, s.a++, r.a + '']", ""),
            ("s => [s.b + 1, s.list.length + 1, s.a = 0, JSON.stringify(s.b)]", ""),
            ("s => others.map(s => s.a + 1)", ""),
            ("(s, { a }) => { a = Number(a); return a + 1 }", ""),
        ] {
            let found = in_handler(text, [integers.as_ref(); 2]);
            let found: String = found.iter().map(|(span, _)| span.source_text(text)).collect();
            assert_eq!(found, expected, "{text}");
        }
    }
}
