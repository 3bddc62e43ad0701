//! The route table, and matching a request against it.
//!
//! To add a route, add a row to [`ROUTES`] and an arm to `dispatch::call`. The compiler requires
//! both the arm and the row's access requirement. Metric labels, span names, the `Allow` header
//! and the paths that a 404 lists are all derived from the table.

use crate::policy::Needs;
use hyper::Method;
use percent_encoding::percent_decode_str;
use quokka_engine::cluster::pacing;
use quokka_engine::cluster::{gather, heartbeat, link};
use quokka_platform::access::{Area, Right};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// The path of the change feed.
pub(super) const FEED_PATH: &str = "/v1/feed";
/// The path at which nodes query each other about views.
pub const VIEW_PATH: &str = "/v1/cluster/view";
/// The path at which nodes ask the owner of a view for its changed rows.
pub const CHANGES_PATH: &str = "/v1/cluster/changes";
/// The path at which nodes check that they share the archive.
pub const ARCHIVE_PATH: &str = "/v1/cluster/archive";
/// The path at which nodes query each other about their code.
pub const CODE_PATH: &str = "/v1/cluster/code";
/// The paths at which nodes report their recent failures and their statistics.
pub(super) const FAILURES_PATH: &str = "/v1/cluster/failures";
pub(super) const STATISTICS_PATH: &str = "/v1/cluster/statistics";

/// An invalid name of a type, which only wildcard access rules match.
pub(super) const ALL_TYPES: &str = "*";
/// The metric label of requests that match no route.
pub(super) const UNKNOWN: &str = "unknown";

/// The values of a template's placeholders, in order. Unused ones are empty.
type Parameters<'p> = [&'p str; 3];

/// One row of the table.
pub(super) struct Route {
    pub(crate) endpoint: Endpoint,
    pub(crate) methods: &'static [Method],
    /// The path, with a `{placeholder}` for each parameter. It is also the name of the span.
    pub(crate) template: &'static str,
    /// The value of `route` in the request metrics.
    pub(crate) label: &'static str,
    flags: &'static [Flag],
    needs: fn(Parameters<'_>) -> Needs<'_>,
}

/// An optional property of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Flag {
    /// The dispatcher returns 406 if `Accept` excludes JSON.
    Json,
    /// The last parameter takes the rest of the path, including slashes.
    Rest,
    /// The last parameter must not be empty.
    NotEmpty,
    /// Parameters are not percent-decoded.
    Raw,
    /// It changes nothing, even if its method is POST. Its path has no parameters.
    ReadOnly,
    /// The endpoint evaluates `If-Match`. The dispatcher refuses that header on other routes.
    Conditional,
    /// A retry has no further effect. The dispatcher refuses `Idempotency-Key` on other routes
    /// that change something.
    Idempotent,
    /// Clients wait for it, so background work is paced by its latency.
    Foreground,
    /// A 404 does not list the path.
    Unlisted,
    /// Monitors or other nodes request it constantly, so it never starts a trace.
    Untraced,
    /// It exists only on a test server with a movable clock.
    TestOnly,
}

macro_rules! routes {
    ($($name:ident: [$($method:ident)*] $template:expr, $label:literal, [$($flag:ident)*],
        $needs:expr;)*) => {
        /// What handles a request. There is one variant per row of [`ROUTES`].
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(super) enum Endpoint { $($name),* }

        /// All routes, in the order in which they are matched and a 404 lists them.
        pub(super) static ROUTES: &[Route] = &[$(Route {
            endpoint: Endpoint::$name,
            methods: &[$(Method::$method),*],
            template: $template,
            label: $label,
            flags: &[$(Flag::$flag),*],
            needs: $needs,
        }),*];
    };
}

