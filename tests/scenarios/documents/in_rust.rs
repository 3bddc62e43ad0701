//! Migrations, unique constraints and deletion with Rust handlers.

use super::*;
use quokka::{Context, Entity, Rejection};
use quokka_core::{CommandId, CommandName, EntityId, EntityType, Json};
use quokka_engine::partition::{self, Command, Partitions, WhenFull};
use quokka_engine::rules::{Occasion, RuleActivator};
use quokka_handler::{HandlerSet, RandomKey, js};
use quokka_storage::log::Log;
use quokka_storage::log::archive::Archive;
use std::sync::Arc;

fn user() -> Entity {
    fn set(request: Value, state: &mut Value) -> Result<(), Rejection> {
        *state = request;
        Ok(())
    }
    fn look((): (), state: &mut Value) -> Result<Value, Rejection> {
        Ok(state.take())
    }
    fn remove((): (), _: &mut Value, context: &Context<'_>) -> Result<(), Rejection> {
        context.delete();
        Ok(())
    }
    Entity::new("user").creates_if_missing("set", set).reads("look", look).command("remove", remove)
}

async fn serve(db: &TestDb, entity: Entity) -> Partitions {
    let store = open(db).await;
    let random = RandomKey::of(store.identity());
    let code = HandlerSet::from([(EntityType::trusted("user"), entity.build(random).unwrap())]);
    let (timeout, size) = (Duration::from_secs(30), 1 << 20);
    let options = partition::Options {
        timeout,
        bundle_timeout: timeout,
        queue_max: 10,
        queue_bytes_max: 1 << 30,
        batch_rows_max: 10,
        batch_bytes_max: size,
        row_bytes_max: size,
        refuse_reuse: false,
        cache_bytes_max: 1 << 20,
        retry_for: timeout,
    };
    let log =
        Log::with_archive(store.clone(), Arc::new(Archive::new(store.clone(), None, u64::MAX)));
    let partitions = Partitions::on(log, options, store.clone(), code.clone(), None);
    let activator = RuleActivator::new(store, partitions.clone(), js::Options::new(random));
    Box::pin(activator.serve(&code, &Occasion::Join)).await.unwrap();
    partitions
}

async fn run(node: &Partitions, id: &str, name: &str, request: Value) -> String {
    let command = Command {
        entity_id: EntityId::trusted(id),
        command_id: CommandId::trusted(&rand::random::<u64>().to_string()),
        is_fresh_id: true,
        name: CommandName::trusted(name),
        request: Json::trusted(request.to_string()),
        precondition: None,
        caller: None,
    };
    let pending = node.submit(&EntityType::trusted("user"), command, WhenFull::Wait).await.unwrap();
    pending.answer().await.map_or_else(
        |error| error.to_string(),
        |(response, _)| format!("{} {}", response.version, response.response),
    )
}

#[tokio::test]
async fn a_newer_binary_migrates_and_an_older_one_can_no_longer_write() {
    let db = TestDb::sqlite().unwrap();
    Code::new("").on(&db).start().kill();
    let old = serve(&db, user()).await;
    assert_eq!(run(&old, "a", "set", json!("ann")).await, "1 null");
    let new = user()
        .reshape(|state| *state = json!({"name": state}))
        .unique("name", |state: Value| state["name"].clone());
    let new = serve(&db, new).await;
    for old in [old, serve(&db, user()).await] {
        assert!(
            run(&old, "b", "set", json!("ann")).await.contains("the active `reshape` or `unique`")
        );
    }
    assert_eq!(run(&new, "a", "look", json!(null)).await, r#"1 {"name":"ann"}"#);
    assert!(run(&new, "b", "set", json!({"name": "ann"})).await.contains("not-unique"));
    assert_eq!(run(&new, "a", "remove", json!(null)).await, "2 null");
    assert_eq!(run(&new, "b", "set", json!({"name": "ann"})).await, "2 null");
}

#[tokio::test]
async fn an_expiry_sets_and_cancels_its_timer() {
    let db = TestDb::sqlite().unwrap();
    Code::new("").on(&db).start().kill();
    let node = serve(&db, user().expires(|state: Value| state["until"].as_i64())).await;
    let timers = async || select(&db, "SELECT name, planned_at FROM quokka_tasks").await;
    run(&node, "a", "set", json!({"until": 9_000_000_000_000_i64})).await;
    assert!(run(&node, "a", "set", json!({"until": 5})).await.contains("invalid-expiry"));
    assert_eq!(timers().await, "quokka-expiry 9000000000000");
    run(&node, "a", "set", json!({})).await;
    assert_eq!(timers().await, "");
}
