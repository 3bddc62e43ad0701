//! Under which `route` the metrics count a request: one of few words, whatever a caller sends.

use super::routes::Route;
use hyper::Method;

/// All of them, the most frequent first.
pub const LABELS: [&str; 19] = [
    "command", "entity", "bundle", "commands", "view", "feed", "history", "list", "answer",
    "erase", "admin", "cluster", "node", "link", "index", "live", "ready", "metrics", "unknown",
];

pub fn label(route: Option<&Route<'_>>, method: &Method) -> &'static str {
    let Some(route) = route else { return "unknown" };
    match route {
        Route::Entity(..) | Route::Command(..) if method == Method::POST => "command",
        Route::Entity(..) if method == Method::DELETE => "erase",
        Route::Entity(..) => "entity",
        Route::Command(..) => "history",
        Route::Entities(_) | Route::Reads => "list",
        Route::Answer(..) => "answer",
        Route::Commands => "commands",
        Route::Bundles => "bundle",
        Route::Feed => "feed",
        Route::View(_) | Route::Document(..) => "view",
        Route::Views
        | Route::Reload
        | Route::Reshape
        | Route::Clock
        | Route::DeadLetters(_)
        | Route::SettleDeadLetters(..)
        | Route::Rebuild(_)
        | Route::Tasks
        | Route::Task(..)
        | Route::RunTask(..)
        | Route::ReleaseCalls
        | Route::Archive
        | Route::ArchivedFiles
        | Route::ActOnArchive(_) => "admin",
        Route::Cluster => "cluster",
        Route::Heartbeat | Route::ViewQuestion | Route::ArchiveQuestion => "node",
        Route::Link => "link",
        Route::Index | Route::OpenApi | Route::Schemas | Route::Explanation(_) => "index",
        Route::Console(_) => "index",
        Route::Live => "live",
        Route::Ready => "ready",
        Route::Metrics => "metrics",
    }
}
