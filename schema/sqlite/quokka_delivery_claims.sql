-- Who sends each delivery of the feed, and from which database server.
CREATE TABLE IF NOT EXISTS quokka_delivery_claims (
  name    TEXT NOT NULL,    -- as in [deliveries.NAME]
  servers TEXT NOT NULL,    -- the database servers that have every event that was sent
  sender  INTEGER NOT NULL, -- a random number that only the sending node knows, or 0
  CONSTRAINT primary_delivery_claim PRIMARY KEY (name)
) STRICT
