-- On Vitess only: quokka_log.edition, once for each shard, so that every database shard has rows of it, also after a split. Outside of the first one, INSERTs of events read it here.
CREATE TABLE IF NOT EXISTS quokka_editions (
  shard   SMALLINT UNSIGNED NOT NULL COMMENT 'hash slot of entity ids',
  edition BIGINT UNSIGNED   NOT NULL COMMENT 'follows quokka_log.edition, before anybody relies on that',
  CONSTRAINT primary_editions PRIMARY KEY (shard)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='the edition in force, in every database shard'
