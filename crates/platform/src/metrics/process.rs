//! The standard `process_*` metrics of Prometheus. They cover the server, without its handler
//! processes. A metric is left out if `/proc` does not provide it.

use metrics::{counter, describe_counter, describe_gauge, gauge};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};
use std::fs;
use std::sync::LazyLock;

const CPU: &str = "process_cpu_seconds_total";

/// The name, the help text and the current value of a gauge.
type Gauge = (&'static str, &'static str, fn(&Stat) -> Option<u64>);

const GAUGES: [Gauge; 7] = [
    ("process_open_fds", "Number of open file descriptors.", |_| open_files()),
    ("process_max_fds", "Maximum number of open file descriptors.", |_| limit(Resource::Nofile)),
    ("process_virtual_memory_bytes", "Virtual memory size in bytes.", |stat| stat.field(23)),
    (
        "process_virtual_memory_max_bytes",
        "Maximum amount of virtual memory available in bytes.",
        |_| limit(Resource::As),
    ),
    ("process_resident_memory_bytes", "Resident memory size in bytes.", |stat| {
        Some(stat.field(24)? * page_size() as u64)
    }),
    (
        "process_start_time_seconds",
        "Start time of the process since unix epoch in seconds.",
        |stat| Some((*BOOT_TIME)? + stat.field(22)? / clock_ticks_per_second()),
    ),
    ("process_threads", "Number of OS threads in the process.", |stat| stat.field(20)),
];

/// Read once, because a change of the clock would look like a restart.
static BOOT_TIME: LazyLock<Option<u64>> = LazyLock::new(|| {
    let stat = fs::read_to_string("/proc/stat").ok()?;
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
});

/// The contents of `/proc/self/stat`.
struct Stat(String);

impl Stat {
    /// Fields are numbered as in proc(5). The second is a name in parentheses, which may contain
    /// spaces and parentheses itself.
    fn field(&self, number: usize) -> Option<u64> {
        self.0.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
    }
}

/// Since Linux 6.2, the size of the directory is the count, which saves listing every connection.
fn open_files() -> Option<u64> {
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64),
        count => Some(count),
    }
}

/// The soft limit, or 0 if there is none.
fn limit(resource: Resource) -> Option<u64> {
    Some(getrlimit(resource).current.unwrap_or(0))
}

pub(super) fn describe() {
    describe_counter!(CPU, "Total user and system CPU time spent in seconds.");
    for (name, help, _) in GAUGES {
        describe_gauge!(name, help);
    }
}

/// Updates the metrics.
pub fn measure_process() {
    let stat = fs::read("/proc/self/stat").unwrap_or_default();
    let stat = Stat(String::from_utf8_lossy(&stat).into_owned());
    if let (Some(user), Some(system)) = (stat.field(14), stat.field(15)) {
        counter!(CPU).absolute((user + system) / clock_ticks_per_second());
    }
    for (name, _, measure) in GAUGES {
        if let Some(value) = measure(&stat) {
            gauge!(name).set(value as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics_exporter_prometheus::PrometheusBuilder;

    #[test]
    fn fields_are_found_whatever_the_name_of_the_process() {
        let stat = Stat("7 (a) 1 (b c) S 40 50\n".into());
        assert_eq!([4, 5, 6].map(|number| stat.field(number)), [Some(40), Some(50), None]);
    }

    #[test]
    fn every_metric_describes_this_process() {
        let recorder = PrometheusBuilder::new().build_recorder();
        metrics::with_local_recorder(&recorder, || {
            describe();
            measure_process();
        });
        let text = recorder.handle().render();
        let value = |name: &str| -> f64 {
            let value =
                text.lines().find_map(|line| line.strip_prefix(&format!("process_{name} ")));
            assert!(text.contains(&format!("# HELP process_{name} ")), "{text}");
            value.unwrap().parse().unwrap()
        };
        let age = crate::clock::now_micros() as f64 / 1e6 - value("start_time_seconds");
        assert!((0.0..86_400.0).contains(&age), "{text}");
        assert!((1e6..value("virtual_memory_bytes")).contains(&value("resident_memory_bytes")));
        assert!((3.0..value("max_fds")).contains(&value("open_fds")), "{text}");
        assert!((1.0..10_000.0).contains(&value("threads")), "{text}");
        assert!(value("cpu_seconds_total") < 86_400.0 && value("virtual_memory_max_bytes") >= 0.0);
    }
}
