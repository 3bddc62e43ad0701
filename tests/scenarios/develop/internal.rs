//! Internal commands in the development tools.

use super::project::{Project, has};
use crate::support::test_db::TestDb;

const MODULE: &str = "export const commands = {
  hold: { creates: true, handle: (state, request, context) => context.schedule('lapse', { in: '1m' }) },
  lapse: { internal: true, handle(state) { state.lapsed = true; } },
};";
const TEST: &str = "import { test, entity, advance } from 'quokka:test';
test('directly', () => {
  const seat = entity('seat', 'a1');
  seat.hold();
  seat.lapse();
  seat.is({ lapsed: true });
});
test('by its timer', () => {
  const seat = entity('seat', 'a1');
  seat.hold();
  advance('1m');
  seat.is({ lapsed: true });
});";

#[test]
fn tests_and_types_have_internal_commands_and_clients_do_not() {
    let project = Project::with(&[("entities/seat.js", MODULE), ("entities/tests/seat.js", TEST)]);
    has(&project.run(&["test"], 0), &["2 tests passed"]);
    project.run(&["types"], 0);
    has(&project.read("entities/quokka.d.ts"), &["lapse"]);
    for language in ["typescript", "python", "go", "rust", "java"] {
        let directory = format!("{language}/quokka");
        project.run(&["client", language, "--to", &directory], 0);
        let files = std::fs::read_dir(project.path().join(directory)).unwrap();
        let texts = files.filter_map(|file| std::fs::read_to_string(file.unwrap().path()).ok());
        let client = texts.collect::<String>();
        assert!(client.contains("\"hold\"") && !client.contains("\"lapse\""), "{language}");
    }
}

#[test]
fn check_marks_internal_commands_and_reports_rules_for_them() {
    let roles = "[auth.roles.customer]\nrules = ['command:seat.hold', 'command:seat.lapse']";
    let project = Project::with(&[("entities/seat.js", MODULE), ("quokka.toml", roles)]);
    let check = ["check", "--entities", "entities", "--config", "quokka.toml"];
    let printed = project.run(&check, 0);
    has(
        &printed,
        &["hold, lapse (internal)", "allows nothing: the command seat.lapse is internal"],
    );
    assert_eq!(printed.matches("allows nothing").count(), 1, "{printed}");

    project.replace("entities/seat.js", "internal: true", "internal: 'yes'");
    has(&project.run(&check, 1), &["commands.lapse.internal", "must be true or false"]);
}

#[test]
fn making_a_command_internal_is_a_breaking_change() {
    let public = MODULE.replace("internal: true, ", "");
    let project = Project::with(&[("served/seat.js", &public), ("entities/seat.js", MODULE)]);
    let db = TestDb::sqlite().unwrap();
    let server = db.setup().entities(&project.path().join("served")).start();
    let printed = project.run(&["check", "--entities", "entities", "--url", &server.base], 1);
    has(&printed, &["1 breaking", "lapse"]);
}

#[test]
fn the_ticket_shop_keeps_settlements_and_call_results_internal() {
    let printed = Project::from_template("tickets").run(&["check", "--entities", "entities"], 0);
    for command in ["settle", "charge_answered", "refund_answered"] {
        has(&printed, &[&format!(" {command} (internal")]);
    }
}
