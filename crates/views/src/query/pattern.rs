//! The operand of `$regex`: a pattern in the syntax of PCRE, which MongoDB uses, run by an engine
//! whose time is linear in the text.
//!
//! The two dialects read some patterns differently. Those are rewritten to have the meaning of
//! PCRE, or else refused.

use regex_automata::meta::{self, Regex};
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::ParserBuilder;
use regex_syntax::ast::{self, AssertionKind, Ast, ClassPerlKind, ClassSetItem, Span};
use regex_syntax::hir::{Hir, HirKind, Look};
use std::fmt;

/// The most memory of a compiled pattern, and of the states that a search caches.
const AUTOMATON_BYTES_MAX: usize = 512 << 10;
const CACHE_BYTES_MAX: usize = 512 << 10;
/// The deepest nesting of groups and classes, which bounds the recursion of [`positions`].
const NESTING_MAX: u32 = 50;
/// At worst, a search takes a step at each position of a pattern for each byte of the text. This
/// many steps count as examining one more byte.
const STEPS_PER_BYTE: usize = 8;

/// A compiled pattern.
#[derive(Clone)]
pub struct Pattern {
    /// Its options and its text.
    source: String,
    regex: Regex,
    positions: usize,
    prefix: Option<(String, bool)>,
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.source.fmt(f)
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Pattern) -> bool {
        self.source == other.source
    }
}

impl Pattern {
    /// Compiles a pattern with the letters of `$options`. The error is a message for the caller.
    pub fn new(text: &str, options: &str) -> Result<Pattern, String> {
        if let Some(unknown) = options.chars().find(|letter| !"imsxu".contains(*letter)) {
            return Err(format!("$options has {unknown:?}; the options are i, m, s and x"));
        }
        let rewritten = rewrite(text, options.contains('x'))?;
        let mut parser = ParserBuilder::new();
        parser.case_insensitive(options.contains('i')).multi_line(options.contains('m'));
        parser.dot_matches_new_line(options.contains('s')).ignore_whitespace(options.contains('x'));
        let hir = parser.build().parse(&rewritten).map_err(|error| match error {
            regex_syntax::Error::Translate(error) => {
                unsupported(part(&rewritten, error.span()), error.kind())
            }
            error => error.to_string(),
        })?;
        let config = meta::Config::new()
            .which_captures(WhichCaptures::Implicit)
            .nfa_size_limit(Some(AUTOMATON_BYTES_MAX))
            .hybrid_cache_capacity(CACHE_BYTES_MAX)
            .onepass(false)
            .backtrack(false);
        let regex = Regex::builder().configure(config).build_from_hir(&hir).map_err(|_| {
            "the pattern of $regex is too large: use smaller counts in repetitions such as {1,500}"
        })?;
        let source = format!("{options}/{text}");
        Ok(Pattern { source, regex, positions: positions(&hir), prefix: prefix(&hir) })
    }

    /// The text that every matching string starts with, and whether that is the whole condition.
    pub fn prefix(&self) -> Option<(&str, bool)> {
        self.prefix.as_ref().map(|(text, is_all)| (text.as_str(), *is_all))
    }

    /// With how many bytes each byte of a searched text counts against the budget of a scan.
    pub(crate) fn work_per_byte(&self) -> usize {
        1 + self.positions / STEPS_PER_BYTE
    }

    pub(crate) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }
}

/// The number of characters, classes and assertions in a pattern, with its repetitions written out.
fn positions(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Capture(group) => positions(&group.sub),
        HirKind::Repetition(it) => {
            positions(&it.sub).saturating_mul(it.max.unwrap_or(it.min).max(1) as usize)
        }
        HirKind::Concat(all) | HirKind::Alternation(all) => {
            all.iter().map(positions).fold(0, usize::saturating_add)
        }
    }
}

fn prefix(hir: &Hir) -> Option<(String, bool)> {
    let HirKind::Concat(parts) = hir.kind() else { return None };
    let [start, first, rest @ ..] = &parts[..] else { return None };
    let (HirKind::Look(Look::Start), HirKind::Literal(literal)) = (start.kind(), first.kind())
    else {
        return None;
    };
    let is_optional = |part: &Hir| matches!(part.kind(), HirKind::Repetition(it) if it.min == 0);
    Some((String::from_utf8(literal.0.to_vec()).ok()?, rest.iter().all(is_optional)))
}

fn part<'t>(text: &'t str, span: &Span) -> &'t str {
    text.get(span.start.offset..span.end.offset).unwrap_or_default()
}