// Endpoint: [methods] template, metric label, [flags], access requirement;
routes! {
    ListEntities: [GET HEAD] "/v1/entities/{type}", "list", [],
        |[entity_type, ..]| Needs::Right(Right::Read(entity_type));
    ReadEntity: [GET HEAD] "/v1/entities/{type}/{id}", "entity", [Json Conditional Foreground],
        |[entity_type, id, _]| Needs::On(Right::Read(entity_type), id);
    EraseEntity: [DELETE] "/v1/entities/{type}/{id}", "erase", [Conditional Idempotent],
        |[entity_type, id, _]| Needs::On(Right::Erase(entity_type), id);
    // Any method but POST at a command's path is authorized and counted as a read of the history.
    MethodNotAllowed: [] "/v1/entities/{type}/{id}/{command}", "history", [NotEmpty], history;
    // This includes commands that are named `events` or `tasks`.
    Command: [POST] "/v1/entities/{type}/{id}/{command}", "command",
        [Json NotEmpty Conditional Idempotent Foreground],
        |[entity_type, id, name]| Needs::On(Right::Command { entity_type, name }, id);
    EntityEvents: [GET HEAD] "/v1/entities/{type}/{id}/events", "history", [Json], history;
    BundleEvents: [GET HEAD] "/v1/entities/{type}/{id}/events/{version}/bundle", "history", [Json],
        history;
    CommandResult: [GET HEAD] "/v1/entities/{type}/{id}/commands/{command_id}", "answer", [Json],
        |[entity_type, id, _]| Needs::On(Right::SomeCommand(entity_type), id);
    EntityTasks: [GET HEAD] "/v1/entities/{type}/{id}/tasks", "history", [Json], history;
    CancelTask: [DELETE] "/v1/entities/{type}/{id}/tasks/{name}", "admin",
        [Json NotEmpty Idempotent],
        |_| admin(Area::Tasks);
    RunTask: [POST] "/v1/entities/{type}/{id}/tasks/{name}/run", "admin", [Json NotEmpty],
        |_| admin(Area::Tasks);
    // The server generates the id, so the endpoint checks the permission on the entity.
    CreateEntity: [POST] "/v1/entities/{type}/{command}", "command",
        [Json Conditional Idempotent Foreground],
        |[entity_type, name, _]| Needs::Right(Right::Command { entity_type, name });

    EraseCaller: [DELETE] "/v1/callers/{name}", "erase", [Rest NotEmpty Idempotent],
        |_| Needs::Right(Right::Erase(ALL_TYPES));
    BulkCommands: [POST] "/v1/commands", "commands", [Idempotent], |_| Needs::Caller;
    Bundle: [POST] "/v1/bundles", "bundle", [Json Idempotent Foreground], |_| Needs::Caller;
    Hook: [POST] "/v1/hooks/{name}", "hook", [NotEmpty Idempotent Foreground],
        |_| Needs::Signature;
    ReadEntities: [POST] "/v1/reads", "list", [Json ReadOnly Foreground], |_| Needs::Caller;
    Feed: [GET HEAD POST] FEED_PATH, "feed", [ReadOnly], |_| Needs::Caller;
    Find: [POST] "/v1/find", "view", [ReadOnly], |_| Needs::Caller;
    Watch: [POST] "/v1/watch", "view", [ReadOnly], |_| Needs::Caller;

    ListViews: [GET HEAD] "/v1/views", "admin", [Json], |_| admin(Area::Views);
    QueryView: [GET HEAD] "/v1/views/{view}", "view", [], view;
    ViewRow: [GET HEAD] "/v1/views/{view}/{key}", "view", [Rest], view;
    DeadLetters: [GET HEAD] "/v1/admin/views/{view}/dead-letters", "admin", [Json],
        |_| admin(Area::Views);
    RetryDeadLetters: [POST] "/v1/admin/views/{view}/dead-letters/retry", "admin", [Idempotent],
        |_| admin(Area::Views);
    SkipDeadLetters: [POST] "/v1/admin/views/{view}/dead-letters/skip", "admin", [],
        |_| admin(Area::Views);
    RebuildView: [POST] "/v1/admin/views/{view}/rebuild", "admin", [], |_| admin(Area::Views);
    DropView: [DELETE] "/v1/admin/views/{view}", "admin", [NotEmpty Idempotent],
        |_| admin(Area::Views);

    ListTasks: [GET HEAD] "/v1/tasks", "admin", [Json], |_| admin(Area::Tasks);
    ReleaseCalls: [POST] "/v1/admin/tasks/release", "admin", [Json Idempotent],
        |_| admin(Area::Tasks);
    ListJobs: [GET HEAD] "/v1/admin/jobs", "admin", [Json], |_| admin(Area::Jobs);
    ReadJob: [GET HEAD] "/v1/admin/jobs/{name}", "admin", [Json Rest NotEmpty],
        |_| admin(Area::Jobs);
    StartJob: [POST] "/v1/admin/jobs/{name}", "admin", [Json Rest NotEmpty Idempotent],
        |_| admin(Area::Jobs);
    CancelJob: [DELETE] "/v1/admin/jobs/{name}", "admin", [Json Rest NotEmpty Idempotent],
        |_| admin(Area::Jobs);
    InternalCommand: [POST] "/v1/admin/entities/{type}/{id}/{command}", "admin",
        [Json NotEmpty Conditional Idempotent], |_| admin(Area::Internal);
    ListFailures: [GET HEAD] "/v1/admin/failures", "admin", [Json], |_| admin(Area::Failures);
    Statistics: [GET HEAD] "/v1/admin/statistics", "admin", [Json Untraced],
        |_| Needs::Right(Right::Metrics);
    ListDeliveries: [GET HEAD] "/v1/admin/deliveries", "admin", [Json], |_| admin(Area::Tasks);
    ResetDelivery: [POST] "/v1/admin/deliveries/{name}/reset", "admin", [Json],
        |_| admin(Area::Tasks);
    DropDelivery: [DELETE] "/v1/admin/deliveries/{name}", "admin", [Json NotEmpty Idempotent],
        |_| admin(Area::Tasks);
    ClusterStatus: [GET HEAD] "/v1/cluster", "cluster", [Json], |_| admin(Area::Cluster);
    ArchiveStatus: [GET HEAD] "/v1/admin/archive", "admin", [Json], |_| admin(Area::Archive);
    ArchiveFiles: [GET HEAD] "/v1/admin/archive/files", "admin", [Json], |_| admin(Area::Archive);
    RunArchive: [POST] "/v1/admin/archive/run", "admin", [Idempotent], |_| admin(Area::Archive);
    VerifyArchive: [POST] "/v1/admin/archive/verify", "admin", [Idempotent],
        |_| admin(Area::Archive);
    RestoreArchive: [POST] "/v1/admin/archive/restore", "admin", [Idempotent],
        |_| admin(Area::Archive);
    Reload: [POST] "/v1/admin/handlers/reload", "admin", [Idempotent], |_| admin(Area::Handlers);
    ListReleases: [GET HEAD] "/v1/admin/releases", "admin", [Json], |_| admin(Area::Releases);
    Deploy: [POST] "/v1/admin/releases", "admin", [Json], |_| admin(Area::Releases);
    EndReleases: [DELETE] "/v1/admin/releases", "admin", [Json Idempotent],
        |_| admin(Area::Releases);
    MigrationStatus: [GET HEAD] "/v1/admin/reshape", "admin", [Json], |_| admin(Area::Handlers);
    RetryMigration: [POST] "/v1/admin/reshape", "admin", [Idempotent], |_| admin(Area::Handlers);
    ReadClock: [GET HEAD] "/v1/admin/clock", "admin", [Json Unlisted TestOnly],
        |_| admin(Area::Handlers);
    MoveClock: [POST] "/v1/admin/clock", "admin", [Json Unlisted TestOnly],
        |_| admin(Area::Handlers);

    Index: [GET HEAD] "/", "index", [Unlisted], |_| Needs::Nothing;
    OpenApi: [GET HEAD] "/v1/openapi.json", "index", [Json], |_| Needs::Reader;
    Schemas: [GET HEAD] "/v1/schemas", "index", [Json], |_| Needs::Caller;
    ProblemPage: [GET HEAD] "/problems/{code}", "index", [Rest], |_| Needs::Nothing;
    Console: [GET HEAD] "/console", "index", [Unlisted], |_| Needs::Nothing;
    ConsoleFile: [GET HEAD] "/console/{file}", "index", [Rest Raw Unlisted], |_| Needs::Nothing;
    Live: [GET HEAD] "/health/live", "live", [Untraced], |_| Needs::Nothing;
    Ready: [GET HEAD] "/health/ready", "ready", [Untraced], |_| Needs::Nothing;
    Metrics: [GET HEAD] "/metrics", "metrics", [Untraced], |_| Needs::Right(Right::Metrics);

    Heartbeat: [POST] heartbeat::PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    NodeView: [POST] VIEW_PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    NodeChanges: [POST] CHANGES_PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    NodeArchive: [POST] ARCHIVE_PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    NodeCode: [POST] CODE_PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    NodeFailures: [POST] FAILURES_PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    NodeStatistics: [POST] STATISTICS_PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    NodeImpact: [POST] pacing::PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    NodeGather: [POST] gather::PATH, "node", [Unlisted Untraced], |_| Needs::Node;
    Link: [POST] link::PATH, "link", [Unlisted Untraced], |_| Needs::Node;
}

