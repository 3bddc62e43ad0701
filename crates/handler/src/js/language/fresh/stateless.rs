//! A static check that proves a module stateless. A stateless module need not be re-evaluated for
//! each command, because no command could observe the difference.
//!
//! Only values created during module evaluation outlive a command. A function can reach them only
//! through names in enclosing scopes, through `this`, and through a few rare expressions. So a
//! module is stateless if:
//!
//! - its top level only defines constants and functions, using the syntax in [`TOP_LEVEL`], and
//!   calls nothing but `Object.freeze` and a [`Kind::Factory`];
//! - its functions use module-level names only as their [`Kind`] allows;
//! - its functions do not name the [scratch global](scratch);
//! - all other syntax in its functions is in [`FUNCTIONS`].
//!
//! A module with any other syntax is assumed to keep state.

use crate::js::language::scratch;
use oxc_allocator::Allocator;
use oxc_ast::AstKind;
use oxc_ast::ast::{
    ArrowFunctionExpression, BindingIdentifier, BindingPatternKind, CallExpression, Declaration,
    Expression, FormalParameters, Function, FunctionBody, IdentifierReference, MemberExpression,
    ObjectPropertyKind, PropertyKind, RegExpFlags, SimpleAssignmentTarget, Statement,
    UnaryExpression, UnaryOperator, VariableDeclarationKind,
};
use oxc_ast_visit::Visit;
use oxc_ast_visit::walk::{walk_simple_assignment_target, walk_unary_expression};
use oxc_parser::{ParseOptions, Parser};
use oxc_span::SourceType;
use oxc_syntax::scope::{ScopeFlags, ScopeId};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// The syntax allowed at the top level, in addition to names and functions. It can call a function
/// only to convert an object to a string or number, and nothing that such a call creates survives
/// it.
const TOP_LEVEL: &str = "Argument ArrayExpression BigIntLiteral BinaryExpression BooleanLiteral \
    ConditionalExpression Elision IdentifierName LogicalExpression NullLiteral NumericLiteral \
    ObjectExpression ObjectProperty RegExpLiteral SpreadElement StringLiteral TemplateElement \
    TemplateLiteral UnaryExpression";
/// The additional syntax allowed in functions. It reaches module-level values only by name.
const FUNCTIONS: &str = "ArrayAssignmentTarget ArrayPattern AssignmentExpression \
    AssignmentPattern AssignmentTargetPropertyIdentifier AssignmentTargetPropertyProperty \
    AssignmentTargetRest AssignmentTargetWithDefault BindingProperty BindingRestElement \
    BlockStatement BreakStatement CatchClause CatchParameter ChainExpression ContinueStatement \
    DoWhileStatement EmptyStatement ExpressionStatement ForInStatement ForOfStatement \
    ForStatement FormalParameter FormalParameters FunctionBody IfStatement NewExpression \
    ObjectAssignmentTarget ObjectPattern ReturnStatement SequenceExpression SwitchCase \
    SwitchStatement ThrowStatement TryStatement UpdateExpression VariableDeclaration \
    VariableDeclarator WhileStatement";
/// Array and regular expression methods that neither modify nor leak their receiver.
const READING: [&str; 3] = ["includes", "indexOf", "test"];

/// What a name refers to, which determines what a function may do with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A primitive, a frozen built-in, or a value that the function creates itself. Any use is
    /// allowed.
    Free,
    /// An array or object of primitives, or a stateless regular expression. Only property reads are
    /// allowed, as in `name.field`.
    Table,
    /// A function of the module. Only calls are allowed, as in `name()`.
    Function,
    /// A built-in function that only wraps its arguments in objects, together with functions that
    /// keep no state. The top level may call it. No use in a function is allowed.
    Factory,
    /// Any other module-level value. No use is allowed.
    Other,
}

