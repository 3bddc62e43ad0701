//! Tests the statelessness check on small modules, each of which defines `hit`.

use super::{Kind, check};
use crate::RandomKey;
use crate::js::language::context::LoadContext;
use crate::js::language::module::Module;
use crate::js::language::sources::{DOCUMENTS, Sources};
use crate::js::process::protocol::{Load, Settings};
use crate::js::process::watchdog::Shared;
use quokka_core::{CommandId, CommandName, EntityId, EntityType, LogIdentity};
use rquickjs::{Array, Ctx, Value};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Modules that count the calls of `hit`, each with the reason that the check should give.
const KEEPING: &[(&str, &str)] = &[
    // The top level.
    ("let n = 0; const hit = () => ++n;", "its top level does"),
    ("var n = 0; const hit = () => ++n;", "its top level does"),
    ("const { memo } = { memo: { n: 0 } }; const hit = () => ++memo.n;", "its top level does"),
    ("class Memo { static n = 0; } const hit = () => ++Memo.n;", "its top level does"),
    (
        "function* f() {} const hit = () => { const p = Object.getPrototypeOf(f()); p.n = (p.n ?? 0) + 1; return p.n; };",
        "its top level does",
    ),
    ("const memo = { n: 0 }; const hit = () => ++memo.n;", "change `memo`"),
    ("const memo = []; const hit = () => memo.push(1);", "change `memo`"),
    ("const memo = [[]]; const hit = () => memo[0].push(1);", "change `memo`"),
    ("const memo = { a: { n: 0 } }; const hit = () => ++memo.a.n;", "change `memo`"),
    ("const memo = new Map(); const hit = () => memo.set(memo.size, 1).size;", "a NewExpression"),
    ("const memo = new Date(0); const hit = () => memo.setTime(+memo + 1);", "a NewExpression"),
    ("const memo = [7, 8, 9].entries(); const hit = () => memo.next().value[0] + 1;", "a call"),
    (
        "const all = /a/g; const hit = () => { all.test('aaa'); return all.lastIndex; };",
        "change `all`",
    ),
    (
        "const all = /a/y; const hit = () => { all.test('aaa'); return all.lastIndex; };",
        "change `all`",
    ),
    ("const hit = (() => { let n = 0; return () => ++n; })();", "a call"),
    ("const lists = Object.fromEntries([['a', []]]); const hit = () => lists.a.push(1);", "a call"),
    (
        "const memo = { a: 1 }; const same = Object.assign(memo, { b: [] }); const hit = () => memo.b.push(1);",
        "a call",
    ),
    (
        "const Object = { freeze: () => { let n = 0; return () => ++n; } }; const hit = Object.freeze(1);",
        "a call",
    ),
    ("const { hit } = { get hit() { let n = 0; return () => ++n; } };", "its top level does"),
    (
        "const memo = { get f() { let n = 0; return () => ++n; } }; const kept = [memo.f]; const hit = kept[0];",
        "a ObjectProperty",
    ),
    (
        "const list = { [Symbol.iterator]() { let n = 0; return [() => ++n].values(); } }; const kept = [...list]; const hit = (a, b, c) => kept[0]();",
        "a ObjectProperty",
    ),
    // Functions are objects.
    ("function hit() { hit.n = (hit.n ?? 0) + 1; return hit.n; }", "change `hit`"),
    ("const hit = () => { hit.n = (hit.n ?? 0) + 1; return hit.n; };", "change `hit`"),
    ("const hit = function own() { own.n = (own.n ?? 0) + 1; return own.n; };", "change `own`"),
    ("function f() {} const hit = () => Object.assign(f, { n: (f.n ?? 0) + 1 }).n;", "change `f`"),
    (
        "function f() {} const add = (g) => { g.n = (g.n ?? 0) + 1; return g.n; }; const hit = () => add(f);",
        "change `f`",
    ),
    (
        "function F() {} const hit = () => { const p = Object.getPrototypeOf(new F()); p.n = (p.n ?? 0) + 1; return p.n; };",
        "change `F`",
    ),
    (
        "function f() {} const g = f; const hit = () => { g.n = (g.n ?? 0) + 1; return g.n; };",
        "change `g`",
    ),
    (
        "function f() {} const g = Object.freeze({ f }); const hit = () => { g.f.n = (g.f.n ?? 0) + 1; return g.f.n; };",
        "change `g`",
    ),
    // `this` and `super`.
    (
        "const memo = { n: 0, hit() { return ++this.n; } }; const hit = () => memo.hit();",
        "a ThisExpression",
    ),
    (
        "const memo = { n: 0, hit() { super.n = (this.n ?? 0) + 1; return this.n; } }; const hit = () => memo.hit();",
        "a Super",
    ),
    // Escapes and shadowing.
    ("const memo = { n: 0 }; const hit = () => ++m\\u0065mo.n;", "change `memo`"),
    (
        "const memo = { n: 0 }; function hit(a, b, c, d = () => memo) { var memo; return ++d().n; }",
        "change `memo`",
    ),
    (
        "const memo = { n: 0 }; const hit = () => { { const memo = 1; } return ++memo.n; };",
        "change `memo`",
    ),
    (
        "const memo = { n: 0 }; const hit = () => { for (const memo of [1]); return ++memo.n; };",
        "change `memo`",
    ),
    (
        "const memo = { n: 0 }; const hit = () => { try { throw 1; } catch (memo) {} return ++memo.n; };",
        "change `memo`",
    ),
    (
        "const memo = { n: 0 }; const hit = () => { (function memo() {})(); return ++memo.n; };",
        "change `memo`",
    ),
    (
        "const memo = { n: 0 }; const hit = () => { ((memo) => memo)(1); return ++memo.n; };",
        "change `memo`",
    ),
    ("const memo = { n: 0 }; const hit = () => { (class memo {}); return ++memo.n; };", "a Class"),
    (
        "const memo = { n: 0 }; function hit(a, b, c, d = memo) { const memo = 1; return ++d.n; }",
        "change `memo`",
    ),
    (
        "const memo = { n: 0 }; const hit = () => { const { a = memo } = {}; return ++a.n; };",
        "change `memo`",
    ),
    // Uses of a table.
    ("const t = { n: 0 }; const hit = () => (t.n += 1);", "change `t`"),
    ("const t = { n: 0 }; const hit = () => { [t.n] = [t.n + 1]; return t.n; };", "change `t`"),
    (
        "const t = { n: 0 }; const hit = () => { ({ a: t.n } = { a: t.n + 1 }); return t.n; };",
        "change `t`",
    ),
    (
        "const t = { n: 0 }; const hit = () => { for (t.n of [t.n + 1]); return t.n; };",
        "change `t`",
    ),
    (
        "const t = { n: 0 }; const hit = () => { for ((t)['n'] in { [+t.n + 1]: 1 }); return +t.n; };",
        "change `t`",
    ),
    (
        "const t = { a: 1 }; const hit = () => { const n = t.a ?? 2; delete t.a; return n; };",
        "change `t`",
    ),
    (
        "const t = { a: 1 }; const hit = () => { const n = t.a ?? 2; delete (t?.a); return n; };",
        "change `t`",
    ),
    ("const t = [7]; const hit = () => t.push(7) - 1;", "change `t`"),
    ("const t = [7]; const hit = () => t['push'](7) - 1;", "change `t`"),
    ("const t = [7]; const hit = () => (t.push)(7) - 1;", "change `t`"),
    ("const t = [7]; const hit = () => (t?.push)(7) - 1;", "change `t`"),
    ("const t = [7]; const hit = () => t?.push?.(7) - 1;", "change `t`"),
    ("const t = [7]; const hit = () => t.map((_, at, all) => all.push(7))[0] - 1;", "change `t`"),
    ("const t = { n: 0 }; const hit = () => ++t.valueOf().n;", "change `t`"),
    ("const t = { n: 0 }; const hit = () => { const u = t; return ++u.n; };", "change `t`"),
    (
        "const t = { includes: Number.valueOf, n: 0 }; const hit = () => ++t.includes().n;",
        "reads a property",
    ),
    (
        "const value = Object.prototype.valueOf; const t = { test: value, n: 0 }; const hit = () => ++t.test().n;",
        "reads a property",
    ),
    // Functions that the top level calls.
    ("const make = (n) => ({ handle: () => ++n }); const commands = { hit: make(0) };", "a call"),
    (
        "const make = (n) => ({ handle() { [n] = [n + 1]; return n; } }); const commands = { hit: make(0) };",
        "a call",
    ),
    (
        "const make = (n) => ({ handle() { ({ n } = { n: n + 1 }); return n; } }); const commands = { hit: make(0) };",
        "a call",
    ),
    (
        "function make() { let n = 0; return { handle: () => ++n }; } const commands = { hit: make() };",
        "a call",
    ),
    (
        "const make = (memo) => ({ handle: () => ++memo.n }); const commands = { hit: make({ n: 0 }) };",
        "a call",
    ),
    (
        "const make = (memo = { n: 0 }) => ({ handle: () => ++memo.n }); const commands = { hit: make() };",
        "a call",
    ),
    (
        "const make = (...memo) => ({ handle: () => memo.push(1) }); const commands = { hit: make() };",
        "a call",
    ),
    (
        "function make(n) { return { handle: () => ++arguments[0] }; } const commands = { hit: make(0) };",
        "a call",
    ),
    (
        "const add = (n) => ({ handle: () => ++n }); const make = (x) => add(0); const commands = { hit: make(1) };",
        "a call",
    ),
    (
        "const add = (f) => ({ handle: f }); let n = 0; const commands = { hit: add(() => ++n) };",
        "its top level does",
    ),
    (
        "const memo = { n: 0 }; const get = (x) => memo; const one = get(1); const hit = () => ++get(1).n;",
        "a call",
    ),
    (
        "const memo = { n: 0 }; const get = (x) => memo; const one = get(1); const same = get; const hit = () => ++same(1).n;",
        "a call",
    ),
    (
        "function make(x) { function memo() {} return { handle: () => { memo.n = (memo.n ?? 0) + 1; return memo.n; } }; } const commands = { hit: make(0) };",
        "a call",
    ),
    (
        "function make(x) { function last() { return 0; } return { handle: () => { const n = last() + 1; last = () => n; return n; } }; } const commands = { hit: make(0) };",
        "a call",
    ),
    (
        "function make(n) { function n() {} return { handle: () => { n.n = (n.n ?? 0) + 1; return n.n; } }; } const commands = { hit: make(0) };",
        "a call",
    ),
    // Built-in methods as properties of module-level values.
    (
        "const memo = { 0: 3, 1: 2, 2: 1, 3: 0, length: 4, valueOf: [].pop }; const get = (x) => +memo; const one = get(1); const commands = { hit: { handle: get } };",
        "reads a property",
    ),
    (
        "const memo = { length: 0, toJSON: []['pu' + 'sh'] }; const get = (x) => memo; const one = get(1); const commands = { hit: { handle: get } };",
        "reads a property",
    ),
    // Imports.
    ("import { memo } from './lib/memo.js'; const hit = () => ++memo.n;", "change `memo`"),
    (
        "import { next } from './lib/count.js'; const hit = () => next();",
        "lib/count.js: its top level does",
    ),
    ("import * as all from './lib/memo.js'; const hit = () => ++all.memo.n;", "change `all`"),
    ("import { all } from './lib/again.js'; const hit = () => ++all.memo.n;", "change `all`"),
    ("import { same } from './lib/again.js'; const hit = () => ++same.n;", "change `same`"),
    (
        "import memo from './lib/default.js'; const hit = () => ++memo.n;",
        "lib/default.js: its top level does",
    ),
    ("import { make } from './lib/make.js'; const commands = { hit: make(0) };", "a call"),
    // The ready-made commands.
    (
        "import { documents } from 'quokka:documents'; const hit = () => { const f = documents().put.handle; f.n = (f.n ?? 0) + 1; return f.n; };",
        "change `documents`",
    ),
    (
        "import { documents } from 'quokka:documents'; const all = documents({ n: 0 }); const hit = () => ++all.put.request.n;",
        "change `all`",
    ),
    (
        "import { documents } from 'quokka:documents'; const all = { ...documents({ n: 0 }) }; const hit = () => ++all.put.request.n;",
        "change `all`",
    ),
    (
        "const documents = (n) => ({ handle: () => ++n }); const commands = { hit: documents(0) };",
        "a call",
    ),
];

