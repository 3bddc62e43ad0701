//! The index page, the health checks and the metrics.

use crate::protocol::{Body, Code, HttpResult, NOT_READY, body, json, with_headers};
use crate::state::Shared;
use crate::state::releases::{OwnFiles, ReleaseService, ServedCode};
use hyper::Response;
use hyper::header::CONTENT_TYPE;
use quokka_core::EntityType;
use quokka_handler::cpu;
use quokka_platform::access::{Access, Area, Right};
use quokka_platform::metrics;
use quokka_platform::program::{self, Program};
use quokka_platform::supervisor::{self, Failure};
use serde::Serialize;
use std::borrow::Cow;

#[derive(Serialize)]
struct Readiness {
    status: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reasons: Vec<Reason>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stopped_views: Vec<StoppedView>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<Reason>,
    #[serde(skip_serializing_if = "Option::is_none")]
    code: Option<ServedCode>,
}

#[derive(Serialize)]
struct Reason {
    code: &'static str,
    detail: Cow<'static, str>,
}

#[derive(Serialize)]
struct StoppedView {
    view: EntityType,
    reason: String,
}

/// The links that `GET /` returns.
const LINKS: &str = r#"{"entities":"/v1/entities/{type}","commands":"/v1/commands","bundles":"/v1/bundles","feed":"/v1/feed","views":"/v1/views","cluster":"/v1/cluster","ready":"/health/ready","metrics":"/metrics","openapi":"/v1/openapi.json"}"#;

