//! Gives each view with search columns the newest tokenizer that all nodes know.
//!
//! A generation is written and queried with one tokenizer, so changing that takes a rebuild, during
//! which the current generation serves queries. Older nodes would use their own tokenizer on any
//! generation. Views therefore change only after the last of them has left, and change back if one
//! returns.

use super::registry::REQUEST_MAX;
use super::versions::newest;
use crate::catalog::{Generation, GenerationStatus};
use crate::code::module::Module;
use crate::definition::search::Tokenizer;
use crate::definition::{DATABASE, Definition};
use crate::owners::ProgressRequest;
use crate::views::{Modules, Views};
use quokka_storage::store::StoreError;
use std::sync::Arc;
use tokio::time::timeout;

impl Views {
    /// Whether the rows of a view have tokens, as far as this node knows its sink.
    fn has_tokens(&self, definition: &Definition) -> bool {
        let sink = self.0.parts.sinks.get(&definition.sink);
        !definition.search.is_empty()
            && sink.map_or(definition.sink == DATABASE, |sink| sink.has_search())
    }

    /// The newest tokenizer that all nodes know, or `None` if that is uncertain.
    async fn common_tokenizer(&self, module: &Module) -> Option<Tokenizer> {
        let (view, generation) = (module.name.clone(), ProgressRequest::HAS_UNICODE);
        let request = ProgressRequest { view, generation, places: Vec::new(), wait_ms: 0 };
        let have_unicode = timeout(REQUEST_MAX, self.0.parts.owners.ask_all(&request)).await;
        Some(if have_unicode.ok()?? { Tokenizer::Unicode } else { Tokenizer::Legacy })
    }

    /// The definition for the generation of a module that follows the `known` ones.
    pub(super) async fn next_definition(
        &self,
        module: &Module,
        known: &[Generation],
    ) -> Arc<Definition> {
        if !self.has_tokens(&module.definition) {
            return module.definition.clone();
        }
        let before = newest(known).map(|it| &it.definition).filter(|it| self.has_tokens(it));
        let unchanged = before.unwrap_or(&module.definition).tokenizer;
        let tokenizer = self.common_tokenizer(module).await.unwrap_or(unchanged);
        Arc::new(Definition { tokenizer, ..(*module.definition).clone() })
    }

    /// Starts a rebuild of each view whose newest generation has another tokenizer.
    pub(super) async fn change_tokenizers(&self, modules: &Modules) -> Result<(), StoreError> {
        let live = self.live();
        let searchable = modules.by_name.values().filter_map(|module| {
            let view = live.get(&module.name)?;
            let definition = view.building.as_ref().map_or(&view.definition, |it| &it.definition);
            self.can_change(module, definition).then_some((module, definition.tokenizer))
        });
        let searchable = Vec::from_iter(searchable);
        let Some((any, _)) = searchable.first() else { return Ok(()) };
        let Some(common) = self.common_tokenizer(any).await else { return Ok(()) };
        for (module, _) in searchable.iter().filter(|(_, tokenizer)| *tokenizer != common) {
            self.change_tokenizer(module, common).await?;
        }
        Ok(())
    }

    /// A rebuild without all events would be impossible, or lose rows.
    fn can_change(&self, module: &Module, definition: &Definition) -> bool {
        self.has_tokens(definition) && !self.lacks_events(&module.name, definition)
    }

    /// Inserts a generation with the code of the newest one.
    async fn change_tokenizer(
        &self,
        module: &Module,
        tokenizer: Tokenizer,
    ) -> Result<(), StoreError> {
        let (catalog, view) = (&self.0.catalog, &module.name);
        let known = catalog.generations().await?.remove(view).unwrap_or_default();
        let is_due = |it: &&Generation| {
            it.definition.tokenizer != tokenizer && self.can_change(module, &it.definition)
        };
        let Some(newest) = newest(&known).filter(is_due) else { return Ok(()) };
        let code = catalog.code(view, newest.number).await?;
        // The code of a view in Rust is not stored, so only the nodes that have it can build it.
        if code.is_none() && !module.is_generated() && module.version != newest.version {
            return Ok(());
        }
        let next = Generation {
            number: known[0].number + 1,
            version: newest.version.clone(),
            status: GenerationStatus::Building,
            definition: Arc::new(Definition { tokenizer, ..(*newest.definition).clone() }),
            reason: None,
        };
        catalog.insert_generation(view, &next, code.as_ref()).await?;
        tracing::info!(%view, generation = next.number, ?tokenizer, "rebuilding a search index");
        self.0.refresh_now.notify_one();
        Ok(())
    }
}