/// Stateless modules.
const CLEAN: &[&str] = &[
    "const LIMIT = 5n, NAME = `a${LIMIT}`, LOW = -1, SUM = 2 * 3 + LOW; const hit = () => [LIMIT, NAME, SUM].length;",
    "const hit = function () { return add(1, 1); }; function add(a, b) { return a + b; }",
    "const rates = { low: 1, high: 2 }; const hit = (state) => rates.low + rates[state.kind ?? 'high'] + (rates?.none ?? 0);",
    "const OPEN = 'open'; const kinds = Object.freeze([OPEN, 'closed']); const hit = () => [kinds.includes('open'), kinds.indexOf('x'), kinds[0], kinds.length];",
    "const word = /^[a-z]+$/i; const hit = () => [word.test('abc'), word.test('1'), word.source];",
    "const shared = { type: 'object', list: [1, { a: 1 }] }; const other = { ...shared, names: [1] }; const hit = () => 1;",
    "const name = { a: 1 }; function hit(state, { name = [] }) { name.push(1); name.n = 1; return name; }",
    "const hit = (state) => { let n = 0; const all = []; for (const x of [1, 2]) { n += x; all.push(() => ++n); } all[0](); delete state.x; state.n = n; return n; };",
    "const hit = () => { const seen = new Map([[1, 2]]); const twice = (f) => f(f(1)); function add(x) { return x + seen.get(1); } try { null.x; } catch ({ message }) { return [message, twice((x) => add(x))]; } };",
    "const hit = () => { const own = { n: 0, get next() { return ++own.n; }, [`a${1}`]: 2 }; switch (own.next) { case 1: return own; default: throw new Error('no'); } };",
    "import { LIMIT, rates, half } from './lib/plain.js'; const hit = () => half(LIMIT) + rates.low;",
    "import { LIMIT, half as part } from './lib/again_plain.js'; const hit = () => part(LIMIT);",
    "import { documents } from 'quokka:documents'; const schema = { type: 'object' }; const commands = { ...documents(schema), hit: { handle: () => schema.type } };",
    "const hit = () => [() => eval('1'), () => Function('1')()].map((f) => { try { return f(); } catch (error) { return String(error); } });",
    "const hit = () => [Math.max(1, 2), Object.entries({ a: 1 }), JSON.stringify([1]), /a/g.exec('a').index, typeof none];",
];

