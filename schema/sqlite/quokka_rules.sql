-- What all who write an entity type have to agree on: its shape and its unique values. That changes only together with quokka_log.edition.
CREATE TABLE IF NOT EXISTS quokka_rules (
  entity_type     TEXT    NOT NULL, -- the entity type
  revision        INTEGER NOT NULL DEFAULT 0, -- how often the rules have changed
  handler_version TEXT    NOT NULL DEFAULT '', -- code that keeps them: see quokka_handlers
  shape           INTEGER NOT NULL DEFAULT 0, -- how many functions its list reshape has
  unique_by       TEXT    NULL, -- hash of its functions of unique; NULL: it has none
  generation      INTEGER NOT NULL DEFAULT 0, -- which rows of quokka_unique count; 0: none
  held_by         INTEGER NOT NULL DEFAULT 0, -- not 0: commands wait, since a server puts other rules in force
  reshaped_to     TEXT    NULL, -- up to which entity id documents were reshaped; NULL: all
  looked_at       INTEGER NOT NULL DEFAULT 0, -- how many documents those are
  misfits         INTEGER NOT NULL DEFAULT 0, -- how many of them do not fit the shape
  CONSTRAINT primary_rules PRIMARY KEY (entity_type)
) STRICT
