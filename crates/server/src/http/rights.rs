//! What each route asks of callers.
//!
//! There is no arm for "all others", so that a new route cannot be without an answer.

use super::routes::Route;
use hyper::Method;
use quokka_platform::access::{Area, Right};

/// What a caller has to be, or to be allowed, before anything else of a request is looked at.
#[derive(Debug, PartialEq)]
pub enum Needs<'r> {
    /// Nothing: anybody may ask.
    Nothing,
    /// To be a node of this cluster, which it proves by itself.
    Node,
    /// To be known. What it may do is decided for each thing that the request names.
    Caller,
    /// To be known. What it is told depends on what it may do, and on the address that it asks at.
    Reader,
    /// This, on some entities at least.
    Right(Right<'r>),
    /// This, on this entity.
    On(Right<'r>, &'r str),
}

impl Needs<'_> {
    /// Whether the log says who did it: what erases, and what changes how the server works.
    pub fn is_audited(&self, method: &Method) -> bool {
        let changes = !matches!(*method, Method::GET | Method::HEAD);
        changes && matches!(self, Needs::Right(Right::Admin(_)) | Needs::On(Right::Erase(_), _))
    }
}

impl Route<'_> {
    /// What a request for this route needs.
    pub fn needs(&self, method: &Method) -> Needs<'_> {
        let is_post = *method == Method::POST;
        match self {
            Route::Index | Route::Live | Route::Ready | Route::Explanation(_) => Needs::Nothing,
            Route::Console(_) => Needs::Nothing,
            Route::OpenApi => Needs::Reader,
            Route::Heartbeat | Route::ViewQuestion | Route::ArchiveQuestion | Route::Link => {
                Needs::Node
            }
            Route::Commands | Route::Bundles | Route::Reads | Route::Feed | Route::Schemas => {
                Needs::Caller
            }
            Route::Metrics => Needs::Right(Right::Metrics),
            Route::Reload | Route::Reshape | Route::Clock => {
                Needs::Right(Right::Admin(Area::Handlers))
            }
            Route::Cluster => Needs::Right(Right::Admin(Area::Cluster)),
            Route::Views
            | Route::DeadLetters(_)
            | Route::SettleDeadLetters(..)
            | Route::Rebuild(_) => Needs::Right(Right::Admin(Area::Views)),
            Route::Archive | Route::ArchivedFiles | Route::ActOnArchive(_) => {
                Needs::Right(Right::Admin(Area::Archive))
            }
            Route::Tasks | Route::Task(..) | Route::RunTask(..) | Route::ReleaseCalls => {
                Needs::Right(Right::Admin(Area::Tasks))
            }
            Route::View(view) | Route::Document(view, _) => Needs::Right(Right::View(view)),
            Route::Entities(entity_type) => Needs::Right(Right::Read(entity_type)),
            // The command is for a new entity, whose id is not known yet.
            Route::Entity(entity_type, name) if is_post => {
                Needs::Right(Right::Command { entity_type, name })
            }
            Route::Entity(entity_type, id) if *method == Method::DELETE => {
                Needs::On(Right::Erase(entity_type), id)
            }
            Route::Entity(entity_type, id) => Needs::On(Right::Read(entity_type), id),
            Route::Command(entity_type, id, name) if is_post => {
                Needs::On(Right::Command { entity_type, name }, id)
            }
            Route::Command(entity_type, id, _) => Needs::On(Right::History(entity_type), id),
            Route::Answer(entity_type, id, _) => Needs::On(Right::SomeCommand(entity_type), id),
        }
    }
}
