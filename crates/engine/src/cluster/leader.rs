//! The leader's one duty: to know which nodes are there and to assign the shards to them.
//!
//! No clock, no network: callers say what came and what time it is. A new leader knows nothing. It
//! listens for the time of one heartbeat, takes over the newest map that a node reports, and only
//! then assigns shards anew, so that a change of leader by itself moves no shard. Nodes that fall
//! silent, are leaving, cannot reach the database or cannot be reached lose their shards
//! (`options` says after how many heartbeats). Where no node is available, the map stays as it is.
//! [`Leader::reassign_shards`] is to be called several times within `silence_max`.
//!
//! A process that is new to the leader is checked first: callers find out what answers at its
//! address and at that of another process of its name ([`Leader::required_check`]). So a wrong
//! address, or a name that is used twice, is noticed before it gets shards. After a crash, a node
//! has its name back at once where its old address refuses connections, else after `silence_max`.

use super::heartbeat::{Heartbeat, NodeStatus, Refusal};
use quokka_core::{Epoch, NodeId, ShardCount, ShardMap, Term};
use quokka_platform::program::Program;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a leader waits before it takes shards away, or assigns them.
#[derive(Debug, Clone, Copy)]
pub struct Timeouts {
    /// After how long a silent node loses its shards.
    pub silence_max: Duration,
    /// For how long a new leader only listens.
    pub gather: Duration,
    /// After how long a node that is heard but cannot be reached loses its shards.
    pub unreached_max: Duration,
}

/// What has to be found out before the first heartbeat of a process is accepted: whether it answers
/// at its URL, and what became of an earlier process of its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredCheck {
    /// Another process of the same name that was heard lately.
    pub earlier: Option<Process>,
}

/// A process of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// Where it says that it takes requests.
    pub url: String,
    /// The random id that it drew when it started.
    pub instance: String,
}

/// A node whose heartbeats were accepted.
#[derive(Debug, Clone)]
struct KnownNode {
    process: Process,
    /// Whether it can take commands: it reaches the database, and is not stopping.
    is_available: bool,
    is_leaving: bool,
    heard: Instant,
    /// When it was last found at its URL.
    reached: Instant,
    is_cut_off: bool,
    program: Option<Program>,
}

impl KnownNode {
    /// Whether a heartbeat comes from the process that is known.
    fn has_sent(&self, heartbeat: &Heartbeat) -> bool {
        self.process.instance == heartbeat.instance && self.process.url == heartbeat.node.url
    }
}

/// What the leader knows, and decides from it.
#[derive(Debug)]
pub struct Leader {
    term: Term,
    timeouts: Timeouts,
    map: Arc<ShardMap>,
    nodes: BTreeMap<NodeId, KnownNode>,
    /// Until when it only collects heartbeats and changes no map.
    gathers_until: Option<Instant>,
    /// When it last checked which nodes are silent.
    checked_at: Instant,
}

impl Leader {
    /// Begins a term with the map that the node itself follows.
    pub fn new(term: Term, map: Arc<ShardMap>, timeouts: Timeouts, now: Instant) -> Leader {
        Leader {
            term,
            timeouts,
            map,
            nodes: BTreeMap::new(),
            gathers_until: Some(now + timeouts.gather),
            checked_at: now,
        }
    }

    /// The term of this leader.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The map in force.
    pub fn map(&self) -> &Arc<ShardMap> {
        &self.map
    }

    /// What has to be checked before this heartbeat is accepted; none where the process is known
    /// already. A new leader accepts a node of the last map without a check, so that a change of
    /// leader moves no shard; whether the node can be reached shows soon after.
    pub fn required_check(&self, heartbeat: &Heartbeat, now: Instant) -> Option<RequiredCheck> {
        match self.nodes.get(&heartbeat.node.id) {
            Some(known) if known.has_sent(heartbeat) => None,
            None if self.map.members.contains(&heartbeat.node)
                || heartbeat.map.members.contains(&heartbeat.node) =>
            {
                None
            }
            None => Some(RequiredCheck { earlier: None }),
            Some(known) => {
                // Two processes cannot listen on one address, so the earlier one is gone where the
                // new one uses its address.
                let may_be_there = !known.is_leaving
                    && known.process.url != heartbeat.node.url
                    && now - known.heard < self.timeouts.silence_max;
                Some(RequiredCheck { earlier: may_be_there.then(|| known.process.clone()) })
            }
        }
    }

