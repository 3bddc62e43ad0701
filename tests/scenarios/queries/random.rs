//! Random queries return the same with indexes, without them, and by a model over the listing.

use super::*;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use std::cmp::Ordering;

const TYPES: [&str; 2] = ["plain", "indexed"];
const FIELDS: [&str; 5] = ["s", "n", "f", "b", "in.City"];
const COLUMNS: &str =
    "{ s: 'string', n: 'integer', f: 'number', b: 'boolean', 'in.City': 'string' }";
const ENTITIES: usize = 60;
const QUERIES: usize = 60;

fn value_of(field: &str, random: &mut StdRng) -> Value {
    let values = match field {
        "s" | "in.City" => {
            json!(["", "a", "a ", "A", "ab", "b", "5", "ä", "\u{ffee}", "🦘", "a\0b"])
        }
        "n" => json!([i64::MIN, -3, 0, 1, 2, 10, 9_007_199_254_740_993_i64, i64::MAX]),
        // Sums of these do not depend on their order.
        "f" => json!([-2.5, 0, 0.25, 1, 1.5, 1024]),
        "b" => json!([false, true]),
        _ => return format!("e{}", random.random_range(0..ENTITIES)).into(),
    };
    values.as_array().unwrap().choose(random).unwrap().clone()
}

fn document(random: &mut StdRng) -> Value {
    // Large enough to be stored as patches.
    let mut document = json!({"padding": "x".repeat(300)});
    for field in FIELDS {
        let value = match random.random_range(0..6) {
            0 => continue,
            1 => Value::Null,
            _ => value_of(field, random),
        };
        *field.split('.').fold(&mut document, |object, key| &mut object[key]) = value;
    }
    document
}

fn field_of<'d>(document: &'d Value, field: &str) -> &'d Value {
    match field {
        "key" => &document["entity_id"],
        _ => field.split('.').fold(&document["state"], |object, key| &object[key]),
    }
}

fn compare(one: &Value, other: &Value) -> Ordering {
    match (one, other) {
        (Value::String(one), Value::String(other)) => one.cmp(other),
        (Value::Bool(one), Value::Bool(other)) => one.cmp(other),
        _ if one.is_i64() && other.is_i64() => one.as_i64().cmp(&other.as_i64()),
        _ => one
            .as_f64()
            .partial_cmp(&other.as_f64())
            .unwrap()
            .then(other.is_null().cmp(&one.is_null())),
    }
}

fn parameter(value: &Value) -> String {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// Returns the filters of a query, and removes the documents that do not match them.
fn filter(documents: &mut Vec<&Value>, random: &mut StdRng) -> String {
    let mut query = String::new();
    for _ in 0..random.random_range(0..3) {
        let field = *[&FIELDS[..], &["s", "n", "key"]].concat().choose(random).unwrap();
        let (one, other) = (value_of(field, random), value_of(field, random));
        let operators =
            ["eq", "eq", "eq", "ne", "gt", "gte", "lt", "lte", "in", "is", "not", "prefix"];
        let operator = *operators[..if one.is_string() { 12 } else { 11 }].choose(random).unwrap();
        // Without a column, such a bound is a number.
        let is_bound = ["gt", "gte", "lt", "lte"].contains(&operator);
        let one = if is_bound && one == "5" { json!("5th") } else { one };
        let text = match operator {
            "is" | "not" => "null".into(),
            "in" => format!("{},{}", parameter(&one), parameter(&other)),
            _ => parameter(&one),
        };
        query += &format!("&{field}[{operator}]={text}");
        documents.retain(|document| {
            let value = field_of(document, field);
            let order = compare(value, &one);
            match operator {
                "is" => value.is_null(),
                "ne" => order.is_ne(),
                _ if value.is_null() => false,
                "not" => true,
                "eq" => order.is_eq(),
                "gt" => order.is_gt(),
                "gte" => order.is_ge(),
                "lt" => order.is_lt(),
                "lte" => order.is_le(),
                "in" => order.is_eq() || compare(value, &other).is_eq(),
                _ => value.as_str().unwrap().starts_with(one.as_str().unwrap()),
            }
        });
    }
    query
}

fn some_fields(random: &mut StdRng) -> Vec<&'static str> {
    let mut fields = FIELDS;
    fields.shuffle(random);
    fields[..random.random_range(0..3)].to_vec()
}

/// Returns whether the type with indexes needed no scan.
async fn check_rows(node: &Api, all: &[Value], random: &mut StdRng) -> bool {
    let mut expected: Vec<&Value> = all.iter().collect();
    let mut query =
        format!("limit={}{}", random.random_range(3..40), filter(&mut expected, random));
    let mut fields = some_fields(random);
    let is_total = fields.is_empty() || random.random_bool(0.5);
    fields.extend(is_total.then_some("key"));
    let is_descending = random.random_bool(0.5);
    let order: Vec<_> =
        fields.iter().map(|it| (*it, is_descending ^ random.random_bool(0.1))).collect();
    let terms =
        order.iter().map(|(field, down)| format!("{}{field}", if *down { "-" } else { "" }));
    query += &format!("&order={}", terms.collect::<Vec<_>>().join(","));
    let by_order = |one: &Value, other: &Value| {
        order.iter().fold(Ordering::Equal, |before, (field, is_descending)| {
            let order = compare(field_of(one, field), field_of(other, field));
            before.then(if *is_descending { order.reverse() } else { order })
        })
    };
    let content = |it: &Value| (it["entity_id"].to_string(), it["state"].to_string());
    for name in TYPES {
        let found = node.pages(&format!("entities/{name}?{query}")).await;
        assert!(found.is_sorted_by(|one, other| by_order(one, other).is_le()), "{name}?{query}");
        let mut found: Vec<_> = found.iter().map(content).collect();
        found.sort();
        assert!(
            found == expected.iter().map(|it| content(it)).collect::<Vec<_>>(),
            "{name}?{query}"
        );
    }
    node.get(&format!("entities/indexed?{query}")).await.json()["scanned"].is_null()
}

