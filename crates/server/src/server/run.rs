//! Starts the components in order, and stops them in reverse order.

use super::callers::{self, Reread, follow_keys, refuse_open};
use super::code::{js_options, known, without_absent_directories};
use super::error::ServeError;
use super::hooks;
use super::local::{self, Ready};
use super::options::{
    certificate_files, destinations, feed_options, http_options, partition_options, sinks,
    trace_options,
};
use super::ownership::{join_cluster, own_url, refuse_old_peers, view_parts};
use super::releases::{self, Code, CodeError, Loader, Serving};
use super::replica::Watched;
use super::retention::ArchivePolicy;
use super::signals::{Reloader, wait_for_shutdown};
use super::storage::{open_store, refuse_archive_parameters, retry_within};
use super::stores;
use super::systemd::{extending_timeout, notify};
use super::table_format::TableFormat;
use crate::config::{Config, Topology};
use futures_util::future::LocalBoxFuture;
use metrics_exporter_prometheus::PrometheusHandle;
use quokka_engine::cluster::Cluster;
use quokka_engine::delivery::Deliveries;
use quokka_engine::feed::Feed;
use quokka_engine::partition::{JobFilters, Partitions};
use quokka_engine::rules::{Migrator, Occasion, RuleActivator, RulesError, scan_for_expiry};
use quokka_engine::tasks::{self, Tasks};
use quokka_handler::native::{Entity, EntityError};
use quokka_handler::{HandlerSet, RandomKey, uses_graph};
use quokka_maintenance::archive::{self, Archiver};
use quokka_maintenance::erasure::{CallerEraser, Eraser};
use quokka_platform::access::Callers;
use quokka_platform::hooks::Hooks;
use quokka_platform::metrics;
use quokka_platform::program::{self, Program};
use quokka_platform::supervisor::{self, Component};
use quokka_platform::tls::{Certificates, install_provider};
use quokka_platform::traces::Tracer;
use quokka_server_http::{self as http, App, Health, Reload};
use quokka_storage::log::Log;
use quokka_storage::log::archive::Archive;
use quokka_storage::log::archive::directory::Directory;
use quokka_storage::store::code::releases::Pointer;
use quokka_storage::store::{self, Store};
use quokka_views::code::generated;
use quokka_views::{Arrival, JobIndexes, Module, View, Views, check_kept_rows, job_filter};
use sd_notify::NotifyState;
use std::io::Write;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// How long startup waits for views.
const VIEWS_MAX: Duration = Duration::from_secs(10);

/// What a server needs in addition to its settings.
#[derive(Default)]
pub struct Startup {
    /// The code in this binary. If set, `entities.path` is ignored, and code cannot be reloaded.
    pub compiled: Option<Compiled>,
    /// Reloads the settings on SIGHUP.
    pub reread: Option<Reread>,
    /// Makes it a development server, which stores all views in the database, and notifies this
    /// instead of printing to standard output.
    pub ready: Option<oneshot::Sender<Ready>>,
}

/// Entity types and views that are written in Rust.
#[derive(Default)]
pub struct Compiled {
    /// The entity types.
    pub(crate) entities: Vec<Entity>,
    /// The views.
    pub(crate) views: Vec<View>,
}

/// Serves until the process gets SIGTERM or SIGINT.
pub fn serve(config: Config, startup: Startup) -> LocalBoxFuture<'static, Result<(), ServeError>> {
    Box::pin(run(config, startup))
}

/// Validates entity types that are written in Rust.
fn build_handlers(entities: Vec<Entity>, random: RandomKey) -> Result<HandlerSet, ServeError> {
    let mut handlers = HandlerSet::new();
    for entity in entities {
        let built = entity.build(random)?;
        if let Some(other) = handlers.insert(built.entity_type().clone(), built) {
            return Err(ServeError::EntityTwice(other.entity_type().clone()));
        }
    }
    if let Some(invalid) = uses_graph::check(&handlers).first() {
        let (entity_type, errors) = (invalid.entity_type.to_string(), vec![invalid.to_string()]);
        return Err(EntityError { entity_type, errors }.into());
    }
    if let Err(problems) = generated::modules(&handlers) {
        let entity_type = problems.first().map(|first| first.file.clone()).unwrap_or_default();
        let own = problems.into_iter().filter(|problem| problem.file == entity_type);
        let errors = own.map(|problem| problem.message).collect();
        return Err(EntityError { entity_type, errors }.into());
    }
    Ok(handlers)
}

