//! Each function of `reshape` runs exactly once, or the code is not activated.

use super::*;
use std::os::unix::fs::symlink;

/// All closures of this factory have the same source text.
const TIMES: &str = "const times = (name, by) => (state) => { state[name] *= by; };";
const CENTS: &str = "times('price', 100)";
const GRAMS: &str = "times('weight', 1000)";

fn reshape(functions: &str) -> String {
    let functions = functions.replace("CENTS", CENTS).replace("GRAMS", GRAMS);
    format!("{TIMES} export const reshape = {functions};")
}

/// Asserts that a reload, a start and `quokka check` all report `reason` for these functions.
async fn refused(code: &Code, db: &TestDb, node: &Api, functions: &str, reason: &str) {
    code.export(&reshape(functions));
    has(&node.reload().await, 422, reason);
    let log = code.on(db).try_start().err().unwrap();
    let (fits, printed) = code.on(db).run(&["check", "--documents"]);
    assert!(log.contains(reason) && !fits && printed.contains(reason), "{log}\n{printed}");
    let (_, printed) = code.on(db).run(&["check"]);
    assert!(printed.contains(reason), "{printed}");
}

#[tokio::test]
async fn an_ambiguous_list_fails_until_it_has_names() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(""));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"price": 5, "weight": 2})).await;
    code.export(&reshape("[CENTS]"));
    has(&node.reload().await, 200, "");
    has(&node.get("entities/user/a").await, 200, r#"{"price":500,"weight":2}"#);
    for (functions, reason) in [
        ("[GRAMS, CENTS]", "the same source text"),
        ("{ grams: GRAMS, cents: CENTS }", "the same source text"),
        ("[() => {}, state => { state.price *= 100 }]", "function 1 was changed"),
    ] {
        refused(&code, &db, &node, functions, reason).await;
    }
    code.export(&reshape("{ cents: CENTS }"));
    let named = node.reload().await;
    assert!(named.status == 200 && !named.body.contains("warnings"), "{}", named.body);
    for (functions, reason) in [
        ("{ grams: GRAMS, cents: CENTS }", "`grams` at the position of `cents`"),
        ("{ price: CENTS }", "`price` at the position of `cents`"),
        ("[CENTS, () => {}]", "a list cannot continue it"),
        ("{ cents: CENTS, 2: GRAMS }", "a name cannot be a number"),
        ("{ cents: CENTS, cents: GRAMS }", "two functions have this name"),
        ("new Map([['cents', CENTS]])", "must be an object of functions"),
    ] {
        refused(&code, &db, &node, functions, reason).await;
    }
    server.kill();
    code.export(&reshape("{ cents: CENTS, '002_grams': GRAMS }"));
    let server = code.on(&db).start();
    let found = Api::at(&server.base).get("entities/user/a").await;
    has(&found, 200, r#"{"price":500,"weight":2000}"#);
}

#[tokio::test]
async fn names_given_on_one_node_apply_to_the_others() {
    let db = TestDb::sqlite().unwrap();
    let list = reshape("[CENTS, GRAMS]") + UNIQUE;
    let (first, second) = (Code::new(&list), Code::new(&list));
    let server = second.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"name": "ann", "price": 500})).await;
    first.export(&(reshape("{ cents: CENTS, grams: GRAMS }") + UNIQUE));
    let _named = first.on(&db).start();
    // The node that has the list continues to serve it.
    has(&node.command("user/b/make", "", json!({"name": "ann"})).await, 422, "not-unique");
    second.export(&(reshape("{ grams: GRAMS, cents: CENTS }") + UNIQUE));
    has(&node.reload().await, 422, "keep the active names");
    has(&node.get("entities/user/a").await, 200, r#""price":500}"#);
}

#[tokio::test]
async fn a_reload_follows_the_swap_of_a_config_map() {
    let (db, code) = (TestDb::sqlite().unwrap(), Code::new(""));
    let directory = code.0.path().join("entities");
    let publish = |version: &str, functions: &str| {
        let module = "export { reshape } from './lib/reshape.js';";
        code.write(&format!("entities/{version}/lib/reshape.js"), &reshape(functions));
        let module = format!("{module}\n{}", include_str!("user.js"));
        code.write(&format!("entities/{version}/user.js"), &module);
        symlink(version, directory.join("..data_tmp")).unwrap();
        std::fs::rename(directory.join("..data_tmp"), directory.join("..data")).unwrap();
    };
    std::fs::remove_file(directory.join("user.js")).unwrap();
    publish("..2026_1", "{}");
    for name in ["user.js", "lib"] {
        symlink(format!("..data/{name}"), directory.join(name)).unwrap();
    }
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("user/a/make", json!({"price": 5})).await;
    publish("..2026_2", "{ cents: CENTS }");
    std::fs::remove_dir_all(directory.join("..2026_1")).unwrap();
    has(&node.reload().await, 200, "");
    has(&node.get("entities/user/a").await, 200, r#"{"price":500}"#);
}
