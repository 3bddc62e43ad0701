-- The state of an entity before its deletion, if retention has dropped its event but not the deletion.
CREATE TABLE IF NOT EXISTS quokka_last_states (
  entity_type  VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity type',
  entity_id    VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity',
  shard        SMALLINT UNSIGNED NOT NULL COMMENT 'its shard',
  deletion_id  BIGINT UNSIGNED NOT NULL COMMENT 'the event that deleted it',
  version      BIGINT UNSIGNED NOT NULL COMMENT 'the version of the state',
  event_id     BIGINT UNSIGNED NOT NULL COMMENT 'the event of that version',
  committed_at BIGINT NOT NULL COMMENT 'its commit time: microseconds since 1970',
  shape        INT UNSIGNED NOT NULL COMMENT 'the schema version of the state',
  state        LONGTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL COMMENT 'JSON',
  CONSTRAINT primary_last_states PRIMARY KEY (entity_type, entity_id),
  KEY quokka_last_states_deletion (entity_type, shard, deletion_id)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='states of deleted entities'
