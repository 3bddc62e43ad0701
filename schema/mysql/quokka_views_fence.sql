-- Every write of view rows names the number that its writer knows, and fails if an erasure has raised it since.
CREATE TABLE IF NOT EXISTS quokka_views_fence (
  id     TINYINT UNSIGNED NOT NULL COMMENT 'always 1: the table has one row',
  number BIGINT UNSIGNED  NOT NULL COMMENT 'raised before an entity is removed from views',
  CONSTRAINT primary_fence PRIMARY KEY (id)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='keeps erased entities out of views'
