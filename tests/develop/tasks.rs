//! Timers and calls in `quokka test`, `dev` and `replay`.

use super::project::{Project, has};
use crate::support::quokka::{client, post};

const FILE: &str = "entities/clock.js";
const HEAD: &str = "import { advance, answer, at, by, entity, equal, pause, refuses, test, \
                    together } from 'quokka:test'; \
                    const a = entity('clock', 'a'), b = entity('clock', 'b');\n";

fn with_tests(tests: &str) -> Project {
    Project::with(&[
        (FILE, include_str!("clock.js")),
        ("entities/other.js", "export const commands = { look: { reads: true, handle() {} } };"),
        ("entities/tests/clock.js", &format!("{HEAD}{tests}")),
        ("quokka.toml", "[calls.hasty]\nurl = 'http://never-called.invalid'\ngive_up = '1m'"),
    ])
}

#[test]
fn tasks_behave_in_tests_as_in_a_server() {
    let tests = include_str!("tasks.js");
    let printed = with_tests(tests).run(&["test", "--timeout", "100s"], 0);
    has(&printed, &[&format!("{} tests passed", tests.matches("\ntest(").count())]);
    has(&printed, &["warning: the configuration has no [calls.mail]"]);
    assert!(!printed.contains("[calls.hasty]"), "{printed}");
}

/// The body of a test, and part of its failure message.
const FAILING: &[(&str, &str)] = &[
    ("a.set(['fail', { in: 1 }]); advance(1)", "the task clock/a fail runs clock/a fail, which"),
    (
        "a.set(['fail', { in: 1 }]); refuses(() => advance(1), 'handler-failed')",
        "at entities/clock.js:22:",
    ),
    ("a.set(['fail', { in: 0, on: ['clock', 'b'] }]); advance(0)", "fails with entity-not-found"),
    ("a.set(['x', { in: 0, on: ['none', 'b'] }])", "there is no entity type none"),
    ("a.set(['look', { in: 0, on: ['other', 'b'] }])", "no command look that writes"),
    ("a.set(['strict', { in: '30days' }])", "does not match the schema of clock.strict"),
    ("a.note(); a.remove({ cancle: true })", "delete takes no options but"),
    ("a.set(['again', { in: 0 }]); advance('1day')", "a loop of tasks"),
    ("a.set(['note', { after: 1 }])", "unknown option after"),
    ("answer('mail', () => {}); a.call(['x', { to: 'mail' }]); advance(0)", "or null for no"),
    ("a.call(['x', { to: 'mail' }]); advance(0)", "calls mail, which has no mock"),
    ("answer('m', () => advance(1)); a.call(['x', { to: 'm' }]); advance(0)", "inside the mock"),
    ("together(() => advance(1))", "the clock cannot move inside a bundle"),
    ("advance(-1)", "the clock moves forwards"),
    ("pause('soon')", "not by \"soon\""),
];

#[test]
fn a_task_that_fails_or_loops_fails_its_test() {
    let test = |(at, (body, _))| format!("test('case {at}', () => {{ {body} }});\n");
    let project = with_tests(&FAILING.iter().copied().enumerate().map(test).collect::<String>());
    let printed = project.run(&["test", "--timeout", "100s"], 1);
    has(&printed, &[&format!("0 tests passed, {} failed", FAILING.len())]);
    for (at, (paragraph, (_, said))) in printed.split("FAILED").skip(1).zip(FAILING).enumerate() {
        has(paragraph, &[said, &format!("at entities/tests/clock.js:{}:", at + 2)]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dev_shows_fired_commands_and_replay_compares_their_tasks() {
    let project = with_tests("");
    let running = project.start_with_log(&["dev", "--listen", "127.0.0.1:0"]);
    let printed = running.until("data in");
    let base = printed.lines().find_map(|line| line.strip_prefix("quokka listens on ")).unwrap();
    for (request, shown) in [
        (r#"["relay",{"in":0,"request":{"in":0}}]"#, "clock/a note ran clock/a note: accepted"),
        (r#"["refuse",{"in":0}]"#, "the task clock/a refuse ran clock/a refuse: rejected with no"),
        (r#"["fail",{"in":0}]"#, "clock.js:22:"),
    ] {
        let reply = post(&client(), base, "clock/a/set", "", request).await.unwrap();
        assert_eq!(reply.status, 200, "{}", reply.body);
        running.until(shown);
    }
    drop(running);
    has(&project.run(&["replay"], 0), &["clock: 6 commands, 0 would differ"]);
    project.replace(FILE, r#"schedule("note", how)"#, r#"schedule("note", { in: 7 })"#);
    let differs =
        "by the task clock/a relay: relay {\"in\":0}\n    /note/in: the tasks had 0, now 7";
    has(&project.run(&["replay"], 1), &[differs, "1 command of 6 would differ"]);
}
