//! Converts TypeScript to JavaScript by replacing types with whitespace (type stripping).
//!
//! The remaining code keeps its byte offset, line and column, so errors need no source map. Types
//! are never checked. Syntax that requires code generation is an error.

use oxc_allocator::Allocator;
use oxc_ast::ast::{
    AccessorProperty, ArrowFunctionExpression, BinaryExpression, BindingPattern, Class,
    ClassElement, Declaration, Decorator, ExportDefaultDeclarationKind, ExportSpecifier,
    Expression, FormalParameter, ImportDeclaration, ImportDeclarationSpecifier, ImportSpecifier,
    MethodDefinition, PropertyDefinition, Statement, TSAsExpression, TSEnumDeclaration,
    TSExportAssignment, TSImportEqualsDeclaration, TSModuleDeclaration, TSModuleDeclarationBody,
    TSNonNullExpression, TSSatisfiesExpression, TSThisParameter, TSTypeAnnotation, TSTypeAssertion,
    TSTypeParameterDeclaration, TSTypeParameterInstantiation, VariableDeclarator,
};
use oxc_ast_visit::{Visit, walk};
use oxc_parser::Parser;
use oxc_span::{GetSpan, SourceType, Span};
use oxc_syntax::identifier::is_line_terminator;
use oxc_syntax::precedence::{GetPrecedence, Precedence};

const ENUM: &str = "`enum` is not supported: write `type Color = \"red\" | \"green\"`, or an \
    object `as const`";
const NAMESPACE: &str = "a `namespace` with values is not supported: use an object, or a separate \
    file in a subdirectory";
const PARAMETER_PROPERTY: &str = "parameter properties are not supported: declare the field in \
    the class, and write `this.name = name` in the constructor";
const IMPORT_EQUALS: &str =
    "`import … =` is not supported: write `import … from \"…\"`, or `const … =`";
const EXPORT_EQUALS: &str = "`export =` is not supported: write `export default`";
const ASSERTION: &str = "`<Type>value` is not supported: write `value as Type`";
const DECORATOR: &str = "decorators are not supported: call the function directly";
const ACCESSOR: &str = "`accessor` is not supported: write a field, or `get` and `set`";
const PRECEDENCE: &str = "stripping the type would change the order of operations: add \
    parentheses, as in `(a + b as Type) * c`";

/// Strips the types from a TypeScript module. An error has a byte offset and a message.
pub(super) fn strip(source: &str) -> Result<String, (usize, String)> {
    let allocator = Allocator::default();
    let module = Parser::new(&allocator, source, SourceType::ts().with_module(true)).parse();
    if let Some(error) = module.errors.first() {
        let offset = error.labels.iter().flatten().next().map_or(0, |label| label.offset());
        return Err((offset, error.to_string()));
    }
    let mut code = source.to_owned();
    for comment in &module.program.comments {
        blank(&mut code, comment.span);
    }
    let mut eraser = Eraser { code: &code, text: source.to_owned(), refused: None };
    eraser.visit_program(&module.program);
    match eraser.refused {
        Some((offset, message)) => Err((offset as usize, message.to_owned())),
        None => Ok(eraser.text),
    }
}

/// Replaces a span with whitespace, keeping line breaks. The engine counts columns in bytes and
/// editors count UTF-16 units, so each replacement has the same length in both.
fn blank(text: &mut String, span: Span) {
    let mut blanks = String::new();
    for character in span.source_text(text).chars() {
        match character.len_utf8() {
            _ if character == '\t' || is_line_terminator(character) => blanks.push(character),
            1 => blanks.push(' '),
            2 => blanks.push('\u{a0}'),
            3 => blanks.push('\u{2002}'),
            _ => blanks.push_str("\u{2002} "),
        }
    }
    text.replace_range(span.start as usize..span.end as usize, &blanks);
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() || character == '\u{feff}'
}

struct Eraser<'a> {
    /// The source without comments, used to find tokens that have no span in the syntax tree.
    code: &'a str,
    text: String,
    refused: Option<(u32, &'static str)>,
}