static READ_ONLY_PATHS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    ROUTES.iter().filter(|route| route.has(Flag::ReadOnly)).map(|route| route.template).collect()
});

fn history([entity_type, id, _]: Parameters<'_>) -> Needs<'_> {
    Needs::On(Right::History(entity_type), id)
}

fn view([name, ..]: Parameters<'_>) -> Needs<'_> {
    Needs::Right(Right::View(name))
}

fn admin<'p>(area: Area) -> Needs<'p> {
    Needs::Right(Right::Admin(area))
}

impl Route {
    pub(super) fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// Returns the undecoded parameters if the path matches the template.
    fn capture<'p>(&self, path: &'p str) -> Option<Parameters<'p>> {
        let prefix_length = self.template.find('{').unwrap_or(self.template.len());
        let (prefix, pattern) = self.template.split_at(prefix_length);
        let segments_max =
            if self.has(Flag::Rest) { pattern.split('/').count() } else { usize::MAX };
        let mut segments = path.strip_prefix(prefix)?.splitn(segments_max, '/');
        // `events` and `tasks` share their position with command names, which may be escaped.
        let is_literal = |segment: &str, literal: &str| match prefix {
            "/v1/entities/" => percent_decode_str(segment).eq(literal.bytes()),
            _ => segment == literal,
        };
        let (mut parameters, mut count) = ([""; 3], 0);
        for expected in pattern.split('/') {
            let segment = segments.next()?;
            if expected.starts_with('{') {
                parameters[count] = segment;
                count += 1;
            } else if !is_literal(segment, expected) {
                return None;
            }
        }
        let is_excluded = (self.has(Flag::NotEmpty) && parameters[count - 1].is_empty())
            || (self.has(Flag::TestOnly) && !quokka_platform::clock::is_movable());
        (segments.next().is_none() && !is_excluded).then_some(parameters)
    }
}

