-- Erasures that have begun and are not finished. A row is written before the entity is closed, and deleted last.
CREATE TABLE IF NOT EXISTS quokka_erasures (
  entity_type TEXT NOT NULL,    -- type of the entity
  entity_id   TEXT NOT NULL,    -- the entity
  step        TEXT NOT NULL,    -- what is to be done next: close, views, events, files or cleanup
  heartbeat   INTEGER NOT NULL, -- raised by the node that works on it; if it stands still, another node takes over
  stale_views TEXT NOT NULL,    -- JSON: views to be rebuilt, each with its last generation that may hold the entity
  CONSTRAINT primary_erasure PRIMARY KEY (entity_type, entity_id)
) STRICT
