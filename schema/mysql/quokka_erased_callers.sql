-- The callers that were erased, or are being erased. Whoever writes an archive file consults it.
CREATE TABLE IF NOT EXISTS quokka_erased_callers (
  digest    CHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'hash of the name and the secret of the log',
  subject   TEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'the name, until the erasure is complete',
  heartbeat BIGINT UNSIGNED NOT NULL COMMENT 'incremented by the node that works on it',
  erased_at BIGINT NOT NULL COMMENT 'microseconds since 1970; later events keep their caller',
  CONSTRAINT primary_digest PRIMARY KEY (digest),
  KEY unfinished (erased_at)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='erased callers'
