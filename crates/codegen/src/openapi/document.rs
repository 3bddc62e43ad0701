//! Assembles the document: operations with unique ids, error responses, and authentication.

use super::components::{Components, named};
use super::members::{Members, serialized};
use super::operation::{Draft, Operation, ProblemKind, Reader};
use super::{entities, fixed, views};
use crate::Declared;
use crate::names::Scope;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const INTRODUCTION: &str = "\
Send JSON commands and read versioned JSON documents. Every command is handled exactly once.

After a 503, a 504, a broken connection or a timeout, retry the command with the same \
`Idempotency-Key` until you get 200 or 422 `rejected`. Other errors do not show whether an \
earlier attempt was committed. Integers with the format `int64` or `uint64` \
may be too large for a double to represent exactly. No integer may exceed 64 bits, whatever its \
schema allows. Responses may gain fields: ignore those that you do not know.";

/// The operations, by path and method.
type Paths = BTreeMap<String, BTreeMap<String, Members>>;

/// An OpenAPI document.
#[derive(Debug, Serialize)]
pub struct Document {
    components: BTreeMap<String, Members>,
    info: Value,
    openapi: &'static str,
    paths: Paths,
    #[serde(skip_serializing_if = "Option::is_none")]
    security: Option<Value>,
}

impl Document {
    /// Sets a field of an operation, if the document has that operation.
    pub fn annotate(&mut self, path: &str, method: &str, name: &str, value: &Value) {
        if let Some(members) = self.paths.get_mut(path).and_then(|it| it.get_mut(method)) {
            members.insert(name.to_owned(), serialized(value));
        }
    }
}

/// Describes a server with these modules and problems, limited to what the reader may access.
pub fn document(declared: &Declared, problems: &[ProblemKind], reader: &Reader<'_>) -> Document {
    let mut draft = Draft { reader, components: Components::new(), operations: Vec::new() };
    fixed::add(&mut draft);
    for (name, entity) in &declared.entities {
        entities::add(&mut draft, name, entity, declared.columns_of(name));
    }
    for (name, columns) in declared.written_views() {
        views::add(&mut draft, name, columns);
    }
    let Draft { mut components, operations, .. } = draft;
    add_problems(&mut components.own, problems);
    let version = env!("CARGO_PKG_VERSION");
    let info = json!({"title": "quokka", "version": version, "description": INTRODUCTION});
    let mut security = None;
    if reader.shows_token {
        let description = "A token from `quokka token new`, or a JWT from your identity provider";
        let bearer = json!({"type": "http", "scheme": "bearer", "description": description});
        components.own["securitySchemes"]["bearer"] = bearer;
        security = Some(json!([{"bearer": []}]));
    }
    let components = components.into_sections();
    Document { components, info, openapi: "3.1.0", paths: paths(operations), security }
}

fn paths(mut operations: Vec<Operation<Members>>) -> Paths {
    let mut wanted: BTreeMap<String, usize> = BTreeMap::new();
    for operation in operations.iter().filter(|operation| operation.of_command.is_some()) {
        *wanted.entry(operation.id.clone()).or_default() += 1;
    }
    // Commands are assigned ids first, starting with those whose id has no collision.
    operations.sort_by_key(|one| one.of_command.as_ref().map_or(usize::MAX, |_| wanted[&one.id]));
    let mut paths = Paths::new();
    let mut ids = Scope::default();
    for Operation { method, path, id, of_command, mut members } in operations {
        let id = match of_command {
            // `a.b_c` and `a_b.c` collide. Neither keeps the plain id, because a regenerated client
            // must not send a different command under an existing name.
            Some(entity_type) if wanted[&id] > 1 => ids.take(&format!("{id}_of_{entity_type}")),
            Some(_) | None => ids.take(&id),
        };
        members.insert("operationId".to_owned(), serialized(&id.into()));
        paths.entry(path).or_default().insert(method, members);
    }
    paths
}

/// Adds all error codes, and one response for each status.
fn add_problems(components: &mut Value, problems: &[ProblemKind]) {
    let codes: Vec<&str> = problems.iter().map(|problem| problem.code).collect();
    components["schemas"]["ProblemCode"]["enum"] = json!(codes);
    let mut by_status: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for ProblemKind { status, code, title } in problems {
        let line = format!("- [`{code}`](/problems/{code}): {title}");
        by_status.entry(*status).or_default().push(line);
    }
    for (status, lines) in by_status {
        let content = json!({"application/problem+json": {"schema": named("Problem")}});
        let mut response = json!({"description": lines.join("\n"), "content": content});
        if matches!(status, 429 | 503 | 504) {
            response["headers"]["Retry-After"] =
                json!({"$ref": "#/components/headers/Retry-After"});
        }
        components["responses"][format!("Problem{status}")] = response;
    }
}
