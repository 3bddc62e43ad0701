//! `GET /v1/openapi.json` and `GET /v1/schemas`: descriptions of the routes and the modules.
//!
//! Both are generated per request from the active modules. The OpenAPI document contains exactly
//! the operations that the route table allows the caller, so it reveals no hidden type, command or
//! view.

use crate::context::Context;
use crate::policy::{Audience, Needs};
use crate::protocol::{Body, Code, HttpResult, NOT_MODIFIED, Problem, body, request};
use crate::routes::{Endpoint, Match};
use crate::state::App;
use data_encoding::HEXLOWER;
use hyper::Response;
use hyper::header::{CACHE_CONTROL, ETAG, HeaderValue};
use hyper::http::request::Parts;
use quokka_codegen::Declared;
use quokka_codegen::declared::DeclaredEntity;
use quokka_codegen::openapi::{self, Document, ProblemKind, Reader};
use quokka_handler::HandlerSet;
use quokka_platform::access::{Access, Reach, Right};
use quokka_platform::task;
use serde::Serialize;
use serde_json::json;
use sha2::{Digest, Sha256};
use tokio::sync::Mutex;

/// An invalid name, which only wildcard access rules match.
const ANY: &str = "*";

/// Held while a document is generated, which takes memory for every type.
static GENERATING: Mutex<()> = Mutex::const_new(());

/// `GET /v1/openapi.json`.
pub(crate) async fn openapi(context: Context<'_>, audience: Audience) -> HttpResult {
    let Context { app, access, parts, .. } = context;
    context.parameters([])?;
    let turn = GENERATING.lock().await;
    let (declared, access) = (active_modules(app), access.clone());
    let (has_console, handlers) = (app.options.has_console, app.partitions.handlers());
    // With hundreds of commands, this takes too long to run on an async worker thread.
    let made = task::run_blocking(move || {
        // The work continues if the caller leaves.
        let _turn = turn;
        let mut document = describe(&declared, audience, &access, has_console);
        if has_console {
            annotate_for_console(&mut document, &handlers);
        }
        text(&document)
    });
    let text = made.await.map_err(|error| Problem::internal(error.to_string()))??;
    Ok(tagged(text, parts))
}

/// `GET /v1/schemas`. Never filtered, because in a comparison hidden modules would look new.
pub(crate) fn schemas(context: Context<'_>) -> HttpResult {
    if !knows_all(context.access) {
        let detail =
            "this endpoint describes all modules, so it requires command:*, read:* and view:*";
        return Err(Problem::new(Code::Forbidden, detail));
    }
    context.parameters([])?;
    Ok(tagged(text(&active_modules(context.app))?, context.parts))
}

fn knows_all(access: &Access) -> bool {
    [Right::Command { entity_type: ANY, name: ANY }, Right::Read(ANY), Right::View(ANY)]
        .into_iter()
        .all(|right| access.allows(right))
}

/// The entity types and the live views. Retired types are included without commands.
fn active_modules(app: &App) -> Declared {
    let (handlers, views) = (app.partitions.handlers(), app.views.live());
    let views = views.iter().map(|(name, view)| (name, &*view.definition));
    let mut declared = Declared::of(&handlers, views).without_commands(&app.hooks.commands());
    for (name, retired) in handlers.iter().filter(|(_, handlers)| handlers.is_retired()) {
        let entity = DeclaredEntity { id_max: retired.entity_id_max(), ..Default::default() };
        declared.entities.insert(name.to_string(), entity);
    }
    declared
}

fn describe(
    declared: &Declared,
    audience: Audience,
    access: &Access,
    has_console: bool,
) -> Document {
    let kind = |code: &Code| {
        let (status, code, title) = code.entry();
        ProblemKind { status: status.as_u16(), code, title }
    };
    let may_ask = |method: &str, path: &str| {
        let found = method.parse().ok().and_then(|method| Match::find(&method, path));
        found.is_some_and(|found| match found.endpoint {
            Endpoint::Console | Endpoint::ConsoleFile if !has_console => false,
            Endpoint::Schemas if !knows_all(access) => false,
            _ => may_request(audience, access, found.needs()),
        })
    };
    let reader = Reader { shows_token: access.caller().is_some(), may_ask: &may_ask };
    openapi::document(declared, &Code::ALL.iter().map(kind).collect::<Vec<_>>(), &reader)
}

