//! The web globals: `URL`, text encoding, Base64, `structuredClone` and `crypto`.

use super::*;

#[tokio::test]
async fn results_equal_those_of_node() {
    let module = "import { run } from './corpus.mjs';
        export const commands = { run: { creates: true, handle: run } };";
    let directory =
        Directory::new(&[("thing.js", module), ("corpus.mjs", include_str!("web/corpus.mjs"))]);
    let set = load(directory.path(), &slow_options()).await.unwrap();
    let outcome = run_expanded(&set["thing"], work(None, &[("run", "0")])).await.outcomes.remove(0);
    let lines: Vec<String> = response(&outcome);
    let expected: Vec<&str> = include_str!("web/node.txt").lines().collect();
    let different = Vec::from_iter(lines.iter().zip(&expected).filter(|(ours, node)| ours != node));
    assert!(different.is_empty() && lines.len() == expected.len(), "{different:#?}");
}

#[tokio::test]
async fn what_node_20_lacks_follows_the_standard() {
    let body = "const failure = (f) => { try { f(); } catch (error) { return error.name; } };
        return [URL.parse('b', 'http://a'), URL.parse('b'), new URLSearchParams('a=ä%A4').get('a'),
            failure(() => structuredClone(new URL('a:b')))];";
    let expected = "[\"http://a/b\",null,\"ä\u{fffd}\",\"DataCloneError\"] {}";
    assert_eq!(run_body(body, "{}", "0").await, expected);
}

#[tokio::test]
async fn a_module_may_declare_the_same_names() {
    let source = "class URL { own = 1; } const self = 2, crypto = 3; function atob() { return 4; }
        var global = 5; const globalThis = { n: 6 };
        export const commands = { run: { creates: true,
            handle: () => [new URL().own, self, crypto, atob(), global, globalThis.n] } };";
    assert_eq!(show(&Module::new(source).await.run(&[("run", "0")]).await[0]), "[1,2,3,4,5,6] {}");
}

#[tokio::test]
async fn a_large_state_is_cloned_like_a_small_one() {
    let source = "export const commands = { run: { handle(state) {
        const copy = structuredClone(state);
        copy.list[0].n += 1;
        state.list.push(copy.list[0]);
        return copy;
    } } };";
    for options in small_and_large() {
        let module = Module::with(source, &options).await;
        let outcomes = module.run_on(Some(r#"{"list":[{"n":1}]}"#), &[("run", "0"); 2]).await;
        let expected = r#"{"list":[{"n":2},{"n":2}]} {"list":[{"n":1},{"n":2},{"n":2}]}"#;
        assert_eq!(show(&outcomes[1]), expected);
    }
}

#[tokio::test]
async fn random_bytes_belong_to_the_command_and_leave_math_random_alone() {
    let body = "const id = request ? crypto.randomUUID() : '';
        const bytes = request ? crypto.getRandomValues(new Uint8Array(20)).toHex() : '';
        return [id, bytes, Math.random()];";
    let module = Module::of_body(body).await;
    let run = async |request| -> Vec<(String, String, f64)> {
        module.run(&[("run", request); 2]).await.iter().map(response).collect()
    };
    let (with, again, without) = (run("true").await, run("true").await, run("false").await);
    // Computed with Python's `hashlib` and `hmac`.
    assert_eq!(with[0].0, "523b91f2-cc44-422b-9894-9d2e68204ab8");
    assert_eq!(with[0].1, "1f0e8e38ea6a9c0e0547e4dbce956184c4364853");
    assert_eq!(with, again);
    assert_ne!(with[0].0, with[1].0);
    assert_eq!([with[0].2, with[1].2], [without[0].2, without[1].2]);
}

#[tokio::test]
async fn only_commands_have_random_bytes() {
    let message = "TypeError: random numbers are known only while a command runs";
    let problems = Directory::new(&[("thing.js", "crypto.randomUUID();")]).problems().await;
    assert!(problems.starts_with("thing.js:1:") && problems.contains(message), "{problems}");
    let source = "export const unique = { id: () => crypto.getRandomValues(new Uint8Array(1))[0] };
        export const commands = { run: { creates: true, handle() {} } };";
    let shown = show(&Module::new(source).await.run(&[("run", "0")]).await[0]);
    assert!(shown.ends_with(message), "{shown}");
}

#[tokio::test]
async fn results_of_the_host_count_against_the_memory_limit() {
    let source = "const text = () => 'a'.repeat(500_000);
        const makers = [
            (text) => new TextEncoder().encode(text),
            (text) => new TextDecoder().decode(new Uint8Array(text.length).fill(0xff)),
            (text) => new URL(`a:${text}`),
            (text) => structuredClone(new ArrayBuffer(text.length)),
        ];
        export const commands = { run: { creates: true, handle(state, at) {
            const kept = [];
            for (let count = 0; count < 100; count += 1) kept.push(makers[at](text()));
        } } };";
    let module = Module::with(source, &Options { memory_limit: 8 << 20, ..slow_options() }).await;
    for at in ["0", "1", "2", "3"] {
        let outcome = module.run(&[("run", at)]).await.remove(0);
        assert_eq!(fault_kind(&outcome), Some(HandlerFaultKind::MemoryLimit), "{}", show(&outcome));
    }
}

#[tokio::test]
async fn hostile_arguments_do_not_harm_the_process() {
    let source = "import { sha256 } from 'quokka:crypto';
        const failure = (f) => { try { f(); } catch (error) { return error.name; } };
        export const commands = { run: { creates: true, handle() {
            const [long, url] = [' '.repeat(400_000), new URL('http://a')];
            const detached = new ArrayBuffer(8);
            const view = new Uint8Array(detached);
            detached.transfer();
            let deep = [];
            for (let depth = 0; depth < 20_000; depth += 1) deep = [deep];
            return [
                new URL('blob:'.repeat(100_000)).origin,
                URL.canParse(`http://a/${long}b`),
                failure(() => url.searchParams.append('a', 'ä'.repeat(200_000))),
                url.href, url.searchParams.size,
                failure(() => sha256(view)),
                failure(() => structuredClone(deep)),
            ];
        } } };";
    let outcomes = Module::with(source, &slow_options()).await.run(&[("run", "0")]).await;
    let expected = r#"["null",false,"TypeError","http://a/",0,"TypeError","RangeError"] {}"#;
    assert_eq!(show(&outcomes[0]), expected);
}