async fn check_groups(node: &Api, all: &[Value], random: &mut StdRng) {
    let (mut matching, by): (Vec<&Value>, _) = (all.iter().collect(), some_fields(random));
    let mut query =
        format!("count&sum=f,n&avg=f&min=s,b&max=n&limit=7{}", filter(&mut matching, random));
    if !by.is_empty() {
        let order = ["", "&order=-count", "&order=sum.n", "&order=-min.s"].choose(random).unwrap();
        query += &format!("&by={}{order}", by.join(","));
    }
    let groups = node.pages(&format!("entities/plain?{query}")).await;
    assert_eq!(node.pages(&format!("entities/indexed?{query}")).await, groups, "{query}");
    let counts = groups.iter().map(|group| group["count"].as_u64().unwrap());
    assert_eq!(counts.sum::<u64>(), matching.len() as u64, "{query}");
    for group in &groups {
        let is_in =
            |it: &&&Value| by.iter().all(|by| compare(field_of(it, by), &group[by]).is_eq());
        let values = |field| matching.iter().filter(is_in).map(move |it| field_of(it, field));
        assert_eq!(group["count"], values("n").count(), "{query}");
        let sum = values("f").filter_map(Value::as_f64).reduce(|sum, value| sum + value);
        assert_eq!(group["sum"]["f"].as_f64(), sum, "{query}");
        assert_eq!(
            group["min"]["s"].as_str(),
            values("s").filter_map(Value::as_str).min(),
            "{query}"
        );
        assert_eq!(
            group["max"]["n"].as_i64(),
            values("n").filter_map(Value::as_i64).max(),
            "{query}"
        );
    }
}

/// Sends the same random commands to both types. Some fail, and some are rejected.
async fn change(node: &Api, random: &mut StdRng) {
    let mut lines = Vec::new();
    for _ in 0..120 {
        let (id, mut request) = (random.random_range(0..ENTITIES), document(random));
        let command = *["put", "put", "put", "patch", "patch", "delete"].choose(random).unwrap();
        if random.random_bool(0.15) {
            request["forbidden"] = true.into();
        }
        lines.extend(
            TYPES.map(|name| line(&format!("{name}/e{id}/{command}"), "", request.clone())),
        );
    }
    for response in node.stream(lines.into_iter()).await {
        assert!([200, 404, 410, 422].map(Value::from).contains(&response["status"]), "{response}");
    }
}

fn write_types(code: &Code, (reshape, copy): (&str, bool), random: &mut StdRng) {
    let mut indexes = vec![vec!["s", "n"], vec!["n"], vec!["b", "in.City", "f"]];
    indexes.extend((0..8).map(|_| some_fields(random)).filter(|index| !index.is_empty()));
    let queries = [
        "{}".into(),
        format!("{{ columns: {COLUMNS}, indexes: {}, copy: {copy} }}", json!(indexes)),
    ];
    for (name, query) in TYPES.into_iter().zip(queries) {
        let state = "export const state = { not: { required: ['forbidden'] } };";
        let exports = format!("export const query = {query}; {state} {reshape}");
        code.write(&format!("entities/{name}.js"), &collection(&exports));
    }
}

on_each_engine!(view_catches_up_and_indexes_change_no_result, random_queries, on_vitess);
async fn random_queries(db: TestDb) {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("to repeat this run, set SEED={seed}");
    let (random, code) = (&mut StdRng::seed_from_u64(seed), Code(tempfile::tempdir().unwrap()));
    let swap =
        "export const reshape = [(it) => { [it.s, it.in] = [it.in?.City, { City: it.s }]; }];";
    let mut without_scan = 0;
    for exports in [("", true), ("", false), (swap, false)] {
        // Other indexes each time, so that a new generation is filled during the changes.
        write_types(&code, exports, random);
        let server = code.on(&db).start();
        let node = Api::at(&server.base);
        change(&node, random).await;
        let erased = node.all("plain").await.choose(random).unwrap()["entity_id"].clone();
        let erased = TYPES.map(|name| format!("{name}/{}", erased.as_str().unwrap()));
        tokio::join!(node.erase(&erased[0]), node.erase(&erased[1]));
        change(&node, random).await;
        let mut all = Vec::new();
        for name in TYPES {
            // This also migrates the documents that are still outdated.
            all = node.all(name).await;
            node.caught_up().await;
            assert!(node.pages(&format!("entities/{name}?order=key")).await == all, "{name}");
            let sql = format!("SELECT `key` FROM quokka_documents_{name} ORDER BY `key`");
            let rows = open(&db).await.select(store::Sql::plain(sql), usize::MAX).await.unwrap();
            assert_eq!(rows.into_iter().flatten().flatten().collect::<Vec<_>>(), ids(&all));
        }
        for _ in 0..QUERIES {
            without_scan += usize::from(check_rows(&node, &all, random).await);
            check_groups(&node, &all, random).await;
        }
        // The server is killed while its views are behind.
        change(&node, random).await;
    }
    assert!((QUERIES / 4..QUERIES * 3).contains(&without_scan), "{without_scan} used no scan");
    let (is_sound, output) = code.on(&db).run(&["verify"]);
    assert!(is_sound && !output.contains("_indexed was not checked"), "{output}");
}
