//! Random options of `query`, documents and queries together: all pages equal a plain scan.

use super::*;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

const WORDS: [&str; 5] = ["night", "nights", "blue", "train", "trio"];
const TAGS: [&str; 4] = ["a", "b", "c", "d"];
/// The largest documents together exceed the 16 MiB of a page.
const DOCUMENTS: usize = 36;
const PADDINGS: [usize; 3] = [0, 5_000, 500_000];

/// Each item with this probability, in random order.
fn some_of<T: Clone>(rng: &mut StdRng, items: &[T], probability: f64) -> Vec<T> {
    let mut some = Vec::from_iter(items.iter().filter(|_| rng.random_bool(probability)).cloned());
    some.shuffle(rng);
    some
}

/// The options of a type, and those of one with the same results that indexes nothing but words.
fn options(rng: &mut StdRng, has_copy: bool) -> (Value, Value) {
    let indexes =
        [&["n"][..], &["kind"], &["kind", "n"], &["n", "title"], &["tags[]"], &["tags[]", "n"]];
    let totals = [
        json!({"by": ["kind"], "sum": ["n"]}),
        json!({"by": ["kind", "n"]}),
        json!({"sum": ["n"]}),
    ];
    let search = [json!(["title"]), json!({"title": 3, "kind": 1})].choose(rng).cloned();
    let plain = json!({"search": search, "loose": rng.random_bool(0.3)});
    let mut query = plain.clone();
    query["columns"] = json!({"n": "integer", "kind": "string", "title": "string"});
    query["indexes"] = json!(some_of(rng, &indexes, 0.4));
    // Only an indexed array may be a column.
    if query["indexes"].to_string().contains("tags[]") {
        query["columns"]["tags[]"] = "string".into();
    }
    query["totals"] = json!(some_of(rng, &totals, 0.4));
    query["copy"] = json!(has_copy);
    (query, plain)
}

/// `other` is never a column.
fn document(rng: &mut StdRng) -> Value {
    let title = format!("jazz {}", some_of(rng, &WORDS, 0.4).join(" "));
    let mut state = json!({"title": title, "other": rng.random_range(0..3)});
    let (n, kind) = (json!(rng.random_range(-2..6)), json!(WORDS[..3].choose(rng)));
    let optional = [("n", n), ("kind", kind), ("tags", json!(some_of(rng, &TAGS, 0.4)))];
    for (name, value) in some_of(rng, &optional, 0.85) {
        state[name] = value;
    }
    state
}

/// The parameters of a query, and whether they fix the order of its results.
fn query(rng: &mut StdRng) -> (String, bool) {
    let (n, word, tag) =
        (rng.random_range(-2..6), WORDS[rng.random_range(0..3)], TAGS[rng.random_range(0..4)]);
    let filters = [
        format!("n{}={n}", ["", "[ne]", "[gte]", "[lt]"].choose(rng).unwrap()),
        format!("kind{}={word}", ["", "[ne]", "[prefix]", "[gt]"].choose(rng).unwrap()),
        format!("tags{}{tag}", ["=", "[ne]=", "[in]=a,", "[all]=b,", "[gt]="].choose(rng).unwrap()),
        format!(
            "{}[{}]=null",
            ["n", "kind"].choose(rng).unwrap(),
            ["is", "not"].choose(rng).unwrap()
        ),
        format!("other[gte]={}", n % 3),
    ];
    let mut parts = some_of(rng, &filters, 0.2);
    let has_search = rng.random_bool(0.4);
    parts.extend(has_search.then(|| format!("q={}", ["jazz", "jazz", word].choose(rng).unwrap())));
    let mut order = some_of(rng, &["n", "kind", "title", "other"], 0.25);
    order.truncate(2);
    let sign = ["", "-"].choose(rng).unwrap();
    let mut order = Vec::from_iter(order.iter().chain(&["key"]).map(|it| format!("{sign}{it}")));
    match rng.random_range(0..8) {
        0 => return (parts.join("&"), false),
        1 | 2 => {
            let by = ["", "by=kind&", "by=kind,n&", "by=tags&", "by=other&"].choose(rng).unwrap();
            parts.push(format!("{by}count{}", ["", "&sum=n", "&max=n"].choose(rng).unwrap()));
            return (parts.join("&"), true);
        }
        3..=5 if has_search => order.insert(0, "-$score".into()),
        _ => {}
    }
    parts.push(format!("order={}", order.join(",")));
    (parts.join("&"), true)
}

