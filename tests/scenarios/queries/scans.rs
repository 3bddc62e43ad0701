//! The budget of scans, the fields that queries can name, and live queries.

mod long_reads;
mod spare_columns;

use super::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

fn numbered(count: usize) -> impl Iterator<Item = (String, Value)> {
    (0..count)
        .map(|n| (format!("i{n:04}"), json!({"n": n, "shop": format!("s{}", n % 4), "odd": n % 2})))
}

on_each_engine!(bounded_scans_page_or_name_the_index_that_helps, budget);
async fn budget(db: TestDb) {
    let code = items("export const query = { columns: { shop: 'string' }, indexes: [['shop']] };");
    let server = code.on(&db).set("views.scan_max", "600").start();
    let node = Api::at(&server.base);
    node.put_items(numbered(600)).await;
    let sum = node.get("entities/item?sum=n").await;
    has(&sum, 200, r#"{"groups":[{"sum":{"n":179700}}],"next":null,"scanned":600}"#);
    node.put_items(numbered(1300)).await;

    let first = node.get("entities/item?n[gte]=1298").await.json();
    assert!(first["entities"] == json!([]) && first["scanned"] == 600 && first["next"].is_string());
    assert_eq!(ids(&node.pages("entities/item?n[gte]=1298").await), ["i1298", "i1299"]);
    assert_eq!(ids(&node.pages("entities/item?n[lt]=2&order=-shop").await), ["i0001", "i0000"]);
    // The index narrows the candidates, and the rest is evaluated on those.
    has(&node.get("entities/item?shop=s1&order=-n&limit=1").await, 200, r#""scanned":325"#);
    let refused = [
        ("order=-n&limit=1", r#"add ["n"] to query.indexes, and declare the type of n"#),
        ("odd=1&by=shop&count", r#"add ["odd","shop"] to query.indexes"#),
        ("sum=n", ": declare the type of n in query.columns"),
    ];
    for (query, advice) in refused {
        let reply = node.get(&format!("entities/item?{query}")).await;
        has(&reply, 400, "more than 600 documents");
        assert!(reply.json()["detail"].as_str().unwrap().contains(advice), "{}", reply.body);
    }
    has(&node.csv("entities/item?sum=n").await, 400, "invalid-query");

    let advised =
        "export const query = { columns: { shop: 'string', n: 'integer', odd: 'integer' },
        indexes: [['n'], ['odd', 'shop']] };";
    code.write("entities/item.js", &collection(advised));
    has(&node.reload().await, 200, "");
    node.until("views", |status| status["views"][0]["generation"] == 2).await;
    for (query, _) in refused {
        let reply = node.get(&format!("entities/item?{query}")).await;
        assert!(reply.status == 200 && !reply.body.contains("scanned"), "{}", reply.body);
    }
}

on_each_engine!(a_scan_reads_all_pages_of_every_kind_of_source, many_pages);
async fn many_pages(db: TestDb) {
    const COUNT: usize = 4000;
    let query = "columns: { shop: 'string', odd: 'integer' }, indexes: [['shop'], ['odd']]";
    let code = items(&format!("export const query = {{ {query} }};"));
    let uncopied = format!("export const query = {{ {query}, copy: false }};");
    code.write("entities/uncopied.js", &collection(&uncopied));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let puts = numbered(COUNT).map(|(id, state)| line(&format!("uncopied/{id}/put"), "", state));
    assert!(node.stream(puts).await.iter().all(|response| response["status"] == 200));
    node.put_items(numbered(COUNT)).await;
    type Matches = fn(&usize) -> bool;
    let filters: [(Value, Matches); 4] = [
        (json!({"n": {"$gt": 7}}), |n| *n > 7),
        (json!({"odd": 1, "n": {"$gt": 7}}), |n| n % 2 == 1 && *n > 7),
        (json!({"shop": {"$gt": "s0"}, "n": {"$ne": 1}}), |n| n % 4 > 0 && *n != 1),
        (json!({"$or": [{"shop": {"$gt": "s2"}}, {"odd": {"$lt": 1}}]}), |n| n % 4 != 1),
    ];
    for name in ["item", "uncopied"] {
        for (filter, matches) in &filters {
            let expected = Vec::from_iter((0..COUNT).filter(matches));
            let top = json!({
                "type": name, "where": filter, "order": "-n", "limit": 1, "total": true,
                "facets": ["shop"],
            });
            let top = node.find(top).await;
            assert_eq!(top["entities"][0]["state"]["n"], expected[expected.len() - 1], "{filter}");
            assert_eq!(top["entities"][0]["version"], 1, "{top}");
            assert_eq!(top["total"], expected.len(), "{filter}");
            let sum = node.find(json!({"type": name, "where": filter, "sum": "n"})).await;
            assert_eq!(sum["groups"][0]["sum"]["n"], expected.iter().sum::<usize>(), "{filter}");
        }
        // The page is full while the next candidates are being read. The total needs the snapshot.
        let filter = json!({"n": {"$gte": 700}});
        let page =
            node.find(json!({"type": name, "where": filter, "limit": 2, "total": true})).await;
        assert_eq!(ids(page["entities"].as_array().unwrap()), ["i0700", "i0701"]);
        assert_eq!(page["total"], COUNT - 700);
    }
}

on_each_engine!(a_new_index_has_the_newest_state_of_each_of_many_documents, many_histories);
async fn many_histories(db: TestDb) {
    const COUNT: usize = 2600;
    let code = items("export const query = {};");
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    // Such states are stored as patches, and every hundredth is too large to be listed.
    let item = |n: usize| {
        let text = "x".repeat(if n % 100 == 1 { 9000 } else { 300 });
        (format!("i{n:04}"), json!({"n": n, "round": 0, "text": text}))
    };
    node.put_items((0..COUNT).map(item)).await;
    let rounds = |n: usize| if n % 500 == 7 { 40 } else { n % 3 };
    let mut lines = Vec::new();
    for n in 0..COUNT {
        let patch = |round| line(&format!("item/i{n:04}/patch"), "", json!({"round": round}));
        lines.extend((1..=rounds(n)).map(patch));
        lines.extend((n % 11 == 0).then(|| line(&format!("item/i{n:04}/delete"), "", json!(null))));
    }
    assert!(node.stream(lines.into_iter()).await.iter().all(|it| it["status"] == 200));
    let before = node.pages("entities/item?order=key&limit=1000&wait=60s").await;

    let indexed = "export const query = { columns: { round: 'integer' }, indexes: [['round']] };";
    code.write("entities/item.js", &collection(indexed));
    has(&node.reload().await, 200, "");
    node.until("views", |status| status["views"][0]["generation"] == 2).await;
    assert!(node.pages("entities/item?order=key&limit=1000").await == before);
    let sum: usize = (0..COUNT).filter(|n| n % 11 != 0).map(rounds).sum();
    let expected = format!(r#"{{"sum":{{"round":{sum}}}}}],"next":null}}"#);
    has(&node.get("entities/item?round[gte]=0&sum=round").await, 200, &expected);
}

#[tokio::test]
async fn bounded_scans_stop_at_their_timeout() {
    let (db, code) = (TestDb::sqlite().unwrap(), items("export const query = {};"));
    let server = code.on(&db).set("views.scan_timeout", "1ms").start();
    let node = Api::at(&server.base);
    node.put_items(numbered(5000)).await;
    let refused = node.get("entities/item?order=-n").await;
    has(&refused, 400, "for more than 1ms (views.scan_timeout): add ");
    let first = node.get("entities/item?n=4999").await.json();
    assert!(first["entities"] == json!([]) && first["next"].is_string(), "{first}");
    assert_eq!(
        ids(&node.pages("entities/item?n[in]=0,2500,4999").await),
        ["i0000", "i2500", "i4999"]
    );
}

#[tokio::test]
async fn bounded_a_scan_ends_when_its_client_leaves() {
    let (db, code) = (TestDb::sqlite().unwrap(), items("export const query = {};"));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    // Each document is in 40,000 groups, so the scan would take minutes.
    let numbers = Vec::from_iter(0..200);
    node.put_items((0..2000).map(|n| (format!("i{n}"), json!({"a": numbers, "b": numbers})))).await;
    for accept in ["application/json", "text/csv"] {
        let mut client =
            TcpStream::connect(server.base.trim_start_matches("http://")).await.unwrap();
        let head = format!("GET /v1/entities/item?by=a,b HTTP/1.1\r\nhost: x\r\naccept: {accept}");
        client.write_all(format!("{head}\r\n\r\n").as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("the connection was closed during the query"), "{response}");
    }
}

#[tokio::test]
async fn bounded_groups_that_exceed_their_memory_are_computed_in_ranges() {
    const GROUPS: usize = 50;
    let db = TestDb::sqlite().unwrap();
    let code = items(
        "export const query = { columns: { group: 'integer', odd: 'integer' },
           indexes: [['group'], ['odd']] };",
    );
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    // Each group has two documents, and the order of the groups is not that of the ids.
    let item = |n: usize| {
        let group = n * 7 % GROUPS;
        let text = format!("{group:02}{}", "x".repeat(700_000));
        (format!("i{n:03}"), json!({"text": text, "group": group, "odd": group % 2}))
    };
    node.put_items((0..2 * GROUPS).map(item)).await;
    let ascending = Vec::from_iter(0..GROUPS);
    let descending = Vec::from_iter((0..GROUPS).rev());
    let mut odd_first = ascending.clone();
    odd_first.sort_by_key(|group| group % 2 == 0);
    for (order, expected) in
        [("text", ascending), ("-sum.group", descending), ("-odd,text", odd_first)]
    {
        let groups =
            node.pages(&format!("entities/item?by=text,odd&count&sum=group&order={order}")).await;
        let summary = |it: &Value| {
            json!([it["text"].as_str().unwrap()[..2], it["odd"], it["count"], it["sum"]["group"]])
        };
        let of_group = |group: usize| json!([format!("{group:02}"), group % 2, 2, 2 * group]);
        assert_eq!(
            Vec::from_iter(groups.iter().map(summary)),
            Vec::from_iter(expected.into_iter().map(of_group)),
            "{order}"
        );
    }

    // These indexes have no common order, so after some pages the scan reads the rest by key.
    let any = json!([{"group": {"$gte": 10}}, {"odd": {"$gt": 0}}]);
    let filter = json!({"$or": any, "text": {"$exists": true}});
    let counted = node.find(json!({"type": "item", "where": filter, "count": true})).await;
    assert_eq!(counted["groups"][0]["count"], 90);
    assert!((91..100).contains(&counted["scanned"].as_u64().unwrap()), "{counted}");
}

#[tokio::test]
async fn bounded_pages_of_large_documents_stop_at_their_bytes() {
    let (db, code) = (TestDb::sqlite().unwrap(), items("export const query = {};"));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    // These strings differ only beyond the part that a cursor holds.
    let large = |n: usize| {
        (format!("i{n:02}"), json!({"n": n, "text": "x".repeat(1_040_000) + &n.to_string()}))
    };
    node.put_items((0..20).map(large)).await;
    let page = node.get("entities/item?order=text").await.json();
    assert!(page["entities"].as_array().unwrap().len() < 10);
    assert!(page["next"].as_str().unwrap().len() < 500);
    let found = node.pages("entities/item?order=text").await;
    let mut found = ids(&found);
    found.sort_unstable();
    assert_eq!(found, (0..20).map(|n| large(n).0).collect::<Vec<_>>());
    node.put_items((20..40).map(large)).await;
    has(&node.get("entities/item?sum=n").await, 200, r#"{"sum":{"n":780}}"#);
    has(&node.get("entities/item?n=99").await, 200, r#""next":null,"scanned":40"#);
}

#[tokio::test]
async fn bounded_scans_limit_the_copies_of_nested_fields() {
    let (db, code) = (TestDb::sqlite().unwrap(), items("export const query = {};"));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let nested = (0..9).fold(json!("x".repeat(1_000_000)), |inner, _| json!({"a": inner}));
    node.put_items((0..5).map(|n| (format!("i{n}"), nested.clone()))).await;
    let paths = Vec::from_iter((0..8).map(|depth| format!("{}a", "a.".repeat(depth))));
    // A filter needs no copy of an object.
    let filters = paths.join("[not]=null&");
    has(
        &node.get(&format!("entities/item?{filters}[not]=null&count")).await,
        200,
        r#"{"count":5}"#,
    );
    let sorted = format!("entities/item?limit=1&order={}", paths.join(","));
    has(&node.get(&sorted).await, 200, r#""scanned":5"#);
    let more = (0..8).fold(json!({"b": "x".repeat(100_000)}), |inner, _| json!({"a": inner}));
    node.ok("item/i0/patch", more).await;
    has(&node.get(&sorted).await, 400, "exceed 8 MiB in one document");
}

#[tokio::test]
async fn bounded_a_query_has_one_budget_for_its_filters_and_facets() {
    let (db, code) = (TestDb::sqlite().unwrap(), items("export const query = {};"));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let text = |n: u8| json!({"a": {"a": {"a": format!("{n}{}", "x".repeat(1_000_000))}}});
    let array = ("array".into(), json!({"all": vec![json!({}); 20_000]}));
    node.put_items((0..3).map(|n| (format!("i{n}"), text(n))).chain([array])).await;
    let find = async |facets: &[&str]| {
        node.post("find", json!({"type": "item", "limit": 1, "facets": facets})).await
    };
    assert_eq!(find(&["a", "a.a"]).await.status, 200);
    has(&find(&["a", "a.a", "a.a.a"]).await, 400, "the values of the facets exceed 8 MiB");

    // Empty conditions cost nothing, and each other one counts for every element.
    let each = |all| json!({"type": "item", "where": {"all": {"$elemMatch": {"$and": all}}}});
    let mut empty = vec![json!({}); 9900];
    empty.push(json!({"x": 1}));
    has(&node.post("find", each(empty)).await, 200, r#""entities":[]"#);
    let mut absent = vec![json!({"x": {"$exists": false}}); 400];
    absent.push(json!({"x": 1}));
    has(&node.post("find", each(absent)).await, 400, "16 MiB");
}

on_each_engine!(every_field_can_be_named_and_every_document_is_accepted, fields);
async fn fields(db: TestDb) {
    let code = items(
        "export const state = { properties: { at: { type: 'string', format: 'date-time' } } };
         export const query = { columns: { '$.key': 'string', größe: 'integer', order: 'string' },
           search: ['title'], indexes: [['$.key'], ['größe'], ['committed_at']] };",
    );
    let server = code.on(&db).start();
    let (node, long) = (Api::at(&server.base), "k".repeat(256));
    let documents = [
        json!({"key": "b", "größe": 1, "limit": 5, "count": 1, "at": "2026-01-01T01:00:00+02:00"}),
        json!({"key": long, "größe": "1", "title": "jazz night", "at": "2026-01-01T00:00:00Z"}),
        json!({"key": ["b"], "größe": 1.5, "limit": "5", "count": 1, "title": "night bus"}),
    ];
    node.put_items(["a", "b", "c"].map(String::from).into_iter().zip(documents)).await;
    for (query, expected) in [
        ("$.key=b", "a c"),
        ("key=b", "b"),
        ("entity_id[in]=a,c&order=-entity_id", "c a"),
        (&format!("$.key={long}"), "b"),
        ("$.key[is]=null", ""),
        ("größe=1", "a b"),
        ("$.limit=5&include=state&min=any", "a c"),
        ("limit[prefix]=5", "c"),
        ("at[not]=null&order=at", "a b"),
        ("at[lt]=2026-01-01T00:00:00Z", "a"),
        ("committed_at[gt]=2020-01-01&entity_version=1&order=key", "a b c"),
        ("q=night&$.limit[ne]=5", "b"),
        ("q=night&order=-title", "c b"),
    ] {
        assert_eq!(
            ids(&node.pages(&format!("entities/item?{query}")).await).join(" "),
            expected,
            "{query}"
        );
    }
    let groups = node.pages("entities/item?by=$.count&count").await;
    assert_eq!(groups, [json!({"$.count": null, "count": 1}), json!({"$.count": 1, "count": 2})]);
    has(&node.get("entities/item?min=count").await, 200, r#"{"min":{"count":1}}"#);
    has(&node.get("entities/item?order=o17").await, 400, "order[eq]=o17");
    has(&node.get("entities/item?größe=1&after=a").await, 400, "cursor");
    has(&node.get("entities/item?a..b=1").await, 400, "not the path");
    has(&node.get("views/_item").await, 404, r#""available":[]"#);
    has(&node.get("views/_item/a").await, 404, "unknown-view");
    let metrics = get(&node.0, &node.1, "/metrics").await.unwrap();
    has(&metrics, 200, r#"quokka_view_unfit_values_total{view="_item"} 4"#);
    let sql = "SELECT state_key, größe = 1, JSON_EXTRACT(entity_state, '$.limit') \
               FROM quokka_documents_item WHERE `key` = 'a'";
    assert_eq!(select(&db, sql).await, "b 1 5");
}

#[tokio::test]
async fn errors_say_how_to_make_a_query_work() {
    let schema = "export const state = { properties: { owner: {}, key: {}, tags: { type: 'array' },
        maker: { type: 'object' } }, additionalProperties: false };";
    let (db, code) = (TestDb::sqlite().unwrap(), items(schema));
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    node.ok("item/a/put", json!({"owner": "bob"})).await;
    let listing = node.get("entities/item?include=state").await;
    has(&node.get("entities/item?owner=bob").await, 400, "export const query = {};");
    has(&node.csv("entities/item").await, 406, "export const query = {};");
    code.write("entities/item.js", &collection(&format!("{schema} export const query = {{}};")));
    has(&node.reload().await, 200, "");
    // The first query waits for the existing documents.
    has(&node.get("entities/item?count&wait=60s").await, 200, r#"{"count":1}"#);
    assert_eq!(node.get("entities/item?include=state").await.body, listing.body);
    has(&node.get("entities/item?ownr=bob").await, 400, r#""nearest":"owner""#);
    has(&node.get("entities/item?sort=owner").await, 400, "sorts with order");
    has(&node.get("entities/item?tags=a").await, 200, "unknown-field");
    has(&node.get("entities/item?maker=a").await, 400, "cannot be compared");
    has(&node.get("entities/item?tags[is]=null&count").await, 200, r#"{"count":1}"#);
    has(&node.get("entities/item?key=a").await, 400, "write $.key");
}

on_each_engine!(a_view_scans_only_what_its_database_cannot_do, of_views);
async fn of_views(db: TestDb) {
    let code = items("");
    for (name, scans) in [("loose", true), ("strict", false)] {
        let view = format!(
            "export default {{ from: ['item'], scans: {scans}, indexes: [['odd']],
               columns: {{ n: 'integer', shop: 'string', odd: 'integer' }},
               map: ({{ entity_id, state }}) => ({{ key: entity_id, set: state }}) }};"
        );
        code.write(&format!("views/{name}.js"), &view);
    }
    let server = code.on(&db).set("views.scan_max", "6").start();
    let node = Api::at(&server.base);
    node.put_items(numbered(10).chain([("none".into(), json!({}))])).await;
    let groups = node.pages("views/loose?odd=1&by=shop&sum=n&limit=1").await;
    assert_eq!(
        groups,
        [json!({"shop": "s1", "sum": {"n": 15}}), json!({"shop": "s3", "sum": {"n": 10}})]
    );
    has(&node.get("views/loose?odd=0&by=odd&order=max.shop").await, 200, r#""max":{"shop":"s2"}"#);
    has(&node.get("views/loose?by=shop").await, 400, "more than 6 rows");
    // What earlier versions ran in the database has no budget.
    has(&node.get("views/loose?n[ne]=9&sum=n").await, 200, r#"{"sum":{"n":36}}],"next":null}"#);
    has(&node.get("views/strict?odd[ne]=1&count").await, 200, r#"{"count":6}"#);
    has(&node.get("views/strict?odd[ne]=1&odd[ne]=0&count").await, 200, r#"{"count":1}"#);
    has(&node.get("views/strict?odd[not]=null&count").await, 200, r#"{"count":10}"#);
    has(&node.get("views/strict?shop[ne]=s1").await, 400, "no index serves");
    has(&node.get("views/strict?by=odd&order=max.shop").await, 400, "is not indexed");
}

#[tokio::test]
async fn an_indexed_query_can_be_live_and_a_scan_cannot() {
    let code = items("export const query = { columns: { n: 'integer' }, indexes: [['n']] };");
    let db = TestDb::sqlite().unwrap();
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let follow =
        |query: &str| node.accepting("text/event-stream", &format!("entities/item?{query}"));
    has(&send(follow("shop=s1")).await.unwrap(), 400, r#"add [\"shop\"] to query.indexes"#);
    let mut streams = Vec::new();
    for query in ["n[gt]=5", "entity_id=a&shop=s1", "entity_id=a&other=s1"] {
        streams.push(Stream::of(follow(query)).await);
        assert_eq!(next_result(streams.last_mut().unwrap()).await["entities"], json!([]));
    }
    node.ok("item/a/put", json!({"n": 6, "shop": "s1"})).await;
    for stream in &mut streams[..2] {
        assert_eq!(next_result(stream).await["entities"][0]["state"]["n"], 6);
    }
    // Queries that differ only in a path do not share their results.
    node.ok("item/a/put", json!({"n": 7, "other": "s1"})).await;
    while next_result(&mut streams[2]).await["entities"][0]["state"]["n"]
        .as_u64()
        .inspect(|n| assert_eq!(*n, 7))
        .is_none()
    {}
    node.ok("item/a/delete", Value::Null).await;
    while next_result(&mut streams[0]).await["entities"] != json!([]) {}
}
