-- What all who write an entity type have to agree on: its shape and its unique values. That changes only together with quokka_log.edition.
CREATE TABLE IF NOT EXISTS quokka_rules (
  entity_type     VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity type',
  revision        BIGINT UNSIGNED NOT NULL DEFAULT 0 COMMENT 'how often the rules have changed',
  handler_version VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL DEFAULT '' COMMENT 'code that keeps them: see quokka_handlers',
  shape           BIGINT UNSIGNED NOT NULL DEFAULT 0 COMMENT 'how many functions its list reshape has',
  unique_by       VARCHAR(16) CHARACTER SET ascii COLLATE ascii_bin NULL COMMENT 'hash of its functions of unique; NULL: it has none',
  generation      BIGINT UNSIGNED NOT NULL DEFAULT 0 COMMENT 'which rows of quokka_unique count; 0: none',
  held_by         BIGINT UNSIGNED NOT NULL DEFAULT 0 COMMENT 'not 0: commands wait, since a server puts other rules in force',
  reshaped_to     VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NULL COMMENT 'up to which entity id documents were reshaped; NULL: all',
  looked_at       BIGINT UNSIGNED NOT NULL DEFAULT 0 COMMENT 'how many documents those are',
  misfits         BIGINT UNSIGNED NOT NULL DEFAULT 0 COMMENT 'how many of them do not fit the shape',
  CONSTRAINT primary_rules PRIMARY KEY (entity_type)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='shape and unique values in force'
