-- The progress of jobs. A row stays after its job has ended, so that the name does not run again.
CREATE TABLE IF NOT EXISTS quokka_jobs (
  id           VARCHAR(214) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'NAME, or TYPE/ID/NAME if an entity has started it',
  options      MEDIUMTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL COMMENT 'JSON: the type, the filter and the command',
  progress     TEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL COMMENT 'JSON: the position and the counts',
  revision     BIGINT UNSIGNED NOT NULL COMMENT 'changes with the progress',
  is_cancelled TINYINT UNSIGNED NOT NULL COMMENT '1 once an operator has cancelled it',
  started_at   BIGINT NOT NULL COMMENT 'milliseconds since 1970',
  ended_at     BIGINT NULL COMMENT 'likewise',
  CONSTRAINT primary_job PRIMARY KEY (id),
  KEY quokka_jobs_time (ended_at, started_at)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='the progress of jobs'
