//! Built-in modules, web globals and the scratch global, in every place where JavaScript runs.

use super::project::{Project, has};

/// `probe()` gives the same result at each call, unless something is kept between them.
const PROBE: &str = "import { local } from 'quokka:time';
    import { sha256 } from 'quokka:crypto';
    export const probe = () => [
      ++(globalThis.counts ??= { n: 0 }).n, ++self.counts.n, ++global.counts.n,
      local(0, 'Asia/Tokyo').time, sha256('').slice(0, 4), new URL('b', 'http://a').href,
    ].join(' ');";
const FRESH: &str = "1 2 3 09:00:00 e3b0 http://a/b";

fn project(module: &str, tests: &str) -> Project {
    let imports = "import { entity, equal, ok, refuses, test, view } from 'quokka:test';";
    Project::with(&[
        ("entities/lib/probe.mjs", PROBE),
        ("entities/thing.js", module),
        ("entities/tests/thing.js", &format!("{imports} const FRESH = '{FRESH}'; {tests}")),
    ])
}

#[test]
fn migrations_and_commands_each_start_afresh() {
    let module = "import { probe } from './lib/probe.mjs';
        export const reshape = { a(state) { state.a = probe(); }, b(state) { state.b = probe(); } };
        export const commands = { run: { handle(state) { state.c = probe(); } } };";
    let tests = "test('all', () => ['x', 'y'].forEach((id) => {
          const thing = entity('thing', id);
          thing.given({}, { shape: 0 });
          thing.run();
          thing.is({ a: FRESH, b: FRESH, c: FRESH });
        }));";
    has(&project(module, tests).run(&["test"], 0), &["1 test passed"]);
}

#[test]
fn unique_functions_keep_nothing() {
    let module = "import { probe } from './lib/probe.mjs';
        export const unique = { name: (state) => state.name + probe() };
        export const commands = {
          open: { creates: true, handle(state, name) { state.name = name; } },
        };";
    // If the count went on, the second entity would get another value.
    let tests = "test('all', () => {
          entity('thing', 'x').open('same');
          entity('thing', 'y').open('other');
          refuses(() => entity('thing', 'z').open('same'), 'not-unique');
        });";
    has(&project(module, tests).run(&["test"], 0), &["1 test passed"]);
}

/// A project with a view whose rows have this value. Only the view imports `probe.mjs`.
fn with_view(value: &str) -> Project {
    let module = "export const commands = { open: { creates: true, handle() {} } };";
    let tests = "test('all', () => ['x', 'y'].forEach((id, at) => {
          entity('thing', id).open();
          equal(view('seen').map((row) => row.value), Array(at + 1).fill(FRESH));
        }));";
    let project = project(module, tests);
    let view = format!(
        "import {{ probe }} from '../entities/lib/probe.mjs';
        export default {{ from: ['thing'], columns: {{ value: 'string' }},
          map: (event) => ({{ key: event.entity_id, set: {{ value: {value} }} }}) }};"
    );
    project.write("views/seen.js", &view);
    project.write("quokka.toml", "[entities]\npath = 'entities'\n[views]\npath = 'views'\n");
    project
}

#[test]
fn views_keep_nothing_and_have_no_random_bytes() {
    has(&with_view("probe()").run(&["test"], 0), &["1 test passed"]);
    has(&with_view("crypto.randomUUID()").run(&["test"], 1), &["a view has no random bytes"]);
}

#[test]
fn dev_notices_an_mjs_file_that_only_a_view_imports() {
    let project = with_view("probe()");
    let running = project.start(&["dev", "--listen", "127.0.0.1:0", "--timeout", "100s"]);
    running.until("data in");
    project.replace("entities/lib/probe.mjs", "Asia/Tokyo", "Japan");
    has(&running.until(", activated ("), &["entities/lib/probe.mjs saved"]);
}

#[test]
fn test_files_have_the_same_modules_and_globals() {
    let tests = "import { probe } from '../lib/probe.mjs';
        import { local } from 'quokka:time';
        test('all', () => {
          equal(probe(), FRESH);
          equal(local(structuredClone(new Date()), 'UTC').date, '2026-01-01');
          equal(new TextDecoder().decode(new TextEncoder().encode(atob('YQ'))), 'a');
          ok(crypto.randomUUID() !== crypto.randomUUID());
          throw new Error(`id ${crypto.randomUUID()}`);
        });";
    let project = project("export const commands = { run: { handle() {} } };", tests);
    let id = || project.run(&["test"], 1).split_once("id ").unwrap().1[..36].to_owned();
    let first = id();
    assert_eq!(first.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12], "{first}");
    assert_eq!(id(), first);
}

#[test]
fn the_version_names_the_time_zone_database() {
    let tzdb = format!(", tzdb {}\n", quokka_core::calendar::tzdb_version());
    has(&Project::with(&[]).run(&["--version"], 0), &[&tzdb, "tzdb 20"]);
}
