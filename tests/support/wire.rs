//! A protocol-agnostic TCP proxy that simulates network partitions between two processes. It ends
//! with the test's runtime.

use quokka_platform::task;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The state of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Network {
    Connected,
    /// Existing connections are closed, and new ones are closed immediately.
    Refused,
    /// Connections stay open, but no data arrives in either direction.
    Silent,
    /// Requests are blocked, but responses still arrive.
    NothingArrives,
    /// Responses are blocked, but requests still arrive.
    NothingReturns,
}

impl Network {
    fn lets(self, direction: Direction) -> bool {
        match self {
            Network::Connected | Network::Refused => true,
            Network::Silent => false,
            Network::NothingArrives => direction == Direction::Back,
            Network::NothingReturns => direction == Direction::There,
        }
    }
}

/// From the client to the server, or back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    There,
    Back,
}

/// A proxy for one port.
pub struct Wire {
    port: u16,
    network: watch::Sender<Network>,
}

impl Wire {
    /// Starts a proxy for a port on 127.0.0.1. Nothing has to be listening there yet.
    pub async fn to(target: u16) -> Wire {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (network, receiver) = watch::channel(Network::Connected);
        task::run(async move {
            while let Ok((client, _)) = listener.accept().await {
                task::run(carry(client, (Ipv4Addr::LOCALHOST, target).into(), receiver.clone()));
            }
        });
        Wire { port, network }
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn set(&self, network: Network) {
        self.network.send_replace(network);
    }
}

async fn carry(client: TcpStream, target: SocketAddr, mut network: watch::Receiver<Network>) {
    if *network.borrow() == Network::Refused {
        return;
    }
    let Ok(server) = TcpStream::connect(target).await else { return };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.into_split(), server.into_split());
    let (there, back) = (network.clone(), network.clone());
    tokio::select! {
        () = copy(&mut from_client, &mut to_server, Direction::There, there) => {}
        () = copy(&mut from_server, &mut to_client, Direction::Back, back) => {}
        _ = network.wait_for(|network| *network == Network::Refused) => {}
    }
}

async fn copy(
    from: &mut (impl AsyncReadExt + Unpin),
    to: &mut (impl AsyncWriteExt + Unpin),
    direction: Direction,
    mut network: watch::Receiver<Network>,
) {
    let mut bytes = vec![0; 64 << 10];
    while let Ok(length @ 1..) = from.read(&mut bytes).await {
        // As with TCP, data that was sent during a partition arrives when the partition heals.
        if network.wait_for(|network| network.lets(direction)).await.is_err()
            || to.write_all(&bytes[..length]).await.is_err()
        {
            return;
        }
    }
}
