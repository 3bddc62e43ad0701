//! A builder for operations, and the list of those that the reader may access.

use super::components::Components;
use super::members::{Members, serialized};
use serde_json::{Value, json};

/// The error statuses that any request may get.
const ANYWHERE: [u16; 8] = [400, 403, 408, 414, 429, 431, 500, 503];

/// One kind of problem.
#[derive(Debug, Clone, Copy)]
pub struct ProblemKind {
    /// Its HTTP status.
    pub status: u16,
    /// Such as `entity-exists`.
    pub code: &'static str,
    /// What it means, in a few words.
    pub title: &'static str,
}

/// The caller for whom the document is generated.
pub struct Reader<'a> {
    /// Whether the server authenticates callers.
    pub shows_token: bool,
    /// Whether the reader may use a method on a path, such as `/v1/entities/account/{id}`. Other
    /// operations are omitted.
    pub may_ask: &'a dyn Fn(&str, &str) -> bool,
}

/// A document under construction.
pub(super) struct Draft<'a> {
    pub(crate) reader: &'a Reader<'a>,
    pub(crate) components: Components,
    pub(crate) operations: Vec<Operation<Members>>,
}

impl Draft<'_> {
    /// Adds a route such as `GET /path` if the reader may use it. `describe` runs only in that
    /// case, so the schemas of hidden operations never enter the document.
    pub(super) fn add(
        &mut self,
        route: &str,
        id: &str,
        describe: impl FnOnce(Operation, &mut Components) -> Operation,
    ) {
        let Some((method, path)) = route.split_once(' ') else { return };
        if (self.reader.may_ask)(method, path) {
            let (method, path, id) = (method.to_lowercase(), path.to_owned(), id.to_owned());
            let begun = Operation { method, path, id, of_command: None, members: json!({}) };
            let token = if self.reader.shows_token { &[401][..] } else { &[] };
            let begun = begun.problems(&ANYWHERE).problems(token);
            self.operations.push(describe(begun, &mut self.components).serialized());
        }
    }
}

/// A method at a path.
pub(super) struct Operation<M = Value> {
    pub(crate) method: String,
    pub(crate) path: String,
    /// The preferred `operationId`.
    pub(crate) id: String,
    /// The entity type, if this operation is one of its commands.
    pub(crate) of_command: Option<String>,
    pub(crate) members: M,
}

impl Operation {
    fn serialized(self) -> Operation<Members> {
        let Operation { method, path, id, of_command, members: tree } = self;
        let mut members = Members::new();
        for (name, value) in tree.as_object().into_iter().flatten() {
            members.insert(name.clone(), serialized(value));
        }
        Operation { method, path, id, of_command, members }
    }

    /// Sets a field.
    pub(super) fn with(mut self, name: &str, value: impl Into<Value>) -> Operation {
        self.members[name] = value.into();
        self
    }

    /// Sets the tag and the summary.
    pub(super) fn about(self, tag: &str, summary: &str) -> Operation {
        self.with("tags", json!([tag])).with("summary", summary)
    }

    /// Adds a parameter.
    pub(super) fn parameter(mut self, parameter: Value) -> Operation {
        match &mut self.members["parameters"] {
            Value::Array(all) => all.push(parameter),
            none => *none = json!([parameter]),
        }
        self
    }

    /// Adds parameters of `parameters.json`.
    pub(super) fn parameters(self, names: &[&str]) -> Operation {
        names.iter().fold(self, |operation, name| {
            operation.parameter(json!({"$ref": format!("#/components/parameters/{name}")}))
        })
    }

    /// Adds a required request body.
    pub(super) fn takes(self, media: &str, schema: Value) -> Operation {
        let body = json!({"required": true, "content": {media: {"schema": schema}}});
        self.with("requestBody", body).problems(&[413, 415])
    }

    /// Adds a JSON success response.
    pub(super) fn returns(self, schema: Value) -> Operation {
        self.returns_as("application/json", schema).problems(&[406])
    }

    /// Adds a success response of this media type.
    pub(super) fn returns_as(mut self, media: &str, schema: Value) -> Operation {
        let success = &mut self.members["responses"]["200"];
        success["description"] = "Success".into();
        success["content"][media] = json!({"schema": schema});
        self
    }

    /// Adds a response of server-sent events.
    pub(super) fn streams(self) -> Operation {
        self.returns_as("text/event-stream", json!({"type": "string"}))
    }

    /// Adds headers of `parameters.json` to the response with this status.
    pub(super) fn headers(mut self, status: &str, names: &[&str]) -> Operation {
        for name in names {
            self.members["responses"][status]["headers"][name] =
                json!({"$ref": format!("#/components/headers/{name}")});
        }
        self
    }

    /// Adds `ETag`, `If-None-Match` and the 304 response.
    pub(super) fn conditional(self) -> Operation {
        let same = json!({"description": "Not modified: the `ETag` matches `If-None-Match`"});
        let operation = self.parameters(&["IfNoneMatch"]).response("304", same);
        operation.headers("200", &["ETag"]).headers("304", &["ETag"])
    }

    /// Sets the response for a status.
    pub(super) fn response(mut self, status: &str, response: Value) -> Operation {
        self.members["responses"][status] = response;
        self
    }

    /// Adds error responses with these statuses.
    pub(super) fn problems(self, statuses: &[u16]) -> Operation {
        statuses.iter().fold(self, |operation, status| {
            let shared = json!({"$ref": format!("#/components/responses/Problem{status}")});
            operation.response(&status.to_string(), shared)
        })
    }
}
