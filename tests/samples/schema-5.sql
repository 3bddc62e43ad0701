-- What 0.1.0 (commit caa1b03, schema 5) stored for six commands of note.js, with one shard.
PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE quokka_meta (
  id             INTEGER NOT NULL,
  schema_version INTEGER NOT NULL,
  shards         INTEGER NOT NULL,
  log_secret     BLOB    NOT NULL,
  CONSTRAINT primary_meta PRIMARY KEY (id),
  CONSTRAINT one_row CHECK (id = 1)
) STRICT
;
INSERT INTO quokka_meta VALUES(1,5,1,X'cc378ffb2155e3ea22bdc0c228c1245cc3cb3d017455d260c3daa7594f2e9394');
CREATE TABLE quokka_lease (
  id     INTEGER NOT NULL,
  holder TEXT    NULL,
  member TEXT    NOT NULL,
  term   INTEGER NOT NULL,
  beat   INTEGER NOT NULL,
  CONSTRAINT primary_lease PRIMARY KEY (id),
  CONSTRAINT one_lease CHECK (id = 1)
) STRICT
;
CREATE TABLE quokka_log (
  id       INTEGER PRIMARY KEY CHECK (id = 1),
  edition  INTEGER NOT NULL,
  erased   INTEGER NOT NULL,
  restored INTEGER NOT NULL
) STRICT
;
INSERT INTO quokka_log VALUES(1,0,0,0);
CREATE TABLE quokka_archive_files (
  entity_type TEXT NOT NULL,
  shard       INTEGER NOT NULL,
  first_event INTEGER NOT NULL,
  last_event  INTEGER NOT NULL,
  name        TEXT NOT NULL,
  bytes       INTEGER NOT NULL,
  is_cleared  INTEGER NOT NULL,
  filter      TEXT NOT NULL,
  PRIMARY KEY (entity_type, shard, first_event)
) STRICT
;
CREATE TABLE IF NOT EXISTS "note" (
  shard           INTEGER NOT NULL,
  event_id        INTEGER NOT NULL,
  entity_id       TEXT    NOT NULL COLLATE BINARY,
  version         INTEGER NOT NULL,
  command_id      TEXT    NOT NULL COLLATE BINARY,
  command_name    TEXT    NOT NULL COLLATE BINARY,
  outcome         TEXT    NOT NULL,
  handler_version TEXT    NOT NULL,
  request         TEXT    NULL,
  response        TEXT    NOT NULL,
  state           TEXT    NULL,
  handled_at      INTEGER NOT NULL,
  committed_at    INTEGER NOT NULL,
  state_base      INTEGER NULL,
  bundle_id       TEXT    NULL,
  bundle_size     INTEGER NULL,
  bundle_index    INTEGER NULL,
  CONSTRAINT known_outcome CHECK (outcome IN ('accepted', 'rejected')),
  CONSTRAINT unique_command UNIQUE (entity_id, command_id),
  CONSTRAINT unique_version UNIQUE (entity_id, version),
  CONSTRAINT primary_position PRIMARY KEY (shard, event_id)
) STRICT
;
INSERT INTO note VALUES(0,1,'a',1,'c1','add','accepted','62868f641f066aa8','"one"','1','{"count":1,"filler":"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx","lines":["one"]}',1798171782099,1798171782101773,NULL,NULL,NULL,NULL);
INSERT INTO note VALUES(0,2,'a',2,'c2','add','accepted','62868f641f066aa8','"zwei ü"','2','[{"op":"replace","path":"/count","value":2},{"op":"add","path":"/lines/1","value":"zwei ü"}]',1798171782112,1798171782113952,1,NULL,NULL,NULL);
INSERT INTO note VALUES(0,3,'a',3,'c3','add','rejected','62868f641f066aa8','"no"','{"code":"no","message":"not this one"}','[]',1798171782124,1798171782125399,1,NULL,NULL,NULL);
INSERT INTO note VALUES(0,4,'a',4,'c4','add','accepted','62868f641f066aa8','"three"','3','[{"op":"replace","path":"/count","value":3},{"op":"add","path":"/lines/2","value":"three"}]',1798171782136,1798171782136878,1,NULL,NULL,NULL);
INSERT INTO note VALUES(0,5,'a',5,'b1','add','accepted','62868f641f066aa8','"four"','4','[{"op":"replace","path":"/count","value":4},{"op":"add","path":"/lines/3","value":"four"}]',1798171782147,1798171782150239,1,'dcmup1ijueqppb7qpfn0',2,0);
INSERT INTO note VALUES(0,6,'b',1,'b1','add','accepted','62868f641f066aa8','"first"','1','{"count":1,"filler":"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx","lines":["first"]}',1798171782147,1798171782150239,NULL,'dcmup1ijueqppb7qpfn0',2,1);
COMMIT;
