-- The progress of setting expiry timers for the documents that existed before their code.
CREATE TABLE IF NOT EXISTS quokka_expiry_scans (
  entity_type VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity type',
  code        VARCHAR(128) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the code, the rules and the log that the scan is for',
  last_id     VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NULL COMMENT 'the last entity that was scanned; NULL: all',
  CONSTRAINT primary_expiry_scans PRIMARY KEY (entity_type)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='expiry scans'
