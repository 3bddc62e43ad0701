-- The code of entity types, in every version that was served.
CREATE TABLE IF NOT EXISTS quokka_handlers (
  entity_type     TEXT    NOT NULL, -- the entity type
  handler_version TEXT    NOT NULL, -- as events name it
  revision        INTEGER NOT NULL, -- the revision of quokka_rules under which it was served last
  files           TEXT    NULL, -- JSON: the module and its imports, by their paths; NULL for handlers in Rust
  CONSTRAINT primary_handlers PRIMARY KEY (entity_type, handler_version)
) STRICT
