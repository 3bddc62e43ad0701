-- Imports that have begun and not ended. A server would take the commands that are still to come for new ones, so none serves such a type.
CREATE TABLE IF NOT EXISTS quokka_imports (
  entity_type TEXT NOT NULL, -- what is imported; empty: a whole log
  source      TEXT NOT NULL, -- names the log that it comes from
  CONSTRAINT primary_imports PRIMARY KEY (entity_type)
) STRICT