/// The route of a request. Its parameters are decoded, but not validated.
pub(super) struct Match<'p> {
    pub(crate) route: &'static Route,
    /// The route's endpoint, or [`Endpoint::MethodNotAllowed`].
    pub(crate) endpoint: Endpoint,
    parameters: [Cow<'p, str>; 3],
}

impl<'p> Match<'p> {
    /// Returns the first route with this method and path, or `None` if no route has the path.
    ///
    /// A request with an unsupported method is authorized and counted before it gets its 405. It
    /// takes the path's GET route for that, or else the path's first route.
    pub(super) fn find(method: &Method, path: &'p str) -> Option<Match<'p>> {
        let capture = |route: &'static Route| Some((route, route.capture(path)?));
        let found = ROUTES.iter().filter(|route| route.methods.contains(method)).find_map(capture);
        let endpoint = found.map_or(Endpoint::MethodNotAllowed, |(route, _)| route.endpoint);
        let (route, parameters) = found.or_else(|| {
            let of_path = ROUTES.iter().filter_map(capture);
            of_path.min_by_key(|(route, _)| !route.methods.contains(&Method::GET))
        })?;
        // Invalid UTF-8 becomes U+FFFD, which no identifier may contain.
        let parameters = parameters.map(|value| match route.has(Flag::Raw) {
            true => Cow::Borrowed(value),
            false => percent_decode_str(value).decode_utf8_lossy(),
        });
        Some(Match { route, endpoint, parameters })
    }

    pub(super) fn parameters(&self) -> Parameters<'_> {
        self.parameters.each_ref().map(|value| &**value)
    }

