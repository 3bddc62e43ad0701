//! The query parameter `min`: a token that the response must be at least as recent as. It decides
//! whether a replica may serve the read.

use crate::protocol::{Code, Problem, request};
use crate::state::App;
use quokka_core::feed_token::Cut;
use quokka_core::{EntityKey, Partition, Position, ShardId};
use quokka_storage::log::{Log, Source};

/// Chooses the primary or the replica for a read. `known` lists the route's parameters.
pub(super) fn source<const N: usize>(
    app: &App,
    query: Option<&str>,
    known: [&'static str; N],
) -> Result<Source, Problem> {
    let log = app.partitions.log();
    let mut given = known.into_iter().zip(request::parameters(query, known)?);
    let min = given.find_map(|(name, value)| value.filter(|_| name == "min"));
    let min_positions = match min.as_deref() {
        None => return Ok(Source::primary(log)),
        Some("any") => Vec::new(),
        Some(token) => positions(log, read(log, token)?),
    };
    Ok(match app.feed.tail().replica() {
        Some(replica) => Source::not_before(replica, min_positions),
        None => Source::primary(log),
    })
}

/// Parses a token of any kind.
pub(super) fn read(log: &Log, token: &str) -> Result<Cut, Problem> {
    let cut = Cut::read(token, &log.identity(), usize::from(log.shards().get()));
    cut.map_err(|_| {
        Problem::new(
            Code::InvalidToken,
            "the token was issued by another database, was issued before a restore or a failover \
             that lost commits, or was altered",
        )
    })
}

/// The last event of each partition that a token covers.
pub(super) fn positions(log: &Log, cut: Cut) -> Vec<(Partition, u64)> {
    match cut {
        Cut::Answer(Position { partition, event_id }) => vec![(partition, event_id)],
        Cut::Entity(cut) => {
            let entity = EntityKey { entity_type: cut.entity_type, entity_id: cut.entity_id };
            vec![(log.partition_of(&entity), cut.event_id)]
        }
        Cut::Types(cut) => {
            let mut covered = Vec::new();
            for (entity_type, positions) in cut.positions {
                for (shard, event_id) in (0..).zip(positions).filter(|(_, passed)| *passed > 0) {
                    let entity_type = entity_type.clone();
                    covered.push((Partition { entity_type, shard: ShardId(shard) }, event_id));
                }
            }
            covered
        }
    }
}
