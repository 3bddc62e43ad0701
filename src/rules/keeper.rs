//! Decides which code this node serves: its own, or that of the rules in force.
//!
//! Code with other rules than those in force is either new, and puts its own in force, or it was
//! served under earlier ones. Then this node is behind, and serves the code that the database has.

use super::error::RulesError;
use super::stored::Stored;
use super::switch::{self, HOLD_MAX, Switch};
use super::{in_force, trial};
use crate::core::{EntityType, NodeId};
use crate::handler::js;
use crate::handler::{HandlerSet, Handlers};
use crate::partition::{Partitions, keeps};
use crate::store::rules::Rules;
use crate::store::{Store, StoreError, sources};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// How often code and rules are compared where no command waits, and where one does.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(10);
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

/// The code that a node was given for a type.
#[derive(Clone)]
struct Own {
    handlers: Arc<dyn Handlers>,
    /// The last revision of the rules that it is known to have kept.
    revision: u64,
}

impl Own {
    fn is_behind(&self, rules: &Rules) -> bool {
        self.revision < rules.revision && self.handlers.description().shape <= rules.shape
    }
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
        let (store, log) = (&*self.store, self.partitions.log());
        log.look_at_archive().await?;
        let (mut all, mut served, mut switches) = (BTreeMap::new(), code.clone(), Vec::new());
        let mut warnings = Vec::new();
        for (entity_type, handlers) in code {
            let rules = log.rules(entity_type);
            let revision = self.admit(handlers, &rules, occasion, &mut warnings).await?;
            if revision < rules.revision {
                warnings.push(format!(
                    "{entity_type}: this node's code is not served, since newer code has another \
                     reshape or unique; to put it in force all the same, change its file"
                ));
                served.insert(entity_type.clone(), self.instead_of(handlers, &rules).await?);
            } else if revision > rules.revision {
                switches.push(Switch::new(Stored { store, log, entity_type }, &**handlers, rules));
            }
            all.insert(entity_type.clone(), Own { handlers: handlers.clone(), revision });
        }
        let switched = async {
            switch::prepare(&mut switches).await?;
            let mut own = self.own.lock().await;
            for switch in &mut switches {
                switch.commit().await?;
            }
            if !switches.is_empty() {
                log.look_at_archive().await?;
            }
            self.partitions.replace_handlers(served);
            *own = all;
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            Ok(warnings)
        }
        .await;
        switch::give_up(&switches).await;
        switched
    }

    /// The revision of the rules that code belongs to: an earlier one, that in force, or the next.
    async fn admit(
        &self,
        handlers: &Arc<dyn Handlers>,
        rules: &Rules,
        occasion: &Occasion,
        warnings: &mut Vec<String>,
    ) -> Result<u64, RulesError> {
        if handlers.is_retired() {
            return Ok(rules.revision);
        }
        let (store, entity_type, version) =
            (&*self.store, handlers.entity_type(), handlers.version());
        let own = self.own.lock().await.get(entity_type).cloned();
        let unchanged = own.filter(|own| own.handlers.version() == version);
        let noted = sources::revision(store, entity_type, version).await?;
        let is_asked_for = matches!(occasion, Occasion::Reload { .. }) && unchanged.is_none();
        if keeps(&**handlers, rules) {
            if is_asked_for || (noted.is_none() && unchanged.is_none()) {
                warnings.extend(self.try_on_documents(&**handlers, rules, occasion).await?);
            }
            if noted != Some(rules.revision)
                && let Err(error) =
                    sources::keep(store, entity_type, version, rules.revision, handlers.files())
                        .await
            {
                // The user may not be allowed to make a table, and never had to be.
                tracing::warn!(%entity_type, %error, "the code is not kept in quokka_handlers");
            }
            return Ok(rules.revision);
        }
        let shape = handlers.description().shape;
        let is_meant = is_asked_for || (*occasion == Occasion::StartAlone && shape >= rules.shape);
        let known =
            unchanged.or(noted.map(|revision| Own { handlers: handlers.clone(), revision }));
        if let Some(known) = known.filter(|known| known.is_behind(rules) && !is_meant) {
            return Ok(known.revision);
        }
        if let Occasion::Reload { old_nodes } = occasion
            && let Some(node) = old_nodes.first()
        {
            let reason =
                format!("reshape and unique need quokka 0.3.0 on all nodes: upgrade {node}");
            return Err(RulesError::Refused(entity_type.clone(), vec![reason]));
        }
        warnings.extend(self.try_on_documents(&**handlers, rules, occasion).await?);
        Ok(rules.revision + 1)
    }

    async fn try_on_documents(
        &self,
        handlers: &dyn Handlers,
        rules: &Rules,
        occasion: &Occasion,
    ) -> Result<Vec<String>, RulesError> {
        let (entity_type, code) = (handlers.entity_type(), handlers.description());
        let is_reload = matches!(occasion, Occasion::Reload { .. });
        let served = self.partitions.handlers().get(entity_type).cloned();
        let before = match served.filter(|served| is_reload && keeps(&**served, rules)) {
            Some(served) => Some(served),
            None => in_force::code(&*self.store, entity_type, rules, &self.js).await?,
        };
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
        loop {
            let are_known = tokio::select! {
                () = self.partitions.waits_for_rules() => false,
                () = log.has_other_edition() => false,
                () = sleep(LOOK_EVERY) => true,
            };
            // Others tell of a database that is away.
            if are_known || log.look_at_archive().await.is_ok() {
                let followed = async {
                    self.end_old_holds(&mut holds).await?;
                    self.keep_rules().await
                };
                if let Err(error) = followed.await {
                    tracing::error!(%error, "this node has no code for the rules in force");
                    sleep(LOOK_EVERY).await;
                }
            }
            sleep(PAUSE).await;
        }
    }

    async fn end_old_holds(&self, since: &mut HashMap<u64, Instant>) -> Result<(), StoreError> {
        let known = self.partitions.log().archived();
        since.retain(|held_by, _| known.rules.values().any(|rules| rules.held_by == *held_by));
        for (entity_type, rules) in known.rules.iter().filter(|(_, rules)| rules.held_by != 0) {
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

    async fn keep_rules(&self) -> Result<(), RulesError> {
        let all = self.own.lock().await;
        let mut went_back = false;
        for (entity_type, own) in all.iter() {
            let (rules, served) =
                (self.partitions.log().rules(entity_type), self.partitions.handlers());
            let is_right = |one: &Arc<dyn Handlers>| one.is_retired() || keeps(&**one, &rules);
            let handlers = if served.get(entity_type).is_none_or(is_right) {
                continue;
            } else if is_right(&own.handlers) {
                own.handlers.clone()
            } else if own.is_behind(&rules) && own.handlers.files().is_none() {
                continue;
            } else if own.is_behind(&rules) {
                self.instead_of(&own.handlers, &rules).await?
            } else {
                went_back = true;
                continue;
            };
            if is_right(&handlers) {
                let mut served = HandlerSet::clone(&served);
                served.insert(entity_type.clone(), handlers);
                self.partitions.replace_handlers(served);
            }
        }
        if went_back && let Ok(_turn) = self.turn.try_lock() {
            let code = all.iter().map(|(name, own)| (name.clone(), own.handlers.clone())).collect();
            drop(all);
            self.try_serve(&code, &Occasion::Join).await?;
        }
        Ok(())
    }
}