    /// What the caller needs for this request.
    pub(super) fn needs(&self) -> Needs<'_> {
        (self.route.needs)(self.parameters())
    }
}

/// Whether a request only reads, so that it can safely fail, or end when its client leaves.
pub(super) fn is_read(method: &Method, path: &str) -> bool {
    matches!(*method, Method::GET | Method::HEAD) || READ_ONLY_PATHS.contains(&path)
}

/// The methods that a path supports, as the value of `Allow`.
pub(super) fn allow(path: &str) -> String {
    let of_path = ROUTES.iter().filter(|route| route.capture(path).is_some());
    let mut methods: Vec<&str> =
        of_path.flat_map(|route| route.methods).map(Method::as_str).collect();
    methods.sort_by_key(|method| (*method == "DELETE", *method));
    methods.join(", ")
}

/// The templates that a 404 lists.
pub(super) fn resources() -> Vec<&'static str> {
    let listed = ROUTES.iter().filter(|route| !route.has(Flag::Unlisted));
    let mut templates: Vec<_> = listed.map(|route| route.template).collect();
    templates.dedup();
    templates
}

/// All values of `route` in the request metrics.
pub(super) fn labels() -> Vec<&'static str> {
    let labels = ROUTES.iter().map(|route| route.label).chain([UNKNOWN]);
    Vec::from_iter(BTreeSet::from_iter(labels))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_match_the_documented_endpoints() {
        let (read, entity, both) = ("GET, HEAD", "GET, HEAD, POST, DELETE", "GET, HEAD, POST");
        for (request, expected, allowed) in [
            ("GET /", "Index", read),
            ("GET /health/live", "Live", read),
            ("HEAD /health/ready", "Ready", read),
            ("GET /metrics", "Metrics", read),
            ("POST /v1/admin/handlers/reload", "Reload", "POST"),
            ("POST /v1/commands", "BulkCommands", "POST"),
            ("POST /v1/bundles", "Bundle", "POST"),
            ("GET /v1/cluster", "ClusterStatus", read),
            ("POST /v1/cluster/heartbeat", "Heartbeat", "POST"),
            ("POST /v1/cluster/link", "Link", "POST"),
            ("POST /v1/cluster/gather", "NodeGather", "POST"),
            ("POST /v1/cluster/view", "NodeView", "POST"),
            ("POST /v1/cluster/archive", "NodeArchive", "POST"),
            ("GET /v1/feed", "Feed", both),
            ("POST /v1/feed", "Feed", both),
            ("GET /v1/views", "ListViews", read),
            ("GET /v1/views/by_owner", "QueryView by_owner", read),
            ("GET /v1/views/by_owner/p%2F1/bob", "ViewRow by_owner p/1/bob", read),
            ("GET /v1/admin/views/by_owner/dead-letters", "DeadLetters by_owner", read),
            ("POST /v1/admin/views/by_owner/dead-letters/skip", "SkipDeadLetters by_owner", "POST"),
            ("GET /v1/admin/archive", "ArchiveStatus", read),
            ("POST /v1/admin/archive/verify", "VerifyArchive", "POST"),
            ("POST /v1/admin/views/by_owner/rebuild", "RebuildView by_owner", "POST"),
            ("GET /console/%61/b", "ConsoleFile %61/b", read),
            ("GET /v1/entities/account", "ListEntities account", read),
            ("GET /v1/entities/", "ListEntities", read),
            ("GET /v1/entities/account/a1", "ReadEntity account a1", entity),
            ("DELETE /v1/entities/account/a1", "EraseEntity account a1", entity),
            ("POST /v1/entities/account/", "CreateEntity account", entity),
            ("POST /v1/entities/account/a1/charge", "Command account a1 charge", "POST"),
            ("GET /v1/entities/account/a1/events", "EntityEvents account a1", both),
            ("GET /v1/entities/account/a1/%65vents", "EntityEvents account a1", both),
            ("POST /v1/entities/account/a1/events", "Command account a1 events", both),
            ("GET /v1/entities/a/b/tasks", "EntityTasks a b", both),
            ("POST /v1/entities/a/b/tasks", "Command a b tasks", both),
            ("DELETE /v1/entities/a/b/tasks/run", "CancelTask a b run", "DELETE"),
            ("POST /v1/entities/a/b/tasks/run/run", "RunTask a b run", "POST"),
            ("POST /v1/entities/a/tasks/run", "Command a tasks run", "POST"),
            ("POST /v1/entities/account//charge", "Command account  charge", "POST"),
            ("POST /v1/entities/account/a%2F1/ch%61rge", "Command account a/1 charge", "POST"),
            ("POST /v1/entities/account/a%001/charge", "Command account a\x001 charge", "POST"),
            ("POST /v1/entities/account/%ff/charge", "Command account \u{fffd} charge", "POST"),
            ("POST /v1/entities/account/%/charge", "Command account % charge", "POST"),
            ("GET /v1/entities/a/b/commands/pay-31", "CommandResult a b pay-31", read),
            ("GET /v1/entities/a/b/commands/a%2Fb", "CommandResult a b a/b", read),
        ] {
            let (method, path) = request.split_once(' ').unwrap();
            let found = Match::find(&method.parse().unwrap(), path).expect(request);
            let shown = format!("{:?} {}", found.endpoint, found.parameters().join(" "));
            assert_eq!((shown.trim_end(), &*allow(path)), (expected, allowed), "{request}");
        }
    }

    #[test]
    fn an_unsupported_method_is_authorized_and_counted_like_a_read() {
        for (method, path, needs, label) in [
            (Method::PUT, "/v1/entities/a/b", Needs::On(Right::Read("a"), "b"), "entity"),
            (Method::GET, "/v1/entities/a/b/pay", Needs::On(Right::History("a"), "b"), "history"),
            (Method::PUT, "/v1/entities/a/b/tasks", Needs::On(Right::History("a"), "b"), "history"),
            (Method::GET, "/v1/admin/archive/run", admin(Area::Archive), "admin"),
        ] {
            let found = Match::find(&method, path).unwrap();
            assert_eq!(found.endpoint, Endpoint::MethodNotAllowed, "{path}");
            assert_eq!((found.needs(), found.route.label), (needs, label), "{path}");
        }
    }

    #[test]
    fn no_route_shadows_another() {
        for route in ROUTES.iter().filter(|route| !route.has(Flag::TestOnly)) {
            for method in route.methods {
                assert_eq!(Match::find(method, route.template).unwrap().endpoint, route.endpoint);
            }
        }
    }

    #[test]
    fn other_paths_match_no_route() {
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
            "/v1/admin/views/",
            "/v1/cluster/",
            "/v1/cluster/nodes",
            "/v1/admin/clock",
            "/v1/entities/account/a1/",
            "/v1/entities/account//",
        ] {
            assert!(Match::find(&Method::POST, path).is_none(), "{path}");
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
            assert!(Match::find(&Method::POST, path).is_none(), "{path}");
        }
    }
}
