-- What 0.24.0 (schema 7) stored for a release and five archived commands, with one shard.
BEGIN TRANSACTION;
CREATE TABLE "note" (
  shard           INTEGER NOT NULL, -- hash slot of the entity id
  event_id        INTEGER NOT NULL, -- place in the partition: 1, 2, 3 ... without holes, in commit order
  entity_id       TEXT    NOT NULL COLLATE BINARY, -- the entity, byte for byte
  version         INTEGER NOT NULL, -- version of the entity after the event: 1, 2, 3 ...
  command_id      TEXT    NOT NULL COLLATE BINARY, -- the command, as its caller named it, byte for byte
  command_name    TEXT    NOT NULL COLLATE BINARY, -- what was asked for
  outcome         TEXT    NOT NULL, -- what the handler decided
  handler_version TEXT    NOT NULL, -- hash of the code that decided
  request         TEXT    NULL,     -- JSON; NULL where there was none
  response        TEXT    NOT NULL, -- JSON: the answer, or the rejection
  state           TEXT    NULL,     -- JSON: the state after the event, whole or as a change; NULL where the entity does not exist
  handled_at      INTEGER NOT NULL, -- the time that the handler saw: milliseconds since 1970
  committed_at    INTEGER NOT NULL, -- microseconds since 1970, UTC; for people, never for order
  state_base      INTEGER NULL,     -- NULL: state is whole; else state is a JSON Patch from the version before, and this the closest version below with a whole one
  bundle_id       TEXT    NULL,     -- the bundle that the event is a part of; NULL where its command came alone
  bundle_size     INTEGER NULL DEFAULT (abs(-9223372036854775808)),     -- how many events the bundle made; NULL where bundle_id is
  bundle_index    INTEGER NULL,     -- place of the command in the bundle, from 0; NULL where bundle_id is
  caller          TEXT    NULL,     -- JSON: who sent the command; NULL where nobody was asked
  shape           INTEGER NULL,     -- how many functions of the reshape list of its type the state has seen; NULL: as 0
  tasks           TEXT    NULL,     -- JSON: what the event set and cancelled; NULL where that is nothing
  CONSTRAINT known_outcome CHECK (outcome IN ('accepted', 'rejected')),
  CONSTRAINT unique_command UNIQUE (entity_id, command_id),
  CONSTRAINT unique_version UNIQUE (entity_id, version),
  CONSTRAINT primary_position PRIMARY KEY (shard, event_id)
) STRICT
;
INSERT INTO "note" VALUES(0,2,'gone',2,'c2','remove','accepted','de9ea33a984c509f','1','null',NULL,1798770974446,1798770974447690,NULL,NULL,NULL,NULL,NULL,0,NULL);
INSERT INTO "note" VALUES(0,3,'a',1,'c1','add','accepted','de9ea33a984c509f','1','1','{"count":1,"filler":"xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx","lines":[1]}',1798770974495,1798770974500557,NULL,NULL,NULL,NULL,NULL,0,NULL);
INSERT INTO "note" VALUES(0,4,'a',2,'c2','add','accepted','de9ea33a984c509f','1','2','[{"op":"replace","path":"/count","value":2},{"op":"add","path":"/lines/1","value":1}]',1798770974543,1798770974550809,1,NULL,NULL,NULL,NULL,0,NULL);
INSERT INTO "note" VALUES(0,5,'a',3,'c3','add','accepted','de9ea33a984c509f','1','3','[{"op":"replace","path":"/count","value":3},{"op":"add","path":"/lines/2","value":1}]',1798770974601,1798770974603780,1,NULL,NULL,NULL,NULL,0,NULL);
CREATE TABLE quokka_archive_files (
  entity_type TEXT NOT NULL,    -- type of the partition
  shard       INTEGER NOT NULL, -- shard of the partition
  first_event INTEGER NOT NULL, -- id of the first event in the file; of two processes that archive the same events, one is first
  last_event  INTEGER NOT NULL, -- id of the last one
  name        TEXT NOT NULL,    -- where the file is, below archive.url
  bytes       INTEGER NOT NULL, -- how long it is
  is_cleared  INTEGER NOT NULL, -- 1: its events were deleted from the table, but for those that have to stay; 2: they are put back there, and the file is about to leave the list
  filter      TEXT NOT NULL,    -- tells which command ids and entities are surely not in the file
  PRIMARY KEY (entity_type, shard, first_event)
) STRICT
;
INSERT INTO "quokka_archive_files" VALUES('note',0,1,5,'entity_type=note/shard=0/000000000001-000000000005-dcrh27ijueqtd9o4fpsg.jsonl.zst',507,1,'wVwCiewtCpEIAAAABwAAAAgAAAAAAAAAAAAAAAAAAACZ3vUKAAAAAAAAAAD+T6dEAAAAAAAAAAAAAAAAC4jgDgAAAAAAAAAAAAAAAAAAAAAAAAAAx+2xpwAAAAAAAAAAjevzMgAAAABsXo96DKvTAgAAAAA=');
CREATE TABLE quokka_formats (
  format         INTEGER NOT NULL, -- the highest one is that of today
  made_by        TEXT    NOT NULL, -- the program that brought it
  oldest_program TEXT    NOT NULL, -- the oldest one that opens it
  CONSTRAINT primary_format PRIMARY KEY (format)
) STRICT
;
INSERT INTO "quokka_formats" VALUES(6,'0.24.0 (commit ee31960, schema 6)','0.1.0 (commit caa1b03, schema 5)');
INSERT INTO "quokka_formats" VALUES(7,'0.24.0 (commit ee31960, schema 6)','0.16.0, until `quokka releases off`');
CREATE TABLE quokka_handlers (
  entity_type     TEXT    NOT NULL, -- the entity type
  handler_version TEXT    NOT NULL, -- as events name it
  revision        INTEGER NOT NULL, -- the revision of quokka_rules under which it was served last
  files           TEXT    NULL, -- JSON: the module and its imports, by their paths; NULL for handlers in Rust
  CONSTRAINT primary_handlers PRIMARY KEY (entity_type, handler_version)
) STRICT
;
INSERT INTO "quokka_handlers" VALUES('note','de9ea33a984c509f',0,'{"note.js":"// Documents that are large enough to be stored as changes.\nexport const commands = {\n  remove: { handle: (state, request, context) => context.delete() },\n  add: {\n    creates: \"if-missing\",\n    handle(state, text) {\n      if (text === \"no\") throw reject(\"no\", \"not this one\");\n      state.filler ??= \"x\".repeat(1000);\n      (state.lines ??= []).push(text);\n      state.count = state.lines.length;\n      return state.count;\n    },\n  },\n};\n"}');
CREATE TABLE quokka_lease (
  id     INTEGER NOT NULL, -- always 1: the table has one row
  holder TEXT    NULL,     -- the process that leads; NULL where the last one has laid the office down
  member TEXT    NOT NULL, -- its node as JSON: id and url
  term   INTEGER NOT NULL, -- grows with every change of leader
  beat   INTEGER NOT NULL, -- changed by the holder as long as it lives; whoever sees it stand still for too long may take the office
  CONSTRAINT primary_lease PRIMARY KEY (id),
  CONSTRAINT one_lease CHECK (id = 1)
) STRICT
;
CREATE TABLE quokka_log (
  id       INTEGER PRIMARY KEY CHECK (id = 1), -- the table has one row
  edition  INTEGER NOT NULL, -- which list of archived files is in force: drawn anew whenever it changes, before events are deleted that it has; 0: nothing was ever archived
  erased   INTEGER NOT NULL, -- how many entities were erased; servers that see it grow drop all that they remember
  restored INTEGER NOT NULL  -- how often the database was restored from a backup: raise it by 1 each time, before servers start; who follows the feed is told to begin anew
) STRICT
;
INSERT INTO "quokka_log" VALUES(1,6247589457497688514,0,0);
CREATE TABLE quokka_meta (
  id             INTEGER NOT NULL, -- always 1: the table has one row
  schema_version INTEGER NOT NULL, -- a quokka that knows only formats below this one refuses to start
  shards         INTEGER NOT NULL, -- number of shards; fixed for ever
  log_secret     BLOB    NOT NULL, -- 32 bytes drawn at random; tokens and random numbers of handlers derive from it
  CONSTRAINT primary_meta PRIMARY KEY (id),
  CONSTRAINT one_row CHECK (id = 1)
) STRICT
;
INSERT INTO "quokka_meta" VALUES(1,7,1,X'68C36ED647EB53098059CF4A0EC2C9FD9CBD60C05F3C0E18581F74D52191769B');
CREATE TABLE quokka_releases (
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
;
INSERT INTO "quokka_releases" VALUES(5223798569785191004,1,'3480822c0ad54563',1798770974245271,NULL,NULL,'','{"entities":{"note":"de9ea33a984c509f"},"reshape":{},"view_sources":null,"views":{}}');
CREATE TABLE quokka_rules (
  entity_type     TEXT    NOT NULL, -- the entity type
  revision        INTEGER NOT NULL DEFAULT 0, -- how often the rules have changed
  handler_version TEXT    NOT NULL DEFAULT '', -- code that keeps them: see quokka_handlers
  shape           INTEGER NOT NULL DEFAULT 0, -- how many functions its list reshape has
  unique_by       TEXT    NULL, -- hash of its functions of unique; NULL: it has none
  generation      INTEGER NOT NULL DEFAULT 0, -- which rows of quokka_unique count; 0: none
  held_by         INTEGER NOT NULL DEFAULT 0, -- not 0: commands wait, since a server puts other rules in force
  reshaped_to     TEXT    NULL, -- up to which entity id documents were reshaped; NULL: all
  looked_at       INTEGER NOT NULL DEFAULT 0, -- how many documents those are
  misfits         INTEGER NOT NULL DEFAULT 0, -- how many of them do not fit the shape
  CONSTRAINT primary_rules PRIMARY KEY (entity_type)
) STRICT
;
INSERT INTO "quokka_rules" VALUES('quokka_release',1,'5223798569785191004',4294967296,NULL,0,0,NULL,1,0);
CREATE TABLE quokka_tasks (
  entity_type TEXT    NOT NULL, -- the type of the entity that set it
  entity_id   TEXT    NOT NULL, -- that entity
  name        TEXT    NOT NULL, -- its name there
  shard       INTEGER NOT NULL, -- of that entity; its owner fires the task
  version     INTEGER NOT NULL, -- the event that set it
  address     TEXT    NOT NULL, -- whom a call waits for; empty where a command is to be fired
  planned_at  INTEGER NOT NULL, -- the time that the next run is for: milliseconds since 1970
  due_at      INTEGER,          -- when it is tried next; NULL where it is stuck
  attempts    INTEGER NOT NULL DEFAULT 0, -- how often it was tried in vain
  reason      TEXT,             -- why the last try was in vain
  first_at    INTEGER NOT NULL DEFAULT 0, -- the time that the first run was for
  origin      INTEGER NOT NULL DEFAULT 0, -- a hash of what has led to it, from which the calls of its commands get their ids
  webhook_id  TEXT,             -- of a call
  options     TEXT    NOT NULL, -- JSON: as the handler gave them
  answer      TEXT,             -- JSON: what came of a call, while the command that gets it fails
  CONSTRAINT primary_task PRIMARY KEY (entity_type, entity_id, name)
) STRICT, WITHOUT ROWID
;
CREATE TABLE quokka_tasks_released (
  id       INTEGER NOT NULL, -- always 1: the table has one row
  restored INTEGER NOT NULL, -- quokka_log.restored when calls were released last
  CONSTRAINT primary_released PRIMARY KEY (id)
) STRICT
;
INSERT INTO "quokka_tasks_released" VALUES(1,0);
CREATE INDEX quokka_tasks_due ON quokka_tasks (address, due_at, shard)
;
COMMIT;
