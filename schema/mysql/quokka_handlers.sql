-- The code of entity types, in every version that was served.
CREATE TABLE IF NOT EXISTS quokka_handlers (
  entity_type     VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity type',
  handler_version VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'as events name it',
  revision        BIGINT UNSIGNED NOT NULL COMMENT 'the revision of quokka_rules under which it was served last',
  files           LONGTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'JSON: the module and its imports, by their paths; NULL for handlers in Rust',
  CONSTRAINT primary_handlers PRIMARY KEY (entity_type, handler_version)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='the code that was served'
