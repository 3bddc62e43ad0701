use super::*;

/// TypeScript sources, each with the expected JavaScript without whitespace.
const STRIPPED: &[(&str, &str)] = &[
    ("let a: T = 1, b!: T, { c }: T = d;", "leta=1,b,{c}=d;"),
    ("function f<T>(this: T, a?: T, b?, {c}?, ...d: T[]): a is T {}", "functionf(a,b,{c},...d){}"),
    ("function f(this: T /* , */ , a /* ? */ ? : T) {}", "functionf(/*,*/a/*?*/){}"),
    ("(a?, b: T = c ? 1 : 2) => 1;", "(a,b=c?1:2)=>1;"),
    ("try {} catch (error: unknown) {}", "try{}catch(error){}"),
    ("f<T>(a!, b?.c!.d, new E<T>, g<T>`x`, h?.<T>(), i<T>);", "f(a,b?.c.d,newE,g`x`,h?.(),i);"),
    ("f<<T>() => T>(a?.b!, a < b, c > d);", "f(a?.b,a<b,c>d);"),
    ("let a: A<B<C>>= `${b as T}: T`;", "leta=`${b}:T`;"),
    ("(a as T) = [b!, c as T] = d satisfies T as const; e!++;", "(a)=[b,c]=d;e++;"),
    ("for (const a of b as T[]) ({ m<T>(c: T): T {} });", "for(constaofb)({m(c){}});"),
    ("a ? (b): T => c : d;", "a?(b)=>c:d;"),
    ("a * b as T + c; (a + b as T) * c; a - b as T - c;", "a*b+c;(a+b)*c;a-b-c;"),
    ("a === b as T * c; a ** b ** c;", "a===b*c;a**b**c;"),
    // Declarations.
    ("type A = 1; export interface B {} export default interface C {}", ""),
    ("declare const a: T; export declare class B {} declare enum C {}", ""),
    ("declare global { var a: T } declare module 'b'; namespace C.D { type E = 1 }", ""),
    ("export function f(): T; export function f() {}", "exportfunctionf(){}"),
    (
        "export default function f(): T; export default function f() {}",
        "exportdefaultfunctionf(){}",
    ),
    ("import type A from 'a'; import { type B } from 'b'; import type C = require('c');", ""),
    ("import a, { type B, c, type D as E } from 'a';", "importa,{c,}from'a';"),
    ("import {} from 'a'; import type from 'b';", "import{}from'a';importtypefrom'b';"),
    ("export type * from 'a'; export type { B }; export { type C, d };", "export{d};"),
    // Classes.
    ("abstract class A<T> extends B<T> implements C, D<T> {}", "classAextendsB{}"),
    (
        "export abstract class A {} export default abstract class {}",
        "exportclassA{}exportdefaultclass{}",
    ),
    (
        "class A { private static readonly a?: T; b!: T; [c]?<T>() {} }",
        "classA{;statica;b;[c](){}}",
    ),
    ("abstract class A { declare a: T; abstract b: T; [c: string]: T; d(): T }", "classA{;;;;}"),
    ("class A { public /* private */ readonly() {} }", "classA{;/*private*/readonly(){}}"),
    // Lines that must stay apart.
    ("a\ntype B = 1\n(c)", "a\n;\n(c)"),
    ("a = b as T\n(c)", "a=b;\n(c)"),
    ("export const a = () => b satisfies T\n[c]", "exportconsta=()=>b;\n[c]"),
    ("if (a) b as T\nelse c as T\n`d`", "if(a)b;\nelsec;\n`d`"),
    ("if (a) type B = 1\nc()", "if(a);\nc()"),
    ("class A { a = 1\npublic [b] = 2\nprivate *c() {} }", "classA{a=1\n;[b]=2\n;*c(){}}"),
    ("class A { get: T\na() {}\nstatic?\nb }", "classA{get;\na(){}\nstatic;\nb}"),
    // Lines that must stay together.
    ("f(() => a as T, () => b!)", "f(()=>a,()=>b)"),
    ("(a): {\nb: T\n} => a", "(a\n\n)=>a"),
    ("(a) // b\r\n: T => a", "(a//b\n)=>a"),
    ("async <\nT\n>(a) => a", "async(\n\na)=>a"),
    ("function f() { return <T>\n(a) => a }", "functionf(){return(\na)=>a}"),
    ("\u{feff}let ä: 'ß€😀' = '😀' as Ö\n(a):\n金 => a as 𠀀", "letä='😀';\n(a\n)=>a;"),
];

#[test]
fn types_are_stripped_and_positions_are_preserved() {
    for (source, wanted) in STRIPPED {
        let text = strip(source).unwrap_or_else(|error| panic!("{source}: {error:?}"));
        let dense = text.replace(|character| character != '\n' && is_blank(character), "");
        assert_eq!(dense, *wanted, "{source}");
        assert_eq!(text.len(), source.len(), "{source}");
        for (offset, character) in text.char_indices() {
            let is_new = character != '\n' && is_blank(character) || ";()".contains(character);
            assert!(is_new || source[offset..].starts_with(character), "{source}: {offset}");
        }
        let allocator = Allocator::default();
        let errors = Parser::new(&allocator, &text, SourceType::mjs()).parse().errors;
        assert!(errors.is_empty(), "{text}: {errors:?}");
    }
}

#[test]
fn the_engine_accepts_whitespace_that_preserves_utf16_columns() {
    let source = "const a: 'ß€😀' | 7 = 7; a";
    let text = strip(source).unwrap();
    assert_eq!(text.encode_utf16().count(), source.encode_utf16().count());
    let context = rquickjs::Context::full(&rquickjs::Runtime::new().unwrap()).unwrap();
    assert_eq!(context.with(|context| context.eval::<i32, _>(text).unwrap()), 7);
}

#[test]
fn unsupported_syntax_is_reported_with_its_position() {
    for (marked, message) in [
        ("'ä'; ^enum A {}", ENUM),
        ("export ^const enum A {}", ENUM),
        ("export ^namespace A.B { export const c = 1 }", NAMESPACE),
        ("class A { constructor(a, ^readonly b) {} }", PARAMETER_PROPERTY),
        ("^import a = require('a')", IMPORT_EQUALS),
        ("^export = a", EXPORT_EQUALS),
        ("f(^<T>a)", ASSERTION),
        ("class A { ^@b c() {} }", DECORATOR),
        ("class A { ^accessor b }", ACCESSOR),
        ("d = ^a + b as T * c", PRECEDENCE),
        ("^a ** b satisfies T as U ** c", PRECEDENCE),
        ("let a: ^= 1", "Unexpected token"),
    ] {
        let wanted = (marked.find('^').unwrap(), message.to_owned());
        assert_eq!(strip(&marked.replace('^', "")), Err(wanted), "{marked}");
    }
}
