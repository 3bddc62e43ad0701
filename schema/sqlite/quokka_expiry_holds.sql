-- The stored documents that new code would let expire at once, until an operator allows that.
CREATE TABLE IF NOT EXISTS quokka_expiry_holds (
  entity_type TEXT NOT NULL, -- the entity type
  code        TEXT NOT NULL, -- the version of its code, and the revision of its rules
  arrived_at  INTEGER NULL, -- times up to this one are held: milliseconds since 1970; NULL: none
  documents   INTEGER NOT NULL DEFAULT 0, -- how many such documents the scan has found
  PRIMARY KEY (entity_type, code)
) STRICT
