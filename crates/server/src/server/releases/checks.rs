//! The checks of a deploy that compare new code with the served code and the stored data. They
//! change nothing.

use super::error::{CodeError, in_file_of};
use super::loader::Code;
use super::shared_checks;
use super::shared_checks::Finding;
use super::switch::Serving;
use crate::server::code::refuse_imports;
use crate::server::retention;
use quokka_core::EntityType;
use quokka_engine::rules::Checked;
use quokka_engine::rules::dry_run::{self, ExpiryTrial};
use quokka_engine::tasks::{Unrunnable, unrunnable};
use quokka_server_http::releases::{Override, ReleaseRequest};
use quokka_storage::store::OpenError;
use quokka_storage::store::StoreError;
use quokka_views::code::generated;
use quokka_views::collection::documents;
use quokka_views::offload::offload;
use quokka_views::{check_kept_rows, job_filter};

/// The directory of the entity types, as messages name it.
pub(super) const DIRECTORY: &str = "entities/";

impl Serving {
    /// Runs all checks. The result has the warnings.
    pub(super) async fn check(
        &self,
        code: &Code,
        request: &ReleaseRequest,
    ) -> Result<Checked, CodeError> {
        let (store, handlers) = (&*self.parts.loader.store, &code.handlers);
        let texts = handlers.values().filter_map(|it| it.texts());
        let bytes = texts.map(|it| it.values().map(|text| text.len()).sum::<usize>()).sum();
        offload(bytes, || self.parts.loader.rows(code).map(drop)).await?;
        CodeError::refuse_if_any(retention::too_short(&self.parts.loader.config, handlers))?;
        refuse_imports(store, &mut handlers.clone()).await.map_err(|error| match error {
            OpenError::Unsuitable(reason) => CodeError::refused([reason]),
            error => error.into(),
        })?;
        let tables = store.tables().await?;
        let checked = self.parts.activator.check(handlers, &tables).await;
        let mut checked =
            checked.map_err(|error| CodeError::of_rules(error, handlers, DIRECTORY))?;
        if request.documents {
            self.check_documents(code, &tables).await?;
        }
        let mut found = self.findings(code);
        let served = self.partitions().handlers();
        let Unrunnable { reasons, unchecked } =
            unrunnable(store, handlers, Some(&served), Some(job_filter)).await?;
        let of_task = |message| Finding { check: Some(Override::Tasks), message };
        found.extend(reasons.into_iter().map(of_task).chain(unchecked.map(Finding::warning)));
        let is_allowed = request.allow.contains(&Override::Expiry);
        let is_rollback = request.rollback.is_some();
        for (name, trial) in self.try_expiry(code, &tables, is_allowed).await? {
            // The code of a rollback cannot be corrected.
            if !is_rollback {
                self.refuse_new_failures(&name, &trial).await?;
            }
            let of_expiry = |message| Finding { check: Some(Override::Expiry), message };
            found.extend(trial.deletions.map(of_expiry));
            found.extend(trial.failures.into_values().next().map(Finding::warning));
            checked.expiry.insert(name, Some(trial.time).filter(|_| !is_allowed));
        }
        let warnings =
            shared_checks::judge(found, &request.allow, is_rollback).map_err(|mut refusals| {
                let is_written = |name: &EntityType| documents::type_of(name.as_str()).is_none();
                let has_views = self.parts.views.versions().keys().any(is_written);
                if has_views && !is_rollback && request.views.is_empty() {
                    refusals
                        .push("no views were uploaded: pass --views DIR, or set views.path".into());
                }
                CodeError::refused(refusals)
            })?;
        checked.warnings.extend(warnings.into_iter().chain(shared_checks::lints(code)));
        checked.warnings.extend(self.unfit_documents(code, &tables).await?);
        Ok(checked)
    }

    /// Checks that this node could serve its own files again. Returns them, and warnings.
    pub(super) async fn check_files(&self) -> Result<(Code, Vec<String>), CodeError> {
        let (code, tables) = (self.load_files().await?, self.parts.loader.store.tables().await?);
        let checked = self.parts.activator.check(&code.handlers, &tables).await;
        let refused = |error| CodeError::of_rules(error, &code.handlers, "");
        let checked = checked.map_err(refused)?;
        let (store, log) = (&self.parts.loader.store, self.partitions().log());
        check_kept_rows(store, log, &code.handlers, &code.views).await.map_err(refused)?;
        Ok((code, checked.warnings))
    }

