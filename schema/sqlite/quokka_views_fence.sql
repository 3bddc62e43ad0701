-- Every write of view rows names the number that its writer knows, and fails if an erasure has raised it since.
CREATE TABLE IF NOT EXISTS quokka_views_fence (
  id     INTEGER NOT NULL, -- always 1: the table has one row
  number INTEGER NOT NULL, -- raised before an entity is removed from views
  CONSTRAINT primary_fence PRIMARY KEY (id)
) STRICT