impl Eraser<'_> {
    fn refuse(&mut self, span: Span, message: &'static str) {
        self.refused.get_or_insert((span.start, message));
    }

    fn erase(&mut self, span: Span) {
        blank(&mut self.text, span);
    }

    /// Erases the first `word` between `start` and `end`, if any.
    fn erase_word(&mut self, word: &str, start: u32, end: u32) {
        if let Some(offset) = Span::new(start, end).source_text(self.code).find(word) {
            self.erase(Span::sized(start + offset as u32, word.len() as u32));
        }
    }

    /// Erases `word` if it is the last token before `end`.
    fn erase_before(&mut self, word: &str, end: u32) {
        let before = self.code[..end as usize].trim_end_matches(is_blank);
        if let Some(rest) = before.strip_suffix(word) {
            self.erase(Span::sized(rest.len() as u32, word.len() as u32));
        }
    }

    /// Erases `word` if it is the first token after `start`.
    fn erase_after(&mut self, word: &str, start: u32) {
        let after = self.code[start as usize..].trim_start_matches(is_blank);
        if after.starts_with(word) {
            self.erase(Span::sized((self.code.len() - after.len()) as u32, word.len() as u32));
        }
    }

    fn erase_from_list(&mut self, span: Span) {
        self.erase(span);
        self.erase_after(",", span.end);
    }

    /// Replaces the character that ends at `end` with `sign`.
    fn put_before(&mut self, sign: char, end: u32) {
        let end = end as usize;
        if let Some((start, _)) = self.text[..end].char_indices().next_back() {
            self.text.replace_range(start..end, &format!("{sign:>width$}", width = end - start));
        }
    }

    /// Adds a semicolon if the end of a statement or class member was erased. Otherwise the next
    /// line could be parsed as a continuation of the preceding code.
    fn close(&mut self, span: Span) {
        if span.source_text(&self.text).ends_with(is_blank) {
            self.put_before(';', span.end);
        }
    }

    fn erase_modifiers(&mut self, member: Span, key: Span) {
        for word in ["public", "protected", "private", "override", "readonly"] {
            self.erase_word(word, member.start, key.start);
        }
        // `[key]`, `*method` and `in` would continue a preceding field that has no semicolon.
        if member.source_text(&self.text).starts_with(' ') {
            self.put_before(';', member.start + 1);
        }
    }

    fn has_lines(&self, start: u32, end: u32) -> bool {
        Span::new(start, end).source_text(self.code).contains(is_line_terminator)
    }
}

