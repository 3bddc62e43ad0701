//! Table-driven tests of what commands do to entities.

use super::*;

/// Adds the request to the state. Rejects a negative result, and fails on `null`.
struct Counter;

impl Execute for Counter {
    fn creates(&self, command: &CommandName) -> Option<Creates> {
        match command.as_str() {
            "open" => Some(Creates::Always),
            "add" => Some(Creates::Never),
            "put" => Some(Creates::IfMissing),
            _ => None,
        }
    }

    fn execute(&mut self, call: Call<'_>) -> Result<Decision, Failure> {
        let before: i64 = call.state.text().and_then(|state| state.parse().ok()).unwrap_or(0);
        let Ok(amount) = call.request.parse::<i64>() else {
            return Err(Failure::HandlerFailed(HandlerFault::new(
                HandlerFaultKind::Exception,
                "no number",
            )));
        };
        let after = before + amount;
        if after < 0 {
            return Ok(Decision::Reject { rejection: Json::trusted("\"too low\"") });
        }
        let state = Json::trusted(after.to_string());
        Ok(Decision::Accept {
            unique: None,
            tasks: None,
            response: state.clone(),
            state: state.into(),
        })
    }
}

fn work(lines: &[&str], bytes: usize) -> Work {
    let entities = vec![
        LoadedEntity {
            shape: 0,
            id: EntityId::trusted("old"),
            version: 4,
            state: Some(Json::trusted("10").into()),
            seen: None,
            fingerprint: None,
            is_erased: false,
            rows: Default::default(),
        },
        LoadedEntity {
            shape: 0,
            id: EntityId::trusted("new"),
            version: 0,
            state: None,
            seen: None,
            fingerprint: None,
            is_erased: false,
            rows: Default::default(),
        },
    ];
    let tasks = lines
        .iter()
        .enumerate()
        .map(|(number, line)| {
            let words: Vec<&str> = line.split(' ').collect();
            let precondition = words
                .get(3)
                .map(|wanted| wanted.parse().map_or(Precondition::Exists, Precondition::Version));
            Invocation {
                taken: Vec::new(),
                checks_expiry: false,
                unexpired: Vec::new(),
                entity: usize::from(words[0] == "new"),
                command_id: CommandId::trusted(&number.to_string()),
                command: CommandName::trusted(words[1]),
                request: Json::trusted(words[2].to_owned()),
                caller: None,
                precondition,
                now: 0,
                bundle: 0,
            }
        })
        .collect();
    Work {
        shape: 0,
        entities,
        tasks,
        done: 0,
        bytes_left: bytes,
        row_bytes_max: 1000,
        after_refusal: AfterRefusal::GoOn,
        ended: None,
        time_max: None,
    }
}

fn run(mut work: Work) -> (Vec<String>, Work) {
    let mut outcomes = Vec::new();
    while let Some(outcome) = work.run_next(&mut Counter) {
        outcomes.push(match outcome {
            Outcome::Read { response, .. } => format!("read {response}"),
            Outcome::Accepted { response, .. } => format!("ok {response}"),
            Outcome::Rejected { rejection } => format!("rejected {rejection}"),
            Outcome::Failed(failure) => {
                format!("{failure:?}").split([' ', '(']).next().unwrap_or_default().to_owned()
            }
            Outcome::NoRoom => "no room".into(),
        });
    }
    (outcomes, work)
}

#[test]
fn each_command_sees_earlier_changes_except_those_of_failed_commands() {
    let cases = [
        ("old add 5", "ok 15"),
        ("old add null", "HandlerFailed"),
        ("old add -20", "rejected \"too low\""),
        ("old add -15 6", "ok 0"),
        ("old add 1 6", "VersionMismatch"),
        ("old open 1", "EntityExists"),
        ("old nothing 1", "UnknownCommand"),
        ("new add 1", "EntityNotFound"),
        ("new open -1", "rejected \"too low\""),
        ("new add 1", "EntityNotFound"),
        ("new open 3 *", "VersionMismatch"),
        ("new open 3 1", "ok 3"),
        ("new put 4 *", "ok 7"),
    ];
    let (outcomes, work) = run(work(&cases.map(|case| case.0), 1 << 20));
    assert_eq!(outcomes, cases.map(|case| case.1));
    let left: Vec<_> = work
        .entities
        .iter()
        .map(|entity| {
            (
                entity.version,
                entity.state.as_ref().and_then(State::text).map(|state| state.to_string()),
            )
        })
        .collect();
    assert_eq!(left, [(7, Some("0".into())), (3, Some("7".into()))]);
}

#[test]
fn a_full_batch_leaves_the_rest_for_the_next_one() {
    let (outcomes, work) = run(work(&["old add 1", "old add 1", "old add 1"], ROW_OVERHEAD + 10));
    assert_eq!(outcomes, ["ok 11", "ok 12", "no room"]);
    assert_eq!(work.entities[0].version, 6);
}

#[test]
fn a_bundle_stops_at_its_first_rejection_or_failure() {
    for (refused, expected) in [
        ("old add -99", "rejected \"too low\""),
        ("old add null", "HandlerFailed"),
        ("old nothing 1", "UnknownCommand"),
    ] {
        let work = Work {
            after_refusal: AfterRefusal::EndBundle,
            ..work(&["old add 1", refused, "old add 2", "new open 3"], 1 << 20)
        };
        let (outcomes, work) = run(work);
        assert_eq!(outcomes, ["ok 11", expected, "no room", "no room"]);
        assert_eq!((work.done, work.entities[1].version), (4, 0));
    }
    let mut large = Work {
        after_refusal: AfterRefusal::EndBundle,
        ..work(&["old add 1", "old add 2"], 1 << 20)
    };
    large.record(Outcome::Accepted {
        unique: None,
        tasks: None,
        response: Json::null(),
        state: Json::trusted("1".repeat(2000)).into(),
    });
    assert_eq!(run(large).0, ["no room"]);
}

#[test]
fn a_rejected_bundle_does_not_affect_other_bundles() {
    let mut work = work(
        &["old add 1", "new open 3", "old add -99", "new add 9", "old add 2 5", "new add 1"],
        1 << 20,
    );
    work.after_refusal = AfterRefusal::EndBundle;
    work.tasks.iter_mut().enumerate().for_each(|(number, task)| task.bundle = number / 2);
    let (outcomes, work) = run(work);
    assert_eq!(outcomes, ["ok 11", "ok 3", "rejected \"too low\"", "no room", "ok 13", "ok 4"]);
    assert_eq!((work.entities[0].version, work.entities[1].version), (6, 2));
}

#[test]
fn an_oversized_event_fails_only_its_own_command() {
    let mut work = work(&["old add 1", "old add 1"], 1 << 20);
    let state = Json::trusted("1".repeat(2000));
    let outcome = work.record(Outcome::Accepted {
        unique: None,
        tasks: None,
        response: Json::null(),
        state: state.into(),
    });
    assert!(matches!(outcome, Outcome::Failed(Failure::StateInvalid(_))), "{outcome:?}");
    assert_eq!(work.entities[0].version, 4);
    assert_eq!(run(work).0, ["ok 11"]);
}
