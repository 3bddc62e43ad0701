use super::*;
use quokka_core::{
    Change, CommandId, EntityId, Invocation, LoadedEntity, LogIdentity, Outcome, State, Work,
};
use serde::Deserialize;
use serde_json::json;
use std::time::{Duration, Instant};

#[derive(Debug, Default, Serialize, Deserialize)]
struct Account {
    balance: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    charges: Vec<u64>,
}

#[derive(Deserialize)]
struct Charge {
    amounts: Vec<u64>,
}

fn open(balance: u64, account: &mut Account) -> Result<(), Rejection> {
    account.balance = balance;
    Ok(())
}

fn charge(request: Charge, account: &mut Account) -> Result<u64, Rejection> {
    for amount in request.amounts {
        account.charges.push(amount);
        let balance = account.balance;
        let too_low = || {
            Rejection::new("insufficient_funds", "balance too low")
                .details(json!({ "balance": balance }))
        };
        account.balance = balance.checked_sub(amount).ok_or_else(too_low)?;
    }
    Ok(account.balance)
}

/// A state that has no default.
#[derive(Serialize, Deserialize)]
struct Balance {
    balance: u64,
}

fn explode(text: String, state: &mut Balance) -> Result<(), Rejection> {
    state.balance = 0;
    panic!("bang: {text}")
}

fn bad_code((): (), _: &mut Balance) -> Result<(), Rejection> {
    Err(Rejection::new("no code", ""))
}

fn random(
    _: Option<u64>,
    state: &mut Balance,
    context: &Context<'_>,
) -> Result<(f64, String, u64, serde_json::Value), Rejection> {
    state.balance += context.now() as u64;
    Ok((
        context.random(),
        format!("{}/{}", context.entity_id(), context.command_id()),
        context.version(),
        context.caller().map_or(serde_json::Value::Null, |caller| caller.parse().unwrap()),
    ))
}

fn account() -> Entity {
    Entity::new("account")
        .creates("open", open)
        .creates_if_missing("put", open)
        .command("charge", charge)
        .command("explode", explode)
        .command("bad_code", bad_code)
        .command("random", random)
        .command("closure", |by: u64, state: &mut Balance| {
            state.balance *= by;
            Ok(())
        })
}

async fn run(entity: Entity, state: Option<&str>, commands: &[(&str, &str)]) -> Vec<String> {
    run_on(&*build(entity), state, commands).await
}

fn build(entity: Entity) -> Arc<dyn Handlers> {
    entity.build(RandomKey::of(&LogIdentity::new([7; 32]))).unwrap()
}

/// If it did, batches would shrink to one command on a busy machine.
#[test]
fn the_wait_for_a_thread_does_not_count_as_the_cost_of_its_commands() {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.max_blocking_threads(1).enable_time().build().unwrap();
    let handlers = build(account());
    let pause = Duration::from_millis(50);
    let began = Instant::now();
    runtime.block_on(async {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let occupant = quokka_platform::task::run_blocking(move || released.recv());
        let resume = async {
            tokio::time::sleep(pause).await;
            drop(release);
        };
        let _ = tokio::join!(run_on(&*handlers, None, &[("open", "1")]), resume, occupant);
    });
    let cost = handlers.time_per_command();
    assert!(!cost.is_zero() && cost + pause <= began.elapsed(), "{cost:?}");
}

