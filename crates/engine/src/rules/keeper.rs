//! Decides which code this node serves: its own, or that of the rules in force.
//!
//! Code with other rules than those in force is either new, and puts its own in force, or it was
//! served under earlier ones. Then this node is behind, and serves the code that the database has.

use super::error::RulesError;
use super::own::{self, Own, Standing};
use super::stored::Stored;
use super::switch::{self, HOLD_MAX, Switch};
use super::{in_force, trial};
use crate::partition::{Partitions, keeps};
use quokka_core::{EntityType, NodeId};
use quokka_handler::js;
use quokka_handler::{HandlerSet, Handlers};
use quokka_storage::store::rules::Rules;
use quokka_storage::store::{ServerPin, Store, StoreError, sources};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// How often code and rules are compared where no command waits, and where one does.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(10);
/// The longest pause between attempts to activate lost rules, each of which reads all documents.
const BACKOFF_MAX: Duration = Duration::from_secs(600);
/// How often code is tried to be put in force while other nodes do the same.
const TRIES_MAX: usize = 5;

/// Why code is to be served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Occasion {
    /// A server starts that knows of no others.
    StartAlone,
    /// A node starts among others, or finds that the database has lost the rules.
    Join,
    /// An operator asks for it.
    Reload {
        /// Nodes whose programs know no rules.
        old_nodes: Vec<NodeId>,
    },
}

/// When lost rules are activated again after an attempt was refused.
struct Backoff {
    next_at: Instant,
    pause: Duration,
}

/// Puts code in force, and follows the rules that other nodes put in force.
pub struct Keeper {
    store: Arc<dyn Store>,
    partitions: Partitions,
    js: js::Options,
    /// Locked while the handlers of the partitions are replaced.
    own: Mutex<BTreeMap<EntityType, Own>>,
    /// Locked while code is put in force, which may take minutes.
    turn: Mutex<()>,
}

impl Keeper {
    /// It has no code yet.
    pub fn new(store: Arc<dyn Store>, partitions: Partitions, js: js::Options) -> Keeper {
        Keeper { store, partitions, js, own: Mutex::default(), turn: Mutex::default() }
    }

    /// Serves this code, unless it does not fit what is stored. The tables of its types must exist.
    /// Gives back what it has warned of.
    pub async fn serve(
        &self,
        code: &HandlerSet,
        occasion: &Occasion,
    ) -> Result<Vec<String>, RulesError> {
        let _turn = self.turn.lock().await;
        for _ in 1..TRIES_MAX {
            match self.try_serve(code, occasion).await {
                Err(RulesError::Overtaken) => {}
                ended => return ended,
            }
        }
        self.try_serve(code, occasion).await
    }

    async fn try_serve(
        &self,
        code: &HandlerSet,
        occasion: &Occasion,
    ) -> Result<Vec<String>, RulesError> {
        let pin = ServerPin::now();
        match pin.scope(self.activate(code, occasion)).await {
            Err(_) if self.store.has_server_changed(pin) => Err(RulesError::Overtaken),
            outcome => outcome,
        }
    }