    /// Accepts a heartbeat. Refuses one that requires a check which was not made, and nodes with
    /// another number of shards, or with a map that cannot be.
    pub fn accept(
        &mut self,
        heartbeat: &Heartbeat,
        checked: Option<&RequiredCheck>,
        now: Instant,
    ) -> Result<(), Refusal> {
        if heartbeat.map.owners.len() != self.map.owners.len() {
            return Err(Refusal::Shards);
        }
        if !heartbeat.map.can_follow(&self.map) {
            return Err(Refusal::Epoch);
        }
        if let Some(check) =
            self.required_check(heartbeat, now).filter(|check| checked != Some(check))
        {
            // Something has changed since the check: the next heartbeat is checked again.
            let url = heartbeat.node.url.clone();
            return Err(match check.earlier {
                Some(earlier) => Refusal::NameHeld { url: earlier.url },
                None => Refusal::Unreachable { url, reason: "it was not tried yet".into() },
            });
        }
        if heartbeat.map.is_newer_than(&self.map) {
            self.adopt(&heartbeat.map);
        }
        let before = self.nodes.get(&heartbeat.node.id).filter(|known| known.has_sent(heartbeat));
        let (reached, is_cut_off) =
            before.map_or((now, false), |known| (known.reached, known.is_cut_off));
        let known = KnownNode {
            process: Process {
                url: heartbeat.node.url.clone(),
                instance: heartbeat.instance.clone(),
            },
            is_available: heartbeat.is_ready && !heartbeat.is_leaving,
            is_leaving: heartbeat.is_leaving,
            heard: now,
            reached,
            is_cut_off,
            program: heartbeat.program.clone(),
        };
        self.nodes.insert(heartbeat.node.id.clone(), known);
        self.reassign_shards(now);
        Ok(())
    }

    /// The processes whose URLs are to be tried.
    pub fn processes(&self) -> Vec<(NodeId, Process)> {
        self.nodes.iter().map(|(id, known)| (id.clone(), known.process.clone())).collect()
    }

    /// Notes that a process answered at its URL.
    pub fn mark_reached(&mut self, id: &NodeId, process: &Process, now: Instant) {
        if let Some(known) = self.nodes.get_mut(id).filter(|known| known.process == *process) {
            known.reached = now;
        }
    }

    /// Takes a newer map than its own into account: one of a leader before it, or of one that woke
    /// up late.
    fn adopt(&mut self, reported: &ShardMap) {
        if self.gathers_until.is_some() {
            self.map = Arc::new(reported.clone());
        } else {
            // Its own is in force; it only has to come after the other one.
            let epoch = reported.epoch.next();
            self.map = Arc::new(ShardMap { epoch, term: self.term, ..(*self.map).clone() });
        }
    }

    /// Assigns the shards anew where the nodes have changed. To be called now and then, also when
    /// no heartbeat comes.
    pub fn reassign_shards(&mut self, now: Instant) {
        if now - self.checked_at > self.timeouts.silence_max / 2 {
            // This process was suspended and received no heartbeats, so their time begins anew.
            self.nodes.values_mut().for_each(|known| (known.heard, known.reached) = (now, now));
        }
        self.checked_at = now;
        self.nodes.retain(|_, known| now - known.heard < self.timeouts.silence_max);
        for (node, known) in &mut self.nodes {
            let is_cut_off = now - known.reached >= self.timeouts.unreached_max;
            match (std::mem::replace(&mut known.is_cut_off, is_cut_off), is_cut_off) {
                (false, true) => {
                    tracing::error!(%node, url = known.process.url, "a node is heard and cannot be reached at its cluster.advertise; it gets no shards")
                }
                (true, false) => {
                    tracing::info!(%node, url = known.process.url, "a node can be reached again; it gets shards")
                }
                (true, true) | (false, false) => {}
            }
        }
        if let Some(until) = self.gathers_until {
            let are_all_here = !self.map.members.is_empty()
                && self.map.members.iter().all(|member| self.nodes.contains_key(&member.id));
            if now < until && !are_all_here {
                return;
            }
            self.gathers_until = None;
        }
        let available: BTreeMap<NodeId, String> = self
            .nodes
            .iter()
            .filter(|(_, known)| known.is_available && !known.is_cut_off)
            .map(|(id, known)| (id.clone(), known.process.url.clone()))
            .collect();
        if available.is_empty() {
            return;
        }
        let dealt = ShardMap::dealt(&self.map, &available, self.map.epoch.next(), self.term);
        if (&dealt.members, &dealt.owners) != (&self.map.members, &self.map.owners) {
            tracing::info!(
                epoch = dealt.epoch.0,
                nodes = dealt.members.len(),
                "shards are dealt out anew"
            );
            self.map = Arc::new(dealt);
        }
    }

