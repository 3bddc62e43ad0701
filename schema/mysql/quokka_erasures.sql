-- Erasures that have begun and are not finished. A row is written before the entity is closed, and deleted last.
CREATE TABLE IF NOT EXISTS quokka_erasures (
  entity_type VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'type of the entity',
  entity_id   VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity',
  step        VARCHAR(16) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'what is to be done next: close, views, events, files or cleanup',
  heartbeat   BIGINT UNSIGNED NOT NULL COMMENT 'raised by the node that works on it; if it stands still, another node takes over',
  stale_views TEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL COMMENT 'JSON: views to be rebuilt, each with its last generation that may hold the entity',
  CONSTRAINT primary_erasure PRIMARY KEY (entity_type, entity_id)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='unfinished erasures'