/// Stateless modules that the check cannot prove stateless.
const REFUSED: &[(&str, &str)] = &[
    ("const hit = () => { class Own { n = 1; } return new Own().n; };", "a Class"),
    ("const hit = () => ((parts) => parts.length)`a${1}b`;", "a TaggedTemplateExpression"),
    (
        "const hit = () => { const f = function () { return new.target; }; return typeof f(); };",
        "a MetaProperty",
    ),
    ("const hit = () => { const f = function* () {}; return [...f()]; };", "a generator"),
    ("const kinds = [1, 2]; const hit = () => kinds.map((kind) => kind);", "change `kinds`"),
    (
        "const make = (to) => ({ run: () => to }); const made = make('a'); const hit = () => 1;",
        "a call",
    ),
    ("const rates = { a: 1 }; const A = rates.a; const hit = () => A;", "reads a property"),
    (
        "const drop = (key) => delete kinds[key]; const kinds = { a: 1 }; const one = drop('b'); const hit = () => 1;",
        "a call",
    ),
];

const FILES: &[(&str, &str)] = &[
    DOCUMENTS,
    ("lib/memo.js", "export const memo = { n: 0 };"),
    ("lib/count.js", "let n = 0; export function next() { return ++n; }"),
    ("lib/again.js", "export * as all from './memo.js'; export { memo as same } from './memo.js';"),
    ("lib/default.js", "export default { n: 0 };"),
    ("lib/make.js", "export const make = (n) => ({ handle: () => ++n });"),
    (
        "lib/plain.js",
        "export const LIMIT = 4; export const rates = { low: 1 }; export function half(n) { return n / 2; }",
    ),
    ("lib/again_plain.js", "export * from './plain.js';"),
];

