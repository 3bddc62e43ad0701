//! Reloads handlers, and reports or retries the migration of documents.

use crate::context::Context;
use crate::protocol::{Code, HttpResult, Problem, json};
use crate::state::ReloadError;
use quokka_core::{EntityType, HandlerVersion};
use serde::Serialize;

#[derive(Serialize)]
struct Loaded {
    entity_types: Vec<LoadedType>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct LoadedType {
    name: EntityType,
    handler_version: HandlerVersion,
}

/// `GET` and `POST /v1/admin/reshape`.
pub(crate) async fn migrate(context: Context<'_>) -> HttpResult {
    context.parameters([])?;
    if context.parts.method == hyper::Method::POST {
        context.app.migrator.try_again().await.map_err(Problem::store)?;
    }
    json::respond(&context.app.migrator.status().await.map_err(Problem::store)?)
}

/// `POST /v1/admin/handlers/reload`.
pub(crate) async fn reload(context: Context<'_>) -> HttpResult {
    context.parameters([])?;
    let Some(reload) = &context.app.reload else {
        return Err(Problem::new(Code::NotFound, "this server has no handler directory to reload"));
    };
    let reloaded = context.shared.reloads.run(reload()).await;
    match reloaded.ok_or_else(|| Problem::internal("the handler reload ended unexpectedly"))? {
        Ok((loaded, warnings)) => {
            let types = loaded.into_iter();
            let shown = types.map(|(name, handler_version)| LoadedType { name, handler_version });
            json::respond(&Loaded { entity_types: shown.collect(), warnings })
        }
        Err(ReloadError::Unavailable(cause)) => Err(Problem::unavailable(cause)),
        Err(ReloadError::Invalid(errors)) => {
            let detail = "the handlers were not loaded; the previous handlers remain active";
            Err(Problem::new(Code::InvalidHandlers, detail).with_document("errors", &errors))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::HandlerError;

    #[test]
    fn handler_errors_are_listed_with_file_and_line() {
        let errors = [
            HandlerError {
                file: Some("account.js".into()),
                line: Some(3),
                message: "unexpected \"}\"".into(),
            },
            HandlerError { file: None, line: None, message: "no modules".into() },
        ];
        let expected = r#"[{"file":"account.js","line":3,"message":"unexpected \"}\""},{"file":null,"line":null,"message":"no modules"}]"#;
        assert_eq!(serde_json::to_string(&errors).unwrap(), expected);
    }

    #[test]
    fn loaded_handlers_are_listed_with_their_versions() {
        let loaded = |name: &str, version: &str| LoadedType {
            name: EntityType::trusted(name),
            handler_version: HandlerVersion(version.into()),
        };
        let loaded = Loaded {
            entity_types: vec![loaded("account", "0123"), loaded("room", "ab")],
            warnings: Vec::new(),
        };
        let expected = r#"{"entity_types":[{"name":"account","handler_version":"0123"},{"name":"room","handler_version":"ab"}]}"#;
        assert_eq!(serde_json::to_string(&loaded).unwrap(), expected);
    }
}
