//! The measured cost of commands, which decides the size of batches and groups.

use super::*;
use async_trait::async_trait;
use quokka_core::transaction::{Fetched, Limits, Root, Setup, Wanted};
use quokka_core::{EntityKey, SystemCommand};
use quokka_handler::transactions::{self, Sequence, Source};
use quokka_handler::uses_graph;
use std::time::Instant;

const SOURCE: &str = "
export const reshape = [(state) => { state.b = 1; }];
export const commands = {
  peek: {
    creates: 'if-missing',
    uses: ['thing'],
    handle(state, request, context) { context.read('thing', 'other'); },
  },
};";
const PAUSE: Duration = Duration::from_millis(200);

#[tokio::test]
async fn a_migration_counts_as_the_cost_of_its_command() {
    let module = Module::new(SOURCE).await;
    let mut work = Work { shape: 1, ..work(Some("{}"), &[("peek", "null")]) };
    work.tasks[0].command = SystemCommand::Reshape.name();
    work.tasks[0].command_id = SystemCommand::command_id(1);
    let ran = module.handlers.run(work).await.unwrap();
    assert_eq!(ran.states, [Some(Json::trusted(r#"{"b":1}"#))]);
    assert!(!module.handlers.time_per_command().is_zero());
}

/// A busy server, which takes [`PAUSE`] to supply an entity.
struct BusyServer;

#[async_trait]
impl Source for BusyServer {
    async fn fetch(&self, wanted: Wanted) -> Option<Fetched> {
        tokio::time::sleep(PAUSE).await;
        Some(Fetched::Entity(LoadedEntity::new(wanted.key.entity_id)))
    }
}

/// If it did, groups would shrink to one transaction on a busy machine.
#[tokio::test]
async fn the_wait_for_an_entity_does_not_count_as_the_cost_of_a_transaction() {
    let module = Module::new(SOURCE).await;
    let entity_type = module.handlers.entity_type().clone();
    let Work { mut entities, mut tasks, .. } = work(None, &[("peek", "null")]);
    let entity = EntityKey { entity_type: entity_type.clone(), entity_id: entities[0].id.clone() };
    let setup = Setup {
        interfaces: [(entity_type.clone(), uses_graph::interface(&*module.handlers))].into(),
        entities: vec![(entity_type.clone(), entities.remove(0))],
        holders: [].into(),
        limits: Limits { row_bytes_max: 1 << 20, transaction_bytes_max: 1 << 20 },
    };
    let roots = vec![Root { entity, invocation: tasks.remove(0), keeps_writes: false }];
    let sequence = Sequence { setup, roots, bytes_max: 1 << 20, slow: None };
    let handlers = HandlerSet::from([(entity_type, module.handlers.clone())]);
    let began = Instant::now();
    let ran = transactions::run(&handlers, sequence, Arc::new(BusyServer)).await.unwrap();
    let (finished, cost) = &ran.finished[0];
    assert_eq!(finished.used.len(), 2);
    assert!(!cost.is_zero() && *cost + PAUSE <= began.elapsed(), "{cost:?}");
}