/// Returns the kind of each module-level name, or the reason why the module may keep state.
/// `imported` has the kinds of the imported names.
pub(super) fn check(
    source: &str,
    imported: BTreeMap<String, Kind>,
) -> Result<BTreeMap<String, Kind>, String> {
    let allocator = Allocator::default();
    let options = ParseOptions { preserve_parens: false, ..ParseOptions::default() };
    let module = Parser::new(&allocator, source, SourceType::mjs()).with_options(options).parse();
    let mut top_level = TopLevel::default();
    if !module.program.body.iter().all(|statement| top_level.add(statement)) {
        return Err("its top level does more than define constants and functions".into());
    }
    let functions = top_level.functions.iter().map(|(name, ..)| *name);
    let mut declared = functions.chain(top_level.constants.iter().map(|(name, _)| *name));
    // The engine accepts this, and which binding wins is up to the engine.
    if let Some(name) = declared.find(|name| imported.contains_key(*name)) {
        return Err(format!("it both imports and declares `{name}`"));
    }
    let scope = Scope { names: imported, ..Scope::default() };
    let mut checker = Checker { scopes: vec![scope], ..Checker::default() };
    checker.declare("arguments", Kind::Other);
    // Functions are hoisted.
    for (name, ..) in &top_level.functions {
        checker.declare(name, Kind::Function);
    }
    for (name, value) in top_level.constants {
        checker.visit_expression(value);
        let kind = checker.kind(value);
        checker.declare(name, kind);
    }
    for (_, parameters, body) in top_level.functions {
        checker.function(parameters, body);
    }
    let names = checker.scopes[0].names.clone();
    checker.leave_scope();
    checker.refused.map_or(Ok(names), Err)
}