    async fn activate(
        &self,
        code: &HandlerSet,
        occasion: &Occasion,
    ) -> Result<Vec<String>, RulesError> {
        let (store, log) = (&*self.store, self.partitions.log());
        log.refresh_catalog().await?;
        let (mut all, mut served, mut switches) = (BTreeMap::new(), code.clone(), Vec::new());
        let mut warnings = Vec::new();
        for (entity_type, handlers) in code {
            let rules = log.rules(entity_type);
            let revision = match self.admit(handlers, &rules, occasion, &mut warnings).await? {
                Standing::Active => rules.revision,
                Standing::Next => {
                    let stored = Stored { store, log, entity_type };
                    switches.push(Switch::new(stored, &**handlers, rules.clone()));
                    rules.revision + 1
                }
                Standing::Behind(own) => {
                    warnings.push(format!(
                        "{entity_type}: this node's code is not served, since newer code has another \
                         reshape or unique; to activate it anyway, change its file"
                    ));
                    served.insert(entity_type.clone(), self.instead_of(handlers, &rules).await?);
                    all.insert(entity_type.clone(), Own { handlers: handlers.clone(), ..own });
                    continue;
                }
            };
            let before = self.own.lock().await.get(entity_type).map(|own| own.lineage.clone());
            let mut lineage = before.unwrap_or_default();
            if !lineage.contains(&own::identity(&rules)) {
                lineage.push(own::identity(&rules));
            }
            all.insert(entity_type.clone(), Own { handlers: handlers.clone(), revision, lineage });
        }
        let switched = async {
            switch::prepare(&mut switches).await?;
            let mut own = self.own.lock().await;
            for switch in &mut switches {
                switch.commit().await?;
            }
            if !switches.is_empty() {
                log.refresh_catalog().await?;
            }
            self.partitions.replace_handlers(served);
            *own = all;
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            Ok(warnings)
        }
        .await;
        // Also after a failover, which may have kept the hold.
        ServerPin::now().scope(switch::give_up(&switches)).await;
        switched
    }

    async fn admit(
        &self,
        handlers: &Arc<dyn Handlers>,
        rules: &Rules,
        occasion: &Occasion,
        warnings: &mut Vec<String>,
    ) -> Result<Standing, RulesError> {
        if handlers.is_retired() {
            return Ok(Standing::Active);
        }
        let (store, entity_type, version) =
            (&*self.store, handlers.entity_type(), handlers.version());
        let own = self.own.lock().await.get(entity_type).cloned();
        let unchanged = own.filter(|own| own.handlers.version() == version);
        let noted = sources::revision(store, entity_type, version).await?;
        let is_asked_for = matches!(occasion, Occasion::Reload { .. }) && unchanged.is_none();
        if keeps(&**handlers, rules) {
            if is_asked_for || (noted.is_none() && unchanged.is_none()) {
                let before = self.active_code(entity_type, rules, occasion).await?;
                let has_names = |code: &Arc<dyn Handlers>| !code.reshape_names().is_empty();
                let adds_names = has_names(handlers) && !before.as_ref().is_some_and(has_names);
                warnings.extend(self.try_on_documents(&**handlers, rules, occasion, before).await?);
                // Later code is compared with the code of the rules, so that must have the names.
                if adds_names {
                    return Ok(Standing::Next);
                }
            }
            if noted != Some(rules.revision)
                && let Err(error) =
                    sources::keep(store, entity_type, version, rules.revision, handlers.files())
                        .await
            {
                // The user may not be allowed to make a table, and never had to be.
                tracing::warn!(%entity_type, %error, "the code is not kept in quokka_handlers");
            }
            return Ok(Standing::Active);
        }
        let shape = handlers.description().shape;
        let is_meant = is_asked_for || (*occasion == Occasion::StartAlone && shape >= rules.shape);
        // A later revision is noted just before it is activated, so that proves nothing.
        let served_earlier = noted
            .filter(|revision| *revision < rules.revision)
            .map(|revision| Own { handlers: handlers.clone(), revision, lineage: Vec::new() });
        let known = unchanged.or(served_earlier);
        if let Some(known) = known.filter(|known| known.is_behind(rules) && !is_meant) {
            return Ok(Standing::Behind(known));
        }
        if let Occasion::Reload { old_nodes } = occasion
            && let Some(node) = old_nodes.first()
        {
            let reason =
                format!("reshape and unique need quokka 0.3.0 on all nodes: upgrade {node}");
            return Err(RulesError::Refused(entity_type.clone(), vec![reason]));
        }
        let before = self.active_code(entity_type, rules, occasion).await?;
        warnings.extend(self.try_on_documents(&**handlers, rules, occasion, before).await?);
        Ok(Standing::Next)
    }

