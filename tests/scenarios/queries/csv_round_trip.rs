//! Generated documents are the same after a CSV export and `quokka send`.

use super::*;
use rand::prelude::*;

const KEYS: &str = "a|b|a.b|A| a||$|version|entity_id|command_id|other_fields|quokka_id|_id|=x|'=x|\
    a;-b|a,\"b|x\ny|n:string|__proto__|é";
const TEXTS: &str = "|+47 22|-|@|=1|'|\"|,|;|\t|\r|\n|\0| |007|1|1.5|1,5|true|null|NULL|\
    \\N|#N/A|[1]|{}|[|4.00012E+15|Total|\u{feff}|🦘|ObjectId(64b0f1c2a9d3e45f67890abc)|,,,\n,,,";
const NUMBERS: &str =
    "0|-1|1.234|1e-7|1e21|9007199254740992.0|18446744073709551615|0.30000000000000004";

fn pick(choices: &'static str, random: &mut StdRng) -> &'static str {
    choices.split('|').choose(random).unwrap()
}

fn text(random: &mut StdRng) -> Value {
    String::from_iter((0..random.random_range(1..4)).map(|_| pick(TEXTS, random))).into()
}

fn value(depth: u8, random: &mut StdRng) -> Value {
    match random.random_range(0..if depth == 0 { 6 } else { 9 }) {
        0 => Value::Null,
        1 => random.random_bool(0.5).into(),
        2 => pick(NUMBERS, random).parse().unwrap(),
        3..6 => text(random),
        6 => (0..random.random_range(0..3)).map(|_| value(depth - 1, random)).collect(),
        _ => object(depth - 1, random),
    }
}

fn object(depth: u8, random: &mut StdRng) -> Value {
    (0..random.random_range(0..6)).map(|_| (pick(KEYS, random), value(depth, random))).collect()
}

#[tokio::test]
async fn documents_survive_an_export_and_send() {
    let (db, code) = (TestDb::sqlite().unwrap(), items("export const query = {};"));
    let typed = "import { documents } from 'quokka:documents';
        export const commands = documents({ required: ['due'], properties: { version: {},
          text: { type: 'string' }, due: { type: ['string', 'number', 'null'] } } });";
    code.write("entities/typed.js", typed);
    code.write("entities/plain.js", &collection(""));
    // With several pages, some fields appear only after the header.
    let setup = code.on(&db).set("views.scan_max", "60");
    let (server, directory) = (setup.start(), tempfile::tempdir().unwrap());
    let (node, file) = (Api::at(&server.base), directory.path().join("items.csv"));
    let states = async |name| {
        let all = node.all(name).await;
        Vec::from_iter(all.iter().map(|it| json!([it["entity_id"], it["state"]])))
    };
    for seed in 0..8 {
        let random = &mut StdRng::seed_from_u64(seed);
        let ids = ["-a", "007", "7", "3-Jan", "1e5", "Subtotal"].map(String::from);
        let documents = ids.into_iter().chain((0..100).map(|n| format!("i{n}"))).map(|id| {
            let mut document = object(2, random);
            document["text"] = text(random);
            document["due"] = pick("null|1|\"1\"|\"\"", random).parse().unwrap();
            (id, document)
        });
        node.put_items(Vec::from_iter(documents)).await;
        let query = if seed % 2 == 0 { "order=key" } else { "text[not]=null" };
        std::fs::write(&file, node.csv(&format!("entities/item?{query}")).await.body).unwrap();
        let expected = states("item").await;
        for name in ["plain", "typed"] {
            let flags = format!("--url {} --command {name}.put --batch {seed}", server.base);
            let words = ["send", file.to_str().unwrap()].into_iter().chain(flags.split(' '));
            let (is_sent, output) = setup.run(&Vec::from_iter(words));
            assert!(is_sent && output.contains("106 new"), "seed {seed}, {name}: {output}");
            for (found, expected) in states(name).await.iter().zip(&expected) {
                assert_eq!(found, expected, "seed {seed}, {name}");
            }
        }
    }
}
