-- The progress of setting expiry timers for the documents that existed before their code.
CREATE TABLE IF NOT EXISTS quokka_expiry_scans (
  entity_type TEXT NOT NULL, -- the entity type
  code        TEXT NOT NULL, -- the code, the rules and the log that the scan is for
  last_id     TEXT NULL, -- the last entity that was scanned; NULL: all
  PRIMARY KEY (entity_type)
) STRICT
