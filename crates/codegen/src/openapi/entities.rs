//! The operations of an entity type: its commands and its reads.

use super::components::{Components, list, named, takes_null};
use super::operation::{Draft, Operation};
use super::queries::{fields_of_type, queried};
use crate::declared::{DeclaredCommand, DeclaredEntity};
use crate::queryable::Columns;
use quokka_views::collection::documents::is_metadata;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The headers of a response that comes from a handler.
const HANDLER_HEADERS: [&str; 4] =
    ["ETag", "Idempotency-Key", "Idempotency-Replayed", "Idempotency-Mismatch"];

const LOOKUP: &str = "With `unique.NAME` in `filters` and no other parameter, it returns the \
    entity that has this value in the `unique` constraint `NAME`, if there is one.";
const QUERY: &str = "With only `after`, `limit`, `include` and a token in `min`, a request for \
    JSON lists the entities by id. Any other request is a query, which returns whole documents or \
    groups, and takes `next` as `cursor`. A page can be empty and still have `next`. `filters` \
    can name any field of the state by its path, such as `maker.city[gte]`.";

/// Adds all operations of an entity type. It has `columns` if it is queryable.
pub(super) fn add(
    draft: &mut Draft<'_>,
    name: &str,
    entity: &DeclaredEntity,
    columns: Option<&Columns>,
) {
    let schema =
        json!({"type": "string", "pattern": "^[0-9A-Za-z_-]+$", "maxLength": entity.id_max});
    let id = json!({"name": "id", "in": "path", "required": true, "schema": schema});
    let path = format!("/v1/entities/{name}");
    for (command, declared) in &entity.commands {
        add_command(draft, (name, command), declared, &id);
    }
    add_documents(draft, name, entity, columns, &id);
    let of_entity = |operation: Operation, summary: &str| {
        operation.about(name, summary).parameter(id.clone()).problems(&[404, 410])
    };
    draft.add(&format!("GET {path}/{{id}}/events"), &format!("get_{name}_history"), |it, _| {
        of_entity(it, "Read the events of an entity")
            .parameters(&["AfterVersion", "Limit", "Order", "Include", "OfCommand", "MinOfRead"])
            .returns(named("History"))
    });
    let route = format!("GET {path}/{{id}}/events/{{version}}/bundle");
    draft.add(&route, &format!("bundle_of_{name}_event"), |it, _| {
        of_entity(it, "List the events of the transaction or bundle that an event belongs to")
            .parameters(&["EventVersion"])
            .returns(named("BundleEvents"))
    });
    draft.add(&format!("GET {path}/{{id}}/tasks"), &format!("pending_tasks_of_{name}"), |it, _| {
        it.about(name, "List the pending timers and calls of an entity")
            .parameter(id.clone())
            .parameters(&["Cursor", "Limit"])
            .returns(named("PendingTasks"))
            .problems(&[404])
    });
    let route = format!("GET {path}/{{id}}/commands/{{command_id}}");
    draft.add(&route, &format!("get_{name}_answer"), |it, _| {
        of_entity(it, "Look up the response to a command")
            .parameters(&["CommandId"])
            .returns(named("Answer"))
            .problems(&[422])
    });
    draft.add(&format!("DELETE {path}/{{id}}"), &format!("erase_{name}"), |it, _| {
        of_entity(it, "Permanently erase an entity and its copies")
            .parameters(&["IfMatch"])
            .returns(named("Erasure"))
            .problems(&[412])
    });
}

fn add_documents(
    draft: &mut Draft<'_>,
    name: &str,
    entity: &DeclaredEntity,
    columns: Option<&Columns>,
    id: &Value,
) {
    let mut state = None;
    let mut state = |components: &mut Components| {
        let add = || components.add_declared(&format!("{name} state"), entity.state.as_ref());
        state.get_or_insert_with(add).clone()
    };
    draft.add(&format!("GET /v1/entities/{name}/{{id}}"), &format!("get_{name}"), |it, parts| {
        let state = state(parts);
        let document = parts.refined("Document", [("state", state)]);
        it.about(name, "Read an entity")
            .with("description", "Past states keep the schema version in which they were written.")
            .parameter(id.clone())
            .parameters(&["Version", "At", "MinOfRead"])
            .returns(parts.add(&format!("{name} document"), document))
            .conditional()
            .problems(&[404, 410])
    });
    draft.add(&format!("GET /v1/entities/{name}"), &format!("list_{name}"), |it, parts| {
        let state = state(parts);
        let listed = parts.refined("Listed", [("state", state)]);
        let listed = parts.add(&format!("{name} listed"), listed);
        let mut page = parts.refined("Listing", [("entities", list(listed))]);
        let it = match columns {
            None => it
                .about(name, "List entities, ordered by id")
                .with("description", LOOKUP)
                .parameters(&["AfterId", "Limit", "Include", "MinOfRead", "Lookup"]),
            Some(columns) => {
                let of_views = &parts.own["schemas"]["ViewPage"];
                for member in ["groups", "scanned", "warnings"] {
                    page["properties"][member] = of_views["properties"][member].clone();
                }
                page["properties"]["next"]["description"] =
                    "Pass as `cursor`, or as `after` in a listing; null at the end".into();
                page["required"] = json!(["next"]);
                let indexed = columns.keys().filter(|column| !is_metadata(column));
                let it = it
                    .about(name, "List, query, count and aggregate entities")
                    .with("x-columns", json!(Vec::from_iter(indexed)))
                    .with("description", format!("{QUERY}\n\n{LOOKUP}"))
                    .parameters(&["AfterId", "Include"]);
                queried(it, &fields_of_type(entity.state.as_ref(), columns))
            }
        };
        it.returns(parts.add(&format!("{name} listing"), page)).problems(&[404])
    });
}

