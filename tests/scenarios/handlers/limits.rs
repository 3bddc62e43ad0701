//! Limits of time, memory and stack, in script and in the engine's native loops.

use super::*;
use HandlerFaultKind::{Exception, MemoryLimit, StackLimit, TimeLimit};
use quokka_platform::task;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

/// Handler bodies, each with the faults that it may end in.
const BODIES: &[(&str, &[HandlerFaultKind])] = &[
    ("while (true) {}", &[TimeLimit]),
    ("for (;;) { try { for (;;); } catch {} finally { for (;;); } }", &[TimeLimit]),
    ("new Array(1e9) + ''", &[TimeLimit, MemoryLimit, Exception]),
    ("'a'.repeat(2 ** 30)", &[MemoryLimit, Exception]),
    ("(function deep() { return deep() + 1 })()", &[StackLimit]),
    ("JSON.parse('['.repeat(1e6))", &[StackLimit, Exception]),
    ("/(a+)+b/.test('a'.repeat(60))", &[TimeLimit]),
    ("/^(([a-z])+.)+[A-Z]([a-z])+$/.test('a'.repeat(60))", &[TimeLimit]),
    ("JSON.stringify(new Array(3e7).fill(1))", &[TimeLimit, MemoryLimit]),
    (
        "JSON.stringify(Array.from({ length: 4e5 }, () => ({ a: [1, 2, 3] })))",
        &[TimeLimit, MemoryLimit],
    ),
    // The engine cannot interrupt this: it takes 198 s despite a limit of 100 ms.
    ("'a'.repeat(4e5).indexOf('a'.repeat(2e5) + 'b')", &[TimeLimit]),
    ("new Float64Array(4e6).map((_, i) => -i).sort().join()", &[TimeLimit, MemoryLimit]),
    ("const a = []; for (;;) a.push(new Array(1000).fill(a.length))", &[MemoryLimit, TimeLimit]),
    ("let s = 'x'; for (;;) s += s + s.length", &[MemoryLimit, TimeLimit, Exception]),
    ("const b = []; for (;;) b.push(new ArrayBuffer(1e6))", &[MemoryLimit]),
    ("return 2n ** 30000000n", &[TimeLimit, MemoryLimit, Exception]),
    ("return { get x() { while (true) {} } }", &[TimeLimit]),
    ("return { toJSON() { while (true) {} } }", &[TimeLimit]),
    (
        "state.x = { get y() { return 'a'.repeat(4e5).indexOf('a'.repeat(2e5) + 'b') } }",
        &[TimeLimit],
    ),
    (
        "throw Object.defineProperty(new Error(''), 'message', { get() { while (true) {} } })",
        &[TimeLimit],
    ),
    ("const f = () => Promise.resolve().then(f); f(); while (true) {}", &[TimeLimit]),
];