/// Loads a module, and returns the reason why it may keep state.
fn load(name: &str, files: BTreeMap<String, String>) -> (Module, Option<String>) {
    let entity_type = EntityType::trusted(name);
    let settings = Settings {
        time_limit: Duration::from_secs(10),
        memory_limit: 64 << 20,
        needs_filter: false,
        random: RandomKey::of(&LogIdentity::new([7; 32])),
        resident_min: usize::MAX,
        plain_after_useless: 0,
        is_dev: false,
        are_views: false,
        refuses_mistakes: true,
    };
    let load = Load { parent: 0, files, modules: vec![entity_type.clone()], settings };
    let shared = Arc::new(Shared::new(File::open("/dev/null").unwrap()));
    let context = LoadContext::new(&load, &shared);
    let loaded = Module::load(&entity_type, &context);
    let (module, _) = loaded.unwrap_or_else(|problems| panic!("{name}: {problems:?}"));
    let forms = context.forms.borrow()[&entity_type].clone();
    let forms = forms.as_ref().as_ref().unwrap_or_else(|problem| panic!("{name}: {problem}"));
    (module, forms.may_keep.clone())
}

fn load_source(source: &str) -> (Module, Option<String>) {
    let commands = if source.contains("const commands") {
        "export { commands };"
    } else {
        "export const commands = { hit: { handle: (state, request) => hit(state, request) } };"
    };
    let source = format!("{source}\n{commands}");
    let files = FILES.iter().copied().chain([("thing.js", source.as_str())]);
    load("thing", files.map(|(name, text)| (name.to_owned(), text.to_owned())).collect())
}

