-- The latest changes of quokka_archive_files. A node that misses one reads that whole table.
CREATE TABLE IF NOT EXISTS quokka_archive_changes (
  slot        INTEGER NOT NULL, -- the lowest bits of the fence
  fence       INTEGER NOT NULL, -- quokka_log.edition after the change
  previous    INTEGER NOT NULL, -- quokka_log.edition before it
  changes     TEXT NOT NULL, -- the type, the shard and the first changed event of each partition
  PRIMARY KEY (slot)
) STRICT