async fn run_on(
    handlers: &dyn Handlers,
    state: Option<&str>,
    commands: &[(&str, &str)],
) -> Vec<String> {
    let json = |text: &str| Json::canonical(text.as_bytes()).unwrap();
    let tasks = commands.iter().enumerate().map(|(number, (command, request))| Invocation {
        taken: Vec::new(),
        checks_expiry: false,
        unexpired: Vec::new(),
        entity: 0,
        command_id: CommandId::new(&format!("c-{number}")).unwrap(),
        command: CommandName::new(command).unwrap(),
        request: json(request),
        caller: (number % 2 == 1).then(|| json(r#"{"subject":"alice"}"#)),
        precondition: None,
        now: 5,
        bundle: 0,
    });
    let entities = vec![LoadedEntity {
        shape: 0,
        id: EntityId::new("a", 20).unwrap(),
        version: state.map_or(0, |_| 3),
        state: state.map(json).map(State::Whole),
        seen: None,
        fingerprint: None,
        is_erased: false,
        rows: Default::default(),
    }];
    let work = Work {
        shape: 0,
        entities,
        tasks: tasks.collect(),
        done: 0,
        bytes_left: 1 << 20,
        row_bytes_max: 1 << 20,
        after_refusal: quokka_core::AfterRefusal::GoOn,
        ended: None,
        time_max: None,
    };
    let outcomes = handlers.run(work).await.unwrap().outcomes;
    let show = |outcome| match outcome {
        Outcome::Accepted { tasks: Some(tasks), .. } => format!("tasks {tasks}"),
        Outcome::Accepted { response, state: Change::Whole(state), .. } => {
            format!("{response} {state}")
        }
        Outcome::Rejected { rejection } => format!("rejected {rejection}"),
        Outcome::Failed(Failure::HandlerFailed(fault)) => {
            format!("{:?} {}", fault.kind, fault.message)
        }
        Outcome::Failed(Failure::InvalidRequest(errors)) => {
            format!("request {}", errors[0].pointer)
        }
        Outcome::Failed(Failure::StateInvalid(errors)) => format!("state {}", errors[0].pointer),
        other => format!("{other:?}"),
    };
    outcomes.into_iter().map(show).collect()
}

#[tokio::test]
async fn functions_handle_commands() {
    let commands = [
        ("charge", r#"{"amounts":[1]}"#),
        ("open", "10"),
        ("open", "10"),
        ("charge", r#"{"amounts":[1,2]}"#),
        ("charge", r#"{"amounts":[1,20]}"#),
        ("charge", r#"{"amounts":[1,"x"]}"#),
        ("charge", r#"{}"#),
        ("explode", r#""now""#),
        ("bad_code", "null"),
        ("closure", "2"),
        ("nothing", "null"),
    ];
    assert_eq!(
        run(account(), None, &commands).await,
        [
            "Failed(EntityNotFound)",
            r#"null {"balance":10}"#,
            "Failed(EntityExists { version: 1 })",
            r#"7 {"balance":7,"charges":[1,2]}"#,
            r#"rejected {"code":"insufficient_funds","details":{"balance":6},"message":"balance too low"}"#,
            "request /amounts/1",
            "request ",
            "Exception the handler panicked: bang: now",
            r#"Exception "no code" is not a valid rejection code"#,
            r#"null {"balance":14,"charges":[1,2]}"#,
            "Failed(UnknownCommand)",
        ]
    );
}

#[tokio::test]
async fn unknown_fields_are_preserved() {
    let state = r#"{"balance":7,"charges":[1],"new":{"by":"a newer release"}}"#;
    assert_eq!(
        run(account(), Some(state), &[("closure", "2"), ("put", "1")]).await,
        [
            r#"null {"balance":14,"charges":[1],"new":{"by":"a newer release"}}"#,
            r#"null {"balance":1,"charges":[1],"new":{"by":"a newer release"}}"#,
        ]
    );
    assert_eq!(
        run(account(), Some(r#"{"balance":"x"}"#), &[("closure", "2")]).await,
        ["state /balance"]
    );
}

#[test]
fn errors_for_the_log_name_the_fields_of_structs_and_no_key_of_a_map() {
    #[derive(Serialize, Deserialize)]
    struct Bank {
        owners: BTreeMap<String, Option<Vec<Balance>>>,
    }
    let state = Json::trusted(r#"{"owners":{"ann@example.org":[{"balance":1},{"balance":"x"}]}}"#);
    let Err(Failure::StateInvalid(errors)) = read::<Bank>(&state, Failure::StateInvalid) else {
        panic!("the state is valid");
    };
    assert_eq!(errors[0].pointer, "/owners/*/1/balance");
}

#[tokio::test]
async fn the_context_describes_the_command() {
    let commands = [("random", "null"), ("random", "1")];
    let first = run(account(), Some(r#"{"balance":1}"#), &commands).await;
    assert_eq!(run(account(), Some(r#"{"balance":1}"#), &commands).await, first);
    assert!(first[0].ends_with(r#","a/c-0",3,null] {"balance":6}"#), "{first:?}");
    assert!(first[1].ends_with(r#","a/c-1",4,{"subject":"alice"}] {"balance":11}"#), "{first:?}");
    let number = |text: &str| text[1..].split(',').next().unwrap().parse::<f64>().unwrap();
    assert_ne!(number(&first[0]), number(&first[1]));
}

#[tokio::test]
async fn uuids_and_bytes_come_from_one_stream() {
    let draw = |(): (), _: &mut Balance, context: &Context<'_>| {
        let (id, mut bytes) = (context.random_uuid(), [0; 3]);
        context.random_bytes(&mut bytes);
        Ok((id, bytes))
    };
    let shown = run(account().command("draw", draw), Some(r#"{"balance":1}"#), &[("draw", "null")]);
    // Computed with Python's `hashlib` and `hmac`.
    assert_eq!(
        shown.await,
        [r#"["c8bddd49-86fb-4000-88b6-0bb78341597d",[210,52,201]] {"balance":1}"#]
    );
}

#[tokio::test]
async fn schemas_are_enforced() {
    let entity = account()
        .state_schema(&json!({ "properties": { "balance": { "maximum": 100 } } }))
        .request_schema("open", &json!({ "minimum": 5 }));
    assert_eq!(
        run(entity, None, &[("open", "4"), ("open", "101"), ("open", "100"), ("closure", "2")])
            .await,
        ["request ", "state /balance", r#"null {"balance":100}"#, "state /balance",]
    );
}

#[test]
fn all_definition_errors_are_reported() {
    let key = RandomKey::of(&LogIdentity::new([7; 32]));
    let errors = |entity: Entity| entity.build(key).err().map_or(Vec::new(), |error| error.errors);
    assert_eq!(errors(account()), Vec::<String>::new());
    assert_eq!(errors(Entity::new("account")), ["at least one command is required"]);
    let entity = Entity::new("Account")
        .creates("open", open)
        .creates("open", open)
        .command("Bad", charge)
        .version("")
        .entity_id_max(65)
        .state_schema(&json!({ "type": 1 }))
        .request_schema("missing", &json!({}))
        .internal("missing");
    assert_eq!(errors(entity).len(), 8);
}

#[test]
fn only_the_named_command_is_internal() {
    let key = RandomKey::of(&LogIdentity::new([7; 32]));
    let handlers = account().internal("charge").build(key).unwrap();
    let is_internal = |name| handlers.is_internal(&CommandName::trusted(name));
    assert_eq!(["charge", "open", "missing"].map(is_internal), [true, false, false]);
}

#[test]
fn the_version_is_given_or_made_from_the_commands() {
    let key = RandomKey::of(&LogIdentity::new([7; 32]));
    let version = |entity: Entity| entity.build(key).unwrap().version().to_string();
    assert_eq!(version(account().version("7f3a")), "7f3a");
    assert_eq!(version(account()).len(), 16);
    assert_eq!(version(account()), version(account()));
    assert_ne!(version(account()), version(account().command("more", charge)));
}

#[tokio::test]
async fn timers_and_calls_have_the_options_and_rules_of_those_in_javascript() {
    fn plan(run: String, _: &mut Balance, context: &Context<'_>) -> Result<(), Rejection> {
        let hour = std::time::Duration::from_secs(3600);
        context.schedule("b", Timer::after(hour).then_every(hour).run(&run).request([u64::MAX]));
        context.schedule("c", Timer::daily("03:00", "UTC").spread(hour).on("shop", "main"));
        context.schedule("d", Timer::every(hour));
        context.cancel("d");
        context.call("a", Call::to("mail").path("/send").body("hi").then("put"));
        assert_eq!(context.task(), None);
        Ok(())
    }
    let entity = account().command("plan", plan).reads("look", plan);
    let commands = [("plan", r#""put""#), ("plan", r#""look""#), ("look", r#""put""#)];
    let set = json!({
        "a": {"body": "hi", "path": "/send", "then": "put", "to": "mail"},
        "b": {"every": 3_600_000, "in": 3_600_000, "request": [u64::MAX], "run": "put"},
        "c": {"daily": "03:00", "on": ["shop", "main"], "spread": 3_600_000, "zone": "UTC"},
        "d": null,
    });
    assert_eq!(
        run(entity, Some(r#"{"balance":1}"#), &commands).await,
        [
            &format!("tasks {set}"),
            "Exception task \"b\": account has no command look that writes",
            "Exception tasks: the command only reads"
        ]
    );
}

#[tokio::test]
async fn nan_in_a_task_does_not_become_null() {
    fn plan(usage: u8, _: &mut Balance, context: &Context<'_>) -> Result<(), Rejection> {
        let (value, later) = (BTreeMap::from([("a", [f64::NAN])]), std::time::Duration::ZERO);
        match usage {
            0 => context.schedule("a", Timer::after(later).run("put").request(value)),
            1 => context.call("a", Call::to("mail").body(value)),
            _ => context.each("a", Job::new("account", "put").filter(value)),
        }
        Ok(())
    }
    let commands = [("plan", "0"), ("plan", "1"), ("plan", "2")];
    for outcome in run(account().command("plan", plan), Some(r#"{"balance":1}"#), &commands).await {
        assert!(outcome.contains("NaN and infinity are not valid JSON"), "{outcome}");
    }
}

#[tokio::test]
async fn nan_in_a_state_a_response_or_a_rejection_does_not_become_null() {
    fn divide(usage: u8, state: &mut BTreeMap<String, f64>) -> Result<f64, Rejection> {
        match usage {
            0 => {
                state.insert("ratio".into(), f64::NAN);
                Ok(1.0)
            }
            1 => Ok(f64::INFINITY),
            _ => Err(Rejection::new("no", "").details([f64::NAN])),
        }
    }
    let commands = [("divide", "0"), ("divide", "1"), ("divide", "2")];
    let outcomes = run(account().command("divide", divide), Some(r#"{"a":1}"#), &commands).await;
    assert_eq!(outcomes[0], "state ");
    for outcome in &outcomes[1..] {
        assert!(outcome.contains("NaN and infinity are not valid JSON"), "{outcome}");
    }
}

#[tokio::test]
async fn calls_need_no_name_and_deleting_can_cancel_all_tasks() {
    fn close(_: (), _: &mut Balance, context: &Context<'_>) -> Result<(), Rejection> {
        context.call_unnamed(Call::to("mail").body(1));
        context.call_unnamed(Call::to("mail").body(2));
        context.delete_and_cancel();
        Ok(())
    }
    let entity = account().command("close", close);
    let outcomes = run(entity, Some(r#"{"balance":1}"#), &[("close", "null")]).await;
    let tasks = outcomes[0].strip_prefix("tasks ").unwrap();
    let tasks: serde_json::Map<_, _> = serde_json::from_str(tasks).unwrap();
    let call = |body| json!({"body": body, "to": "mail"});
    assert!(tasks.contains_key("*"));
    assert_eq!(tasks.into_values().collect::<Vec<_>>(), [json!(null), call(1), call(2)]);
}

#[tokio::test]
async fn cron_timers_jobs_and_http_options_are_recorded_as_in_javascript() {
    fn start(_: (), _: &mut Balance, context: &Context<'_>) -> Result<(), Rejection> {
        context.schedule("start", Timer::cron("0 0 1 * *", "UTC"));
        let call = Call::to("bank").method("PUT").query(json!({"a": 1})).form(json!({"b": 2}));
        let call = call.headers([("x-a", "1")]).expose(["location"]);
        context.call("pay", call.retry([409]).final_statuses([303]));
        let job = Job::new("account", "start").filter(json!({"a": 1})).request(2);
        context.each("all", job.then("start"));
        Ok(())
    }
    let entity = account().command("start", start);
    let outcomes = run(entity, Some(r#"{"balance":1}"#), &[("start", "null")]).await;
    let tasks = outcomes[0].strip_prefix("tasks ").unwrap();
    let pay = json!({"to": "bank", "method": "PUT", "query": {"a": 1}, "form": {"b": 2},
        "headers": {"x-a": "1"}, "expose": ["location"], "retry": [409], "final": [303]});
    let all = json!({"type": "account", "run": "start", "where": {"a": 1}, "request": 2, "then": "start"});
    let expected = json!({"start": {"cron": "0 0 1 * *", "zone": "UTC"}, "pay": pay, "all": all});
    assert_eq!(tasks.parse::<serde_json::Value>().unwrap(), expected);
}