fn unsupported(part: &str, reason: impl fmt::Display) -> String {
    format!("$regex cannot use {part:?}: {reason}")
}

/// Translates a pattern of PCRE.
fn rewrite(text: &str, is_verbose: bool) -> Result<String, String> {
    let mut parser = ast::parse::ParserBuilder::new();
    let parsed = parser.nest_limit(NESTING_MAX).ignore_whitespace(is_verbose).build().parse(text);
    let ast = parsed.map_err(|error| match error.kind() {
        ast::ErrorKind::FlagUnrecognized => {
            let group = format!("(?{}", part(text, error.span()));
            unsupported(&group, "such a group or flag is not supported")
        }
        ast::ErrorKind::RepetitionMissing => {
            let reason = "a quantifier must follow what it repeats, as in .*, or be escaped";
            unsupported(text.get(error.span().start.offset..).unwrap_or(text), reason)
        }
        ast::ErrorKind::UnsupportedLookAround => {
            let reason = "look-around is not supported: combine patterns with $and and $not";
            unsupported(part(text, error.span()), reason)
        }
        reason => unsupported(part(text, error.span()), reason),
    })?;
    ast::visit(&ast, Rewriter { text, is_verbose, out: String::new(), copied: 0 })
}

struct Rewriter<'t> {
    text: &'t str,
    /// Whether white space may be ignored.
    is_verbose: bool,
    /// The translation of the text up to `copied`.
    out: String,
    copied: usize,
}

impl Rewriter<'_> {
    fn replace(&mut self, span: &Span, new: &str) -> Result<(), String> {
        self.out.extend([&self.text[self.copied..span.start.offset], new]);
        self.copied = span.end.offset;
        Ok(())
    }

    fn refuse(&self, span: &Span, reason: &str) -> Result<(), String> {
        Err(unsupported(part(self.text, span), reason))
    }

    /// In PCRE, these classes have only ASCII.
    fn perl_class(&mut self, class: &ast::ClassPerl) -> Result<(), String> {
        let name = match class.kind {
            ClassPerlKind::Digit => "digit",
            ClassPerlKind::Space => "space",
            ClassPerlKind::Word => "word",
        };
        self.replace(&class.span, &format!("[[:{}{name}:]]", if class.negated { "^" } else { "" }))
    }

    fn literal(&mut self, literal: &ast::Literal) -> Result<(), String> {
        match literal.kind {
            ast::LiteralKind::Special(ast::SpecialLiteralKind::VerticalTab) => {
                self.refuse(&literal.span, "list the characters, such as [\\n\\r]")
            }
            _ => Ok(()),
        }
    }

    fn flags(&mut self, flags: &ast::Flags) -> Result<(), String> {
        self.is_verbose |= flags.flag_state(ast::Flag::IgnoreWhitespace) == Some(true);
        match [ast::Flag::Unicode, ast::Flag::CRLF].map(|flag| flags.flag_state(flag)) {
            [None, None] => Ok(()),
            _ => self.refuse(&flags.span, "the flags are i, m, s, x and U"),
        }
    }

    fn assertion(&mut self, ast::Assertion { span, kind }: &ast::Assertion) -> Result<(), String> {
        match kind {
            AssertionKind::StartLine | AssertionKind::StartText | AssertionKind::EndText => Ok(()),
            // In PCRE, it also matches before a line feed that ends the text.
            AssertionKind::EndLine => self.replace(span, r"(?:$|\n\z)"),
            AssertionKind::WordBoundary => self.replace(span, r"(?-u:\b)"),
            AssertionKind::NotWordBoundary => self.replace(span, r"(?-u:\B)"),
            AssertionKind::WordBoundaryStartAngle => self.replace(span, "[<]"),
            AssertionKind::WordBoundaryEndAngle => self.replace(span, "[>]"),
            _ => self.refuse(span, "the only word boundaries are \\b and \\B"),
        }
    }
}

