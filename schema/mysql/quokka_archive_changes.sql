-- The latest changes of quokka_archive_files. A node that misses one reads that whole table.
CREATE TABLE IF NOT EXISTS quokka_archive_changes (
  slot        SMALLINT UNSIGNED NOT NULL COMMENT 'the lowest bits of the fence',
  fence       BIGINT UNSIGNED NOT NULL COMMENT 'quokka_log.edition after the change',
  previous    BIGINT UNSIGNED NOT NULL COMMENT 'quokka_log.edition before it',
  changes     MEDIUMTEXT CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the type, the shard and the first changed event of each partition',
  CONSTRAINT primary_archive_changes PRIMARY KEY (slot)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='archive changes'