#[tokio::test]
async fn every_handler_ends_within_its_limits() {
    let commands: Vec<String> = BODIES
        .iter()
        .enumerate()
        .map(|(number, (body, _))| {
            format!("run{number}: {{ handle(state) {{ state.n = -1; {body} }} }}")
        })
        .collect();
    let source = format!(
        "export const commands = {{ add: {{ handle(state) {{ return ++state.n; }} }}, {} }};",
        commands.join(",\n")
    );
    let module = Module::new(&source).await;
    for (number, (body, kinds)) in BODIES.iter().enumerate() {
        let outcomes = module
            .run_on(
                Some(r#"{"n":0}"#),
                &[("add", "0"), (&format!("run{number}"), "0"), ("add", "0")],
            )
            .await;
        let shown: Vec<String> = outcomes.iter().map(show).collect();
        assert!(
            fault_kind(&outcomes[1]).is_some_and(|kind| kinds.contains(&kind)),
            "{body}: {shown:?}"
        );
        assert_eq!(
            (shown[0].as_str(), shown[2].as_str()),
            (r#"1 {"n":1}"#, r#"2 {"n":2}"#),
            "{body}"
        );
    }
}

#[tokio::test]
async fn serializing_an_exponentially_large_value_terminates() {
    let outcome = Module::of_body("let x = [1]; for (let i = 0; i < 99; i++) x = [x, x]; return x")
        .await
        .one("{}", "0")
        .await;
    let is_too_large = matches!(
        &outcome,
        Outcome::Failed(Failure::ResponseInvalid(errors))
            if errors[0].message.contains("larger than")
    );
    assert!(is_too_large || fault_kind(&outcome) == Some(TimeLimit), "{outcome:?}");
}

#[tokio::test]
async fn the_memory_limit_applies_per_command() {
    let body = "if (request > 0) { state.x = new Array(request).fill('x'.repeat(10)).join('') ; return state.x.length } return 0";
    let options =
        Options { memory_limit: 8 << 20, time_limit: Duration::from_secs(20), ..options() };
    let module = Module::with(
        &format!("export const commands = {{ run: {{ handle(state, request) {{ {body} }} }} }};"),
        &options,
    )
    .await;
    let outcomes = module
        .run_on(
            Some("{}"),
            &[("run", "10"), ("run", "3000000"), ("run", "20"), ("run", "3000000"), ("run", "0")],
        )
        .await;
    let kinds: Vec<_> = outcomes.iter().map(fault_kind).collect();
    assert_eq!(kinds, [None, Some(MemoryLimit), None, Some(MemoryLimit), None], "{outcomes:?}");
}

/// When an allocation fails, the engine can throw any value, and so can a handler.
#[tokio::test]
async fn the_memory_limit_is_detected_by_a_failed_allocation() {
    for (body, kind) in [
        ("throw null", Some(Exception)),
        ("throw new Error('out of memory')", Some(Exception)),
        ("new ArrayBuffer(1e9)", Some(MemoryLimit)),
        ("try { new ArrayBuffer(1e9) } catch {} throw null", Some(MemoryLimit)),
        ("try { new ArrayBuffer(1e9) } catch {} return 1", None),
    ] {
        let outcome = Module::of_body(body).await.one("{}", "0").await;
        assert_eq!(fault_kind(&outcome), kind, "{body}: {}", show(&outcome));
    }
}

#[tokio::test]
async fn one_bad_command_does_not_affect_the_rest_of_its_batch() {
    let source = r#"export const commands = {
        add: { handle(state) { return ++state.n; } },
        spin: { handle(state) { state.n = -1; 'a'.repeat(4e5).indexOf('a'.repeat(2e5) + 'b'); } },
        fill: { handle(state) { state.n = -1; const b = []; for (;;) b.push(new ArrayBuffer(1e6)); } },
        slow: { handle(state) { state.n = -1; for (;;); } },
    };"#;
    let module = Module::new(source).await;
    for bad in ["spin", "fill", "slow"] {
        let commands: Vec<(&str, &str)> =
            (0..100).map(|number| (if number == 57 { bad } else { "add" }, "0")).collect();
        let outcomes = module.run_on(Some(r#"{"n":0}"#), &commands).await;
        assert_eq!(outcomes.len(), 100);
        let good: Vec<String> =
            outcomes.iter().filter(|outcome| fault_kind(outcome).is_none()).map(show).collect();
        let expected: Vec<String> = (1..100).map(|n| format!(r#"{n} {{"n":{n}}}"#)).collect();
        assert_eq!(good, expected, "{bad}");
        assert!(fault_kind(&outcomes[57]).is_some(), "{bad}: {:?}", outcomes[57]);
    }
}

/// Thirty entities whose handlers hang get commands repeatedly, on two processes. In arrival order,
/// a healthy command would wait until all of them had used up their time limit again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hanging_handlers_do_not_starve_healthy_ones() {
    let source = "export const commands = { read: { creates: 'if-missing', handle() { return 2; } },
        add: { creates: 'if-missing', handle(state, request) { while (request === 1); return 1; } } };";
    let module = Arc::new(Module::new(source).await);
    let batch = |entity: &str, command: &str, request: &str| {
        let mut work = work(None, &[(command, request)]);
        work.entities[0].id = EntityId::new(entity, 20).unwrap();
        work
    };
    let (failures, entities) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let hang = |number: usize| {
        let (module, batch) = (module.clone(), batch(&format!("bad-{number}"), "add", "1"));
        let (failures, entities) = (failures.clone(), entities.clone());
        task::run(async move {
            for round in 0.. {
                let outcome = module.handlers.run(batch.clone()).await.unwrap().outcomes.remove(0);
                assert_eq!(fault_kind(&outcome), Some(TimeLimit));
                failures.fetch_add(1, SeqCst);
                entities.fetch_add(usize::from(round == 0), SeqCst);
            }
        })
    };
    let hanging: Vec<_> = (0..30).map(hang).collect();
    // Returns how many hanging commands a healthy one had to wait for.
    let wait = async |entity: String, command: &str| {
        let before = failures.load(SeqCst);
        let outcome =
            module.handlers.run(batch(&entity, command, "0")).await.unwrap().outcomes.remove(0);
        assert!(fault_kind(&outcome).is_none(), "{}", show(&outcome));
        failures.load(SeqCst) - before
    };
    while failures.load(SeqCst) < 2 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let mut waits = Vec::new();
    for number in 0..10 {
        waits.push(wait(format!("good-{number}"), "read").await);
    }
    // The same command on other entities, once the pool knows on which entities it hangs.
    while entities.load(SeqCst) < 30 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for number in 0..20 {
        waits.push(wait(format!("good-{}", number % 10), "add").await);
    }
    hanging.iter().for_each(task::Task::abort);
    assert!(waits.iter().all(|count| *count <= 4), "{waits:?}");
}

#[tokio::test]
async fn a_batch_that_has_used_its_time_defers_its_other_commands() {
    let module = Module::of_body("state.n++;").await;
    let batch = work(Some(r#"{"n":0}"#), &[("run", "0"); 3]);
    let batch = Work { time_max: Some(std::time::Duration::ZERO), ..batch };
    let ran = module.handlers.run(batch).await.unwrap();
    assert!(matches!(
        ran.outcomes[..],
        [Outcome::Accepted { .. }, Outcome::NoRoom, Outcome::NoRoom]
    ));
    assert_eq!(ran.states[0].as_ref().unwrap().as_str(), r#"{"n":1}"#);
}