    /// All nodes that are heard, and those that own shards, for people.
    pub fn nodes(&self, now: Instant) -> Vec<NodeStatus> {
        let heard = self.nodes.iter().map(|(id, known)| NodeStatus {
            id: id.clone(),
            url: known.process.url.clone(),
            shards: self.map.owned_by(id),
            last_heartbeat: Some(now - known.heard),
            is_cut_off: known.is_cut_off,
            program: known.program.clone(),
        });
        let silent =
            self.map.members.iter().filter(|member| !self.nodes.contains_key(&member.id)).map(
                |member| NodeStatus {
                    id: member.id.clone(),
                    url: member.url.clone(),
                    shards: self.map.owned_by(&member.id),
                    last_heartbeat: None,
                    is_cut_off: false,
                    program: None,
                },
            );
        let mut nodes: Vec<NodeStatus> = heard.chain(silent).collect();
        nodes.sort_by(|one, other| one.id.cmp(&other.id));
        nodes
    }
}

/// The map of a cluster whose nodes are configured: all nodes that read the same list make the same
/// map.
pub fn static_map(nodes: &BTreeMap<NodeId, String>, shards: ShardCount) -> ShardMap {
    ShardMap::dealt(&ShardMap::unowned(shards), nodes, Epoch(1), Term(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quokka_core::Member;

    const TIMEOUTS: Timeouts = Timeouts {
        silence_max: Duration::from_secs(2),
        gather: Duration::from_secs(1),
        unreached_max: Duration::from_secs(4),
    };

    fn shards() -> ShardCount {
        ShardCount::new(6).unwrap()
    }

    fn beat(name: &str, map: &ShardMap) -> Heartbeat {
        let node = Member { id: NodeId::new(name).unwrap(), url: format!("http://{name}") };
        Heartbeat {
            program: None,
            node,
            instance: format!("{name}1"),
            is_ready: true,
            is_leaving: false,
            map: Arc::new(map.clone()),
        }
    }

    fn new(term: u64, now: Instant) -> Leader {
        Leader::new(Term(term), Arc::new(ShardMap::unowned(shards())), TIMEOUTS, now)
    }

    /// Has a heartbeat accepted as if the required check had found nothing wrong.
    fn join(leader: &mut Leader, beat: &Heartbeat, now: Instant) -> Result<(), Refusal> {
        let check = leader.required_check(beat, now);
        leader.accept(beat, check.as_ref(), now)
    }

    fn owners(map: &ShardMap) -> String {
        (0..map.owners.len())
            .map(|shard| {
                map.owner(quokka_core::ShardId(shard as u16)).map_or("-", |owner| owner.id.as_str())
            })
            .collect()
    }

    #[test]
    fn a_new_leader_listens_before_it_deals() {
        let start = Instant::now();
        let mut leader = new(1, start);
        let empty = ShardMap::unowned(shards());
        join(&mut leader, &beat("a", &empty), start).unwrap();
        join(&mut leader, &beat("b", &empty), start + Duration::from_millis(500)).unwrap();
        assert_eq!((owners(leader.map()).as_str(), leader.map().epoch), ("------", Epoch(0)));
        leader.reassign_shards(start + TIMEOUTS.gather);
        assert_eq!(
            (owners(leader.map()).as_str(), leader.map().epoch, leader.map().term),
            ("ababab", Epoch(1), Term(1))
        );
    }

    #[test]
    fn a_change_of_leader_alone_moves_nothing() {
        let start = Instant::now();
        let nodes = ["a", "b", "c"]
            .map(|name| (NodeId::new(name).unwrap(), format!("http://{name}")))
            .into();
        let map = ShardMap {
            epoch: Epoch(7),
            ..ShardMap::dealt(&ShardMap::unowned(shards()), &nodes, Epoch(7), Term(1))
        };
        let mut leader = new(2, start);
        for (name, reported) in [
            ("a", ShardMap::unowned(shards())),
            ("b", map.clone()),
            ("c", ShardMap { epoch: Epoch(6), ..map.clone() }),
        ] {
            join(&mut leader, &beat(name, &reported), start).unwrap();
        }
        // All that the map names are here: nothing to wait for, and nothing to change.
        assert_eq!(**leader.map(), map);
        leader.reassign_shards(start + TIMEOUTS.gather);
        assert_eq!(**leader.map(), map);
    }

    #[test]
    fn a_leader_that_stood_still_does_not_hold_it_against_the_others() {
        let start = Instant::now();
        let mut leader = new(1, start);
        for name in ["a", "b", "c"] {
            let map = leader.map().clone();
            join(&mut leader, &beat(name, &map), start).unwrap();
        }
        leader.reassign_shards(start + TIMEOUTS.gather);
        let map = leader.map().clone();
        leader.reassign_shards(start + 10 * TIMEOUTS.silence_max);
        assert_eq!(leader.map(), &map);
        // From then on, silence counts again.
        for quarter in 0..=4 {
            join(
                &mut leader,
                &beat("a", &map),
                start + 10 * TIMEOUTS.silence_max + quarter * TIMEOUTS.silence_max / 4,
            )
            .unwrap();
        }
        assert_eq!(owners(leader.map()), "aaaaaa");
    }

    #[test]
    fn silent_unready_and_leaving_nodes_lose_their_shards() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut leader = new(1, start);
        for name in ["a", "b", "c"] {
            let map = leader.map().clone();
            join(&mut leader, &beat(name, &map), start).unwrap();
        }
        leader.reassign_shards(at(1000));
        assert_eq!(owners(leader.map()), "abcabc");
        let map = leader.map().clone();
        join(&mut leader, &beat("a", &map), at(1500)).unwrap();
        join(&mut leader, &beat("b", &map), at(1500)).unwrap();
        leader.reassign_shards(at(1999));
        assert_eq!(owners(leader.map()), "abcabc");
        leader.reassign_shards(at(2000));
        assert_eq!((owners(leader.map()).as_str(), leader.map().epoch), ("abaabb", Epoch(2)));
        join(&mut leader, &Heartbeat { is_ready: false, ..beat("b", &map) }, at(2100)).unwrap();
        assert_eq!(owners(leader.map()), "aaaaaa");
        join(&mut leader, &beat("b", &map), at(2200)).unwrap();
        join(&mut leader, &Heartbeat { is_leaving: true, ..beat("a", &map) }, at(2300)).unwrap();
        assert_eq!(owners(leader.map()), "bbbbbb");
        // The last one is not taken its shards: nobody else could do better.
        join(&mut leader, &Heartbeat { is_leaving: true, ..beat("b", &map) }, at(2400)).unwrap();
        assert_eq!((owners(leader.map()).as_str(), leader.map().epoch), ("bbbbbb", Epoch(5)));
    }

    #[test]
    fn a_map_of_a_leader_that_woke_up_late_is_overtaken() {
        let start = Instant::now();
        let mut leader = new(2, start);
        let empty = ShardMap::unowned(shards());
        join(&mut leader, &beat("a", &empty), start).unwrap();
        leader.reassign_shards(start + TIMEOUTS.gather);
        let stale = ShardMap { epoch: Epoch(9), term: Term(1), ..empty };
        join(&mut leader, &beat("a", &stale), start + TIMEOUTS.gather).unwrap();
        assert_eq!(
            (owners(leader.map()).as_str(), leader.map().epoch, leader.map().term),
            ("aaaaaa", Epoch(10), Term(2))
        );
    }

    #[test]
    fn a_map_that_would_use_up_all_numbers_is_refused() {
        let start = Instant::now();
        let mut leader = new(1, start);
        let numbered = |epoch| ShardMap { epoch: Epoch(epoch), ..ShardMap::unowned(shards()) };
        assert_eq!(join(&mut leader, &beat("a", &numbered(u64::MAX)), start), Err(Refusal::Epoch));
        assert_eq!(leader.map().epoch, Epoch(0));
        // A leader that is new to an old cluster knows no map yet.
        join(&mut leader, &beat("a", &numbered(5_000_000)), start).unwrap();
        leader.reassign_shards(start + TIMEOUTS.gather);
        assert_eq!((owners(leader.map()).as_str(), leader.map().epoch.0), ("aaaaaa", 5_000_001));
    }

    #[test]
    fn a_second_node_of_the_same_name_is_doubted_until_the_first_is_gone() {
        let start = Instant::now();
        let mut leader = new(1, start);
        let empty = ShardMap::unowned(shards());
        let unknown = RequiredCheck { earlier: None };
        assert_eq!(leader.required_check(&beat("a", &empty), start), Some(unknown.clone()));
        let refused = leader.accept(&beat("a", &empty), None, start);
        assert_eq!(
            refused,
            Err(Refusal::Unreachable {
                url: "http://a".into(),
                reason: "it was not tried yet".into()
            })
        );
        leader.accept(&beat("a", &empty), Some(&unknown), start).unwrap();
        assert_eq!(leader.required_check(&beat("a", &empty), start), None);
        // At the same address it is the same node, started again, if it is the one that answers
        // there.
        let mut other = beat("a", &empty);
        other.instance = "a2".into();
        assert_eq!(leader.required_check(&other, start), Some(unknown.clone()));
        leader.accept(&other, Some(&unknown), start).unwrap();
        // Elsewhere the first one may still be there.
        other.instance = "a3".into();
        other.node.url = "http://elsewhere".into();
        let held = RequiredCheck {
            earlier: Some(Process { url: "http://a".into(), instance: "a2".into() }),
        };
        assert_eq!(leader.required_check(&other, start), Some(held.clone()));
        assert_eq!(
            leader.accept(&other, Some(&unknown), start),
            Err(Refusal::NameHeld { url: "http://a".into() })
        );
        leader.accept(&other, Some(&held), start).unwrap();
        // One that is leaving, or silent for long enough, holds no name.
        let mut next = beat("a", &empty);
        next.instance = "a4".into();
        assert_eq!(
            leader.required_check(&next, start + TIMEOUTS.silence_max),
            Some(unknown.clone())
        );
        leader.accept(&Heartbeat { is_leaving: true, ..other }, None, start).unwrap();
        assert_eq!(leader.required_check(&next, start), Some(unknown));
        let fewer = ShardMap::unowned(ShardCount::new(5).unwrap());
        assert_eq!(join(&mut leader, &beat("b", &fewer), start), Err(Refusal::Shards));
    }

    #[test]
    fn a_node_that_is_heard_and_not_reached_owns_nothing() {
        let start = Instant::now();
        let mut leader = new(1, start);
        let map = leader.map().clone();
        let process = |name: &str| {
            (
                NodeId::new(name).unwrap(),
                Process { url: format!("http://{name}"), instance: format!("{name}1") },
            )
        };
        for half in 0..=8 {
            let now = start + half * TIMEOUTS.silence_max / 2;
            join(&mut leader, &beat("a", &map), now).unwrap();
            join(&mut leader, &beat("b", &map), now).unwrap();
            assert_eq!(leader.processes(), [process("a"), process("b")]);
            let (a, found) = process("a");
            leader.mark_reached(&a, &found, now);
            let expected = match half {
                0 => "------",
                1..4 => "ababab",
                _ => "aaaaaa",
            };
            assert_eq!(owners(leader.map()), expected, "{half}");
        }
        let now = start + 4 * TIMEOUTS.silence_max;
        assert_eq!(
            leader.nodes(now).iter().map(|node| node.is_cut_off).collect::<Vec<_>>(),
            [false, true]
        );
        // An earlier process of the node says nothing about this one.
        let (b, found) = process("b");
        leader.mark_reached(&b, &Process { instance: "b0".into(), ..found.clone() }, now);
        leader.reassign_shards(now);
        assert_eq!(owners(leader.map()), "aaaaaa");
        leader.mark_reached(&b, &found, now);
        leader.reassign_shards(now);
        assert_eq!(leader.map().owned_by(&b), 3);
    }
}