/// `GET /`.
pub(crate) fn index(access: &Access) -> Response<Body> {
    let version = match access {
        // The version would reveal which vulnerabilities the server may have.
        Access::Nobody => String::new(),
        Access::Open(_) | Access::Of(_) => {
            let Program { version, commit, schema } = Program::this();
            let optimized = program::is_optimized();
            format!(r#""version":{version:?},"commit":{commit:?},"schema":{schema},"#)
                + &format!(r#""optimized":{optimized},"#)
        }
    };
    body::response(format!(r#"{{"name":"quokka",{version}"links":{LINKS}}}"#))
}

/// `GET /health/live`.
pub(crate) fn live() -> Response<Body> {
    body::response(r#"{"status":"live"}"#)
}

/// `GET /health/ready`.
pub(crate) async fn ready(shared: &Shared, access: &Access) -> HttpResult {
    let mut reasons = Vec::new();
    let mut add = |code: Code, detail: &'static str| {
        reasons.push(Reason { code: code.as_str(), detail: detail.into() })
    };
    if shared.stop.is_cancelled() || shared.app.health.is_draining() {
        add(Code::ShuttingDown, "the node is shutting down");
    }
    let code = async {
        let service = shared.app.releases.as_ref().filter(|_| !matches!(access, Access::Nobody))?;
        Some(code_with_warnings(&**service).await)
    };
    let (is_storage_ready, code) = tokio::join!(shared.app.health.is_storage_ready(), code);
    if !is_storage_ready {
        add(Code::StorageUnavailable, "the database is unreachable or does not accept writes");
    }
    if shared.app.partitions.check_code() {
        add(
            Code::StorageUnavailable,
            "this node lacks the code of the active release, or for a type's `reshape` or `unique`",
        );
    }
    // The reason that a view stopped can quote documents.
    let shows_views = access.allows(Right::Admin(Area::Views));
    let stopped = shared.app.views.stopped().into_iter().filter(|_| shows_views);
    let stopped = stopped.map(|(view, reason)| StoppedView { view, reason }).collect();
    let left_out = shared.app.cluster.is_left_out().then_some(Reason {
        code: "no-shards",
        detail: "the leader does not accept this node, so it owns no shards; check its log".into(),
    });
    let (code, mut warnings) = code.map_or((None, Vec::new()), |(code, all)| (Some(code), all));
    // A health check without a token may compare the whole body of a server that serves files.
    let code = code
        .filter(|code| access.name().is_some() || code.release.is_some() || !warnings.is_empty());
    warnings.extend(left_out);
    report_components(&supervisor::failing(), &mut reasons, &mut warnings);
    readiness(reasons, stopped, warnings, code)
}

fn report_components(failures: &[Failure], reasons: &mut Vec<Reason>, warnings: &mut Vec<Reason>) {
    for failure in failures {
        let name = failure.component.name();
        let detail = format!("the background job {name} has panicked recently; check the log");
        let list = if failure.prevents_readiness() { &mut *reasons } else { &mut *warnings };
        list.push(Reason { code: "job-failing", detail: detail.into() });
    }
}

async fn code_with_warnings(service: &dyn ReleaseService) -> (ServedCode, Vec<Reason>) {
    let (others, (code, files)) = (service.others().await, service.served());
    let differs = others.values().any(|other| other.digest != code.digest).then_some(Reason {
        code: "code-differs",
        detail: "another node serves different code; `quokka cluster` shows which".into(),
    });
    let of_files = match files {
        OwnFiles::Served => None,
        OwnFiles::Behind => Some(Reason {
            code: "code-behind",
            detail: "newer code has replaced some of this node's modules; update them and reload"
                .into(),
        }),
        OwnFiles::Ignored => Some(Reason {
            code: "files-ignored",
            detail: "this node's files differ from the active release, which is served instead"
                .into(),
        }),
    };
    (code, differs.into_iter().chain(of_files).collect())
}

/// A stopped view is reported, but the node stays ready because it can still handle commands. So
/// does a node without shards: its responses are correct, and a rolling upgrade that waited for it
/// might never reach the leader.
fn readiness(
    reasons: Vec<Reason>,
    stopped_views: Vec<StoppedView>,
    warnings: Vec<Reason>,
    code: Option<ServedCode>,
) -> HttpResult {
    let is_ready = reasons.is_empty();
    let (status, stopped_views) =
        if is_ready { ("ready", stopped_views) } else { ("not ready", Vec::new()) };
    let mut response =
        json::respond(&Readiness { status, reasons, stopped_views, warnings, code })?;
    if !is_ready {
        *response.status_mut() = NOT_READY;
    }
    Ok(response)
}

/// `GET /metrics`.
pub(crate) async fn metrics(shared: &Shared) -> Response<Body> {
    let response = body::response(render_metrics(shared).await);
    with_headers(response, [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")])
}

pub(super) async fn render_metrics(shared: &Shared) -> String {
    let app = &shared.app;
    app.health.measure().await;
    metrics::node::measure_process();
    metrics::node::QUEUE_LONGEST.set(app.partitions.longest_queue() as f64);
    metrics::node::QUEUE_BYTES.set(app.partitions.queue_bytes() as f64);
    metrics::queue_depth().set(app.partitions.queue_depth() as f64);
    metrics::oldest_append().set(app.partitions.oldest_append().as_secs_f64());
    let mut text = metrics::render(&app.metrics);
    if let Some((code, _)) = shared.app.releases.as_ref().map(|service| service.served()) {
        text += &metrics::node::code_info(code.release, &code.digest);
    }
    let mut usage = cpu::totals();
    for (name, code) in app.partitions.handlers().iter() {
        code.commands()
            .keys()
            .for_each(|it| _ = usage.entry((name.clone(), it.clone())).or_default());
    }
    text + &metrics::handler_usage(usage.iter().map(|(key, it)| (key, it.time, it.runs)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_not_ready_gives_all_its_reasons() {
        let ready = readiness(Vec::new(), Vec::new(), Vec::new(), None).unwrap();
        assert_eq!(
            (ready.status().as_u16(), ready.body().bytes()),
            (200, &br#"{"status":"ready"}"#[..])
        );
        let stopped =
            StoppedView { view: EntityType::trusted("share"), reason: "no \"disk\"".into() };
        let without_view = readiness(Vec::new(), vec![stopped], Vec::new(), None).unwrap();
        let expected =
            br#"{"status":"ready","stopped_views":[{"view":"share","reason":"no \"disk\""}]}"#;
        assert_eq!(
            (without_view.status().as_u16(), without_view.body().bytes()),
            (200, &expected[..])
        );
        let reason = |code: Code, detail: &'static str| Reason {
            code: code.as_str(),
            detail: detail.into(),
        };
        let reasons = vec![reason(Code::ShuttingDown, "a"), reason(Code::StorageUnavailable, "b")];
        let not_ready = readiness(reasons, Vec::new(), Vec::new(), None).unwrap();
        let expected = br#"{"status":"not ready","reasons":[{"code":"shutting-down","detail":"a"},{"code":"storage-unavailable","detail":"b"}]}"#;
        assert_eq!((not_ready.status().as_u16(), not_ready.body().bytes()), (503, &expected[..]));
    }

    #[test]
    fn only_an_essential_job_that_keeps_panicking_makes_the_node_unready() {
        use supervisor::Component::{Archive, Code};
        for (component, panics, status, list) in
            [(Code, 1, 200, "warnings"), (Code, 3, 503, "reasons"), (Archive, 100, 200, "warnings")]
        {
            let (mut reasons, mut warnings) = (Vec::new(), Vec::new());
            report_components(&[Failure { component, panics }], &mut reasons, &mut warnings);
            let response = readiness(reasons, Vec::new(), warnings, None).unwrap();
            let body: serde_json::Value = serde_json::from_slice(response.body().bytes()).unwrap();
            assert_eq!(response.status().as_u16(), status, "{body}");
            assert_eq!(body[list][0]["code"], "job-failing");
            assert!(body[list][0]["detail"].as_str().unwrap().contains(component.name()));
        }
    }

    #[test]
    fn the_index_is_json() {
        let index = index(&Access::open());
        let value: serde_json::Value = serde_json::from_slice(index.body().bytes()).unwrap();
        assert_eq!(value["name"], "quokka");
    }
}