/// Loads the active release, or else the node's own code, and creates its tables.
async fn prepare_code(
    loader: &Loader,
    compiled: Option<HandlerSet>,
    compiled_views: Vec<View>,
) -> Result<(Code, Pointer), ServeError> {
    let (config, store) = (&*loader.config, &*loader.store);
    let load = async || {
        let pointer = store::code::rules::pointer(store).await?;
        let code = match pointer.id {
            None => loader.files(compiled.clone(), pointer.revision == 0).await?,
            Some(id) if compiled.is_none() => {
                loader.release(id, false).await.inspect_err(|_| {
                    tracing::error!(release = pointer.number, "cannot load the active release");
                })?
            }
            Some(_) => {
                return Err(CodeError::refused([format!(
                    "release {} is active, so entity types in Rust cannot be served: run \
                     `quokka releases off` first",
                    pointer.number
                )]));
            }
        };
        Ok((loader.with_tables(code).await?, pointer))
    };
    let loaded = retry_within(config.storage.retry_for, CodeError::is_transient, load);
    let (mut code, pointer) = extending_timeout(loaded).await?;
    // No version depends on this record, and the user may lack the privilege to create a table.
    if let Err(error) = store::format::record(store).await {
        tracing::info!(%error, "cannot record the schema in quokka_formats");
    }
    let known = known(config, code.handlers.keys());
    for view in compiled_views {
        code.views.push(view.build(&known)?);
    }
    Ok((code, pointer))
}

pub(super) fn is_transient(error: &store::StoreError) -> bool {
    error.outage().is_some()
}

/// Refuses to turn authentication off for a database, and records that it is on.
async fn keep_authentication(config: &Config, store: &dyn Store) -> Result<(), ServeError> {
    let (auth, budget) = (&config.auth, config.storage.retry_for);
    let lookup = async || callers::would_open(auth, store).await;
    if retry_within(budget, is_transient, lookup).await.map_err(ServeError::Tables)? {
        return Err(ServeError::AuthenticationRemoved);
    }
    let record = async || callers::record(auth, store).await;
    retry_within(budget, is_transient, record).await.map_err(ServeError::Tables)
}

async fn open_archive(Loader { config, store, .. }: &Loader) -> Result<Arc<Archive>, ServeError> {
    let directory = config
        .archive
        .url
        .as_deref()
        .map(Directory::new)
        .transpose()
        .map_err(ServeError::Archive)?
        .map(|it| it.with_old_versions_allowed(config.archive.allow_old_versions));
    let archive = Arc::new(Archive::new(
        store.clone(),
        directory,
        config.archive.filters_max.as_usize() as u64,
    ));
    retry_within(config.storage.retry_for, is_transient, async || {
        archive.refresh_all().await.map(|_| ())
    })
    .await
    .map_err(ServeError::Tables)?;
    if archive.folder.is_none() && archive.known().all().next().is_some() {
        tracing::warn!(
            "this database has archived events, but archive.url is not set: old versions, old \
             command ids and feeds from the beginning cannot be read"
        );
    }
    Ok(archive)
}

/// Without `archive.url`, it only applies retention.
fn archiver(archive: &Arc<Archive>, store: &Arc<dyn Store>, policy: ArchivePolicy) -> Archiver {
    let policy = Arc::new(policy);
    let log = policy.cluster.router().partitions().log().clone();
    let options = archive::Options { after: policy.settings.after, every: policy.settings.every };
    Archiver::new(archive.clone(), log, store.clone(), options, policy.clone()).with_removal(policy)
}

