//! What the HTTP endpoints call.

use super::error::CodeError;
use super::switch::Serving;
use async_trait::async_trait;
use quokka_core::NodeId;
use quokka_server_http::ReloadError;
use quokka_server_http::releases::{
    CodeRequest, CodeResponse, Deployed, OwnFiles, ReleaseRequest, ReleaseService, Releases,
    ServedCode,
};
use quokka_storage::store::StoreError;
use std::collections::BTreeMap;

#[async_trait]
impl ReleaseService for Serving {
    fn is_enabled(&self) -> bool {
        self.parts.loader.config.handlers.deploy && !self.parts.is_compiled
    }

    async fn publish(
        &self,
        request: ReleaseRequest,
        caller: Option<&str>,
    ) -> Result<Deployed, ReloadError> {
        Ok(self.retrying(|| self.try_deploy(&request, caller)).await?)
    }

    async fn turn_off(&self, dry_run: bool) -> Result<Deployed, ReloadError> {
        Ok(self.retrying(|| self.try_turn_off(dry_run)).await?)
    }

    async fn list(&self, limit: usize) -> Result<Releases, StoreError> {
        self.releases(limit).await
    }

    fn served(&self) -> (ServedCode, OwnFiles) {
        self.report()
    }

    async fn others(&self) -> BTreeMap<NodeId, ServedCode> {
        self.peers.reports().await
    }

    async fn respond(&self, request: CodeRequest) -> CodeResponse {
        // A node without its database is like an unreachable one: it catches up later.
        let is_lasting = |error: &CodeError| !error.is_transient();
        let refusal = match request {
            CodeRequest::Report => self.refusal(),
            CodeRequest::Prepare(id) => {
                let loaded = self.load_release(id, true).await;
                loaded.map(|code| self.keep_prepared(id, code)).err().filter(is_lasting)
            }
            CodeRequest::CheckFiles => self.check_files().await.err().filter(is_lasting),
            CodeRequest::Follow => self.follow_now().await.err(),
        };
        CodeResponse { code: self.report().0, refusal: refusal.map(|error| error.to_string()) }
    }
}