/// What the top level of a module declares.
#[derive(Default)]
struct TopLevel<'s, 'a> {
    functions: Vec<(&'s str, &'s FormalParameters<'a>, &'s FunctionBody<'a>)>,
    constants: Vec<(&'s str, &'s Expression<'a>)>,
}

impl<'s, 'a> TopLevel<'s, 'a> {
    /// Adds the declarations of a statement. Returns false if the statement does anything else.
    fn add(&mut self, statement: &'s Statement<'a>) -> bool {
        let declaration = match statement {
            Statement::ImportDeclaration(_) | Statement::ExportAllDeclaration(_) => return true,
            Statement::ExportNamedDeclaration(export) => match &export.declaration {
                None => return true,
                declaration => declaration.as_ref(),
            },
            statement => statement.as_declaration(),
        };
        match declaration {
            Some(Declaration::FunctionDeclaration(function)) => {
                let (Some(name), Some(body)) = (&function.id, &function.body) else { return false };
                self.functions.push((&name.name, &function.params, body));
                !function.generator
            }
            Some(Declaration::VariableDeclaration(variables)) => {
                for variable in &variables.declarations {
                    match (&variable.id.kind, &variable.init) {
                        (
                            BindingPatternKind::BindingIdentifier(name),
                            Some(Expression::ArrowFunctionExpression(arrow)),
                        ) => self.functions.push((&name.name, &arrow.params, &arrow.body)),
                        (BindingPatternKind::BindingIdentifier(name), Some(value)) => {
                            self.constants.push((&name.name, value));
                        }
                        _ => return false,
                    }
                }
                variables.kind == VariableDeclarationKind::Const
            }
            _ => false,
        }
    }
}

/// The names of a function, a block or the module.
#[derive(Default)]
struct Scope {
    names: BTreeMap<String, Kind>,
    /// The names that functions refer to, from this scope or an enclosing one. Each must resolve to
    /// [`Kind::Free`], or to the kind that its use allows.
    mentions: Vec<(String, Kind)>,
}

#[derive(Default)]
struct Checker {
    /// The enclosing scopes, starting with that of the module.
    scopes: Vec<Scope>,
    /// The number of enclosing functions. It is 0 at the top level.
    functions: usize,
    /// Why the module may keep state.
    refused: Option<String>,
}

impl Checker {
    fn refuse(&mut self, reason: impl Into<String>) {
        self.refused.get_or_insert(reason.into());
    }

    fn declare(&mut self, name: &str, kind: Kind) {
        if let Some(scope) = self.scopes.last_mut() {
            scope.names.insert(name.to_owned(), kind);
        }
    }

    /// Records a use of a name that is safe if its kind is [`Kind::Free`] or `worst`.
    fn mention(&mut self, name: &str, worst: Kind) {
        if let (1.., Some(scope)) = (self.functions, self.scopes.last_mut()) {
            scope.mentions.push((name.to_owned(), worst));
        }
    }

    /// Records such a use for the object of a member expression.
    fn member(&mut self, member: &MemberExpression<'_>, worst: Kind) {
        match member.object() {
            Expression::Identifier(name) => self.mention(&name.name, worst),
            object => self.visit_expression(object),
        }
        if let MemberExpression::ComputedMemberExpression(member) = member {
            self.visit_expression(&member.expression);
        }
    }

    /// The kind of a module-level name, or `None` for a built-in.
    fn known(&self, name: &str) -> Option<Kind> {
        self.scopes.first().and_then(|scope| scope.names.get(name)).copied()
    }

    /// The kind of a top-level constant.
    fn kind(&self, value: &Expression<'_>) -> Kind {
        let is_primitive = |value: &Expression<'_>| self.kind(value) == Kind::Free;
        let is_table = match value {
            Expression::Identifier(name) => match self.known(&name.name) {
                Some(kind @ (Kind::Free | Kind::Table)) => return kind,
                _ => false,
            },
            Expression::CallExpression(call) if self.is_freeze(call) => {
                let frozen = call.arguments.first().and_then(|argument| argument.as_expression());
                return frozen.map_or(Kind::Other, |value| self.kind(value));
            }
            Expression::FunctionExpression(_) => return Kind::Function,
            Expression::ArrayExpression(array) => {
                array.elements.iter().all(|value| value.as_expression().is_some_and(is_primitive))
            }
            Expression::ObjectExpression(object) => object.properties.iter().all(|member| {
                matches!(member, ObjectPropertyKind::ObjectProperty(it) if is_primitive(&it.value))
            }),
            // These flags make the expression stateful, through `lastIndex`.
            Expression::RegExpLiteral(pattern) => {
                !pattern.regex.flags.intersects(RegExpFlags::G | RegExpFlags::Y)
            }
            Expression::TemplateLiteral(_)
            | Expression::UnaryExpression(_)
            | Expression::BinaryExpression(_) => return Kind::Free,
            value if value.is_literal() => return Kind::Free,
            _ => false,
        };
        if is_table { Kind::Table } else { Kind::Other }
    }

    /// Whether this calls the built-in `Object.freeze`.
    fn is_freeze(&self, call: &CallExpression<'_>) -> bool {
        call.callee.is_specific_member_access("Object", "freeze") && self.known("Object").is_none()
    }

    fn is_factory(&self, callee: &Expression<'_>) -> bool {
        let Expression::Identifier(name) = callee else { return false };
        self.known(&name.name) == Some(Kind::Factory)
    }

    fn function(&mut self, parameters: &FormalParameters<'_>, body: &FunctionBody<'_>) {
        self.functions += 1;
        self.scopes.push(Scope::default());
        self.visit_formal_parameters(parameters);
        // Declarations in the body are not visible to the parameters.
        self.scopes.push(Scope::default());
        self.visit_function_body(body);
        self.leave_scope();
        self.leave_scope();
        self.functions -= 1;
    }
}

impl<'a> Visit<'a> for Checker {
    fn enter_node(&mut self, node: AstKind<'a>) {
        if self.refused.is_some() {
            return;
        }
        static KNOWN: LazyLock<[BTreeSet<&str>; 2]> =
            LazyLock::new(|| [TOP_LEVEL, FUNCTIONS].map(|list| list.split(' ').collect()));
        let [top_level, functions] = &*KNOWN;
        let name = format!("{:?}", node.ty());
        let is_in = |names: &BTreeSet<&str>| names.contains(name.as_str());
        let is_known = match node {
            // Accessors and iterators would run at the top level, and could create closures there.
            AstKind::ObjectProperty(member) if self.functions == 0 => {
                member.kind == PropertyKind::Init && !member.computed
            }
            _ => is_in(top_level) || self.functions > 0 && is_in(functions),
        };
        if !is_known {
            self.refuse(format!("it has a {name}"));
        }
    }

    fn enter_scope(&mut self, _: ScopeFlags, _: &Cell<Option<ScopeId>>) {
        self.scopes.push(Scope::default());
    }

    /// Resolves the names that functions refer to in this scope.
    fn leave_scope(&mut self) {
        let Some(scope) = self.scopes.pop() else { return };
        for (name, worst) in scope.mentions {
            match (scope.names.get(&name), self.scopes.last_mut()) {
                (None, Some(around)) => around.mentions.push((name, worst)),
                (None, None) if scratch::NAMES.contains(&name.as_str()) => {
                    self.refuse(format!("a function may change `{name}`"));
                }
                (None, None) | (Some(Kind::Free), _) => {}
                (Some(kind), _) if *kind == worst => {}
                _ => self.refuse(format!("a function may change `{name}`")),
            }
        }
    }

    fn visit_function(&mut self, function: &Function<'a>, _: ScopeFlags) {
        if function.generator {
            self.refuse("it has a generator");
        }
        // A named function can refer to itself.
        self.scopes.push(Scope::default());
        function.id.iter().for_each(|name| self.declare(&name.name, Kind::Function));
        function.body.iter().for_each(|body| self.function(&function.params, body));
        self.leave_scope();
    }

    fn visit_arrow_function_expression(&mut self, arrow: &ArrowFunctionExpression<'a>) {
        self.function(&arrow.params, &arrow.body);
    }

    fn visit_binding_identifier(&mut self, name: &BindingIdentifier<'a>) {
        self.declare(&name.name, Kind::Free);
    }

    fn visit_identifier_reference(&mut self, name: &IdentifierReference<'a>) {
        self.mention(&name.name, Kind::Free);
    }

    fn visit_member_expression(&mut self, member: &MemberExpression<'a>) {
        if self.functions == 0 {
            // The property may be a mutating method, and a handler's `this` outlives the command.
            self.refuse("its top level reads a property");
        }
        self.member(member, Kind::Table);
    }

    fn visit_simple_assignment_target(&mut self, target: &SimpleAssignmentTarget<'a>) {
        match target.as_member_expression() {
            Some(member) => self.member(member, Kind::Free),
            None => walk_simple_assignment_target(self, target),
        }
    }

    fn visit_unary_expression(&mut self, unary: &UnaryExpression<'a>) {
        match unary.argument.get_member_expr() {
            Some(member) if unary.operator == UnaryOperator::Delete && self.functions > 0 => {
                self.member(member, Kind::Free);
            }
            _ => walk_unary_expression(self, unary),
        }
    }

    fn visit_call_expression(&mut self, call: &CallExpression<'a>) {
        if self.functions == 0 {
            if !self.is_freeze(call) && !self.is_factory(&call.callee) {
                self.refuse("its top level makes a call");
            }
        } else if let Expression::Identifier(name) = &call.callee {
            self.mention(&name.name, Kind::Function);
        } else if let Some(method) = call.callee.get_member_expr() {
            let name = method.static_property_name();
            let is_reading = name.is_some_and(|name| READING.contains(&name));
            self.member(method, if is_reading { Kind::Table } else { Kind::Free });
        } else {
            self.visit_expression(&call.callee);
        }
        self.visit_arguments(&call.arguments);
    }
}

#[cfg(test)]
mod tests;
