//! The operations that are the same whatever the modules are.

use super::components::named;
use super::operation::{Draft, Operation};
use serde_json::json;

const JSON: &str = "application/json";

/// Adds all of them.
pub fn add(draft: &mut Draft<'_>) {
    add_for_callers(draft);
    add_for_anybody(draft);
    add_for_views(draft);
    add_for_tasks(draft);
    add_for_operators(draft);
}

fn add_for_callers(draft: &mut Draft<'_>) {
    draft.add("POST /v1/commands", "send_commands", |it, _| {
        let lines = "Each line is a `Command` without `from`. Each line of the answer, in the same \
                     order, is an `Answer` or a `Problem`, with a `status` of its own.";
        it.about("many", "Send many commands, each of which stands alone")
            .with("description", lines)
            .takes("application/x-ndjson", json!({"type": "string"}))
            .answers_as("application/x-ndjson", json!({"type": "string"}))
            .problems(&[406])
    });
    draft.add("POST /v1/bundles", "send_bundle", |it, _| {
        it.about("many", "Send commands that happen together or not at all")
            .takes(JSON, named("Bundle"))
            .answers(named("BundleAnswer"))
            .headers("200", &["Idempotency-Replayed", "Idempotency-Mismatch"])
            .problems(&[422, 504])
    });
    draft.add("POST /v1/reads", "read_many", |it, _| {
        it.about("many", "Read many entities by their ids")
            .parameters(&["MinOfRead"])
            .takes(JSON, named("Reads"))
            .answers(named("ReadsAnswer"))
            .problems(&[404])
    });
    draft.add("GET /v1/feed", "read_feed", |it, _| {
        it.about("feed", "Read events in order, wait for new ones, or follow them")
            .parameters(&["Types", "Entity", "Since", "Limit", "Timeout", "Rejected", "Order"])
            .parameters(&["LastEventId"])
            .answers(named("FeedPage"))
            .streams()
            .problems(&[404, 410])
    });
    draft.add("GET /v1/openapi.json", "get_openapi", |it, _| {
        it.about("server", "Read this description, as far as the caller may know of the server")
            .answers(json!({"type": "object"}))
            .conditional()
    });
    draft.add("GET /v1/schemas", "get_schemas", |it, _| {
        it.about("server", "Read all that the modules declare, as `quokka check --url` does")
            .answers(named("Schemas"))
            .conditional()
    });
}

fn add_for_anybody(draft: &mut Draft<'_>) {
    let open = |it: Operation, summary| it.about("server", summary).with("security", json!([]));
    draft.add("GET /", "get_index", |it, _| {
        open(it, "See what answers here").answers_as(JSON, named("Index"))
    });
    draft.add("GET /health/live", "get_liveness", |it, _| {
        open(it, "See that the process answers").answers_as(JSON, named("Health"))
    });
    draft.add("GET /health/ready", "get_readiness", |it, _| {
        let content = json!({JSON: {"schema": named("Health")}});
        open(it, "See whether the node should get requests")
            .answers_as(JSON, named("Health"))
            .response("503", json!({"description": "It should not", "content": content}))
    });
    draft.add("GET /problems/{code}", "explain_problem", |it, _| {
        open(it, "Read what a problem means, and what to do")
            .parameters(&["Code"])
            .answers_as("text/plain", json!({"type": "string"}))
            .answers_as("text/html", json!({"type": "string"}))
            .problems(&[404])
    });
    draft.add("GET /console", "get_console", |it, _| {
        open(it, "Open the console in a browser")
            .answers_as("text/html", json!({"type": "string"}))
            .conditional()
    });
    draft.add("GET /console/{file}", "get_console_file", |it, _| {
        let text = json!({"type": "string"});
        open(it, "Read a file that its page needs")
            .parameter(json!({"name": "file", "in": "path", "required": true, "schema": text}))
            .answers_as("*/*", text)
            .conditional()
            .problems(&[404])
    });
}

