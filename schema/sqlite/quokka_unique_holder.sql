-- Finds the values that an entity gives up.
CREATE INDEX IF NOT EXISTS quokka_unique_holder ON quokka_unique (entity_id, generation)