/// Adds `x-fields` to the listing of each type, and `x-replaces-state` to the commands that store
/// their request as the state. Operations that are hidden from the caller stay hidden.
fn annotate_for_console(document: &mut Document, handlers: &HandlerSet) {
    for (name, code) in handlers {
        let description = code.description();
        let fields = json!(description.field_order[..]);
        document.annotate(&format!("/v1/entities/{name}"), "get", "x-fields", &fields);
        for command in &description.replacing_state {
            let path = format!("/v1/entities/{name}/{{id}}/{command}");
            document.annotate(&path, "post", "x-replaces-state", &json!(true));
        }
    }
}

/// Whether the caller may use a path template, for at least some values of its placeholders.
fn may_request(audience: Audience, access: &Access, needs: Needs<'_>) -> bool {
    audience.serves(&needs)
        && match needs {
            Needs::Node => false,
            Needs::Nothing | Needs::Signature | Needs::Caller | Needs::Reader => true,
            // A generated id cannot match a permission that is limited to some entities.
            Needs::Right(right @ Right::Command { .. }) => access.reach(right) == Reach::Everything,
            Needs::Right(right) | Needs::On(right, _) => access.allows(right),
        }
}

fn text(document: &impl Serialize) -> Result<Vec<u8>, Problem> {
    serde_json::to_vec(document).map_err(|error| Problem::internal(error.to_string()))
}

/// Responds with a document and its hash as the `ETag`, or with 304 if the caller has it.
pub(crate) fn tagged(text: Vec<u8>, parts: &Parts) -> Response<Body> {
    let tag = HEXLOWER.encode(&Sha256::digest(&text)[..16]);
    let mut response = body::response(text);
    if request::has_tag(&parts.headers, &tag) {
        response = body::status_only(NOT_MODIFIED);
    }
    let headers = response.headers_mut();
    headers.extend(HeaderValue::try_from(format!("\"{tag}\"")).map(|tag| (ETAG, tag)));
    // The content depends on the caller and on the active modules.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::{self, Flag, ROUTES};
    use serde_json::Value;

    /// A type and a view whose names are the placeholders of the route table.
    fn described(audience: Audience) -> Value {
        let command = json!({"is_for_new": true, "rejects": {"no": true}});
        let entity = json!({"commands": {"{command}": command, "events": {}}});
        let declared = json!({"entities": {"{type}": entity}, "views": {"{view}": {"a": "time"}}});
        json!(describe(&serde_json::from_value(declared).unwrap(), audience, &Access::open(), true))
    }

    #[test]
    fn every_public_route_is_described() {
        let document = described(Audience::All);
        for (path, methods) in document["paths"].as_object().unwrap() {
            for method in methods.as_object().unwrap().keys().map(|name| name.to_uppercase()) {
                assert!(routes::allow(path).contains(&method), "{method} {path} is not routed");
            }
        }
        for route in ROUTES {
            let Some(method) = route.methods.first() else { continue };
            let is_internal = route.has(Flag::TestOnly)
                || Match::find(method, route.template).unwrap().needs() == Needs::Node;
            let operation = &document["paths"][route.template][method.as_str().to_lowercase()];
            assert_eq!(operation.is_object(), !is_internal, "{:?}", route.endpoint);
        }
    }

    #[test]
    fn every_reference_resolves() {
        let document = described(Audience::All);
        let text = document.to_string();
        let references: Vec<&str> = text.split(r##""$ref":"#"##).skip(1).collect();
        assert!(references.len() > 100);
        for pointer in references.into_iter().filter_map(|rest| rest.split('"').next()) {
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
    }

    #[test]
    fn each_address_describes_the_routes_it_serves() {
        let has = |audience| {
            let document = described(audience);
            ["/v1/feed", "/metrics", "/v1/openapi.json"].map(|it| document["paths"][it].is_object())
        };
        assert_eq!(has(Audience::Clients), [true, false, true]);
        assert_eq!(has(Audience::Operators), [false, true, true]);
    }
}
