-- Imports that have begun and not ended. A server would take the commands that are still to come for new ones, so none serves such a type.
CREATE TABLE IF NOT EXISTS quokka_imports (
  entity_type VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'what is imported; empty: a whole log',
  source      VARCHAR(32) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'names the log that it comes from',
  CONSTRAINT primary_imports PRIMARY KEY (entity_type)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='imports that have not ended'