    /// The code that new code is compared with: at a reload what this node serves, otherwise that of
    /// the rules.
    async fn active_code(
        &self,
        entity_type: &EntityType,
        rules: &Rules,
        occasion: &Occasion,
    ) -> Result<Option<Arc<dyn Handlers>>, StoreError> {
        let is_reload = matches!(occasion, Occasion::Reload { .. });
        let served = self.partitions.handlers().get(entity_type).cloned();
        let served = served.filter(|served| is_reload && keeps(&**served, rules));
        let is_stored = |served: &Arc<dyn Handlers>| *served.version() == rules.handler_version;
        if served.as_ref().is_some_and(|served| rules.shape == 0 || is_stored(served)) {
            return Ok(served);
        }
        let stored = in_force::code(&*self.store, entity_type, rules, &self.js).await?;
        let Some(served) = served else { return Ok(stored) };
        // Another node may have given names to the functions that this one has as a list.
        let has_other_names =
            |stored: &Arc<dyn Handlers>| stored.reshape_names() != served.reshape_names();
        Ok(stored.filter(has_other_names).or(Some(served)))
    }

    async fn try_on_documents(
        &self,
        handlers: &dyn Handlers,
        rules: &Rules,
        occasion: &Occasion,
        before: Option<Arc<dyn Handlers>>,
    ) -> Result<Vec<String>, RulesError> {
        let (entity_type, code) = (handlers.entity_type(), handlers.description());
        let is_reload = matches!(occasion, Occasion::Reload { .. });
        let mut warnings = in_force::compare(handlers, rules, before.as_deref())?;
        let before = before.filter(|before| before.description().shape == code.shape);
        match trial::on_newest(&*self.store, self.partitions.log(), handlers, before.as_deref())
            .await
        {
            // Its handlers may fill in what is missing, and a damaged document stops no other.
            Err(error) if !is_reload && before.is_none() && keeps(handlers, rules) => {
                tracing::warn!("{error}")
            }
            Err(RulesError::Store(error @ StoreError::Corrupt(_))) => {
                tracing::warn!(%entity_type, %error, "the code was not tried")
            }
            tried => warnings.extend(tried?),
        }
        Ok(warnings)
    }

    /// What is served in the place of code that is behind. Where there is nothing else it stays,
    /// and takes no commands.
    async fn instead_of(
        &self,
        own: &Arc<dyn Handlers>,
        rules: &Rules,
    ) -> Result<Arc<dyn Handlers>, StoreError> {
        let (entity_type, version) = (own.entity_type(), &rules.handler_version);
        let loaded = if own.files().is_some() {
            in_force::code(&*self.store, entity_type, rules, &self.js).await?
        } else {
            None
        };
        let Some(loaded) = loaded else {
            tracing::warn!(
                %entity_type, %version,
                "newer code has another reshape or unique: this node takes no commands of the type"
            );
            return Ok(own.clone());
        };
        tracing::warn!(
            %entity_type, %version,
            "newer code has another reshape or unique: \
             it is served from the database, not this node's file"
        );
        Ok(loaded)
    }

