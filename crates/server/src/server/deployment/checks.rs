//! The checks of a deploy that compare new code with the served code and the stored data. They
//! change nothing.

use super::error::CodeError;
use super::loader::Code;
use super::serving::Serving;
use crate::http::deployment::{Check, DeployRequest};
use crate::server::code::refuse_imports;
use quokka_codegen::Declared;
use quokka_codegen::changes::{self, Change, Verdict};
use quokka_core::EntityType;
use quokka_engine::hooks;
use quokka_engine::rules::{Checked, RulesError, trial};
use quokka_engine::tasks::{Unrunnable, unrunnable};
use quokka_storage::store::OpenError;
use quokka_views::{documents, generated};

/// The directory of the entity types, as messages name it.
pub const FOLDER: &str = "entities/";

impl Serving {
    /// Runs all checks. The result has the warnings.
    pub(super) async fn check(
        &self,
        code: &Code,
        request: &DeployRequest,
    ) -> Result<Checked, CodeError> {
        let (store, handlers) = (&*self.parts.loader.store, &code.handlers);
        self.parts.loader.rows(code)?;
        refuse_imports(store, &mut handlers.clone()).await.map_err(|error| match error {
            OpenError::Unsuitable(reason) => CodeError::refused([reason]),
            error => error.into(),
        })?;
        let tables = store.tables().await?;
        let checked = self.parts.keeper.check(handlers, &tables).await;
        let mut checked = checked.map_err(|error| CodeError::of_rules(error, handlers, FOLDER))?;
        if request.documents {
            self.check_documents(code, &tables).await?;
        }
        let (breaking, undecided) = self.changes_for_callers(code);
        let served = self.partitions().handlers();
        let Unrunnable { reasons, unchecked } = unrunnable(store, handlers, Some(&served)).await?;
        let mut refusals = Vec::new();
        for (check, findings) in [(Check::Callers, breaking), (Check::Tasks, reasons)] {
            // A rollback restores what callers had before, and is often urgent.
            let is_exempt = check == Check::Callers && request.rollback.is_some();
            if is_exempt || request.allow.contains(&check) {
                checked.warnings.extend(findings);
            } else if !findings.is_empty() {
                refusals.extend(findings);
                refusals.push(format!("to accept this, pass --allow {}", check.name()));
            }
        }
        if !refusals.is_empty() {
            let is_written = |name: &EntityType| documents::type_of(name.as_str()).is_none();
            let has_views = self.parts.views.versions().keys().any(is_written);
            if has_views && request.rollback.is_none() && request.views.is_empty() {
                refusals.push("no views were uploaded: pass --views DIR, or set views.path".into());
            }
            return Err(CodeError::refused(refusals));
        }
        let of_types = handlers.values().flat_map(|one| one.warnings());
        let of_views = code.views.iter().flat_map(|view| view.map.warnings());
        checked.warnings.extend(undecided.into_iter().chain(unchecked));
        checked.warnings.extend(of_types.chain(of_views).cloned());
        checked.warnings.extend(handlers.values().flat_map(|one| generated::warnings(&**one)));
        Ok(checked)
    }

    /// Checks that this node could serve its own files again. Returns them, and warnings.
    pub(super) async fn check_files(&self) -> Result<(Code, Vec<String>), CodeError> {
        let (code, tables) = (self.load_files().await?, self.parts.loader.store.tables().await?);
        let checked = self.parts.keeper.check(&code.handlers, &tables).await;
        let checked = checked.map_err(|error| CodeError::of_rules(error, &code.handlers, ""))?;
        Ok((code, checked.warnings))
    }

    /// The changes that break callers, and those that may.
    pub(super) fn changes_for_callers(&self, code: &Code) -> (Vec<String>, Vec<String>) {
        let views = self.parts.views.live();
        let views = views.iter().map(|(name, view)| (name, &*view.definition));
        let served = Declared::of(&self.partitions().handlers(), views);
        let views = code.views.iter().map(|view| (&view.name, &*view.definition));
        let (mut breaking, mut undecided) = (Vec::new(), Vec::new());
        for Change { words, verdict } in
            changes::between(&served, &Declared::of(&code.handlers, views))
        {
            match verdict {
                Verdict::Breaks => breaking.push(format!("breaks callers: {words}")),
                Verdict::Undecided => undecided.push(format!("may break callers: {words}")),
                Verdict::Safe => {}
            }
        }
        // A hook's command is internal, and so not part of the declarations.
        let served = self.partitions().handlers();
        for hook in self.parts.hooks.all().iter().filter(|it| hooks::fault(it, &served).is_none()) {
            let fault = hooks::fault(hook, &code.handlers);
            breaking.extend(fault.map(|fault| format!("breaks callers: {fault}")));
        }
        (breaking, undecided)
    }

    async fn check_documents(&self, code: &Code, tables: &[EntityType]) -> Result<(), CodeError> {
        let (store, log) = (&*self.parts.loader.store, self.partitions().log());
        for (name, handlers) in code.handlers.iter().filter(|(name, _)| tables.contains(name)) {
            let trial::Report { documents, misfits, named, .. } =
                trial::on_all(store, log, &**handlers).await?;
            if misfits > 0 {
                let named = named.iter().map(|(id, reason)| format!("{name}/{id}: {reason}"));
                let total = format!("{misfits} of {documents} documents are invalid");
                let refused = RulesError::Refused(name.clone(), named.chain([total]).collect());
                return Err(CodeError::of_rules(refused, &code.handlers, FOLDER));
            }
        }
        Ok(())
    }
}
