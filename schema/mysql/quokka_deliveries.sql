-- The position of each delivery of the feed.
CREATE TABLE IF NOT EXISTS quokka_deliveries (
  name     VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'as in [deliveries.NAME]',
  token    MEDIUMTEXT CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'feed token after the last acknowledged batch',
  revision BIGINT UNSIGNED NOT NULL COMMENT 'incremented with each change of the token',
  resets   BIGINT UNSIGNED NOT NULL COMMENT 'how often an operator has set the token',
  reason   TEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'why the last attempt failed',
  CONSTRAINT primary_delivery PRIMARY KEY (name)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='positions of deliveries'
