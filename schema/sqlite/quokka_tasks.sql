-- Timers and calls that are still to be done. Written in one transaction with the events that set, cancel and fire them.
CREATE TABLE IF NOT EXISTS quokka_tasks (
  entity_type TEXT    NOT NULL, -- the type of the entity that set it
  entity_id   TEXT    NOT NULL, -- that entity
  name        TEXT    NOT NULL, -- its name there
  shard       INTEGER NOT NULL, -- of that entity; its owner fires the task
  version     INTEGER NOT NULL, -- the event that set it
  address     TEXT    NOT NULL, -- whom a call waits for; empty where a command is to be fired
  planned_at  INTEGER NOT NULL, -- the time that the next run is for: milliseconds since 1970
  due_at      INTEGER,          -- when it is tried next; NULL where it is stuck
  attempts    INTEGER NOT NULL DEFAULT 0, -- how often it was tried in vain
  reason      TEXT,             -- why the last try was in vain
  first_at    INTEGER NOT NULL DEFAULT 0, -- the time that the first run was for
  origin      INTEGER NOT NULL DEFAULT 0, -- a hash of what has led to it, from which the calls of its commands get their ids
  webhook_id  TEXT,             -- of a call
  options     TEXT    NOT NULL, -- JSON: as the handler gave them
  answer      TEXT,             -- JSON: what came of a call, while the command that gets it fails
  CONSTRAINT primary_task PRIMARY KEY (entity_type, entity_id, name)
) STRICT, WITHOUT ROWID
