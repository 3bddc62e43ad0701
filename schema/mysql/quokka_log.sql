-- What all servers have to know of the log as it is now: one row, which every INSERT of events reads. The keys of archived events protect nothing any more, so the INSERT names
-- the list of archived files that its writer knows, and fails where another one is in force by now.
CREATE TABLE IF NOT EXISTS quokka_log (
  id       TINYINT UNSIGNED NOT NULL COMMENT 'always 1: the table has one row',
  edition  BIGINT UNSIGNED  NOT NULL COMMENT 'which list of archived files is in force: drawn anew whenever it changes, before events are deleted that it has; and whenever quokka_rules changes; 0: neither ever happened',
  erased   BIGINT UNSIGNED  NOT NULL COMMENT 'how many entities were erased; servers that see it grow drop all that they remember',
  restored BIGINT UNSIGNED  NOT NULL COMMENT 'how often the database was restored from a backup: raise it by 1 each time, before servers start; who follows the feed is told to begin anew',
  CONSTRAINT primary_log PRIMARY KEY (id)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='the log as it is now'