    /// Follows the rules in force. Runs for ever.
    pub async fn follow(&self) {
        let (log, mut holds) = (self.partitions.log(), HashMap::new());
        let (mut backoff, mut tables_checked) = (None, ServerPin::now());
        loop {
            let are_known = tokio::select! {
                () = self.partitions.waits_for_rules() => false,
                () = log.has_other_edition() => false,
                () = sleep(LOOK_EVERY) => true,
            };
            // Others tell of a database that is away.
            if are_known || log.refresh_catalog().await.is_ok() {
                let followed = async {
                    self.keep_tables(&mut tables_checked).await?;
                    self.end_old_holds(&mut holds).await?;
                    self.keep_rules(&mut backoff).await
                };
                self.partitions.check_code();
                if let Err(error) = followed.await {
                    tracing::error!(%error, "this node has no code for the rules in force");
                    sleep(LOOK_EVERY).await;
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Creates the tables of types again if a failover may have lost them.
    async fn keep_tables(&self, checked: &mut ServerPin) -> Result<(), StoreError> {
        let now = ServerPin::now();
        if self.store.has_server_changed(*checked) {
            let tables = self.store.tables().await?;
            for entity_type in self.partitions.handlers().keys().filter(|one| !tables.contains(one))
            {
                self.store.create_type(entity_type).await?;
            }
            *checked = now;
        }
        Ok(())
    }

    async fn end_old_holds(&self, since: &mut HashMap<u64, Instant>) -> Result<(), StoreError> {
        let catalog = self.partitions.log().catalog();
        since.retain(|held_by, _| catalog.rules.values().any(|rules| rules.held_by == *held_by));
        for (entity_type, rules) in catalog.rules.iter().filter(|(_, rules)| rules.held_by != 0) {
            if since.entry(rules.held_by).or_insert_with(Instant::now).elapsed() > HOLD_MAX
                && switch::release(&*self.store, entity_type, rules).await?
            {
                tracing::warn!(
                    %entity_type,
                    "new rules were not put in force in time: commands go on under those before"
                );
            }
        }
        Ok(())
    }

    async fn keep_rules(&self, backoff: &mut Option<Backoff>) -> Result<(), RulesError> {
        let all = self.own.lock().await;
        let mut lost = Vec::new();
        for (entity_type, own) in all.iter() {
            let rules = self.partitions.log().rules(entity_type);
            let is_right = |one: &Arc<dyn Handlers>| one.is_retired() || keeps(&**one, &rules);
            if !is_right(&own.handlers) && !own.is_behind(&rules) {
                lost.push(own.handlers.clone());
            } else if self.partitions.handlers().get(entity_type).is_none_or(is_right) {
                continue;
            } else if is_right(&own.handlers) {
                self.serve_if_right(own.handlers.clone(), &rules);
            } else if own.handlers.files().is_some() {
                self.serve_if_right(self.instead_of(&own.handlers, &rules).await?, &rules);
            }
        }
        if lost.is_empty() {
            *backoff = None;
            return Ok(());
        }
        let is_due = backoff.as_ref().is_none_or(|backoff| Instant::now() >= backoff.next_at);
        let Some(_turn) = self.turn.try_lock().ok().filter(|_| is_due) else { return Ok(()) };
        let code = all.iter().map(|(name, own)| (name.clone(), own.handlers.clone())).collect();
        drop(all);
        match self.try_serve(&code, &Occasion::Join).await {
            Err(error @ RulesError::Refused(..)) => {
                tracing::error!(%error, "the database has lost this node's reshape or unique, which cannot be activated again yet; serving the earlier code");
                for own in lost.iter().filter(|own| own.files().is_some()) {
                    self.serve_earlier_code(own.entity_type()).await?;
                }
                let pause = backoff.as_ref().map_or(LOOK_EVERY, |last| last.pause * 2);
                let pause = pause.min(BACKOFF_MAX);
                *backoff = Some(Backoff { next_at: Instant::now() + pause, pause });
                Ok(())
            }
            outcome => outcome.map(drop),
        }
    }

    fn serve_if_right(&self, handlers: Arc<dyn Handlers>, rules: &Rules) {
        if handlers.is_retired() || keeps(&*handlers, rules) {
            let mut served = HandlerSet::clone(&self.partitions.handlers());
            served.insert(handlers.entity_type().clone(), handlers);
            self.partitions.replace_handlers(served);
        }
    }

    /// Serves the code that wrote the type's newest event, or else that of the active rules. A type
    /// that never had rules has only the former.
    async fn serve_earlier_code(&self, entity_type: &EntityType) -> Result<(), StoreError> {
        let (store, log) = (&*self.store, self.partitions.log());
        let rules = log.rules(entity_type);
        let stored = Stored { store, log, entity_type };
        let newest = stored.read(&mut &stored.changed_last().await?[..]).await?;
        let versions = newest.into_iter().map(|event| event.handler_version).take(1);
        for handler_version in versions.chain([rules.handler_version.clone()]) {
            if self.partitions.handlers().get(entity_type).is_some_and(|one| keeps(&**one, &rules))
            {
                break;
            }
            let wanted = Rules { handler_version, ..rules.clone() };
            if let Some(code) = in_force::code(store, entity_type, &wanted, &self.js).await? {
                self.serve_if_right(code, &rules);
            }
        }
        Ok(())
    }
}
