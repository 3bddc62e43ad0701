//! Rules that span several keys of `[cluster]`.

use crate::config::{Cluster, Config, Election, Secret, Topology};
use quokka_platform::text_file;

/// Checks rules that span several keys of `[cluster]`, and reads the password from its file.
pub(super) fn finish_cluster(config: &mut Config, refuse: &mut impl FnMut(&str, &str, String)) {
    let mut refuse = |key: &str, message: String| refuse(key, "all layers together", message);
    let cluster = &mut config.cluster;
    if let Some(path) = &cluster.etcd_password_file {
        match text_file::read(path) {
            Ok(_) if cluster.etcd_password.is_some() => refuse(
                "cluster.etcd_password_file",
                "cluster.etcd_password is set beside it; give one of the two".into(),
            ),
            Ok(text) => cluster.etcd_password = Some(Secret::new(text.trim())),
            Err(error) => refuse(
                "cluster.etcd_password_file",
                format!("{} cannot be read: {error}", path.display()),
            ),
        }
    }
    if cluster.etcd_user.is_some() != cluster.etcd_password.is_some() {
        refuse("cluster.etcd_user", "and the password go together: give both or none".into());
    }
    check_nodes(cluster, &mut refuse);
    if cluster.topology == Topology::Elected && cluster.election == Election::Etcd {
        if cluster.etcd.is_empty() {
            refuse(
                "cluster.etcd",
                "is empty, and cluster.election is \"etcd\": name its endpoints".into(),
            );
        }
        if !cfg!(feature = "etcd") {
            refuse(
                "cluster.election",
                "is \"etcd\", and this program was built without it: build it with --features etcd, or let the \"database\" elect".into(),
            );
        }
    }
    let is_everywhere = |listen: &str| {
        listen.rsplit_once(':').is_some_and(|(host, _)| matches!(host, "0.0.0.0" | "[::]"))
    };
    if cluster.topology == Topology::Elected
        && cluster.advertise.is_none()
        && is_everywhere(&config.listen)
    {
        let message = format!(
            "is not set, and others cannot reach this node at {}: name the URL that they can use",
            config.listen
        );
        refuse("cluster.advertise", message);
    }
}

/// Nodes that cannot find each other by their settings, as far as that shows without a network.
fn check_nodes(cluster: &Cluster, refuse: &mut impl FnMut(&str, String)) {
    let same = |url: &str| {
        url::Url::parse(url)
            .map_or_else(|_| url.to_owned(), |url| url.as_str().trim_end_matches('/').to_owned())
    };
    if let Some(problem) = cluster.advertise.as_deref().and_then(unreachable) {
        refuse("cluster.advertise", problem);
    }
    for (at, node) in cluster.nodes.iter().enumerate() {
        if let Some(problem) = unreachable(&node.url) {
            refuse("cluster.nodes", format!("{}: {problem}", node.id));
        }
        for before in &cluster.nodes[..at] {
            if before.id == node.id {
                refuse(
                    "cluster.nodes",
                    format!(
                        "names {} twice, at {} and at {}: give every node a name of its own",
                        node.id, before.url, node.url
                    ),
                );
            } else if same(&before.url) == same(&node.url) {
                refuse(
                    "cluster.nodes",
                    format!(
                        "has {} for both {} and {}: give every node a URL of its own",
                        node.url, before.id, node.id
                    ),
                );
            }
        }
    }
    if cluster.topology != Topology::Static {
        return;
    }
    if cluster.nodes.is_empty() {
        return refuse(
            "cluster.nodes",
            "is empty, and cluster.topology is \"static\": name all nodes".into(),
        );
    }
    let Some(own) = cluster.nodes.iter().find(|node| node.id == cluster.node) else {
        let names: Vec<&str> = cluster.nodes.iter().map(|node| node.id.as_str()).collect();
        let message = format!(
            "does not name this node, whose cluster.node is \"{}\"; it names {}",
            cluster.node,
            names.join(", ")
        );
        return refuse("cluster.nodes", message);
    };
    if let Some(advertise) =
        cluster.advertise.as_deref().filter(|advertise| same(advertise) != same(&own.url))
    {
        refuse(
            "cluster.advertise",
            format!(
                "is {advertise}, and cluster.nodes has {} for this node: leave it out, or give the same URL",
                own.url
            ),
        );
    }
}

/// Why no node can be reached at a URL, where the URL alone shows that.
fn unreachable(url: &str) -> Option<String> {
    let parsed = url::Url::parse(url).ok()?;
    let is_everywhere = match parsed.host()? {
        url::Host::Ipv4(address) => address.is_unspecified(),
        url::Host::Ipv6(address) => {
            address.is_unspecified()
                || address.to_ipv4_mapped().is_some_and(|address| address.is_unspecified())
        }
        url::Host::Domain(_) => false,
    };
    if is_everywhere {
        return Some(format!(
            "is {url}, which stands for every address of a machine: give the one that the other nodes can use"
        ));
    }
    (parsed.port() == Some(0)).then(|| format!("is {url}, and nobody can connect to port 0: give the port on which the node can be reached"))
}