fn add_for_views(draft: &mut Draft<'_>) {
    let of_view = |it: Operation, summary, answer| {
        it.about("admin", summary).parameters(&["View"]).answers(named(answer)).problems(&[404])
    };
    draft.add("GET /v1/admin/views/{view}/dead-letters", "list_dead_letters", |it, _| {
        of_view(it, "List the events that a view could not take", "DeadLetters")
    });
    draft.add("POST /v1/admin/views/{view}/dead-letters/retry", "retry_dead_letters", |it, _| {
        of_view(it, "Try them again", "DeadLettersLeft").parameters(&["Entity"])
    });
    draft.add("POST /v1/admin/views/{view}/dead-letters/skip", "skip_dead_letters", |it, _| {
        of_view(it, "Leave them out for good", "DeadLettersLeft").parameters(&["Entity"])
    });
    draft.add("POST /v1/admin/views/{view}/rebuild", "rebuild_view", |it, _| {
        of_view(it, "Build a view anew, beside the one that readers see", "Rebuilding")
    });
}

/// For all types at once: operators need not know of any.
fn add_for_tasks(draft: &mut Draft<'_>) {
    let of_task = |it: Operation, summary, answer| {
        it.about("admin", summary)
            .parameters(&["TypeOfTask", "IdOfTask", "TaskName"])
            .answers(named(answer))
            .problems(&[404, 504])
    };
    draft.add("GET /v1/tasks", "pending_tasks", |it, _| {
        it.about("admin", "List timers and calls that are pending")
            .parameters(&["TaskState", "Type", "Entity", "DueBefore", "Cursor", "Limit"])
            .answers(named("PendingTasks"))
            .problems(&[404])
    });
    draft.add("DELETE /v1/entities/{type}/{id}/tasks/{name}", "cancel_task", |it, _| {
        of_task(it, "Cancel one, by an event of its entity", "TaskCancelled").problems(&[410])
    });
    draft.add("POST /v1/entities/{type}/{id}/tasks/{name}/run", "run_task", |it, _| {
        of_task(it, "Have one run now, in the place of its next time", "TaskDue")
    });
    draft.add("POST /v1/admin/tasks/release", "release_calls", |it, _| {
        it.about("admin", "Let the calls go that wait since a backup was restored")
            .answers(named("CallsReleased"))
    });
}

fn add_for_operators(draft: &mut Draft<'_>) {
    let plain: [(&str, &str, &str, &str, &[u16]); 10] = [
        ("GET /v1/views", "get_views", "See how far the views are", "ViewsStatus", &[]),
        ("GET /v1/cluster", "get_cluster", "See the nodes and their shards", "ClusterStatus", &[]),
        ("GET /v1/admin/archive", "get_archive", "See what is archived", "ArchiveStatus", &[]),
        (
            "GET /v1/admin/archive/files",
            "list_archived_files",
            "List its files",
            "ArchivedFiles",
            &[],
        ),
        (
            "POST /v1/admin/archive/run",
            "run_archive",
            "Archive old events now",
            "ArchiveJob",
            &[404],
        ),
        (
            "POST /v1/admin/archive/verify",
            "verify_archive",
            "Read all files back",
            "ArchiveJob",
            &[404],
        ),
        (
            "POST /v1/admin/archive/restore",
            "restore_archive",
            "Bring all events back",
            "ArchiveJob",
            &[404],
        ),
        (
            "POST /v1/admin/handlers/reload",
            "reload_handlers",
            "Put changed modules in force",
            "Reloaded",
            &[404, 422],
        ),
        (
            "GET /v1/admin/reshape",
            "get_reshaping",
            "See how far documents are reshaped",
            "Reshaping",
            &[],
        ),
        (
            "POST /v1/admin/reshape",
            "retry_reshaping",
            "Try those again that did not fit",
            "Reshaping",
            &[],
        ),
    ];
    for (route, id, summary, answer, problems) in plain {
        draft.add(route, id, |it, _| {
            it.about("admin", summary).answers(named(answer)).problems(problems)
        });
    }
    // Told in place: no other server's description has a trace of the clock.
    let time = json!({"type": "string", "format": "date-time"});
    let clock = json!({"type": "object", "properties": {"now": time}, "required": ["now"]});
    draft.add("GET /v1/admin/clock", "get_clock", |it, _| {
        it.about("admin", "Read the clock of this throw-away server").answers(clock.clone())
    });
    draft.add("POST /v1/admin/clock", "move_clock", |it, _| {
        let members = json!({"now": time, "advance": {"type": "string", "examples": ["10m"]}});
        it.about("admin", "Set it to `now`, or `advance` it")
            .takes(JSON, json!({"type": "object", "properties": members}))
            .answers(clock)
    });
    draft.add("GET /metrics", "get_metrics", |it, _| {
        it.about("admin", "Read the metrics, as Prometheus does")
            .answers_as("text/plain", json!({"type": "string"}))
    });
}
