//! View modules as they were released, and the ways to make one.

use super::definition::Definition;
use async_trait::async_trait;
use quokka_core::EntityType;
use quokka_handler::HandlersUnavailable;
use quokka_handler::js::{LoadError, Options, Problem, Sources};
use quokka_storage::log::Entry;
use quokka_views::catalog::Code;
use quokka_views::code::module as internal;
use quokka_views::code::module::Mapped;
use quokka_views::definition::KnownNames;
use quokka_views::{RecordedEvent, ViewError};
use serde::Serialize;
use std::path::Path;
use std::sync::Arc;

/// A view whose function is written in Rust.
///
/// The definition has the same fields as a JavaScript view module, and the function returns what
/// `map` returns there. Change the version whenever the function changes, so that the view is
/// rebuilt.
///
/// ```
/// use quokka::view::View;
/// use serde_json::json;
/// #[derive(serde::Deserialize)]
/// struct Account { balance: u64 }
///
/// let definition = json!({
///     "from": ["account"],
///     "columns": { "balance": "integer" },
///     "indexes": [["balance"]]
/// });
/// let view = View::new("account_by_balance", "1", definition, |event| {
///     let account: Account = event.state()?;
///     Ok(json!({ "key": event.entity_id(), "set": { "balance": account.balance } }))
/// });
/// ```
pub struct View(pub(crate) quokka_views::View);

impl View {
    /// Creates a view. It is validated when it is served.
    pub fn new<T: Serialize>(
        name: impl Into<String>,
        version: impl Into<String>,
        definition: serde_json::Value,
        map: impl Fn(&RecordedEvent<'_>) -> Result<T, String> + Send + Sync + 'static,
    ) -> View {
        View(quokka_views::View::new(name, version, definition, map))
    }

    /// Validates the view and prepares it for serving.
    pub fn build(self, known: &KnownNames) -> Result<Module, ViewError> {
        self.0.build(known).map(Module::from)
    }
}

#[async_trait]
pub trait Map: Send + Sync + 'static {
    async fn map(&self, entries: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable>;

    /// The module that this function was loaded with. It has what [`Module`] has no field for.
    #[doc(hidden)]
    fn loaded(&self) -> Option<&internal::Module> {
        None
    }
}

#[async_trait]
impl Map for internal::Module {
    async fn map(&self, entries: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable> {
        self.map.map(entries).await
    }

    fn loaded(&self) -> Option<&internal::Module> {
        Some(self)
    }
}

/// A program's own function.
struct Custom(Arc<dyn Map>);

#[async_trait]
impl internal::Map for Custom {
    async fn map(&self, entries: &[Arc<Entry>]) -> Result<Mapped, HandlersUnavailable> {
        self.0.map(entries).await
    }
}

pub struct Module {
    pub name: EntityType,
    pub definition: Arc<Definition>,
    pub version: String,
    pub code: Option<Code>,
    pub map: Arc<dyn Map>,
}

impl Module {
    pub fn problems(&self) -> Vec<Problem> {
        self.map.loaded().map(|loaded| loaded.problems.clone()).unwrap_or_default()
    }
}

impl From<internal::Module> for Module {
    fn from(module: internal::Module) -> Module {
        Module {
            name: module.name.clone(),
            definition: Definition::of(&module.definition),
            version: module.version.clone(),
            code: module.files.as_deref().cloned(),
            map: Arc::new(module),
        }
    }
}

impl From<Module> for internal::Module {
    fn from(Module { name, definition, version, code, map }: Module) -> internal::Module {
        let (mut definition, files) = (definition.internal(), code.map(Arc::new));
        let Some(loaded) = map.loaded() else {
            let (warnings, problems) = Default::default();
            let (definition, map) = (Arc::new(definition), Arc::new(Custom(map)));
            return internal::Module { name, definition, version, files, warnings, problems, map };
        };
        definition.totals = loaded.definition.totals.clone();
        definition.retain = loaded.definition.retain;
        definition.partial = loaded.definition.partial;
        definition.replace = loaded.definition.replace;
        definition.weights = loaded.definition.weights.clone();
        let definition = Arc::new(definition);
        internal::Module { name, definition, version, files, ..loaded.clone() }
    }
}

pub async fn load(
    folder: &Path,
    known: &KnownNames,
    options: &Options,
) -> Result<Vec<Module>, LoadError> {
    load_beside(folder, None, known, options).await
}

pub async fn load_beside(
    folder: &Path,
    entities: Option<&Path>,
    known: &KnownNames,
    options: &Options,
) -> Result<Vec<Module>, LoadError> {
    let sources = internal::read_sources(folder, entities).await?;
    load_sources(&sources, &folder.display().to_string(), Some(known), options).await
}

pub async fn load_sources(
    own: &Sources,
    label: &str,
    known: Option<&KnownNames>,
    options: &Options,
) -> Result<Vec<Module>, LoadError> {
    let modules = internal::load(own, label, known, options).await?;
    Ok(modules.into_iter().map(Module::from).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_module_keeps_the_options_that_it_has_no_field_for() {
        let definition = json!({
            "from": ["sale"],
            "columns": { "price": "integer" },
            "totals": [{ "sum": ["price"] }],
            "retain": true,
        });
        let known =
            KnownNames { types: [EntityType::trusted("sale")].into(), ..Default::default() };
        let module = View::new("sales", "1", definition, |_| Ok(())).build(&known).unwrap();
        let definition = internal::Module::from(module).definition;
        assert!(definition.retain && definition.totals[0].sum == ["price"]);
    }
}