/// The results of calling `hit` twice, either on the loaded module or with command isolation.
fn responses(module: &Module, is_as_loaded: bool) -> [String; 2] {
    let name = CommandName::new("hit").unwrap();
    module.context.with(|ctx: Ctx<'_>| {
        let realm = module.prelude(&ctx).unwrap();
        [1, 2].map(|_| {
            module.host.rest();
            let (handle, this) = if is_as_loaded {
                let command = module.command(&name).unwrap();
                let handle = command.handle.clone().restore(&ctx).unwrap().into_value();
                (handle, command.object.clone().restore(&ctx).unwrap().into_value())
            } else {
                let (handle, this, _) = module.handler(&ctx, &realm.renew, &name).unwrap();
                (handle, this)
            };
            module.host.begin(&EntityId::new("e-1", 20).unwrap(), &CommandId::new("c").unwrap());
            let state: Value<'_> = ctx.json_parse("{}").unwrap();
            let response = realm.invoke.call::<_, Array<'_>>((handle, this, state, 0, "e-1"));
            let Ok(response) = response else { return format!("{:?}", ctx.catch()) };
            ctx.json_stringify(response).unwrap().unwrap().to_string().unwrap()
        })
    })
}

#[test]
fn stateful_modules_are_detected() {
    let mut wrong = Vec::new();
    for (source, reason) in KEEPING {
        let (module, found) = load_source(source);
        let count = |n: u32| format!("[true,{n},{{}},null,false,null,null,false]");
        if !found.as_ref().is_some_and(|found| found.contains(reason)) {
            wrong.push(format!("{source}\n   expected {reason}, got {found:?}"));
        }
        // The module does keep state, and isolation hides that from commands.
        for (is_as_loaded, second) in [(true, 2), (false, 1)] {
            let responses = responses(&module, is_as_loaded);
            if responses != [count(1), count(second)] {
                wrong.push(format!("{source}\n   as loaded: {is_as_loaded}, got {responses:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_built_in_used_as_a_handler_may_modify_its_command() {
    let (module, found) = load_source("const commands = { hit: { handle: [].push } };");
    assert!(found.is_some_and(|found| found.contains("reads a property")));
    let lengths = |lengths: [u32; 2]| {
        lengths.map(|length| format!("[true,{length},{{}},null,false,null,null,false]"))
    };
    assert_eq!(responses(&module, true), lengths([3, 6]));
    assert_eq!(responses(&module, false), lengths([3, 3]));
}

#[test]
fn built_in_modules_and_web_globals_keep_a_module_stateless() {
    for source in [
        "import { local } from 'quokka:time'; const hit = () => local(0, 'UTC').weekday;",
        "import * as time from 'quokka:time'; const hit = () => time.add(0, '1d', 'UTC');",
        "import { sha256 } from 'quokka:crypto'; const hit = () => sha256('a');",
        "const hit = () => [new URL('a:b'), btoa('a'), crypto.randomUUID(), structuredClone(1)];",
        "const hit = (self) => { const global = self; return global; };",
    ] {
        let (module, found) = load_source(source);
        assert_eq!(found, None, "{source}");
        let [first, second] = responses(&module, false);
        assert!(first.starts_with("[true,") && first == second, "{source}: {first} {second}");
    }
}

/// What [`Kind::Factory`] assumes of `quokka:documents`.
#[test]
fn the_ready_made_commands_are_stateless_and_capture_nothing() {
    let (handlers, factory) = DOCUMENTS.1.split_once("export function documents").unwrap();
    assert_eq!(check(handlers, BTreeMap::new()).err(), None);
    assert!(!factory.contains("=>") && !factory.contains("function"));
}

#[test]
fn the_scratch_global_is_state() {
    for name in ["globalThis", "self", "global", r"s\u0065lf"] {
        let (module, found) =
            load_source(&format!("const hit = () => {name}.n = ({name}.n ?? 0) + 1;"));
        assert!(found.is_some_and(|found| found.contains("a function may change")), "{name}");
        assert!(responses(&module, false).iter().all(|it| it.starts_with("[true,1,")), "{name}");
    }
}

#[test]
fn a_stateless_module_has_no_scratch_global_and_no_unnamed_web_globals() {
    let (module, found) = load_source("const hit = () => btoa('self');");
    assert_eq!(found, None);
    let check = "[Object.isFrozen(self), typeof btoa, typeof URL, typeof crypto].join()";
    let observed: String = module.context.with(|ctx| ctx.eval(check).unwrap());
    assert_eq!(observed, "true,function,undefined,undefined");
}

#[test]
fn only_a_waiting_job_makes_a_promise_need_a_new_realm() {
    for (promise, is_stained) in [("Promise.resolve()", false), ("Promise.resolve().then()", true)]
    {
        let source = format!("const ready = Promise.resolve(); const hit = () => void {promise};");
        let (module, _) = load_source(&source);
        responses(&module, false);
        assert_eq!(module.context.with(|ctx| module.is_stained(&ctx)), is_stained, "{promise}");
    }
}

#[test]
fn an_imported_name_is_not_declared_again() {
    for source in ["const memo = 1;", "function memo() {}"] {
        let imported = BTreeMap::from([("memo".to_owned(), Kind::Table)]);
        let found = check(source, imported);
        assert_eq!(found, Err("it both imports and declares `memo`".to_owned()), "{source}");
    }
}

#[test]
fn stateless_modules_are_recognized() {
    let mut wrong = Vec::new();
    let clean = CLEAN.iter().map(|source| (*source, None));
    let refused = REFUSED.iter().map(|(source, reason)| (*source, Some(*reason)));
    for (source, reason) in clean.chain(refused) {
        let (module, found) = load_source(source);
        let is_found = match (&found, reason) {
            (Some(found), Some(reason)) => found.contains(reason),
            (found, reason) => found.is_none() && reason.is_none(),
        };
        let [as_loaded, as_run] =
            [true, false].map(|is_as_loaded| responses(&module, is_as_loaded));
        if !is_found || as_loaded[0] != as_loaded[1] || as_loaded != as_run {
            wrong.push(format!("{source}\n   {found:?}, {as_loaded:?}, {as_run:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn most_examples_are_stateless() {
    for directory in ["bank", "chat", "red_packet", "shop", "tickets"] {
        let directory =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples").join(directory);
        let sources = Sources::read(&directory.join("entities")).unwrap();
        for entity_type in &sources.modules {
            let (_, found) = load(entity_type.as_str(), sources.files.clone());
            // Its commands are created by a function call.
            let reason = (entity_type.as_str() == "order")
                .then(|| "order.js: its top level makes a call".to_owned());
            assert_eq!(found, reason, "{}: {entity_type}", directory.display());
        }
    }
}
