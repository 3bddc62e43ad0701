-- The formats that the tables have had, for people. Programs go by quokka_meta.schema_version.
CREATE TABLE IF NOT EXISTS quokka_formats (
  format         INT UNSIGNED NOT NULL COMMENT 'the highest one is that of today',
  made_by        VARCHAR(100) NOT NULL COMMENT 'the program that brought it',
  oldest_program VARCHAR(100) NOT NULL COMMENT 'the oldest one that opens it',
  CONSTRAINT primary_format PRIMARY KEY (format)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='the formats that the tables have had'
