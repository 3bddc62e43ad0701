//! Code that is expensive to load does not harm the server.

use super::*;

#[tokio::test]
async fn bounded_depth_of_code_never_ends_the_server() {
    let db = TestDb::sqlite().unwrap();
    let server = without_files(&db).start();
    let node = Api::at(&server.base);
    let dry_run = async |directory: &str, file: &str, text: String| {
        let mut body = json!({"entities": {"shop.js": shop(1, "")}, "views": {}, "dry_run": true});
        body[directory][file] = text.into();
        node.deploy(body).await
    };
    let sum = |terms| format!("function sum(a) {{ return a{}; }}", " + a".repeat(terms));
    let nested = |depth| format!("type T = {}string{};", "Array<".repeat(depth), ">".repeat(depth));
    // Whether a handler process can load these depends on the build.
    for (file, text) in [("long.js", sum(35_000)), ("deep.ts", nested(3000))] {
        let reply = dry_run("views", file, format!("{text}\n{}", tagged(1))).await;
        assert!([200, 422].contains(&reply.status), "{}", reply.body);
    }
    for (directory, file, text) in [
        ("entities", "till.js", shop(1, &sum(600_000))),
        ("entities", "till.ts", shop(1, &nested(100_000))),
        ("views", "deep.ts", format!("{}\n{}", nested(100_000), tagged(1))),
    ] {
        let reply = dry_run(directory, file, text).await;
        has(&reply, 422, "ends the handler process");
        assert_eq!(reply.json()["errors"][0]["file"], format!("{directory}/{file}"));
    }
    let misspelt = format!("type T = 1;\n{}", tagged(1).replace("{ tag: 1 }", "{ tga: 1 as T }"));
    let reply = dry_run("views", "typed.ts", misspelt).await;
    has(&reply, 422, r#""file":"views/typed.ts","line":2,"message":"the view has no column"#);
}

#[tokio::test]
async fn bounded_memory_for_files_that_types_and_views_share() {
    let db = TestDb::sqlite().unwrap();
    let server = without_files(&db).start();
    let library = format!("export const one = 1;\n/*{}*/", "x".repeat(2_000_000));
    let library = json!({"lib/big.js": library});
    let mut body = json!({"entities": library, "views": library, "dry_run": true});
    body["entities"]["shop.js"] = shop(1, "").into();
    for number in 0..36 {
        let import = "import { one } from './lib/big.js';";
        body["entities"][format!("t{number}.js")] = shop(1, import).into();
        body["views"][format!("v{number}.js")] = tagged(1).into();
    }
    let before = server.reset_peak();
    has(&Api::at(&server.base).deploy(body).await, 200, "");
    let grown = server.peak().saturating_sub(before);
    assert!(grown < 64 << 20, "{grown} bytes");
}