async fn run(config: Config, startup: Startup) -> Result<(), ServeError> {
    let Startup { compiled, reread, ready } = startup;
    quokka_handler::js::exit_if_worker();
    install_provider();
    refuse_open(&config).await?;
    refuse_archive_parameters(&config)?;
    let certificates = Arc::new(Certificates::load(certificate_files(&config))?);
    refuse_old_peers(&config, certificates.connector().clone()).await?;
    let store = open_store(&config).await?;
    // A development server has a database of its own, and its settings come and go.
    if ready.is_none() {
        keep_authentication(&config, &*store).await?;
    }
    let (compiled, compiled_views) = match compiled {
        None => (None, Vec::new()),
        Some(Compiled { entities, views }) => {
            (Some(build_handlers(entities, RandomKey::of(store.identity()))?), views)
        }
    };
    let callers = Callers::new(&config.auth)
        .map(Arc::new)
        .map_err(|(key, reason)| ServeError::Callers { key, reason })?;
    follow_keys(&callers);
    let metrics = install_metrics(&config)?;
    trace_options(&config).map(Tracer::install).transpose()?;
    let loader = Loader {
        config: Arc::new(without_absent_directories(config.clone())),
        options: js_options(&config, RandomKey::of(store.identity())),
        store: store.clone(),
    };
    let is_compiled = compiled.is_some();
    let (code, pointer) = prepare_code(&loader, compiled, compiled_views).await?;
    let digest = code.manifest().digest();
    let archive = open_archive(&loader).await?;
    let claims = stores::claim(&config, &store, &archive).await?;
    let partitions = Partitions::on(
        Log::with_archive(store.clone(), archive.clone()),
        partition_options(&config, &*store),
        store.clone(),
        code.handlers.clone(),
        Some(JobFilters { store: store.clone(), compile: job_filter }),
    );
    let watched = Watched::start(&config, &store, partitions.log())?;
    let activator = start_activator(&loader, &partitions, &code.views, pointer).await?;
    let listener = bind(&config.listen).await?;
    let address = listener.local_addr()?;
    let operators = listen_for_operators(&config).await?;
    let connector = certificates.connector().clone();
    let owner = claims.owner.as_ref();
    let cluster = join_cluster(&config, address, &partitions, &store, owner, connector);
    let replica = watched.as_ref().map(|watched| watched.replica.clone());
    let feed = Feed::start(&feed_options(&config), partitions.log().clone(), replica);
    let sinks =
        if ready.is_some() { local::sinks(&config, &store) } else { sinks(&config, owner)? };
    let hooks = Arc::new(Hooks::default());
    hooks::activate(&hooks, &config)?;
    releases::report_at_startup(&partitions.handlers(), &code.views, &hooks);
    let arrival = pointer.id.map_or(at_start(&config).1, Arrival::Release);
    let view_parts = view_parts(&loader, &feed, &cluster, sinks);
    let views = Views::start(view_parts, code.views, &code.handlers, arrival);
    views.wait_until_running(VIEWS_MAX).await;
    let background = CancellationToken::new();
    let task_options = tasks::Options { running_max: config.tasks.running_max };
    let indexes = Box::new(JobIndexes(views.clone()));
    let tasks = Tasks::new(task_options, store.clone(), cluster.clone(), indexes);
    tasks.set_destinations(destinations(&config)?);
    tasks.start(background.clone()).await;
    let deliveries =
        Arc::new(Deliveries::new(store.clone(), feed.clone(), cluster.clone(), tasks.clone()));
    deliveries.configure(super::options::deliveries(&config)?);
    deliveries.prepare().await;
    let migrator = Migrator { store: store.clone(), cluster: cluster.clone() };
    let parts = releases::Parts {
        loader,
        activator: activator.clone(),
        cluster: cluster.clone(),
        views: views.clone(),
        tasks: tasks.clone(),
        hooks: hooks.clone(),
        is_compiled,
    };
    let serving = Arc::new(Serving::new(parts, pointer, digest));
    let table_format = TableFormat {
        archive: archive.clone(),
        store: store.clone(),
        cluster: cluster.clone(),
        is_standalone: config.cluster.topology == Topology::Single,
        views: views.clone(),
    };
    // These stop before the accepted commands are drained.
    let mut components = vec![
        Component::Upkeep.spawn(tasks.clone(), Tasks::keep_gauges),
        Component::Upkeep
            .spawn(serving.clone(), |it| async move { it.check_tasks_at_startup().await }),
        Component::Upkeep.spawn(
            (cluster.clone(), config.background.added_latency),
            |(it, allowance)| async move { it.pace_background(allowance).await },
        ),
        Component::Upkeep.spawn((), |()| metrics::timeline::record()),
        Component::Upkeep
            .spawn(partitions.clone(), |it| async move { it.failures().follow(it.log()).await }),
        Component::Deliveries.spawn(deliveries.clone(), |it| async move { it.run().await }),
        Component::Migrations.spawn(table_format, TableFormat::follow),
        Component::Migrations.spawn(migrator.clone(), |it| async move { it.follow().await }),
        Component::Migrations
            .spawn((migrator.clone(), config.entities.allow_expiry.clone()), |(it, allowed)| {
                scan_for_expiry(it.store, it.cluster, allowed)
            }),
    ];
    let policy = ArchivePolicy {
        settings: config.archive.clone(),
        is_dev: config.handlers.dev,
        cluster: cluster.clone(),
        views: views.clone(),
        deliveries: deliveries.clone(),
    };
    let archiver = Arc::new(archiver(&archive, &store, policy).with_claim(claims.archive.clone()));
    let state = (archiver.clone(), background.clone());
    components
        .push(Component::Archive.spawn(state, |(it, stop)| async move { it.follow(stop).await }));
    let eraser = Arc::new(Eraser {
        store: store.clone(),
        partitions: partitions.clone(),
        tail: feed.tail().clone(),
        archive: archive.clone(),
        archiver: archive.folder.as_ref().map(|_| archiver.clone()),
        views: views.clone(),
    });
    let caller_eraser = Arc::new(CallerEraser::new(store.clone(), &eraser));
    // These run until the end: commands that drain during shutdown may still need new code.
    let _lasting_jobs = [
        Component::Code.spawn(activator, |it| async move { it.follow().await }),
        Component::Code.spawn(serving.clone(), |it| async move { it.follow().await }),
        Component::Erasure.spawn(eraser.clone(), |it| async move { it.follow().await }),
        Component::Erasure.spawn(caller_eraser, |it| async move { it.follow().await }),
        Component::Certificates.spawn(certificates.clone(), Certificates::follow),
    ];
    let reload = (!is_compiled).then(|| reload(serving.clone()));
    let ready = ready.zip(reload.clone());
    let app = App {
        callers: callers.clone(),
        partitions: partitions.clone(),
        cluster: cluster.clone(),
        // Views share the feed's tail of the log until they are stopped.
        feed: feed.clone(),
        views: views.clone(),
        archive,
        archiver: Some(archiver),
        eraser,
        migrator,
        tasks: tasks.clone(),
        options: http_options(&config, &certificates),
        health: Health::new(store.clone()),
        reload,
        metrics,
        identity: store.identity().clone(),
        operators,
        releases: Some(serving.clone()),
        hooks,
        deliveries: Some(deliveries.clone()),
    };
    http::catch_up_clock(&app).await;
    let (stopping, stopped) = oneshot::channel();
    let reloader = Reloader {
        config: config.clone(),
        callers: callers.clone(),
        reread,
        certificates,
        serving,
        replica: watched,
        deliveries,
    };
    let shutdown = wait_for_shutdown(cluster.clone(), app.health.clone(), reloader, stopping)?;
    // Serve immediately: the node must be reachable at its own URL before it is ready.
    let (served, ()) = tokio::join!(
        http::serve(listener, app, shutdown),
        announce(&config, &cluster, store.engine(), address, ready)
    );
    served?;
    let (since, refused) = stopped.await.unwrap_or_else(|_| (Instant::now(), None));
    let grace_left = config.shutdown.grace.saturating_sub(since.elapsed());
    tasks.finish_calls(grace_left / 2).await;
    background.cancel();
    drop(components);
    finish(&cluster, &views, since, config.shutdown.grace).await;
    tracing::info!("stopped");
    refused.map_or(Ok(()), |error| Err(ServeError::Cluster(error)))
}

