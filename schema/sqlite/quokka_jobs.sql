-- The progress of jobs. A row stays after its job has ended, so that the name does not run again.
CREATE TABLE IF NOT EXISTS quokka_jobs (
  id           TEXT NOT NULL PRIMARY KEY, -- NAME, or TYPE/ID/NAME if an entity has started it
  options      TEXT NOT NULL,    -- JSON: the type, the filter and the command
  progress     TEXT NOT NULL,    -- JSON: the position and the counts
  revision     INTEGER NOT NULL, -- changes with the progress
  is_cancelled INTEGER NOT NULL, -- 1 once an operator has cancelled it
  started_at   INTEGER NOT NULL, -- milliseconds since 1970
  ended_at     INTEGER,          -- likewise
  UNIQUE (ended_at, started_at, id)
) STRICT
