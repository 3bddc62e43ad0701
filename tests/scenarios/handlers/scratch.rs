//! The scratch global, which `globalThis`, `self` and `global` name. `memory.rs` tests it like a
//! module variable, and `develop/built_in.rs` in migrations, `unique` functions and views.

use super::*;

/// Expressions for an object that a handler may try to count its commands on.
const POSITIONS: &[&str] = &[
    "self",
    "Object.getPrototypeOf(self)",
    "Object.getPrototypeOf(self).global",
    "Object.getOwnPropertyDescriptor(Object.getPrototypeOf(self), 'self').get",
    "Object.getOwnPropertyDescriptor(Object.getPrototypeOf(self), 'self').get()",
    "Object.getOwnPropertyDescriptor(Object.getPrototypeOf(self), 'self').set",
    "(Reflect.set(Object.getPrototypeOf(self), 'global', {}), global)",
    "(self.self = self.self.own ?? { own: true }, globalThis.self)",
    "(Object.setPrototypeOf(self, Object.create(Object.getPrototypeOf(self))),
      Object.getPrototypeOf(self))",
    "Reflect.get(globalThis, 'glo' + 'bal')",
    "\\u0073elf",
    "(function () { return this; })()",
    "[0].map(function () { return this; })[0]",
    "({}).constructor.constructor('return this')()",
    "Date.prototype.getHours",
    "Object.getOwnPropertyDescriptor(Date.prototype, 'getHours').get",
    "crypto",
    "new URLSearchParams().entries.prototype",
    "Object.getPrototypeOf(new URL('a:b').searchParams)",
    "Object.getPrototypeOf(structuredClone(new Uint8Array(1)))",
];

#[tokio::test]
async fn no_path_from_the_globals_leads_to_what_another_command_kept() {
    // One module for each place, so that naming a global does not change how the others are run.
    let directory = Directory::new(&[]);
    for (at, db) in POSITIONS.iter().enumerate() {
        let source = format!(
            "export const commands = {{ run: {{ creates: 'if-missing', handle() {{
                try {{ const it = {db}; return it.n = (it.n ?? 0) + 1; }}
                catch (error) {{ return error instanceof TypeError ? 1 : `${{error}}`; }}
            }} }} }};"
        );
        directory.write(&format!("thing{at}.js"), &source);
    }
    for options in small_and_large() {
        let set = load(directory.path(), &options).await.unwrap();
        for (at, db) in POSITIONS.iter().enumerate() {
            let handlers = &set[format!("thing{at}").as_str()];
            let outcomes = run_expanded(handlers, work(None, &[("run", "0"); 3])).await.outcomes;
            assert_eq!(Vec::from_iter(outcomes.iter().map(show)), ["1 {}"; 3], "{db}");
        }
    }
}

#[tokio::test]
async fn a_module_and_its_imports_share_it_under_all_names() {
    let module = "import './lib/setup.js';
        export const commands = { run: { creates: 'if-missing', handle: () => [
            self === global && self === globalThis, self.Object === Object, typeof self.Promise,
            Object.keys(self), global.settings.n += 1,
        ] } };";
    let setup = "globalThis.settings = { n: 1 }; globalThis.global = globalThis;";
    let set =
        Directory::new(&[("thing.js", module), ("lib/setup.js", setup)]).load().await.unwrap();
    for outcome in run_expanded(&set["thing"], work(None, &[("run", "0"); 2])).await.outcomes {
        assert_eq!(show(&outcome), r#"[true,true,"function",["settings","global"],2] {}"#);
    }
}

#[tokio::test]
async fn what_a_command_leaves_on_it_takes_no_memory_from_the_next() {
    let source = "export const commands = { run: { handle(state) {
        state.text = state.text.length;
        self.kept = [];
        try { for (;;) self.kept.push(new ArrayBuffer(100_000)); } catch { self.kept.pop(); }
        throw reject('full', '');
    } } };";
    let options = Options { memory_limit: 8 << 20, resident_min: usize::MAX, ..slow_options() };
    let state = format!(r#"{{"text":"{}"}}"#, "a".repeat(900_000));
    let module = Module::with(source, &options).await;
    for outcome in module.run_on(Some(&state), &[("run", "0"); 2]).await {
        assert_eq!(show(&outcome), r#"rejected {"code":"full","message":""}"#);
    }
}
