//! What a server says about itself, and what quokka makes of it.

use super::dialect::Dialect;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, Row};

/// Settings of a server that bear on quokka's promises.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Server {
    dialect: Dialect,
    /// Behind Vitess, that of MySQL.
    version: String,
    max_allowed_packet: usize,
    is_read_only: bool,
    flush_log_at_commit: String,
    /// Whether it has a binary log in files of its own, for which `sync_binlog` counts.
    has_binlog: bool,
    sync_binlog: String,
    /// How many connections the user may have; 0 for any number.
    user_connections_max: usize,
}

/// Vitess passes on messages of 16 MiB, with its own words around a statement.
pub(super) const VITESS_PACKET_MAX: usize = 12 << 20;

const SETTINGS: &str = "SELECT VERSION(), @@max_allowed_packet, @@global.read_only, @@innodb_read_only, \
    @@global.innodb_flush_log_at_trx_commit, @@global.log_bin, @@global.sync_binlog, @@max_user_connections";
/// From 12.3 on, MariaDB can keep its binary log in InnoDB, which then syncs once for both.
const BINLOG_ENGINE: &str = "SHOW GLOBAL VARIABLES LIKE 'binlog_storage_engine'";

impl Server {
    pub(super) async fn read(
        conn: &mut Conn,
        dialect: Dialect,
    ) -> Result<Server, mysql_async::Error> {
        let row: Option<Row> = conn.query_first(SETTINGS).await?;
        let mut row =
            row.ok_or_else(|| mysql_async::Error::Other("the server shows no settings".into()))?;
        let mut next =
            (0..).map(|at| row.take_opt::<String, _>(at).and_then(Result::ok).unwrap_or_default());
        let mut text = || next.next().unwrap_or_default();
        let mut server = Server {
            dialect,
            version: text(),
            max_allowed_packet: text().parse().unwrap_or(0),
            is_read_only: is_on(&text()) | is_on(&text()),
            flush_log_at_commit: text(),
            has_binlog: is_on(&text()),
            sync_binlog: text(),
            user_connections_max: text().parse().unwrap_or(0),
        };
        if server.has_binlog && server.is_mariadb() {
            let found: Option<(String, Option<String>)> = conn.query_first(BINLOG_ENGINE).await?;
            server.has_binlog =
                found.and_then(|(_, engine)| engine).is_none_or(|name| name.is_empty());
        }
        Ok(server)
    }

    /// How many connections the user may have, where that is limited.
    pub(super) fn user_connections_max(&self) -> Option<usize> {
        Some(self.user_connections_max).filter(|max| *max > 0)
    }

    /// What people call it.
    pub(super) fn name(&self) -> String {
        match &self.dialect {
            Dialect::MySql => format!("MySQL {}", self.version),
            Dialect::MariaDb => format!("MariaDB {}", self.version.replace("-MariaDB", "")),
            Dialect::Vitess(version) => format!("Vitess {version} over MySQL {}", self.version),
        }
    }

    /// Whether it is of the family of MariaDB.
    pub(super) fn is_mariadb(&self) -> bool {
        self.dialect == Dialect::MariaDb
    }

    /// The longest statement it takes, in bytes.
    pub(super) fn max_allowed_packet(&self) -> usize {
        let of_gateway = if self.dialect.is_vitess() { VITESS_PACKET_MAX } else { usize::MAX };
        self.max_allowed_packet.min(of_gateway)
    }

    /// Whether it takes no writes.
    pub(super) fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Whether a row that can be read is durable already: the binary log is synced before a commit
    /// becomes visible.
    pub(super) fn shows_only_durable_rows(&self) -> bool {
        self.has_binlog && self.sync_binlog == "1" && self.flush_log_at_commit == "1"
    }

    /// Why quokka cannot use it.
    pub(super) fn unsuitable(&self) -> Option<String> {
        let oldest = if self.is_mariadb() { (10, 11, 0) } else { (8, 0, 33) };
        let mut numbers = self
            .version
            .split(|character: char| !character.is_ascii_digit())
            .map(|number| number.parse::<u32>().unwrap_or(0));
        let mut next = || numbers.next().unwrap_or(0);
        let version = (next(), next(), next());
        (version < oldest).then(|| {
            format!(
                "it is {}, but MySQL 8.0.33 or MariaDB 10.11 is the oldest that quokka supports",
                self.name()
            )
        })
    }

    /// Which settings break the promise of durability, in words.
    pub(super) fn risks(&self) -> Vec<String> {
        let risk = |name: &str, value: &str| {
            format!(
                "answered commands can be lost in a crash of the database: {name}={value}, set it to 1"
            )
        };
        let mut risks = Vec::new();
        // MariaDB's 3 syncs more often than 1.
        if !matches!(self.flush_log_at_commit.as_str(), "1" | "3") {
            risks.push(risk("innodb_flush_log_at_trx_commit", &self.flush_log_at_commit));
        }
        if self.has_binlog && self.sync_binlog != "1" {
            risks.push(risk("sync_binlog", &self.sync_binlog));
        }
        risks
    }
}

/// Some versions show a switch as a number, others as a word.
pub(super) fn is_on(value: &str) -> bool {
    !matches!(value, "0" | "OFF" | "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(version: &str) -> Server {
        Server {
            dialect: if version.contains("MariaDB") { Dialect::MariaDb } else { Dialect::MySql },
            version: version.into(),
            max_allowed_packet: 1,
            is_read_only: false,
            flush_log_at_commit: "1".into(),
            has_binlog: true,
            sync_binlog: "1".into(),
            user_connections_max: 0,
        }
    }

    #[test]
    fn old_servers_are_refused() {
        for (version, fine) in [
            ("8.0.32", false),
            ("8.0.4-rc-log", false),
            ("8.0.33", true),
            ("8.0.44-0ubuntu0.22.04.1", true),
            ("8.3.0", true),
            ("8.4.0", true),
            ("9.7.4-2", true),
            ("5.7.44-log", false),
            ("10.6.18-MariaDB", false),
            ("10.11.19-MariaDB-0+deb12u1", true),
            ("11.4.2-MariaDB-log", true),
            ("", false),
        ] {
            assert_eq!(server(version).unsuitable().is_none(), fine, "{version}");
        }
    }

    #[test]
    fn rows_count_as_durable_only_where_the_binary_log_is_synced_first() {
        assert!(server("9.7.4").shows_only_durable_rows());
        assert!(!Server { has_binlog: false, ..server("9.7.4") }.shows_only_durable_rows());
        assert!(!Server { sync_binlog: "0".into(), ..server("9.7.4") }.shows_only_durable_rows());
        assert!(
            !Server { flush_log_at_commit: "2".into(), ..server("9.7.4") }
                .shows_only_durable_rows()
        );
    }
}
