-- The position of each delivery of the feed.
CREATE TABLE IF NOT EXISTS quokka_deliveries (
  name     TEXT NOT NULL,    -- as in [deliveries.NAME]
  token    TEXT NOT NULL,    -- feed token after the last acknowledged batch
  revision INTEGER NOT NULL, -- incremented with each change of the token
  resets   INTEGER NOT NULL, -- how often an operator has set the token
  reason   TEXT,             -- why the last attempt failed
  CONSTRAINT primary_delivery PRIMARY KEY (name)
) STRICT
