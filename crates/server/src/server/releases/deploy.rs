//! Changes the active release: a deploy, a rollback, or `releases off`.
//!
//! The node that receives a deploy loads the code, runs the checks and stores a draft. It then asks
//! the other nodes to load the draft, which only shortens the switch. One statement activates it
//! (`store::code::rules`).

use super::checks::DIRECTORY;
use super::error::CodeError;
use super::loader::Code;
use super::peers::{REPORT_WITHIN, Reply};
use super::shared_checks::messages;
use super::switch::Serving;
use futures_util::future::join_all;
use quokka_core::{Member, NodeId};
use quokka_engine::rules::Checked;
use quokka_handler::HandlerSet;
use quokka_platform::clock::now_micros;
use quokka_server_http::releases::{CodeRequest, Deployed, Override, ReleaseRequest};
use quokka_storage::store::ServerPin;
use quokka_storage::store::code::releases::{self, Pointer, Release};
use std::time::Duration;

/// How long a node may take to load a draft, and to confirm that it serves a release.
const LOAD_WITHIN: Duration = Duration::from_secs(10);
/// How often a change is tried if other nodes make theirs first.
const ATTEMPTS_MAX: usize = 5;

impl Serving {
    /// Runs `attempt` until no other change, and no failover, interrupts it.
    pub(super) async fn retrying<F: Future<Output = Result<Deployed, CodeError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<Deployed, CodeError> {
        for _ in 0..ATTEMPTS_MAX {
            let pin = ServerPin::now();
            match pin.scope(Box::pin(attempt())).await {
                Err(CodeError::Overtaken) => {}
                Err(_) if self.parts.loader.store.has_server_changed(pin) => {}
                ended => return ended,
            }
        }
        Err(CodeError::Overtaken)
    }

    /// The pointer, whose code this node then serves. If that code does not load, a deploy must
    /// still be able to replace it. A dry run may be cancelled, so it switches nothing.
    async fn current_pointer(&self, dry_run: bool) -> Result<Pointer, CodeError> {
        self.partitions().log().refresh_catalog().await?;
        if dry_run {
            return Ok(self.known_pointer());
        }
        Ok(Box::pin(self.catch_up()).await.unwrap_or_else(|_| self.known_pointer()))
    }

    pub(super) async fn try_deploy(
        &self,
        request: &ReleaseRequest,
        caller: Option<&str>,
    ) -> Result<Deployed, CodeError> {
        let (loader, log) = (&self.parts.loader, self.partitions().log());
        let (read_start, expected) =
            (log.read_start(), self.current_pointer(request.dry_run).await?);
        let code = async {
            match request.rollback {
                Some(number) => {
                    loader.manifest(&self.rollback_target(number, expected).await?, true).await
                }
                None => loader.upload(request.entities.clone(), request.views.clone()).await,
            }
        };
        let reports =
            self.peers.request_all(self.parts.cluster.others(), CodeRequest::Report, REPORT_WITHIN);
        let (code, reports) = tokio::join!(code, reports);
        let (code, served) = (code?, self.manifest());
        let changes = code.manifest().changes(&served);
        let changed = expected.id.is_none()
            || self.partitions().release() != expected.id
            || !changes.is_empty();
        let mut deployed =
            Deployed { release: expected.active(), changed, changes, ..Deployed::default() };
        if !changed {
            // This may be the retry of a deploy whose commit is visible, but not durable yet.
            if !log.is_durable_since(read_start).await? {
                return Err(CodeError::Overtaken);
            }
            if request.allow.contains(&Override::Expiry) {
                let tables = loader.store.tables().await?;
                let trials = Box::pin(self.try_expiry(&code, &tables, true)).await?;
                deployed.warnings.extend(trials.into_iter().filter_map(|(_, it)| it.deletions));
                if !request.dry_run {
                    self.parts.activator.allow_expiry().await?;
                    tracing::info!(target: "quokka::audit", caller, "held expiry was allowed");
                }
            }
            let nodes = reachable(reports).unwrap_or_default();
            return Ok(match request.dry_run {
                true => self.without_switch(deployed, &nodes),
                false => self.announce(deployed, &nodes).await,
            });
        }
        let nodes = reachable(reports)?;
        let mut checked = self.check(&code, request).await?;
        deployed.warnings = std::mem::take(&mut checked.warnings);
        if request.dry_run {
            return Ok(self.without_switch(deployed, &nodes));
        }
        let draft = draft(&code, request, caller);
        let (digest, allowed) = (draft.digest.clone(), draft.allowed.join(","));
        deployed.release = Some(self.activate(code, &checked, draft, expected, &nodes).await?);
        tracing::info!(
            target: "quokka::audit",
            caller, release = deployed.release, digest, rollback = request.rollback, allowed,
            "a release was activated"
        );
        let mut deployed = self.announce(deployed, &nodes).await;
        // Tasks may have been set since the check.
        for warning in self.pending_warnings().await {
            if !deployed.warnings.contains(&warning) {
                deployed.warnings.push(warning);
            }
        }
        Ok(deployed)
    }

    /// Completes the result of a dry run, in which these nodes have responded.
    fn without_switch(&self, deployed: Deployed, nodes: &[Member]) -> Deployed {
        let missing = self.parts.cluster.others().into_iter().filter(|node| !nodes.contains(node));
        Deployed { missing_nodes: missing.map(|node| node.id).collect(), ..deployed }
    }

