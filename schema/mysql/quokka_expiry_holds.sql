-- The stored documents that new code would let expire at once, until an operator allows that.
CREATE TABLE IF NOT EXISTS quokka_expiry_holds (
  entity_type VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the entity type',
  code        VARCHAR(128) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the version of its code, and the revision of its rules',
  arrived_at  BIGINT NULL COMMENT 'times up to this one are held: milliseconds since 1970; NULL: none',
  documents   BIGINT UNSIGNED NOT NULL DEFAULT 0 COMMENT 'how many such documents the scan has found',
  CONSTRAINT primary_expiry_holds PRIMARY KEY (entity_type, code)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='held expiry'
