-- Who sends each delivery of the feed, and from which database server.
CREATE TABLE IF NOT EXISTS quokka_delivery_claims (
  name    VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'as in [deliveries.NAME]',
  servers TEXT CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the database servers that have every event that was sent',
  sender  BIGINT UNSIGNED NOT NULL COMMENT 'a random number that only the sending node knows, or 0',
  CONSTRAINT primary_delivery_claim PRIMARY KEY (name)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='senders of deliveries'
