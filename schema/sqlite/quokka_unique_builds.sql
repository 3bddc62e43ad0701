-- The progress of the last build of each type's unique index, so that it can resume after a crash. A row is never deleted, because it rejects the late writes of earlier owners.
CREATE TABLE IF NOT EXISTS quokka_unique_builds (
  entity_type TEXT NOT NULL, -- the entity type
  owner       INTEGER NOT NULL, -- random number of the process that may write the index; 0: the build has ended
  generation  INTEGER NOT NULL, -- its rows in quokka_unique
  documents   INTEGER NOT NULL, -- how many documents are indexed
  saved_at    INTEGER NOT NULL, -- the last write: microseconds since 1970, by the clock of the owner
  checkpoint  TEXT NOT NULL, -- JSON: where to resume
  CONSTRAINT primary_unique_builds PRIMARY KEY (entity_type)
) STRICT