/// The schemas of a command, among the components.
#[derive(Clone)]
struct Schemas {
    request: Value,
    response: Value,
    refusal: Value,
}

fn add_command(
    draft: &mut Draft<'_>,
    (entity_type, name): (&str, &str),
    command: &DeclaredCommand,
    id: &Value,
) {
    let (wanted, mut added) = (format!("{entity_type}_{name}"), None);
    let mut describe = |operation: Operation, components: &mut Components| {
        let schemas = added.get_or_insert_with(|| schemas(components, &wanted, command));
        sending(operation, command, schemas.clone())
    };
    draft.add(&format!("POST /v1/entities/{entity_type}/{{id}}/{name}"), &wanted, |it, parts| {
        let whose = match (command.is_for_new, command.is_for_existing) {
            (true, true) => "an entity, creating it if necessary",
            (true, false) => "a new entity",
            (false, _) => "an existing entity",
        };
        let it = it.about(entity_type, &format!("Send `{name}` to {whose}")).parameter(id.clone());
        Operation { of_command: Some(entity_type.to_owned()), ..describe(it, parts) }
    });
    if command.is_for_new {
        let route = format!("POST /v1/entities/{entity_type}/{name}");
        draft.add(&route, &format!("{wanted}_with_new_id"), |it, parts| {
            let summary = format!("Send `{name}` to a new entity with a server-generated id");
            let rule = "The id is derived from the `Idempotency-Key`, which must be unique within \
                the entity type: the same key always refers to the same entity.";
            let it = it.about(entity_type, &summary).with("description", rule);
            describe(it, parts).headers("200", &["Location"])
        });
    }
}

fn sending(operation: Operation, command: &DeclaredCommand, schemas: Schemas) -> Operation {
    let recorded = match command.reads {
        true => "The command is read-only, so nothing is recorded",
        false => "The rejection is recorded, and every retry gets the same response",
    };
    let description = format!(
        "- [`rejected`](/problems/rejected): the handler rejected the command. {recorded}\n\
         - [`command-id-reused`](/problems/command-id-reused): the key was used for another request"
    );
    let content = json!({"application/problem+json": {"schema": schemas.refusal}});
    let mut operation = operation
        .parameters(&[if command.reads { "OptionalKey" } else { "IdempotencyKey" }, "IfMatch"])
        .takes("application/json", schemas.request)
        .returns(schemas.response)
        .problems(&[404, 410, 412, 504])
        .problems(if command.is_for_existing { &[] } else { &[409] })
        .response("422", json!({"description": description, "content": content}))
        .headers("200", &HANDLER_HEADERS)
        .headers("422", &HANDLER_HEADERS);
    operation.members["requestBody"]["required"] =
        (!command.request.as_ref().is_none_or(takes_null)).into();
    operation
}

fn schemas(components: &mut Components, name: &str, command: &DeclaredCommand) -> Schemas {
    let request = components.add_declared(&format!("{name} request"), command.request.as_ref());
    let response = components.add_declared(&format!("{name} response"), command.response.as_ref());
    let envelope = components.refined("Answer", [("response", response)]);
    let envelope = components.add(&format!("{name} answer"), envelope);
    let refusal = match &command.rejects {
        Some(rejects) if !rejects.is_empty() => refusal(components, name, rejects),
        Some(_) | None => named("Problem"),
    };
    Schemas { request, response: envelope, refusal }
}

/// A problem whose `rejection` is one of those that the command declares.
fn refusal(components: &mut Components, name: &str, rejects: &BTreeMap<String, Value>) -> Value {
    let mut rejections = Vec::new();
    for (code, schema) in rejects {
        let details = components.add_declared(&format!("{name} {code} details"), Some(schema));
        let exact = [("code", json!({"type": "string", "const": code})), ("details", details)];
        let mut rejection = components.refined("Rejection", exact);
        if !takes_null(schema) {
            rejection["required"] = json!(["code", "message", "details"]);
        }
        rejections.push(components.add(&format!("{name} {code}"), rejection));
    }
    let problem = components.refined("Problem", [("rejection", json!({"oneOf": rejections}))]);
    components.add(&format!("{name} problem"), problem)
}