/// Groups as they are, and documents as their ids and their states without the padding.
async fn results(node: &Api, path: &str, padding: usize, is_ordered: bool) -> Vec<Value> {
    let mut all = node.pages(path).await;
    for found in all.iter_mut().filter(|it| it["state"].is_object()) {
        let removed = found["state"].as_object_mut().unwrap().remove("padding").unwrap();
        assert_eq!(removed.as_str().unwrap().len(), padding, "{path}");
        *found = json!([found["entity_id"], found["version"], found["state"]]);
    }
    if !is_ordered {
        all.sort_by_key(Value::to_string);
    }
    all
}

async fn check(db: &TestDb, seed: u64) {
    let rng = &mut StdRng::seed_from_u64(seed);
    // Every six seeds combine `copy` with each size.
    let (has_copy, padding) = (seed.is_multiple_of(2), PADDINGS[seed as usize / 2 % 3]);
    let (options, plain) = options(rng, has_copy);
    let types = [(format!("item{seed}"), padding), (format!("plain{seed}"), 0)];
    let code = Code(tempfile::tempdir().unwrap());
    for ((name, _), query) in types.iter().zip([&options, &plain]) {
        code.write(
            &format!("entities/{name}.js"),
            &collection(&format!("export const query = {query};")),
        );
    }
    let server = code.on(db).start();
    let node = Api::at(&server.base);
    // Later versions replace some documents, and one is deleted.
    let states = Vec::from_iter((0..DOCUMENTS + 4).map(|at| (at % DOCUMENTS, document(rng))));
    let mut waits = Vec::new();
    for (name, padding) in &types {
        let put = |(id, state): &(usize, Value)| {
            let mut state = state.clone();
            state["padding"] = "x".repeat(*padding).into();
            line(&format!("{name}/i{id:02}/put"), "", state)
        };
        for response in node.stream(states.iter().map(put)).await {
            assert_eq!(response["status"], 200, "{response}");
        }
        node.ok(&format!("{name}/i07/delete"), Value::Null).await;
        let feed = node.get(&format!("feed?types={name}&since=now")).await.json();
        waits
            .push(format!("entities/{name}?wait=60s&min={}", feed["next_batch"].as_str().unwrap()));
    }
    let (mut count, mut found) = (if padding > 100_000 { 10 } else { 60 }, 0);
    // The first query fills a whole page, whatever the seed.
    let mut next = ("q=jazz&order=-$score,key".to_owned(), true, 1000);
    while count > 0 {
        let (parameters, is_ordered, limit) = next;
        let [path, plain] = [(0, limit), (1, 1000)]
            .map(|(at, limit)| format!("{}&{parameters}&limit={limit}", waits[at]));
        let expected = results(&node, &plain, 0, is_ordered).await;
        let actual = results(&node, &path, padding, is_ordered).await;
        assert_eq!(actual, expected, "seed {seed}: {parameters}&limit={limit} with {options}");
        (count, found) = (count - 1, found + expected.len());
        // Each page of a sorted scan reads all documents.
        let limits = if padding > 100_000 { &[20, 1000][..] } else { &[1, 3, 20, 1000] };
        let (parameters, is_ordered) = query(rng);
        next = (parameters, is_ordered, *limits.choose(rng).unwrap());
    }
    assert!(found > 2 * DOCUMENTS, "seed {seed}: only {found} results");
}

on_each_engine!(all_pages_equal_a_plain_scan, all_pages);
async fn all_pages(db: TestDb) {
    // The engine decides how indexes are read, but not where a page of large documents ends.
    let quick = if matches!(db, TestDb::Sqlite(_)) { 6 } else { 4 };
    for seed in 0..if std::env::var_os("TEST_LONG").is_some() { 30 } else { quick } {
        check(&db, seed).await;
    }
}