impl ast::Visitor for Rewriter<'_> {
    type Output = String;
    type Err = String;

    fn finish(self) -> Result<String, String> {
        Ok(self.out + &self.text[self.copied..])
    }

    fn visit_pre(&mut self, ast: &Ast) -> Result<(), String> {
        match ast {
            Ast::ClassPerl(class) => self.perl_class(class),
            Ast::Literal(literal) => self.literal(literal),
            Ast::Assertion(assertion) => self.assertion(assertion),
            Ast::Flags(set) => self.flags(&set.flags),
            Ast::Group(group) => group.flags().map_or(Ok(()), |flags| self.flags(flags)),
            Ast::Repetition(outer) if matches!(*outer.ast, Ast::Repetition(_)) => {
                self.refuse(&outer.span, "possessive quantifiers are not supported; a plus is \\+")
            }
            Ast::ClassBracketed(class) if self.is_verbose => {
                let text = part(self.text, &class.span).replace(r"\\", "");
                let text = text.replace(r"\ ", "").replace(r"\#", "");
                match text.contains(|it: char| it.is_whitespace() || it == '#') {
                    true => self.refuse(&class.span, "with x, escape spaces and # in a class"),
                    false => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), String> {
        match item {
            ClassSetItem::Perl(class) => self.perl_class(class),
            ClassSetItem::Literal(literal) => self.literal(literal),
            ClassSetItem::Bracketed(class) => {
                self.refuse(&class.span, "classes cannot be nested, so escape the inner [")
            }
            _ => Ok(()),
        }
    }

    fn visit_class_set_binary_op_pre(&mut self, it: &ast::ClassSetBinaryOp) -> Result<(), String> {
        self.refuse(&it.span, "in a class, escape a repeated &, - or ~")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_have_the_meaning_of_pcre() {
        for (pattern, options, matching, other) in [
            ("b.d", "", "abcde", "ab\nde"),
            ("b.d", "s", "ab\nde", "abde"),
            ("^ä$", "i", "Ä", "äa"),
            ("a$", "", "a\n", "a\nb"),
            ("a$", "m", "a\nb", "ab"),
            (r"a\z", "", "a", "a\n"),
            (r"^\w+\d\s$", "", "a_1 ", "ä1 "),
            (r"^[^\d]\D\W$", "", "١١ä", "1aä"),
            (r"\bb\B", "", "äbc", "abc"),
            (r"^\p{Greek}+$", "", "αβ", "ab"),
            (r"\<a\>", "", "<a>", "a"),
            (r"a\/b\.c\-", "", "a/b.c-", "a/bxc-"),
            ("a b # comment\n [\\ c]", "x", "ab ", "a b c"),
            ("(?i)a(?-i:b)", "u", "Ab", "AB"),
            ("^(a*)*$", "", "aaaa", &format!("{}b", "a".repeat(10_000))),
        ] {
            let compiled = Pattern::new(pattern, options).unwrap();
            assert!(compiled.is_match(matching) && !compiled.is_match(other), "{compiled:?}");
        }
    }

    #[test]
    fn an_error_names_the_construct() {
        for (pattern, options, expected) in [
            (r"(a)\1", "", r#""\\1": backreferences"#),
            ("a(?=b)", "", r#""(?=": look-around"#),
            ("(?<!a)b", "", r#""(?<!": look-around"#),
            ("*a", "", r#""*a": a quantifier"#),
            ("(?>a)", "", r#""(?>": such a group"#),
            ("a++", "", r#""a++": possessive"#),
            (r"\Qa\E", "", r#""\\Q": unrecognized escape"#),
            (r"\p{Nothing}", "", "property not found"),
            ("[a&&b]", "", r#""a&&b": in a class"#),
            ("[a[b]]", "", "cannot be nested"),
            ("[a b]", "x", "escape spaces"),
            ("(?x)[#\na]", "", "escape spaces"),
            ("(?-u).", "", "the flags are"),
            (r"\v", "", "list the characters"),
            ("(a", "", "unclosed group"),
            ("(a{1000}){1000}", "", "too large"),
            (&"(".repeat(60), "", "unclosed group"),
            (&["(", ")"].map(|it| it.repeat(60)).concat(), "", "nested"),
            ("a", "g", "$options has 'g'"),
        ] {
            let error = Pattern::new(pattern, options).unwrap_err();
            assert!(error.contains(expected), "{pattern}: {error}");
        }
    }

    #[test]
    fn only_an_anchored_literal_is_a_prefix() {
        for (pattern, options, expected) in [
            ("^ab", "", Some(("ab", true))),
            (r"\Aa\.ä.*", "m", Some(("a.ä", true))),
            ("^ab?", "", Some(("a", true))),
            ("^ab+", "", Some(("a", false))),
            ("^ab$", "", Some(("ab", false))),
            ("^12b", "i", Some(("12", false))),
            ("^ab", "i", None),
            ("^ab", "m", None),
            ("^ab|c", "", None),
            ("ab", "", None),
            ("^", "", None),
        ] {
            assert_eq!(Pattern::new(pattern, options).unwrap().prefix(), expected, "{pattern}");
        }
    }
}
