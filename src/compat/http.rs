//! The parts from which a program could assemble the HTTP server, as they were released.

use super::convert::convert;
use super::erasure::Eraser;
use super::view::Views;
use metrics_exporter_prometheus::PrometheusHandle;
use quokka_core::LogIdentity;
use quokka_engine::cluster::Cluster;
use quokka_engine::feed::Feed;
use quokka_engine::partition::Partitions;
use quokka_engine::rules::Migrator;
use quokka_engine::tasks::Tasks;
use quokka_maintenance::archive::Archiver;
use quokka_platform::access::{Access, Callers};
use quokka_platform::tls::Acceptor;
use quokka_server_http::{self as internal, Health, Reload, Types};
use quokka_storage::log::archive::Archive;
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

#[derive(Debug, Clone)]
pub struct Options {
    pub node: String,
    pub origins: Vec<String>,
    pub hosts: Vec<String>,
    pub has_console: bool,
    pub tells_causes: bool,
    pub body_max: usize,
    pub bulk_line_max: usize,
    pub bulk_spill_max: u64,
    pub bulk_window: usize,
    pub bundle_max: usize,
    pub unread_max: usize,
    pub header_timeout: Duration,
    pub header_bytes_max: usize,
    pub body_timeout: Duration,
    pub caller_rate: Option<NonZeroU32>,
    pub connections_max: usize,
    pub files_reserved: u64,
    pub idle_timeout: Duration,
    pub grace: Duration,
    pub tls: Option<Acceptor>,
}

convert! {
    Options => internal::Options {
        node, origins, hosts, has_console, body_max, bulk_line_max, bulk_spill_max,
        bulk_window, bundle_max, unread_max, header_timeout, header_bytes_max, body_timeout,
        caller_rate, connections_max, files_reserved, idle_timeout, grace, tls;
        shows_causes: |options| options.tells_causes
    }
}

pub struct App {
    pub callers: Arc<Callers>,
    pub partitions: Partitions,
    pub cluster: Cluster,
    pub options: Options,
    pub feed: Feed,
    pub views: Views,
    pub archive: Arc<Archive>,
    pub archiver: Option<Arc<Archiver>>,
    pub eraser: Arc<Eraser>,
    pub reshaper: Migrator,
    pub tasks: Tasks,
    pub health: Health,
    pub reload: Option<Reload>,
    pub metrics: PrometheusHandle,
    pub identity: LogIdentity,
    pub operators: Option<TcpListener>,
}

impl App {
    pub fn types<'a>(&self, access: &'a Access) -> Types<'a> {
        Types::new(self.partitions.handlers(), access)
    }
}

pub async fn serve(
    listener: TcpListener,
    app: App,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    let app = internal::App {
        callers: app.callers,
        partitions: app.partitions,
        cluster: app.cluster,
        options: app.options.into(),
        feed: app.feed,
        views: app.views.0,
        archive: app.archive,
        archiver: app.archiver,
        eraser: Arc::new(app.eraser.internal()),
        migrator: app.reshaper,
        tasks: app.tasks,
        health: app.health,
        reload: app.reload,
        metrics: app.metrics,
        identity: app.identity,
        operators: app.operators,
        releases: None,
        hooks: Arc::default(),
        deliveries: None,
    };
    internal::serve(listener, app, shutdown).await
}