impl<'a> Visit<'a> for Eraser<'_> {
    fn visit_statements(&mut self, statements: &oxc_allocator::Vec<'a, Statement<'a>>) {
        for (index, statement) in statements.iter().enumerate() {
            // Only an expression can continue an earlier line. An unnecessary semicolon would fail
            // the statelessness check, so the module would be re-evaluated for each command.
            let next = statements.get(index + 1);
            if is_only_types(statement) && !matches!(next, Some(Statement::ExpressionStatement(_)))
            {
                self.erase(statement.span());
            } else {
                self.visit_statement(statement);
            }
        }
    }

    fn visit_statement(&mut self, statement: &Statement<'a>) {
        if is_only_types(statement) {
            self.erase(statement.span());
        } else {
            walk::walk_statement(self, statement);
        }
        self.close(statement.span());
    }

    fn visit_import_specifier(&mut self, specifier: &ImportSpecifier<'a>) {
        if specifier.import_kind.is_type() {
            self.erase_from_list(specifier.span);
        }
    }

    fn visit_export_specifier(&mut self, specifier: &ExportSpecifier<'a>) {
        if specifier.export_kind.is_type() {
            self.erase_from_list(specifier.span);
        }
    }

    fn visit_ts_type_annotation(&mut self, annotation: &TSTypeAnnotation<'a>) {
        self.erase(annotation.span);
    }

    fn visit_ts_type_parameter_declaration(&mut self, list: &TSTypeParameterDeclaration<'a>) {
        self.erase(list.span);
    }

    fn visit_ts_type_parameter_instantiation(&mut self, list: &TSTypeParameterInstantiation<'a>) {
        self.erase(list.span);
    }

    fn visit_ts_this_parameter(&mut self, parameter: &TSThisParameter<'a>) {
        self.erase_from_list(parameter.span);
    }

    fn visit_ts_as_expression(&mut self, typed: &TSAsExpression<'a>) {
        self.visit_expression(&typed.expression);
        self.erase(Span::new(typed.expression.span().end, typed.span.end));
    }

    fn visit_ts_satisfies_expression(&mut self, typed: &TSSatisfiesExpression<'a>) {
        self.visit_expression(&typed.expression);
        self.erase(Span::new(typed.expression.span().end, typed.span.end));
    }

    fn visit_ts_non_null_expression(&mut self, typed: &TSNonNullExpression<'a>) {
        self.visit_expression(&typed.expression);
        self.erase_before("!", typed.span.end);
    }

    fn visit_binary_expression(&mut self, binary: &BinaryExpression<'a>) {
        let outer = binary.operator.precedence();
        if let Some(inner) = precedence_without_types(&binary.left)
            && (inner < outer || outer == Precedence::Exponentiation)
        {
            self.refuse(binary.span, PRECEDENCE);
        }
        walk::walk_binary_expression(self, binary);
    }

    fn visit_variable_declarator(&mut self, variable: &VariableDeclarator<'a>) {
        if let Some(annotation) = &variable.id.type_annotation {
            self.erase_before("!", annotation.span.start);
        }
        walk::walk_variable_declarator(self, variable);
    }

    fn visit_binding_pattern(&mut self, pattern: &BindingPattern<'a>) {
        if pattern.optional {
            let annotation = pattern.type_annotation.as_ref();
            self.erase_before("?", annotation.map_or(pattern.span().end, |it| it.span.start));
        }
        walk::walk_binding_pattern(self, pattern);
    }

    fn visit_formal_parameter(&mut self, parameter: &FormalParameter<'a>) {
        if parameter.has_modifier() {
            self.refuse(parameter.span, PARAMETER_PROPERTY);
        }
        walk::walk_formal_parameter(self, parameter);
    }

    fn visit_arrow_function_expression(&mut self, arrow: &ArrowFunctionExpression<'a>) {
        self.visit_formal_parameters(&arrow.params);
        // The tree represents an expression body as a statement, but no semicolon may follow it.
        match arrow.get_expression() {
            Some(expression) => self.visit_expression(expression),
            None => self.visit_function_body(&arrow.body),
        }
        // A line break is not allowed after `return`, `throw`, `yield` or `async`, or before `=>`.
        // So the parentheses move outwards to enclose multi-line types.
        let parameters = arrow.params.span;
        if let Some(list) = &arrow.type_parameters {
            self.erase(list.span);
            if self.has_lines(list.span.start, parameters.start) {
                self.erase_after("(", parameters.start);
                self.put_before('(', list.span.start + 1);
            }
        }
        if let Some(returned) = &arrow.return_type {
            self.erase(returned.span);
            if self.has_lines(parameters.end, returned.span.end) {
                self.erase_before(")", parameters.end);
                self.put_before(')', returned.span.end);
            }
        }
    }

    fn visit_class(&mut self, class: &Class<'a>) {
        walk::walk_class(self, class);
        self.erase_after("abstract", class.span.start);
        if let Some(first) = class.implements.first() {
            self.erase_before("implements", first.span.start);
            self.erase(Span::new(first.span.start, class.body.span.start));
        }
    }

    fn visit_class_element(&mut self, member: &ClassElement<'a>) {
        let is_only_a_type = match member {
            ClassElement::MethodDefinition(method) => method.value.body.is_none(),
            ClassElement::PropertyDefinition(field) => field.declare || field.r#type.is_abstract(),
            ClassElement::AccessorProperty(field) => field.r#type.is_abstract(),
            ClassElement::TSIndexSignature(_) => true,
            ClassElement::StaticBlock(_) => false,
        };
        if is_only_a_type {
            self.erase(member.span());
        } else {
            walk::walk_class_element(self, member);
        }
        self.close(member.span());
    }

    fn visit_method_definition(&mut self, method: &MethodDefinition<'a>) {
        self.erase_modifiers(method.span, method.key.span());
        self.erase_word("?", method.key.span().end, method.value.params.span.start);
        walk::walk_method_definition(self, method);
    }

    fn visit_property_definition(&mut self, field: &PropertyDefinition<'a>) {
        self.erase_modifiers(field.span, field.key.span());
        if field.optional || field.definite {
            let sign = if field.optional { "?" } else { "!" };
            self.erase_word(sign, field.key.span().end, field.span.end);
        }
        walk::walk_property_definition(self, field);
    }

    fn visit_accessor_property(&mut self, field: &AccessorProperty<'a>) {
        self.refuse(field.span, ACCESSOR);
    }

    fn visit_decorator(&mut self, decorator: &Decorator<'a>) {
        self.refuse(decorator.span, DECORATOR);
    }

    fn visit_ts_enum_declaration(&mut self, declaration: &TSEnumDeclaration<'a>) {
        self.refuse(declaration.span, ENUM);
    }

    fn visit_ts_module_declaration(&mut self, declaration: &TSModuleDeclaration<'a>) {
        self.refuse(declaration.span, NAMESPACE);
    }

    fn visit_ts_import_equals_declaration(&mut self, import: &TSImportEqualsDeclaration<'a>) {
        self.refuse(import.span, IMPORT_EQUALS);
    }

    fn visit_ts_export_assignment(&mut self, export: &TSExportAssignment<'a>) {
        self.refuse(export.span, EXPORT_EQUALS);
    }

    fn visit_ts_type_assertion(&mut self, assertion: &TSTypeAssertion<'a>) {
        self.refuse(assertion.span, ASSERTION);
    }
}

