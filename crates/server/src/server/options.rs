//! Translates the configuration into the options of each component.

use super::code::js_options_without_secret;
use super::error::ServeError;
use crate::config::{self, Config, Reuse, SinkKind};
use quokka_engine::cluster;
use quokka_engine::delivery::Delivery;
use quokka_engine::feed;
use quokka_engine::partition;
use quokka_handler::js;
use quokka_maintenance::verify::DerivedOptions;
use quokka_platform::calls::{self, Destination, Keys};
use quokka_platform::tls::{self, Certificates};
use quokka_platform::traces;
use quokka_server_http as http;
use quokka_storage::log::TailOptions;
use quokka_storage::store::Store;
use quokka_storage::store::owner::Owner;
use quokka_views::Sinks;
use quokka_views::sink::elasticsearch::Elasticsearch;
use quokka_views::sink::redis::Redis;
use quokka_views::sink::{PREFIX, SinkFactory};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// File descriptors reserved for listeners, logs, SQLite files, buffered bulk results and links.
const FILES_RESERVED: u64 = 64;
/// File descriptors reserved for each handler process and its replacement.
const FILES_PER_PROCESS: usize = 8;

/// Returns `None` if tracing is off.
pub(super) fn trace_options(config: &Config) -> Option<traces::Options> {
    let config::Traces { url, headers, service, ratio, ids, queue_max, .. } = config.traces.clone();
    Some(traces::Options {
        url: url?.expose().to_owned(),
        headers: headers.map(|text| text.expose().to_owned()),
        service,
        node: config.cluster.node.clone(),
        ratio,
        records_ids: ids,
        queue_max,
    })
}

/// The destinations of outgoing calls, by name.
pub fn destinations(config: &Config) -> Result<BTreeMap<String, Destination>, ServeError> {
    let mut all = BTreeMap::new();
    for (name, call) in &config.calls {
        // An application may have built its configuration without `load`.
        let wrong = |key: &str| ServeError::Setting(format!("calls.{name}.{key}"));
        let url = match (&call.url, call.any) {
            (Some(url), false) => Some(url.expose().parse().map_err(|_| wrong("url"))?),
            (None, true) => None,
            _ => return Err(wrong("url")),
        };
        let keys = call.secret.as_ref().map(|text| Keys::parse(text.expose()));
        let headers = call.headers.as_ref().map(|text| traces::parse_headers(text.expose()));
        let options = calls::Options {
            url,
            methods: call.methods.clone().unwrap_or_else(|| vec!["POST".into()]),
            keys: keys.map(|keys| keys.ok_or_else(|| wrong("secret"))).transpose()?,
            headers: headers.unwrap_or(Some(Default::default())).ok_or_else(|| wrong("headers"))?,
            shares_keys: call.share_secret,
            ca: call.ca.clone(),
            timeout: call.timeout,
            give_up: call.give_up,
            running_max: call.running_max,
        };
        all.insert(name.clone(), Destination::new(options));
    }
    Ok(all)
}

/// The deliveries of the feed, by name. An application may have built its settings without
/// `load`.
pub(super) fn deliveries(config: &Config) -> Result<BTreeMap<String, Delivery>, ServeError> {
    let build = |(name, delivery): (&String, &config::Delivery)| {
        let invalid = |(key, _)| ServeError::Setting(format!("deliveries.{name}.{key}"));
        Ok((name.clone(), delivery.build(&config.calls).map_err(invalid)?))
    };
    config.deliveries.iter().map(build).collect()
}

pub(super) fn partition_options(config: &Config, store: &dyn Store) -> partition::Options {
    let append_bytes_max = store.append_bytes_max();
    let row_bytes_max = config.limits.document_max.as_usize().min(append_bytes_max);
    // A batch ends with the event that crosses its limit, so the limit plus the largest event
    // should fit in one statement. If a statement holds little more than the largest event, the
    // limit is half a statement, so that ordinary events are still batched. If a very large last
    // event then overflows the statement, the store reports the batch as too large and it is
    // written in smaller parts.
    let batch_bytes_fit = (append_bytes_max - row_bytes_max).max(append_bytes_max / 2);
    let batch_bytes_max = config.commands.batch_bytes_max.as_usize().min(batch_bytes_fit);
    partition::Options {
        timeout: config.commands.timeout,
        bundle_timeout: config.commands.bundle_timeout,
        queue_max: config.commands.queue_max,
        queue_bytes_max: config.commands.queue_bytes_max.as_usize(),
        batch_rows_max: config.commands.batch_rows_max,
        batch_bytes_max,
        row_bytes_max,
        refuse_reuse: config.commands.reuse == Reuse::Refuse,
        cache_bytes_max: config.commands.cache_max.bytes(),
        retry_for: config.storage.retry_for,
    }
}

