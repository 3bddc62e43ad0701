//! After a pause, the timers for one entity run in the order of their times.

use super::timed::*;
use crate::archive::execute;
use crate::support::cluster::Nodes;
use crate::support::place::{Place, on_each_engine};
use serde_json::{Value, json};

const TARGETS: usize = 40;
const HOURS: [i64; 3] = [1, 5, 9];

/// Each target gets its timers from entities in other shards, and more are due than can run at
/// once.
async fn after_a_pause(place: &Place, mut nodes: Nodes) {
    let bells = Bells::at(&nodes.nodes[0].base);
    bells.change_all((0..TARGETS).map(|target| (format!("t{target}"), Value::Null))).await;
    let timer = |target: usize, hour: i64| {
        let on = json!(["bell", format!("t{target}")]);
        (format!("s{target}-{hour}"), json!({"ring": {"in": hour * 3_600_000, "on": on}}))
    };
    let timers = (0..TARGETS).flat_map(|target| HOURS.map(|hour| timer(target, hour)));
    bells.change_all(timers).await;

    nodes.all().into_iter().for_each(|number| nodes.kill(number));
    let a_day = "planned_at = planned_at - 86400000, due_at = due_at - 86400000";
    execute(place, &format!("UPDATE quokka_tasks SET {a_day}")).await;
    nodes.restart(0).await;
    until_pending(place, "1 = 1", 0).await;
    let bells = Bells::at(&nodes.nodes[0].base);
    for target in 0..TARGETS {
        let runs = bells.rung(&format!("t{target}"), HOURS.len()).await;
        assert!(runs.iter().map(|run| seen(run, "planned")).is_sorted(), "{runs:?}");
    }
}

async fn on_one_node(place: Place) {
    let code = Code::new();
    let nodes = Nodes::start(vec![code.on(&place).set("tasks.running_max", "8")]).await;
    after_a_pause(&place, nodes).await;
}

on_each_engine!(timers_for_one_entity_keep_their_order, on_one_node, on_vitess);

/// In a static cluster, a node that is down keeps its shards, and so its timers.
async fn on_two_nodes(place: Place) {
    let code = Code::new();
    let nodes = Nodes::static_pair(code.on(&place).set("tasks.running_max", "8")).await;
    after_a_pause(&place, nodes).await;
}

on_each_engine!(timers_of_different_nodes_keep_their_order, on_two_nodes);