/// The precedence of the outermost operator once `as` and `satisfies` are removed.
fn precedence_without_types(expression: &Expression) -> Option<Precedence> {
    match expression {
        Expression::TSAsExpression(typed) => precedence_without_types(&typed.expression),
        Expression::TSSatisfiesExpression(typed) => precedence_without_types(&typed.expression),
        Expression::BinaryExpression(binary) => Some(binary.operator.precedence()),
        Expression::PrivateInExpression(_) => Some(Precedence::Compare),
        _ => None,
    }
}

fn is_only_types(statement: &Statement) -> bool {
    match statement {
        Statement::ImportDeclaration(import) => imports_only_types(import),
        Statement::ExportAllDeclaration(export) => export.export_kind.is_type(),
        Statement::ExportNamedDeclaration(export) => match &export.declaration {
            Some(declaration) => declares_only_types(declaration),
            None if export.export_kind.is_type() => true,
            None => {
                let names = &export.specifiers;
                !names.is_empty() && names.iter().all(|name| name.export_kind.is_type())
            }
        },
        Statement::ExportDefaultDeclaration(export) => match &export.declaration {
            ExportDefaultDeclarationKind::FunctionDeclaration(function) => function.body.is_none(),
            ExportDefaultDeclarationKind::TSInterfaceDeclaration(_) => true,
            _ => false,
        },
        Statement::TSNamespaceExportDeclaration(_) => true,
        _ => statement.as_declaration().is_some_and(declares_only_types),
    }
}

/// Includes `import { type Account } from "./quokka"`, because that module does not exist at run
/// time.
fn imports_only_types(import: &ImportDeclaration) -> bool {
    let is_type = |name: &ImportDeclarationSpecifier| match name {
        ImportDeclarationSpecifier::ImportSpecifier(name) => name.import_kind.is_type(),
        _ => false,
    };
    let names = import.specifiers.as_ref().filter(|names| !names.is_empty());
    import.import_kind.is_type() || names.is_some_and(|names| names.iter().all(is_type))
}

fn declares_only_types(declaration: &Declaration) -> bool {
    match declaration {
        Declaration::VariableDeclaration(variables) => variables.declare,
        Declaration::FunctionDeclaration(function) => function.body.is_none(),
        Declaration::ClassDeclaration(class) => class.declare,
        Declaration::TSTypeAliasDeclaration(_) | Declaration::TSInterfaceDeclaration(_) => true,
        Declaration::TSEnumDeclaration(declaration) => declaration.declare,
        Declaration::TSModuleDeclaration(namespace) => holds_only_types(namespace),
        Declaration::TSImportEqualsDeclaration(import) => import.import_kind.is_type(),
    }
}

fn holds_only_types(namespace: &TSModuleDeclaration) -> bool {
    match &namespace.body {
        _ if namespace.declare => true,
        Some(TSModuleDeclarationBody::TSModuleDeclaration(inner)) => holds_only_types(inner),
        Some(TSModuleDeclarationBody::TSModuleBlock(block)) => block.body.iter().all(is_only_types),
        None => true,
    }
}

#[cfg(test)]
mod tests;
