-- Who holds which unique value. Written in one transaction with events; the primary key decides who gets a value.
CREATE TABLE IF NOT EXISTS quokka_unique (
  entity_type VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity type',
  generation  BIGINT UNSIGNED NOT NULL COMMENT 'counts where quokka_rules names it',
  value       VARCHAR(32) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'hash of the value and its name',
  entity_id   VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'who holds it',
  CONSTRAINT primary_unique PRIMARY KEY (entity_type, generation, value),
  KEY quokka_unique_holder (entity_id, generation)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='who holds which unique value'
