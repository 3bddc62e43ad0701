-- Who holds which unique value. Written in one transaction with events; the primary key decides who gets a value.
CREATE TABLE IF NOT EXISTS quokka_unique (
  entity_type TEXT    NOT NULL, -- the entity type
  generation  INTEGER NOT NULL, -- counts where quokka_rules names it
  value       TEXT    NOT NULL, -- hash of the value and its name
  entity_id   TEXT    NOT NULL, -- who holds it
  CONSTRAINT primary_unique PRIMARY KEY (entity_type, generation, value)
) STRICT, WITHOUT ROWID