    /// Tries the `expires` of the changed types, or else of all, on stored documents.
    pub(super) async fn try_expiry(
        &self,
        code: &Code,
        tables: &[EntityType],
        includes_unchanged: bool,
    ) -> Result<Vec<(EntityType, ExpiryTrial)>, StoreError> {
        let (store, log) = (&*self.parts.loader.store, self.partitions().log());
        let (served, mut trials) = (self.partitions().handlers(), Vec::new());
        for (name, handlers) in &code.handlers {
            let is_same = served.get(name).is_some_and(|it| it.version() == handlers.version());
            if handlers.lifetime().expires
                && (includes_unchanged || !is_same)
                && tables.contains(name)
            {
                trials.push((name.clone(), dry_run::expiry(store, log, &**handlers).await?));
            }
        }
        Ok(trials)
    }

    /// Refuses an `expires` that fails on a stored document, which would then be kept for ever. If
    /// the served code fails on that document too, it does not block a change to something else.
    pub(super) async fn refuse_new_failures(
        &self,
        name: &EntityType,
        trial: &ExpiryTrial,
    ) -> Result<(), CodeError> {
        if trial.failures.is_empty() {
            return Ok(());
        }
        let (store, log) = (&*self.parts.loader.store, self.partitions().log());
        let served = self.partitions().handlers().get(name).cloned();
        let ids = Vec::from_iter(trial.failures.keys().cloned());
        let newly_failing = match served {
            Some(served) if served.lifetime().expires => {
                Box::pin(dry_run::first_with_valid_expiry(store, log, &*served, &ids)).await?
            }
            _ => ids.first().cloned(),
        };
        let advice = "let expires return a valid time or null for such documents";
        match newly_failing.and_then(|id| trial.failures.get(&id)) {
            Some(failure) => Err(CodeError::refused([failure.clone(), advice.to_owned()])),
            None => Ok(()),
        }
    }

    /// Warns if the most recently changed documents do not fit the columns of a changed `query`, or
    /// if a changed view needs dropped events.
    pub(super) async fn unfit_documents(
        &self,
        code: &Code,
        tables: &[EntityType],
    ) -> Result<Vec<String>, StoreError> {
        let (store, log) = (&*self.parts.loader.store, self.partitions().log());
        let (served, mut warnings) = (self.parts.views.versions(), Vec::new());
        for view in code.views.iter().filter(|it| served.get(&it.name) != Some(&it.version)) {
            let name = documents::type_of(view.name.as_str());
            warnings.extend(self.parts.views.cannot_build(&view.name, &view.definition));
            let name = name.filter(|_| view.definition.column(documents::UNFIT).is_some());
            let handlers = name.and_then(|name| code.handlers.get(name));
            if let Some(handlers) = handlers.filter(|it| tables.contains(it.entity_type())) {
                let states = dry_run::newest_states(store, log, &**handlers).await?;
                let bytes = states.iter().map(|(_, state)| state.len()).sum();
                warnings.extend(offload(bytes, || generated::unfit_in(view, &states)).await);
            }
        }
        Ok(warnings)
    }

    async fn check_documents(&self, code: &Code, tables: &[EntityType]) -> Result<(), CodeError> {
        let (store, log) = (&*self.parts.loader.store, self.partitions().log());
        let mut errors = Vec::new();
        for (name, handlers) in code.handlers.iter().filter(|(name, _)| tables.contains(name)) {
            let dry_run::Report { documents, misfits, named, .. } =
                dry_run::on_all(store, log, &**handlers).await?;
            if misfits > 0 {
                let named = named.iter().map(|(id, reason)| format!("{name}/{id}: {reason}"));
                let total = format!("{misfits} of {documents} documents are invalid");
                errors.extend(in_file_of(Some(&**handlers), DIRECTORY, named.chain([total])));
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(CodeError::Refused(errors)) }
    }
}
