//! The addresses of a server: one for all, or one for clients and nodes, and one for operators, which
//! another rule of a firewall can guard.

use super::authorization::Needs;
use super::cross_origin::{Browsers, Wary};
use crate::http::options::Options;
use quokka_platform::access::Right;
use std::io;
use tokio::net::TcpListener;

/// One address, and who is answered there.
pub struct Door {
    pub browsers: Browsers,
    pub answers: Answers,
}

/// Who is answered at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answers {
    /// Everybody: there is no other.
    All,
    /// Clients and nodes.
    Clients,
    /// Operators, and whoever asks for the metrics.
    Operators,
}

impl Door {
    pub fn new(listener: &TcpListener, options: &Options, answers: Answers) -> io::Result<Door> {
        let is_local = listener.local_addr()?.ip().is_loopback();
        let wary =
            is_local.then_some(Wary::Loopback).or(options.has_console.then_some(Wary::Console));
        let browsers = Browsers::new(options.origins.clone(), options.hosts.clone(), wary);
        Ok(Door { browsers, answers })
    }
}

impl Answers {
    /// Whether a request is answered here, by what it needs.
    pub fn leads_to(self, needs: &Needs<'_>) -> bool {
        let is_for_operators = matches!(needs, Needs::Right(Right::Admin(_) | Right::Metrics));
        match self {
            Answers::All => true,
            _ if matches!(needs, Needs::Nothing | Needs::Reader) => true,
            Answers::Clients => !is_for_operators,
            Answers::Operators => is_for_operators,
        }
    }
}
