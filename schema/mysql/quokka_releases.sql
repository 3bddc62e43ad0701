-- The releases: numbered versions of the code of the whole cluster. The row quokka_release of quokka_rules names the active one.
CREATE TABLE IF NOT EXISTS quokka_releases (
  id         BIGINT UNSIGNED NOT NULL COMMENT 'random, since numbers can repeat after a restore',
  number     BIGINT UNSIGNED NULL COMMENT 'counts from 1; NULL: a draft that was not activated',
  digest     VARCHAR(16) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'hash of the versions in the manifest',
  created_at BIGINT NOT NULL COMMENT 'microseconds since 1970',
  caller     TEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'who deployed it; NULL without authentication',
  note       TEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'what the caller wrote about it',
  allowed    VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the checks that were overridden, separated by commas',
  manifest   LONGTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL COMMENT 'JSON: the versions of its types and views, whose sources are in quokka_handlers',
  CONSTRAINT primary_releases PRIMARY KEY (id),
  CONSTRAINT releases_by_number UNIQUE (number)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='the releases of the code'