/// Whether a node that starts with files may replace newer code with them.
fn at_start(config: &Config) -> (Occasion, Arrival) {
    match config.cluster.topology {
        Topology::Single => (Occasion::StartAlone, Arrival::StartAlone),
        Topology::Static | Topology::Elected => (Occasion::Join, Arrival::Join),
    }
}

/// Activates the partitions' handlers, before any command arrives.
async fn start_activator(
    Loader { config, options, store }: &Loader,
    partitions: &Partitions,
    views: &[Module],
    pointer: Pointer,
) -> Result<Arc<RuleActivator>, RulesError> {
    let activator = RuleActivator::new(store.clone(), partitions.clone(), options.clone());
    if let Some(id) = pointer.id {
        activator.serve_release(HandlerSet::clone(&partitions.handlers()), id).await;
        return Ok(Arc::new(activator));
    }
    let (occasion, _) = at_start(config);
    let passes =
        |error: &RulesError| matches!(error, RulesError::Store(error) if is_transient(error));
    let serve = async || {
        let handlers = partitions.handlers();
        check_kept_rows(store, partitions.log(), &handlers, views).await?;
        activator.serve(&handlers, &occasion).await
    };
    match extending_timeout(retry_within(config.storage.retry_for, passes, serve)).await {
        // A release was activated meanwhile. The handlers cannot write, and will be replaced.
        Err(RulesError::Overtaken) if partitions.log().catalog().release.id.is_some() => {}
        served => drop(served?),
    }
    Ok(Arc::new(activator))
}

