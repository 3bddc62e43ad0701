//! What signals do to a server that runs.

use super::callers::{self, Reread};
use super::options::call_options;
use super::reload::reload_on_signal;
use super::replica::Watched;
use super::systemd::{notify, taking_time};
use crate::config::Config;
use crate::http::{Health, Reload};
use quokka_engine::cluster::{Cluster, JoinError};
use quokka_engine::tasks::Tasks;
use quokka_platform::access::Callers;
use quokka_platform::tls::Certificates;
use quokka_storage::store::Store;
use quokka_views::Views;
use sd_notify::NotifyState;
use std::io;
use std::sync::Arc;
use tokio::signal::ctrl_c;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

/// What SIGHUP has read again.
pub(super) struct Again {
    /// With which the server began.
    pub config: Config,
    pub callers: Arc<Callers>,
    pub reread: Option<Reread>,
    pub certificates: Arc<Certificates>,
    pub reload: Option<Reload>,
    pub store: Arc<dyn Store>,
    pub replica: Option<Watched>,
    pub tasks: Tasks,
    pub views: Views,
}

impl Again {
    /// Whatever is wrong with a part, the one before it stays.
    fn begin(&self) {
        let url = self.read_config().map(|config| config.storage.url);
        let url = url.filter(|_| self.has_login());
        let (store, rest) =
            (self.store.clone(), reload_on_signal(self.certificates.clone(), self.reload.clone()));
        let views = self.views.clone();
        // However long it takes, the server can be stopped.
        tokio::spawn(async move {
            if let Some(url) = url {
                match store.log_in_again(url.expose()).await {
                    Ok(()) => {
                        views.restart();
                        tracing::info!("logged in to the database again")
                    }
                    Err(error) => {
                        tracing::error!(%error, "storage.url is not taken; the one before stays")
                    }
                }
            }
            rest.await;
        });
    }

    fn has_login(&self) -> bool {
        self.config.storage.url.expose().starts_with("mysql:")
    }

    /// Reads the configuration, and puts in force who may ask, where calls go and where the replica is.
    fn read_config(&self) -> Option<Config> {
        let config = callers::read_again(&self.callers, self.reread.as_ref())?;
        let mut rest = Config { auth: self.config.auth.clone(), ..config.clone() };
        if self.has_login() {
            rest.storage.url = self.config.storage.url.clone();
        }
        if let (Some(replica), Some(url)) = (&self.replica, &config.storage.replica_url) {
            replica.open_again(url);
            rest.storage.replica_url = self.config.storage.replica_url.clone();
        }
        if let Ok(options) = call_options(&config) {
            self.tasks.call_to(options);
            rest.calls = self.config.calls.clone();
        }
        if rest != self.config {
            tracing::warn!(
                "settings outside of [auth] have changed, too: they take effect at the next start"
            );
        }
        Some(config)
    }
}

/// Waits for a signal to stop, or for the cluster to refuse the node, and leaves the cluster then.
/// `stopping` gets when that began, and why it was refused.
pub(super) fn leave_when_told(
    cluster: Cluster,
    health: Health,
    again: Again,
    stopping: oneshot::Sender<(Instant, Option<JoinError>)>,
) -> io::Result<impl Future<Output = ()>> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    Ok(async move {
        let (refused, delay) = loop {
            tokio::select! {
                _ = terminate.recv() => break (None, Some(again.config.shutdown.delay)),
                _ = ctrl_c() => break (None, None),
                error = cluster.refused() => break (Some(error), None),
                _ = hang_up.recv() => again.begin(),
            }
        };
        notify(NotifyState::Stopping);
        if let Some(delay) = delay.filter(|delay| !delay.is_zero()) {
            health.drain();
            tracing::info!(seconds = delay.as_secs_f64(), "draining: not ready, and still serving");
            tokio::select! {
                () = taking_time(sleep(delay)) => {}
                _ = terminate.recv() => {}
                _ = ctrl_c() => {}
            }
        }
        tracing::info!("stopping");
        let _ = stopping.send((Instant::now(), refused));
        cluster.say_farewell().await;
        cluster.close_links();
    })
}
