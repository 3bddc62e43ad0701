-- The releases: numbered versions of the code of the whole cluster. The row quokka_release of quokka_rules names the active one.
CREATE TABLE IF NOT EXISTS quokka_releases (
  id         INTEGER NOT NULL, -- random, since numbers can repeat after a restore
  number     INTEGER NULL, -- counts from 1; NULL: a draft that was not activated
  digest     TEXT    NOT NULL, -- hash of the versions in the manifest
  created_at INTEGER NOT NULL, -- microseconds since 1970
  caller     TEXT    NULL, -- who deployed it; NULL without authentication
  note       TEXT    NULL, -- what the caller wrote about it
  allowed    TEXT    NOT NULL, -- the checks that were overridden, separated by commas
  manifest   TEXT    NOT NULL, -- JSON: the versions of its types and views, whose sources are in quokka_handlers
  CONSTRAINT primary_releases PRIMARY KEY (id),
  CONSTRAINT releases_by_number UNIQUE (number)
) STRICT
