-- A restored backup holds calls that were made already, so calls wait until an operator releases them.
CREATE TABLE IF NOT EXISTS quokka_tasks_released (
  id       TINYINT UNSIGNED NOT NULL COMMENT 'always 1: the table has one row',
  restored BIGINT UNSIGNED  NOT NULL COMMENT 'quokka_log.restored when calls were released last',
  CONSTRAINT primary_released PRIMARY KEY (id)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='up to which restore calls were released'