fn reload(serving: Arc<Serving>) -> Reload {
    Arc::new(move || {
        let serving = serving.clone();
        Box::pin(async move { Ok(serving.reload().await?) })
    })
}

/// Installs the metrics recorder and sets the constant metrics.
fn install_metrics(config: &Config) -> Result<PrometheusHandle, ServeError> {
    let handle = metrics::install()?;
    supervisor::register_metrics();
    quokka_platform::invariant::register_metrics();
    let Program { version, commit, schema } = Program::this();
    metrics::node::build(version, commit, schema);
    metrics::node::QUEUE_MAX.set(config.commands.queue_max as f64);
    metrics::node::QUEUE_BYTES_MAX.set(config.commands.queue_bytes_max.as_usize() as f64);
    metrics::node::FOLLOWERS_MAX.set(config.feed.followers_max as f64);
    Ok(handle)
}

async fn bind(address: &str) -> Result<TcpListener, ServeError> {
    let bound = TcpListener::bind(address).await;
    bound.map_err(|source| ServeError::Listen { address: address.to_owned(), source })
}

/// Binds the admin listener, if `admin.listen` is set.
async fn listen_for_operators(config: &Config) -> Result<Option<TcpListener>, ServeError> {
    let Some(address) = &config.admin.listen else { return Ok(None) };
    let listener = bind(address).await?;
    tracing::info!(address = %listener.local_addr()?, "admin listener started");
    Ok(Some(listener))
}

/// Announces that the server is ready, once its node is reachable.
async fn announce(
    config: &Config,
    cluster: &Cluster,
    storage: String,
    address: SocketAddr,
    ready: Option<(oneshot::Sender<Ready>, Reload)>,
) {
    if cluster.is_reachable().await {
        let handlers = cluster.router().partitions().handlers();
        let with_code = handlers.iter().filter(|(_, code)| !code.is_retired());
        let types: Vec<&str> = with_code.map(|(name, _)| name.as_str()).collect();
        callers::announce(&config.auth);
        if !program::is_optimized() {
            tracing::info!(
                "this build is not optimized: for load tests and production, \
                 use `cargo build --release`"
            );
        }
        tracing::info!(node = config.cluster.node, %address, storage, entity_types = types.join(","), version = *program::IN_WORDS, "quokka is ready");
        if let Some((ready, reload)) = ready {
            let _ = ready.send(Ready { url: own_url(config, address), reload });
            return;
        }
        notify(NotifyState::Ready);
        // For users, and for programs that start a server on port 0. Standard output may be closed.
        let _ = writeln!(std::io::stdout(), "quokka listens on {}", own_url(config, address));
    }
}

/// Drains the accepted commands and stops the views.
async fn finish(cluster: &Cluster, views: &Views, since: Instant, grace: Duration) {
    let emptied = async {
        cluster.leave().await;
        timeout_at(since + grace, cluster.router().partitions().shut_down()).await
    };
    // A view's next owner reapplies whatever is not written by the deadline. Views stop
    // concurrently, so that a hung sink does not delay the commands.
    let (_, emptied) = tokio::join!(timeout_at(since + grace, views.stop()), emptied);
    if emptied.is_err() {
        tracing::warn!(
            grace_seconds = grace.as_secs_f64(),
            "some commands did not finish within the grace period; their callers got \
             outcome-unknown"
        );
    }
    if let Some(tracer) = Tracer::installed() {
        tracer.shut_down().await;
    }
}
