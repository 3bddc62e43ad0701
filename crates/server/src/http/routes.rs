//! Routes: which path leads where.
//!
//! Paths are few and fixed, so they are matched by hand, segment by segment; segments are decoded
//! after they are split.

use super::cluster;
use percent_encoding::percent_decode_str;
use quokka_engine::cluster::{heartbeat, link};
use quokka_maintenance::archive::status::Task;
use quokka_views::Settle;
use std::borrow::Cow;

/// Where a path leads. What stands in its segments is not checked yet.
#[derive(Debug, PartialEq, Eq)]
pub enum Route<'p> {
    Index,
    Live,
    Ready,
    Metrics,
    /// The description in OpenAPI.
    OpenApi,
    /// What the modules declare.
    Schemas,
    /// What a code of problems means.
    Explanation(Cow<'p, str>),
    /// The page of the console, or a file that it needs.
    Console(Option<&'p str>),
    /// The time of a throw-away server for tests; other servers have no such route.
    Clock,
    Reload,
    /// How far documents are reshaped.
    Reshape,
    /// Many documents.
    Reads,
    /// Who is in the cluster.
    Cluster,
    /// From another node: that it is there.
    Heartbeat,
    /// From another node: how far a view is.
    ViewQuestion,
    /// From another node: whether this one sees its archived files.
    ArchiveQuestion,
    /// From another node: commands, for as long as both live.
    Link,
    /// Many commands.
    Commands,
    /// Several commands that happen together.
    Bundles,
    /// The events of some entity types, or of one entity.
    Feed,
    /// All views.
    Views,
    /// The documents of a view.
    View(Cow<'p, str>),
    /// One of them.
    Document(Cow<'p, str>, Cow<'p, str>),
    /// Events that a view could not take.
    DeadLetters(Cow<'p, str>),
    /// What is to become of them.
    SettleDeadLetters(Cow<'p, str>, Settle),
    /// What is archived.
    Archive,
    /// In which files.
    ArchivedFiles,
    /// Archives events, or looks whether all are there.
    ActOnArchive(Task),
    /// Builds a view anew.
    Rebuild(Cow<'p, str>),
    /// Timers and calls that are pending.
    Tasks,
    /// One of them, by the entity that set it and its name.
    Task(Cow<'p, str>, Cow<'p, str>, Cow<'p, str>),
    /// Has it run now.
    RunTask(Cow<'p, str>, Cow<'p, str>, Cow<'p, str>),
    /// Lets calls go after a restore.
    ReleaseCalls,
    /// The entities of a type.
    Entities(Cow<'p, str>),
    /// With GET an entity of a type; with POST a command for a new one.
    Entity(Cow<'p, str>, Cow<'p, str>),
    /// A command for an entity; with GET its history where the name is `events`, and what it has
    /// pending where it is `tasks`.
    Command(Cow<'p, str>, Cow<'p, str>, Cow<'p, str>),
    /// What a command was answered.
    Answer(Cow<'p, str>, Cow<'p, str>, Cow<'p, str>),
}

impl<'p> Route<'p> {
    /// Where a path leads, if anywhere.
    pub fn find(path: &'p str) -> Option<Route<'p>> {
        if let Some(rest) = path.strip_prefix("/v1/entities/") {
            return Route::of_entities(rest);
        }
        if let Some(rest) = path.strip_prefix("/v1/views/") {
            // A key may hold slashes.
            return Some(rest.split_once('/').map_or_else(
                || Route::View(decoded(rest)),
                |(view, key)| Route::Document(decoded(view), decoded(key)),
            ));
        }
        if let Some(rest) = path.strip_prefix("/v1/admin/views/") {
            let (view, action) = rest.split_once('/')?;
            return match action {
                "dead-letters" => Some(Route::DeadLetters(decoded(view))),
                "dead-letters/retry" => {
                    Some(Route::SettleDeadLetters(decoded(view), Settle::Retry))
                }
                "dead-letters/skip" => Some(Route::SettleDeadLetters(decoded(view), Settle::Skip)),
                "rebuild" => Some(Route::Rebuild(decoded(view))),
                _ => None,
            };
        }
        if let Some(code) = path.strip_prefix("/problems/") {
            return Some(Route::Explanation(decoded(code)));
        }
        if let Some(file) = path.strip_prefix("/console/") {
            return Some(Route::Console(Some(file)));
        }
        match path {
            "/console" => Some(Route::Console(None)),
            "/" => Some(Route::Index),
            "/health/live" => Some(Route::Live),
            "/health/ready" => Some(Route::Ready),
            "/metrics" => Some(Route::Metrics),
            "/v1/openapi.json" => Some(Route::OpenApi),
            "/v1/schemas" => Some(Route::Schemas),
            "/v1/admin/clock" if quokka_platform::clock::is_movable() => Some(Route::Clock),
            "/v1/admin/handlers/reload" => Some(Route::Reload),
            "/v1/admin/archive" => Some(Route::Archive),
            "/v1/admin/archive/files" => Some(Route::ArchivedFiles),
            "/v1/admin/archive/run" => Some(Route::ActOnArchive(Task::Run)),
            "/v1/admin/archive/verify" => Some(Route::ActOnArchive(Task::Verify)),
            "/v1/admin/archive/restore" => Some(Route::ActOnArchive(Task::Restore)),
            "/v1/commands" => Some(Route::Commands),
            "/v1/bundles" => Some(Route::Bundles),
            "/v1/reads" => Some(Route::Reads),
            "/v1/admin/reshape" => Some(Route::Reshape),
            "/v1/feed" => Some(Route::Feed),
            "/v1/views" => Some(Route::Views),
            "/v1/tasks" => Some(Route::Tasks),
            "/v1/admin/tasks/release" => Some(Route::ReleaseCalls),
            "/v1/cluster" => Some(Route::Cluster),
            heartbeat::PATH => Some(Route::Heartbeat),
            cluster::VIEW_QUESTION => Some(Route::ViewQuestion),
            cluster::ARCHIVE_QUESTION => Some(Route::ArchiveQuestion),
            link::PATH => Some(Route::Link),
            _ => None,
        }
    }

    fn of_entities(rest: &'p str) -> Option<Route<'p>> {
        let mut segments = rest.split('/').map(decoded);
        let entity_type = segments.next()?;
        let Some(second) = segments.next() else { return Some(Route::Entities(entity_type)) };
        let Some(third) = segments.next() else { return Some(Route::Entity(entity_type, second)) };
        match (segments.next(), segments.next()) {
            // A slash too many.
            (None, _) if third.is_empty() => None,
            (None, _) => Some(Route::Command(entity_type, second, third)),
            (Some(command_id), None) if third == "commands" => {
                Some(Route::Answer(entity_type, second, command_id))
            }
            (Some(name), action) if third == "tasks" && !name.is_empty() => {
                match (action.as_deref(), segments.next()) {
                    (None, _) => Some(Route::Task(entity_type, second, name)),
                    (Some("run"), None) => Some(Route::RunTask(entity_type, second, name)),
                    (Some(_), _) => None,
                }
            }
            (Some(_), _) => None,
        }
    }

    /// The methods that the path knows.
    pub fn allow(&self) -> &'static str {
        match self {
            Route::Index
            | Route::Live
            | Route::Ready
            | Route::Metrics
            | Route::OpenApi
            | Route::Schemas
            | Route::Explanation(_)
            | Route::Console(_)
            | Route::Cluster
            | Route::Feed
            | Route::Views
            | Route::View(_)
            | Route::Document(..)
            | Route::DeadLetters(_)
            | Route::Archive
            | Route::ArchivedFiles
            | Route::Tasks
            | Route::Entities(_)
            | Route::Answer(..) => "GET, HEAD",
            Route::Reshape | Route::Clock => "GET, HEAD, POST",
            Route::Entity(..) => "GET, HEAD, POST, DELETE",
            Route::Command(_, _, name) if name == "events" || name == "tasks" => "GET, HEAD, POST",
            Route::Task(..) => "DELETE",
            Route::Command(..)
            | Route::Commands
            | Route::Bundles
            | Route::Reads
            | Route::SettleDeadLetters(..)
            | Route::Rebuild(_)
            | Route::ActOnArchive(_)
            | Route::RunTask(..)
            | Route::ReleaseCalls
            | Route::Reload
            | Route::Heartbeat
            | Route::ViewQuestion
            | Route::ArchiveQuestion
            | Route::Link => "POST",
        }
    }
}

/// Bytes that are no UTF-8 become a character that no identifier may hold, and fail as such.
fn decoded(segment: &str) -> Cow<'_, str> {
    percent_decode_str(segment).decode_utf8_lossy()
}

/// The resources that a 404 lists.
pub const RESOURCES: &[&str] = &[
    "/v1/entities/{type}",
    "/v1/entities/{type}/{id}",
    "/v1/entities/{type}/{id}/{command}",
    "/v1/entities/{type}/{id}/events",
    "/v1/entities/{type}/{id}/commands/{command_id}",
    "/v1/entities/{type}/{id}/tasks",
    "/v1/entities/{type}/{id}/tasks/{name}",
    "/v1/entities/{type}/{id}/tasks/{name}/run",
    "/v1/entities/{type}/{command}",
    "/v1/commands",
    "/v1/bundles",
    "/v1/reads",
    "/v1/feed",
    "/v1/views",
    "/v1/views/{view}",
    "/v1/views/{view}/{key}",
    "/v1/admin/views/{view}/dead-letters",
    "/v1/admin/views/{view}/dead-letters/retry",
    "/v1/admin/views/{view}/dead-letters/skip",
    "/v1/admin/views/{view}/rebuild",
    "/v1/tasks",
    "/v1/admin/tasks/release",
    "/v1/cluster",
    "/v1/admin/archive",
    "/v1/admin/archive/files",
    "/v1/admin/archive/run",
    "/v1/admin/archive/verify",
    "/v1/admin/archive/restore",
    "/v1/admin/handlers/reload",
    "/v1/admin/reshape",
    "/v1/openapi.json",
    "/v1/schemas",
    "/problems/{code}",
    "/health/live",
    "/health/ready",
    "/metrics",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_where_the_contract_says() {
        for (path, expected, allow) in [
            ("/", "Index", "GET, HEAD"),
            ("/health/live", "Live", "GET, HEAD"),
            ("/health/ready", "Ready", "GET, HEAD"),
            ("/metrics", "Metrics", "GET, HEAD"),
            ("/v1/admin/handlers/reload", "Reload", "POST"),
            ("/v1/commands", "Commands", "POST"),
            ("/v1/bundles", "Bundles", "POST"),
            ("/v1/cluster", "Cluster", "GET, HEAD"),
            ("/v1/cluster/heartbeat", "Heartbeat", "POST"),
            ("/v1/cluster/link", "Link", "POST"),
            ("/v1/cluster/view", "ViewQuestion", "POST"),
            ("/v1/cluster/archive", "ArchiveQuestion", "POST"),
            ("/v1/feed", "Feed", "GET, HEAD"),
            ("/v1/views", "Views", "GET, HEAD"),
            ("/v1/views/by_owner", r#"View("by_owner")"#, "GET, HEAD"),
            ("/v1/views/by_owner/p%2F1/bob", r#"Document("by_owner", "p/1/bob")"#, "GET, HEAD"),
            ("/v1/admin/views/by_owner/dead-letters", r#"DeadLetters("by_owner")"#, "GET, HEAD"),
            (
                "/v1/admin/views/by_owner/dead-letters/skip",
                r#"SettleDeadLetters("by_owner", Skip)"#,
                "POST",
            ),
            ("/v1/admin/archive", "Archive", "GET, HEAD"),
            ("/v1/admin/archive/verify", "ActOnArchive(Verify)", "POST"),
            ("/v1/admin/views/by_owner/rebuild", r#"Rebuild("by_owner")"#, "POST"),
            ("/v1/entities/account", r#"Entities("account")"#, "GET, HEAD"),
            ("/v1/entities/", r#"Entities("")"#, "GET, HEAD"),
            ("/v1/entities/account/a1", r#"Entity("account", "a1")"#, "GET, HEAD, POST, DELETE"),
            ("/v1/entities/account/", r#"Entity("account", "")"#, "GET, HEAD, POST, DELETE"),
            ("/v1/entities/account/a1/charge", r#"Command("account", "a1", "charge")"#, "POST"),
            (
                "/v1/entities/account/a1/events",
                r#"Command("account", "a1", "events")"#,
                "GET, HEAD, POST",
            ),
            ("/v1/entities/a/b/tasks", r#"Command("a", "b", "tasks")"#, "GET, HEAD, POST"),
            ("/v1/entities/a/b/tasks/run", r#"Task("a", "b", "run")"#, "DELETE"),
            ("/v1/entities/a/b/tasks/run/run", r#"RunTask("a", "b", "run")"#, "POST"),
            ("/v1/entities/a/tasks/run", r#"Command("a", "tasks", "run")"#, "POST"),
            ("/v1/entities/account//charge", r#"Command("account", "", "charge")"#, "POST"),
            (
                "/v1/entities/account/a%2F1/ch%61rge",
                r#"Command("account", "a/1", "charge")"#,
                "POST",
            ),
            (
                "/v1/entities/account/a%001/charge",
                "Command(\"account\", \"a\\01\", \"charge\")",
                "POST",
            ),
            (
                "/v1/entities/account/%ff/charge",
                "Command(\"account\", \"\u{fffd}\", \"charge\")",
                "POST",
            ),
            ("/v1/entities/account/%/charge", r#"Command("account", "%", "charge")"#, "POST"),
            (
                "/v1/entities/account/a1/commands/pay-31",
                r#"Answer("account", "a1", "pay-31")"#,
                "GET, HEAD",
            ),
            (
                "/v1/entities/account/a1/commands/a%2Fb",
                r#"Answer("account", "a1", "a/b")"#,
                "GET, HEAD",
            ),
        ] {
            let route = Route::find(path).unwrap_or_else(|| panic!("{path} leads nowhere"));
            assert_eq!(
                (format!("{route:?}"), route.allow()),
                (expected.to_owned(), allow),
                "{path}"
            );
        }
    }

    #[test]
    fn other_paths_lead_nowhere() {
        for path in [
            "",
            "*",
            "//",
            "/v1",
            "/v1/",
            "/v1/entities",
            "/v1/commands/",
            "/health",
            "/metrics/",
            "/V1/commands",
            "/v1/feed/",
            "/v1/bundles/",
            "/v1/admin/views/by_owner",
            "/v1/cluster/",
            "/v1/cluster/nodes",
            "/v1/admin/clock",
            "/v1/entities/account/a1/",
            "/v1/entities/account//",
        ] {
            assert_eq!(Route::find(path), None, "{path}");
        }
        for path in [
            "/v1/entities/account/a1/charge/more",
            "/v1/entities/account/a1/charge/",
            "/v1/entities/account/a1/commands/k/more",
            "/v1/entities/a/b/tasks/",
            "/v1/entities/a/b/tasks/c/stop",
            "/v1/entities/a/b/tasks/c/run/more",
            "/v1/entities/a/b/c/d/e/f",
        ] {
            assert_eq!(Route::find(path), None, "{path}");
        }
    }
}
