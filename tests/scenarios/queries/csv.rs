//! Results as CSV.

use super::*;

fn records(reply: &Reply) -> Vec<Vec<String>> {
    assert_eq!(reply.header("content-type"), Some("text/csv; charset=utf-8"), "{}", reply.body);
    let mut reader =
        ::csv::ReaderBuilder::new().has_headers(false).from_reader(reply.body.as_bytes());
    reader.deserialize().map(Result::unwrap).collect()
}

#[tokio::test]
async fn cells_survive_a_parser_and_none_is_a_formula() {
    let (db, code) = (TestDb::sqlite().unwrap(), items("export const query = {};"));
    let view = "export default { from: ['item'], columns: { text: 'string', n: 'integer' },
        map: ({ entity_id, state: { text, n } }) => ({ key: entity_id, set: { text, n } }) };";
    code.write("views/texts.js", view);
    let server = code.on(&db).start();
    let node = Api::at(&server.base);
    let formulas = ["=1+1", "+1", "-1", "@SUM(A1)", "\t1", "\0=1+1", "  =1", "＝1"];
    let texts = ["a,b", "say \"hi\"", "two\r\nlines", "ä;1", "1-1", ""];
    let item = |(n, text): (usize, &&str)| (format!("i{n:02}"), json!({"text": text, "n": -1}));
    node.put_items(formulas.iter().chain(&texts).enumerate().map(item)).await;
    let expected =
        formulas.map(|text| format!("'{text}")).into_iter().chain(texts.map(String::from));
    let expected: Vec<[String; 2]> = expected.map(|text| ["-1".into(), text]).collect();
    for (path, first) in
        [("entities/item", "entity_id version committed_at"), ("views/texts", "key")]
    {
        let found = records(&node.csv(path).await);
        assert_eq!(found[0].join(" "), format!("{first} n text"));
        assert_eq!(found[1..].iter().map(|it| &it[it.len() - 2..]).collect::<Vec<_>>(), expected);
    }
    let groups = node.csv("entities/item?max=text&by=n&count&sum=n").await;
    assert_eq!(groups.body, "\"n\",\"count\",\"sum.n\",\"max.text\"\r\n-1,14,-14,\"'＝1\"\r\n");
    assert_eq!(
        records(&node.csv("entities/item?n=0").await),
        [["entity_id", "version", "committed_at"]]
    );

    let state = json!({"=a": [1], "version": {}, "b": {"c": 1}, "b.c": 2, "n": 1});
    node.put_items([("-x".into(), state.clone())]).await;
    let found = records(&node.csv("entities/item?n=1").await);
    assert_eq!(found[0][3..], ["'=a", "b.c", "n", "$.version", "other_fields"]);
    assert_eq!(found[1][3..], ["[1]", "1", "1", "{}", &state.to_string()]);
    assert_eq!(found[1][0], "'-x");

    let state = json!({"a": "x\n=3+3;", "b": "x;=2+2;", "c": ["x;=2"], "d": "\t=1\r=1", "n": 2});
    node.put_items([("y".into(), state)]).await;
    let found = records(&node.csv("entities/item?n=2").await);
    assert_eq!(found[1][3..7], ["x\n'=3+3;", "x;'=2+2;", r#"["x\u003b=2"]"#, "'\t'=1\r'=1"]);
    assert_eq!(records(&node.csv("entities/item?by=d").await)[..2], [["d"], [""]]);
}

#[tokio::test]
async fn a_long_result_is_streamed_whole_or_aborted() {
    let (db, code) = (TestDb::sqlite().unwrap(), items("export const query = {};"));
    let server = code.on(&db).set("views.scan_max", "40").start();
    let node = Api::at(&server.base);
    let item = |n: usize| (format!("i{n:03}"), json!({"n": n, "text": "x".repeat(100_000)}));
    node.put_items((0..400).map(item).chain([("last".into(), json!({"n": 400, "late": true}))]))
        .await;
    // The first pages of this scan are empty.
    let reply = node.csv("entities/item?n[gte]=300").await;
    let found = records(&reply);
    assert!(reply.header("content-length").is_none() && found.len() == 102);
    assert_eq!(found[0][3..], ["n", "text", "other_fields"]);
    assert_eq!(found[101][3..], ["400", "", r#"{"late":true}"#]);
    assert_eq!(records(&node.csv("entities/item?n[gte]=30&limit=15").await).len(), 16);

    // Socket buffers hold only a part of this, so later pages are read after the table is gone.
    let response = node.accepting("text/csv", "entities/item?n[gte]=0").send().await.unwrap();
    assert!(execute(&db, "ALTER TABLE quokka_v1__item RENAME TO moved").await);
    assert!(response.status() == 200 && response.bytes().await.is_err());
}