pub(super) fn feed_options(config: &Config) -> feed::Options {
    let config::Feed { followers_max, memory_max, poll } = &config.feed;
    feed::Options {
        followers_max: *followers_max,
        tail: TailOptions { memory_max: memory_max.as_usize(), poll: *poll },
    }
}

pub(super) fn http_options(config: &Config, certificates: &Certificates) -> http::Options {
    let limits = &config.limits;
    http::Options {
        node: config.cluster.node.clone(),
        origins: config.http.origins.clone(),
        hosts: config.http.hosts.clone(),
        has_console: config.console.enabled,
        shows_causes: config.handlers.dev,
        body_max: limits.body_max.as_usize(),
        bulk_line_max: limits.body_max.as_usize(),
        bulk_spill_max: limits.bulk_spill_max.bytes(),
        csv_spill_max: limits.csv_spill_max.bytes(),
        // Snapshots get half of the pool, and downloads half of that.
        csv_snapshots_max: (config.storage.pool / 4).max(1),
        unread_max: limits.unread_max.as_usize(),
        bundle_max: config.commands.bundle_max,
        header_timeout: limits.header_timeout,
        header_bytes_max: limits.header_bytes_max.as_usize(),
        body_timeout: limits.body_timeout,
        caller_rate: limits.caller_rate,
        connections_max: limits.connections_max,
        files_reserved: FILES_RESERVED
            + (config.storage.pool + config.handlers.processes * FILES_PER_PROCESS) as u64,
        idle_timeout: limits.idle_timeout,
        grace: config.shutdown.grace.saturating_sub(leave_timeout(config)),
        tls: certificates.acceptor().cloned(),
    }
}

/// The files that certificates and keys are read from.
pub(super) fn certificate_files(config: &Config) -> tls::Files {
    let pair = |certificate: &Option<PathBuf>, key: &Option<PathBuf>| {
        let (certificate, key) = (certificate.clone()?, key.clone()?);
        Some(tls::Pair { certificate, key })
    };
    let config::Config { tls, cluster, .. } = config;
    tls::Files {
        server: pair(&tls.certificate, &tls.key),
        clients: tls.client_ca.clone(),
        node: pair(&cluster.certificate, &cluster.key),
        nodes: cluster.ca.clone(),
    }
}

/// The part of the grace period that is reserved for leaving the cluster.
fn leave_timeout(config: &Config) -> Duration {
    match config.cluster.topology {
        config::Topology::Elected => cluster::FAREWELL.min(config.shutdown.grace / 2),
        config::Topology::Single | config::Topology::Static => Duration::ZERO,
    }
}

/// Builds the configured sinks, without connecting to them. Without an owner, they do not check
/// whose rows they hold.
pub(super) fn sinks(config: &Config, owner: Option<&Arc<Owner>>) -> Result<Sinks, ServeError> {
    let factory = |(name, sink): (&String, &config::Sink)| {
        let prefix = sink.prefix.as_deref().unwrap_or(PREFIX);
        let made = match sink.kind {
            SinkKind::Redis => Redis::new(sink.url.expose()).map(|factory| {
                Arc::new(factory.with_prefix(prefix).with_owner(owner.cloned()))
                    as Arc<dyn SinkFactory>
            }),
            SinkKind::Elasticsearch => Elasticsearch::new(sink.url.expose()).map(|factory| {
                Arc::new(factory.with_prefix(prefix).with_owner(owner.cloned()))
                    as Arc<dyn SinkFactory>
            }),
        };
        made.map(|factory| (name.clone(), factory))
            .map_err(|reason| ServeError::Sink { name: name.clone(), reason })
    };
    config.sinks.iter().map(factory).collect()
}

/// How `quokka verify` checks derived data under this configuration, with or without views.
pub fn derived_options(config: &Config, views: bool) -> Result<DerivedOptions, ServeError> {
    // Verification replaces the key with that of the database.
    let js = js_options_without_secret(config);
    let mut options = DerivedOptions::new(js::Options { dev: false, is_quiet: true, ..js });
    options.views = views.then(|| sinks(config, None)).transpose()?;
    Ok(options)
}
