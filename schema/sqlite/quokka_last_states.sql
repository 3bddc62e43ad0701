-- The state of an entity before its deletion, if retention has dropped its event but not the deletion.
CREATE TABLE IF NOT EXISTS quokka_last_states (
  entity_type  TEXT NOT NULL, -- the entity type
  entity_id    TEXT NOT NULL, -- the entity
  shard        INTEGER NOT NULL, -- its shard
  deletion_id  INTEGER NOT NULL, -- the event that deleted it
  version      INTEGER NOT NULL, -- the version of the state
  event_id     INTEGER NOT NULL, -- the event of that version
  committed_at INTEGER NOT NULL, -- its commit time: microseconds since 1970
  shape        INTEGER NOT NULL, -- the schema version of the state
  state        TEXT NOT NULL, -- JSON
  PRIMARY KEY (entity_type, entity_id)
) STRICT
