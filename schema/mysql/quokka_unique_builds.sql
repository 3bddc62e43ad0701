-- The progress of the last build of each type's unique index, so that it can resume after a crash. A row is never deleted, because it rejects the late writes of earlier owners.
CREATE TABLE IF NOT EXISTS quokka_unique_builds (
  entity_type VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity type',
  owner       BIGINT UNSIGNED NOT NULL COMMENT 'random number of the process that may write the index; 0: the build has ended',
  generation  BIGINT UNSIGNED NOT NULL COMMENT 'its rows in quokka_unique',
  documents   BIGINT UNSIGNED NOT NULL COMMENT 'how many documents are indexed',
  saved_at    BIGINT NOT NULL COMMENT 'the last write: microseconds since 1970, by the clock of the owner',
  checkpoint  LONGTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL COMMENT 'JSON: where to resume',
  CONSTRAINT primary_unique_builds PRIMARY KEY (entity_type)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='progress of the builds of unique indexes'