    /// Stores the code, has the nodes load it, and moves the pointer. Returns the release's number.
    async fn activate(
        &self,
        code: Code,
        checked: &Checked,
        draft: Release,
        expected: Pointer,
        nodes: &[Member],
    ) -> Result<u64, CodeError> {
        let (loader, store) = (&self.parts.loader, &*self.parts.loader.store);
        loader.store_sources(&code).await?;
        let id = releases::insert_draft(store, draft).await?;
        let (next, handlers) = (expected.next(Some(id)), code.handlers.clone());
        let activated = async {
            let prepare = CodeRequest::Prepare(id);
            let replies = self.peers.request_all(nodes.to_vec(), prepare, LOAD_WITHIN);
            let (code, replies) = tokio::join!(loader.with_tables(code), replies);
            reachable(replies)?;
            let code = code?;
            let refused = |error| CodeError::of_rules(error, &handlers, DIRECTORY);
            let prepared = self.parts.views.prepare_migrations(&handlers, &code.views).await;
            let preparation = prepared.map_err(refused)?;
            self.keep_prepared(id, code);
            let moved = self.parts.activator.move_pointer(checked, expected, next).await;
            preparation.finish(moved.is_ok()).await;
            moved.map_err(refused)
        };
        if let Err(error) = activated.await {
            // A draft that remains does no harm.
            let _ = releases::delete_draft(store, id).await;
            return Err(error);
        }
        Ok(next.number)
    }

    pub(super) async fn try_turn_off(&self, dry_run: bool) -> Result<Deployed, CodeError> {
        let (expected, mut nodes) =
            (self.current_pointer(dry_run).await?, self.parts.cluster.others());
        let changed = expected.id.is_some();
        let mut deployed = Deployed { release: expected.active(), changed, ..Deployed::default() };
        if changed {
            let reports = self.peers.request_all(nodes, CodeRequest::Report, REPORT_WITHIN).await;
            // A node that cannot serve the release is waiting for this.
            let capable = reports.into_iter().filter(|(_, reply)| matches!(reply, Reply::Done));
            let capable = capable.map(|(node, _)| node).collect();
            let replies = self.peers.request_all(capable, CodeRequest::CheckFiles, LOAD_WITHIN);
            let (own, replies) = tokio::join!(self.check_files(), replies);
            let (files, warnings) = own?;
            nodes = reachable(replies)?;
            deployed.changes = files.manifest().changes(&self.manifest());
            deployed.warnings = [messages(self.findings(&files)), warnings].concat();
        }
        if dry_run {
            return Ok(deployed);
        }
        if changed {
            let (nothing, next) = (Checked::default(), expected.next(None));
            *self.requested_off.lock() = Some(next);
            let moved = self.parts.activator.move_pointer(&nothing, expected, next).await;
            moved.map_err(|error| CodeError::of_rules(error, &HandlerSet::new(), ""))?;
            tracing::info!(release = expected.number, "the release was deactivated");
        }
        Ok(self.announce(Deployed { release: None, ..deployed }, &nodes).await)
    }

    /// Makes all nodes follow the pointer, and names those that do not confirm it. Only `expected`
    /// nodes are waited for as long as loading may take.
    async fn announce(&self, deployed: Deployed, expected: &[Member]) -> Deployed {
        let others = self.parts.cluster.others();
        let notify = async |node: &Member| {
            let limit = if expected.contains(node) { LOAD_WITHIN } else { REPORT_WITHIN };
            let reply = self.peers.request(node, CodeRequest::Follow, limit).await;
            (!matches!(reply, Reply::Done)).then(|| node.id.clone())
        };
        let (own, missing) = tokio::join!(self.follow_now(), join_all(others.iter().map(notify)));
        let own = own.is_err().then(|| self.parts.cluster.identity().node);
        let missing_nodes: Vec<NodeId> =
            own.into_iter().chain(missing.into_iter().flatten()).collect();
        Deployed { missing_nodes, building_views: self.building_views(), ..deployed }
    }

    /// Serves what the pointer names now, including its views.
    pub(super) async fn follow_now(&self) -> Result<(), CodeError> {
        self.partitions().log().refresh_catalog().await?;
        Box::pin(self.catch_up()).await?;
        self.wait_for_views().await;
        Ok(())
    }
}

fn draft(code: &Code, request: &ReleaseRequest, caller: Option<&str>) -> Release {
    let manifest = code.manifest();
    let of_rollback = request.rollback.map(|number| format!("rollback to release {number}"));
    let mut allowed = Vec::from_iter(request.allow.iter().map(|check| check.name().to_owned()));
    allowed.sort();
    allowed.dedup();
    Release {
        number: None,
        digest: manifest.digest(),
        created_at: now_micros(),
        caller: caller.map(str::to_owned),
        note: [of_rollback, request.note.clone()]
            .into_iter()
            .flatten()
            .reduce(|a, b| format!("{a}: {b}")),
        allowed,
        manifest: serde_json::json!(manifest).to_string(),
    }
}

/// The nodes that responded. Fails if one of them cannot serve the release.
fn reachable(replies: Vec<(Member, Reply)>) -> Result<Vec<Member>, CodeError> {
    let (mut nodes, mut refusals) = (Vec::new(), Vec::new());
    for (node, reply) in replies {
        match reply {
            Reply::Done => nodes.push(node),
            Reply::Refused(reason) => refusals.push(format!("node {}: {reason}", node.id)),
            Reply::Unreachable => {}
        }
    }
    CodeError::refuse_if_any(refusals).map(|()| nodes)
}
