//! Applies the `[hooks]` settings, and checks their commands against the code.

use super::error::ServeError;
use crate::config::Extended;
use quokka_core::Creates;
use quokka_core::ids::ENTITY_ID_LIMIT;
use quokka_handler::HandlerSet;
use quokka_platform::calls::{Hook, Hooks};
use quokka_platform::metrics::HookOutcome;

/// An application may have built its settings without `load_extended`.
pub(super) fn build(extended: &Extended) -> Result<Vec<Hook>, ServeError> {
    let build = |(name, hook): (&String, &crate::config::Hook)| {
        hook.build(name).map_err(|(key, _)| ServeError::Call(format!("hooks.{name}.{key}")))
    };
    extended.hooks.iter().map(build).collect()
}

/// Activates the configured hooks, and logs what is wrong with their commands.
pub(super) fn activate(
    active: &Hooks,
    extended: &Extended,
    handlers: &HandlerSet,
) -> Result<(), ServeError> {
    let hooks = build(extended)?;
    HookOutcome::expect("");
    for hook in &hooks {
        HookOutcome::expect(&hook.name);
        warnings(hook, handlers).iter().for_each(|warning| tracing::warn!("{warning}"));
    }
    active.replace(hooks);
    Ok(())
}

/// Why deliveries would fail under this code, if they would.
pub(super) fn fault(hook: &Hook, handlers: &HandlerSet) -> Option<String> {
    let Hook { name, entity_type, command, .. } = hook;
    let code = handlers.get(entity_type);
    let reason = match code.and_then(|code| Some((code, code.commands().get(command)?))) {
        None => "does not exist",
        Some((_, Creates::Never)) => "does not create its entity",
        Some((code, _)) if code.entity_id_max() < ENTITY_ID_LIMIT => {
            "needs id = { maxLength: 64 } in its type"
        }
        Some(_) => return None,
    };
    Some(format!("hooks.{name} runs {entity_type}.{command}, which {reason}"))
}

pub(super) fn warnings(hook: &Hook, handlers: &HandlerSet) -> Vec<String> {
    let Hook { name, entity_type, command, .. } = hook;
    let code = handlers.get(entity_type).filter(|code| code.commands().contains_key(command));
    let public = code.filter(|code| !code.is_internal(command)).map(|_| {
        format!(
            "hooks.{name} runs {entity_type}.{command}, which is not internal, so clients can send \
             it without a signature"
        )
    });
    fault(hook, handlers).into_iter().chain(public).collect()
}
