-- A restored backup holds calls that were made already, so calls wait until an operator releases them.
CREATE TABLE IF NOT EXISTS quokka_tasks_released (
  id       INTEGER NOT NULL, -- always 1: the table has one row
  restored INTEGER NOT NULL, -- quokka_log.restored when calls were released last
  CONSTRAINT primary_released PRIMARY KEY (id)
) STRICT
