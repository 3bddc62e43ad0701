-- The formats that the tables have had, for people. Programs go by quokka_meta.schema_version.
CREATE TABLE IF NOT EXISTS quokka_formats (
  format         INTEGER NOT NULL, -- the highest one is that of today
  made_by        TEXT    NOT NULL, -- the program that brought it
  oldest_program TEXT    NOT NULL, -- the oldest one that opens it
  CONSTRAINT primary_format PRIMARY KEY (format)
) STRICT
