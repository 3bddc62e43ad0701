//! A scan gives the same groups from spare columns as from the documents.

use crate::queries::*;
use crate::support::server::Database;
use mysql_async::prelude::Queryable;

crate::store::on_both_servers! { database:
    aggregates_of_spare_columns_are_those_of_the_documents
}

const STATE: &str = "export const state = { properties: { n: { type: 'integer' }, \
    x: { type: 'number' }, ok: { type: 'boolean' }, code: { type: 'string', maxLength: 9 }, \
    price: { type: 'string', format: 'decimal' }, \
    home: { type: 'object', properties: { zip: { type: 'integer' } } } } };";

const QUERIES: [&str; 12] = [
    "count&n[gt]=1",
    "count&n[ne]=1",
    "count&n[ne]=1&ok=true",
    "count&x=9007199254740993",
    "count&x=9007199254740992",
    "count&code[gte]=c",
    "count&by=n",
    "count&by=x",
    "count&by=code,ok",
    "count&by=home.zip",
    "count&by=price",
    "sum=n,x,price&code=c1",
];

async fn aggregates_of_spare_columns_are_those_of_the_documents(database: Database) {
    let mut admin = database.admin().await;
    let db = TestDb::Server(database);
    // The documents are older than the schema, and some do not fit it.
    let code = items("");
    code.write("entities/uncopied.js", &collection(""));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let mut states = vec![
        json!({}),
        json!({"n": null, "x": null, "code": null, "home": null}),
        json!({"n": 2.5, "x": 9_007_199_254_740_993_i64, "code": "x".repeat(300), "ok": "true"}),
        json!({"n": [2, 3], "code": ["c2"], "home": [{"zip": 1}], "price": "free"}),
        json!({"n": "2", "x": 1e-300, "code": "c ", "price": "1e-19"}),
        json!({"n": i64::MIN, "x": 1e300, "code": "", "price": 19.9}),
    ];
    states.extend((0..30).map(|n| {
        json!({"n": n % 4, "x": f64::from(n % 3) / 10.0, "ok": n % 2 == 0, "home": {"zip": n % 2},
            "code": format!("c{}", n % 5), "price": format!("{}.50", n % 3)})
    }));
    for (at, state) in states.iter().enumerate() {
        node.ok(&format!("item/i{at}/put"), state.clone()).await;
        node.ok(&format!("uncopied/i{at}/put"), state.clone()).await;
    }
    server.stop();
    for (name, query) in [("item", "{}"), ("uncopied", "{ copy: false }")] {
        let exports = format!("{STATE} export const query = {query};");
        code.write(&format!("entities/{name}.js"), &collection(&exports));
    }
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.caught_up().await;

    for query in QUERIES {
        let expected = node.get(&format!("entities/uncopied?{query}")).await;
        has(&expected, 200, "scanned");
        assert_eq!(
            node.get(&format!("entities/item?{query}")).await.body,
            expected.body,
            "{query}"
        );
    }
    for filter in [json!({"n": {"$exists": true}}), json!({"code": {"$regex": "^c[12]"}})] {
        let count = async |name: &str| {
            let body = json!({"type": name, "where": filter, "count": true});
            node.post("find", body).await
        };
        let expected = count("uncopied").await;
        has(&expected, 200, "scanned");
        assert_eq!(count("item").await.body, expected.body, "{filter}");
    }

    // Only the column shows this change.
    admin.query_drop("UPDATE quokka_v1__item SET n = 77 WHERE `key` = 'i10'").await.unwrap();
    has(&node.get("entities/item?count&n=77").await, 200, r#""count":1}"#);
}
