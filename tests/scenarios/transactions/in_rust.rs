//! Transactions whose handlers are written in Rust, alone and together with JavaScript.

use super::*;
use quokka::{Context, Entity, Rejection};
use quokka_core::{CommandId, CommandName, EntityId, EntityType, Json, ShardCount};
use quokka_engine::partition::{self, Command, Partitions, WhenFull};
use quokka_handler::RandomKey;
use quokka_storage::log::Log;
use quokka_storage::store;
use std::time::Duration;

fn till() -> Entity {
    fn add(amount: i64, total: &mut i64) -> Result<i64, Rejection> {
        *total += amount;
        if *total < 0 { Err(Rejection::new("low", "low").details(*total)) } else { Ok(*total) }
    }
    fn take(from: Vec<String>, total: &mut i64, context: &Context<'_>) -> Result<Value, Rejection> {
        for id in &from {
            context.run::<i64>("till", id, "add", &-1)?;
            *total += 1;
        }
        Ok(json!(context.read::<i64>("till", &from[0])?))
    }
    fn mistype((): (), _: &mut i64, context: &Context<'_>) -> Result<bool, Rejection> {
        Ok(context.run::<String>("till", "a", "add", &1).is_ok())
    }
    fn forward(steps: Value, _: &mut i64, context: &Context<'_>) -> Result<Value, Rejection> {
        context.run("doc", "d", "any1", &steps).or_else(|rejection| Ok(rejection.code().into()))
    }
    Entity::new("till")
        .creates_if_missing("add", add)
        .creates_if_missing("take", take)
        .uses("take", ["till", "till.add"])
        .creates_if_missing("mistype", mistype)
        .uses("mistype", ["till.add"])
        .creates_if_missing("forward", forward)
        .uses("forward", ["doc.any1"])
}

#[tokio::test]
async fn rust_handlers_run_and_read_other_entities() {
    let (db, timeout) = (TestDb::sqlite().unwrap(), Duration::from_secs(60));
    let shards = ShardCount::new(6).unwrap();
    let options = store::Options {
        url: db.url(),
        shards,
        pool: 2,
        statement_timeout: timeout,
        retry_for: Duration::from_secs(2),
    };
    let store = store::open(&options).await.unwrap();
    let code = Directory::new(&[("doc.js", &DOC.replace("export const unique", "const unique"))]);
    let (mut handlers, name) = (code.load().await.unwrap(), EntityType::trusted("till"));
    handlers.insert(name.clone(), till().build(RandomKey::of(store.identity())).unwrap());
    for entity_type in handlers.keys() {
        store.create_type(entity_type).await.unwrap();
    }
    let options = partition::Options {
        timeout,
        bundle_timeout: timeout,
        queue_max: 10,
        queue_bytes_max: 1 << 30,
        batch_rows_max: 10,
        batch_bytes_max: 1 << 20,
        row_bytes_max: 1 << 20,
        refuse_reuse: false,
        cache_bytes_max: 1 << 20,
        retry_for: timeout,
    };
    let node = Partitions::on(Log::new(store.clone()), options, store, handlers, None);
    let cases = [
        ("a", "add", json!(3), "3"),
        ("b", "take", json!(["a", "a"]), "1"),
        ("b", "take", json!(["a", "a"]), r#"{"code":"low","details":-1,"message":"low"}"#),
        ("b", "mistype", Value::Null, "failed"),
        ("a", "add", json!(0), "1"),
        ("b", "forward", json!([["add", 2], ["reject", "no"]]), r#""no""#),
        ("b", "forward", json!([["add", 2], ["run", "e", [["add", 3]]]]), "[2,[3]]"),
        ("b", "add", json!(0), "2"),
    ];
    for (key, (id, command, request, expected)) in cases.into_iter().enumerate() {
        let command = Command {
            entity_id: EntityId::trusted(id),
            command_id: CommandId::trusted(&key.to_string()),
            is_fresh_id: false,
            name: CommandName::trusted(command),
            request: Json::trusted(request.to_string()),
            precondition: None,
            caller: None,
        };
        let result = node.submit(&name, command, WhenFull::Wait).await.unwrap().answer().await;
        let response = result.as_ref().map_or("failed", |(reply, _)| reply.response.as_str());
        assert_eq!(response, expected, "{key}: {result:?}");
    }
}
