PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE quokka_meta (
  id             INTEGER NOT NULL, -- always 1: the table has one row
  schema_version INTEGER NOT NULL, -- a quokka that knows only formats below this one refuses to start
  shards         INTEGER NOT NULL, -- number of shards; fixed for ever
  log_secret     BLOB    NOT NULL, -- 32 bytes drawn at random; tokens and random numbers of handlers derive from it
  CONSTRAINT primary_meta PRIMARY KEY (id),
  CONSTRAINT one_row CHECK (id = 1)
) STRICT
;
INSERT INTO quokka_meta VALUES(1,5,64,X'26abafb2d2fa4cf061a3c097b75ee51bbc7e758cd5b39b1482b4ad1a5f8637bb');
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
INSERT INTO quokka_log VALUES(1,0,0,0);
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
CREATE TABLE IF NOT EXISTS "shop" (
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
  bundle_size     INTEGER NULL,     -- how many events the bundle made; NULL where bundle_id is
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
INSERT INTO shop VALUES(10,1,'a',1,'k1','buy','accepted','16ce1c28b3bd6205',NULL,'[null,"read: the command is over","    at next (eval_script:390:57)\n    at value (eval_script:400:80)\n    at <anonymous> (shop.js:29:52)\n    at attempt (shop.js:6:12)\n    at toJSON (shop.js:29:30)\n"]','{"seen":[["k1",0.15544522126199667,"f7206c68-2552-4192-ab9d-844f0cbd9338","    at observe (shop.js:2:90)\n    at handle (shop.js:19:17)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],null,[["via shop/a buy 1 6ab9f1eb8f7d3388f4f9d586f66e99fd",0.4006638601384185,"123db0a1-f5bf-479b-ae8d-f8efe75464b5","    at observe (shop.js:2:90)\n    at handle (shop.js:36:29)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],[1,["via shop/stock reserve 0 41c818ea9565ba88173f198a51954373",0.8798733073556849,"30869844-113f-4c96-9dac-438349c59f85","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["via shop/a buy 1 6ab9f1eb8f7d3388f4f9d586f66e99fd",0.9569130957814979,"26ba0475-0155-48e4-a5cc-3b35c33bd2b1","    at observe (shop.js:2:90)\n    at handle (shop.js:36:88)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["sold_out","nothing is left",null],[null,"cannot read property ''field'' of null","    at toJSON (shop.js:17:1)\n    at copy (eval_script:235:25)\n    at run (eval_script:398:86)\n    at <anonymous> (shop.js:23:63)\n    at attempt (shop.js:6:12)\n    at handle (shop.js:23:9)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],["reentrant-call","shop/a is already running a command in this transaction",null],[2,["via shop/a buy 4 6ab9f1eb8f7d3388f4f9d586f66e99fd",0.36997656979836135,"face8853-e58f-40e8-9b81-184d37440fae","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["k1",0.23018447622926808,"284c91d0-bcd8-4511-bc51-917185e7fc82","    at observe (shop.js:2:90)\n    at handle (shop.js:26:17)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]}',1798639540163,1798639540181086,NULL,'dcqgvd345b3tli4i1ln0',4,3,NULL,0,NULL);
INSERT INTO shop VALUES(11,1,'counter',1,'via shop/stock reserve 0 41c818ea9565ba88173f198a51954373','count','accepted','16ce1c28b3bd6205',NULL,'[1,["via shop/stock reserve 0 41c818ea9565ba88173f198a51954373",0.8798733073556849,"30869844-113f-4c96-9dac-438349c59f85","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]','{"n":1}',1798639540163,1798639540181086,NULL,'dcqgvd345b3tli4i1ln0',4,0,NULL,0,NULL);
INSERT INTO shop VALUES(11,2,'counter',2,'via shop/a buy 4 6ab9f1eb8f7d3388f4f9d586f66e99fd','count','accepted','16ce1c28b3bd6205',NULL,'[2,["via shop/a buy 4 6ab9f1eb8f7d3388f4f9d586f66e99fd",0.36997656979836135,"face8853-e58f-40e8-9b81-184d37440fae","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]','{"n":2}',1798639540163,1798639540181086,NULL,'dcqgvd345b3tli4i1ln0',4,2,NULL,0,NULL);
INSERT INTO shop VALUES(40,1,'stock',1,'via shop/a buy 1 6ab9f1eb8f7d3388f4f9d586f66e99fd','reserve','accepted','16ce1c28b3bd6205','{"refuse":false}','[["via shop/a buy 1 6ab9f1eb8f7d3388f4f9d586f66e99fd",0.4006638601384185,"123db0a1-f5bf-479b-ae8d-f8efe75464b5","    at observe (shop.js:2:90)\n    at handle (shop.js:36:29)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],[1,["via shop/stock reserve 0 41c818ea9565ba88173f198a51954373",0.8798733073556849,"30869844-113f-4c96-9dac-438349c59f85","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["via shop/a buy 1 6ab9f1eb8f7d3388f4f9d586f66e99fd",0.9569130957814979,"26ba0475-0155-48e4-a5cc-3b35c33bd2b1","    at observe (shop.js:2:90)\n    at handle (shop.js:36:88)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]','{"seen":[["via shop/a buy 1 6ab9f1eb8f7d3388f4f9d586f66e99fd",0.4006638601384185,"123db0a1-f5bf-479b-ae8d-f8efe75464b5","    at observe (shop.js:2:90)\n    at handle (shop.js:36:29)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],[1,["via shop/stock reserve 0 41c818ea9565ba88173f198a51954373",0.8798733073556849,"30869844-113f-4c96-9dac-438349c59f85","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["via shop/a buy 1 6ab9f1eb8f7d3388f4f9d586f66e99fd",0.9569130957814979,"26ba0475-0155-48e4-a5cc-3b35c33bd2b1","    at observe (shop.js:2:90)\n    at handle (shop.js:36:88)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]}',1798639540163,1798639540181086,NULL,'dcqgvd345b3tli4i1ln0',4,1,NULL,0,NULL);
INSERT INTO shop VALUES(10,2,'b',1,'k2','buy','accepted','16ce1c28b3bd6205',NULL,'[null,"read: the command is over","    at next (eval_script:390:57)\n    at value (eval_script:400:80)\n    at <anonymous> (shop.js:29:52)\n    at attempt (shop.js:6:12)\n    at toJSON (shop.js:29:30)\n"]','{"seen":[["k2",0.559953992880838,"0648a306-00fb-4bf0-920b-8c4e6b8c749d","    at observe (shop.js:2:90)\n    at handle (shop.js:19:17)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],null,[["via shop/b buy 1 015f7e6bc5aeaf483724089e9252cc13",0.431808037378984,"1f077eaf-ea19-4eb5-9e6f-1f43715e39ed","    at observe (shop.js:2:90)\n    at handle (shop.js:36:29)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],[3,["via shop/stock reserve 0 ca9edee44894f6853f212e5266b5fc9d",0.8833545731503128,"2956b54f-50bd-47bb-af82-71e35c2681ed","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["via shop/b buy 1 015f7e6bc5aeaf483724089e9252cc13",0.35480236515516106,"8a582b5b-5f4b-4732-94aa-1d5160353f06","    at observe (shop.js:2:90)\n    at handle (shop.js:36:88)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["sold_out","nothing is left",null],[null,"cannot read property ''field'' of null","    at toJSON (shop.js:17:1)\n    at copy (eval_script:235:25)\n    at run (eval_script:398:86)\n    at <anonymous> (shop.js:23:63)\n    at attempt (shop.js:6:12)\n    at handle (shop.js:23:9)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],["reentrant-call","shop/b is already running a command in this transaction",null],[4,["via shop/b buy 4 015f7e6bc5aeaf483724089e9252cc13",0.9215807012710755,"c155717b-ae22-4ed4-9d56-38dfe163a490","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["k2",0.027765105469630735,"02a81168-09d2-44c2-8caa-bf19bba54aba","    at observe (shop.js:2:90)\n    at handle (shop.js:26:17)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]}',1798639540214,1798639540225883,NULL,'dcqgvd345b3tli868f8g',4,3,NULL,0,NULL);
INSERT INTO shop VALUES(11,3,'counter',3,'via shop/stock reserve 0 ca9edee44894f6853f212e5266b5fc9d','count','accepted','16ce1c28b3bd6205',NULL,'[3,["via shop/stock reserve 0 ca9edee44894f6853f212e5266b5fc9d",0.8833545731503128,"2956b54f-50bd-47bb-af82-71e35c2681ed","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]','{"n":3}',1798639540214,1798639540225883,NULL,'dcqgvd345b3tli868f8g',4,0,NULL,0,NULL);
INSERT INTO shop VALUES(11,4,'counter',4,'via shop/b buy 4 015f7e6bc5aeaf483724089e9252cc13','count','accepted','16ce1c28b3bd6205',NULL,'[4,["via shop/b buy 4 015f7e6bc5aeaf483724089e9252cc13",0.9215807012710755,"c155717b-ae22-4ed4-9d56-38dfe163a490","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]','{"n":4}',1798639540214,1798639540225883,NULL,'dcqgvd345b3tli868f8g',4,2,NULL,0,NULL);
INSERT INTO shop VALUES(40,2,'stock',2,'via shop/b buy 1 015f7e6bc5aeaf483724089e9252cc13','reserve','accepted','16ce1c28b3bd6205','{"refuse":false}','[["via shop/b buy 1 015f7e6bc5aeaf483724089e9252cc13",0.431808037378984,"1f077eaf-ea19-4eb5-9e6f-1f43715e39ed","    at observe (shop.js:2:90)\n    at handle (shop.js:36:29)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],[3,["via shop/stock reserve 0 ca9edee44894f6853f212e5266b5fc9d",0.8833545731503128,"2956b54f-50bd-47bb-af82-71e35c2681ed","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["via shop/b buy 1 015f7e6bc5aeaf483724089e9252cc13",0.35480236515516106,"8a582b5b-5f4b-4732-94aa-1d5160353f06","    at observe (shop.js:2:90)\n    at handle (shop.js:36:88)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]','{"seen":[["via shop/b buy 1 015f7e6bc5aeaf483724089e9252cc13",0.431808037378984,"1f077eaf-ea19-4eb5-9e6f-1f43715e39ed","    at observe (shop.js:2:90)\n    at handle (shop.js:36:29)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],[3,["via shop/stock reserve 0 ca9edee44894f6853f212e5266b5fc9d",0.8833545731503128,"2956b54f-50bd-47bb-af82-71e35c2681ed","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["via shop/b buy 1 015f7e6bc5aeaf483724089e9252cc13",0.35480236515516106,"8a582b5b-5f4b-4732-94aa-1d5160353f06","    at observe (shop.js:2:90)\n    at handle (shop.js:36:88)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]]}',1798639540214,1798639540225883,NULL,'dcqgvd345b3tli868f8g',4,1,NULL,0,NULL);
INSERT INTO shop VALUES(10,3,'a',2,'k3','buy','rejected','16ce1c28b3bd6205','"refuse"','{"code":"refused","details":[["k3",0.06288533500268145,"c9968dfa-0b0b-4585-b6a1-96cde8f4670e","    at observe (shop.js:2:90)\n    at handle (shop.js:19:17)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],null,[["via shop/a buy 1 2f5052c9fd15b19a18c584d013635681",0.9721052257773082,"69599f7e-15fd-4909-83b8-87fe0dbbff1c","    at observe (shop.js:2:90)\n    at handle (shop.js:36:29)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],[5,["via shop/stock reserve 0 8ebcfb5e4a0d32dadadc00c663d96bb3",0.7676419135599378,"f795f2ca-d3b4-4ae9-b0e4-02d9dc74a445","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["via shop/a buy 1 2f5052c9fd15b19a18c584d013635681",0.032755187585183476,"a4ac3c24-5112-4c1c-8448-6c84c71a6972","    at observe (shop.js:2:90)\n    at handle (shop.js:36:88)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["sold_out","nothing is left",null],[null,"cannot read property ''field'' of null","    at toJSON (shop.js:17:1)\n    at copy (eval_script:235:25)\n    at run (eval_script:398:86)\n    at <anonymous> (shop.js:23:63)\n    at attempt (shop.js:6:12)\n    at handle (shop.js:23:9)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"],["reentrant-call","shop/a is already running a command in this transaction",null],[6,["via shop/a buy 4 2f5052c9fd15b19a18c584d013635681",0.6003691021977106,"38c4cf74-444e-430a-95d9-ea17619d3a1e","    at observe (shop.js:2:90)\n    at handle (shop.js:43:83)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],["k3",0.3922380708316431,"21eaa495-d56e-4b97-9e85-535023772e56","    at observe (shop.js:2:90)\n    at handle (shop.js:26:17)\n    at apply (native)\n    at invoke (eval_script:328:64)\n"]],"message":"as asked"}','[]',1798639542478,1798639542486147,1,'dcqgvdj45b3tligjf7vg',1,0,NULL,0,NULL);
CREATE TABLE quokka_formats (
  format         INTEGER NOT NULL, -- the highest one is that of today
  made_by        TEXT    NOT NULL, -- the program that brought it
  oldest_program TEXT    NOT NULL, -- the oldest one that opens it
  CONSTRAINT primary_format PRIMARY KEY (format)
) STRICT
;
INSERT INTO quokka_formats VALUES(6,'0.18.0 (commit 8fd7a45, schema 6)','0.1.0 (commit caa1b03, schema 5)');
CREATE TABLE quokka_handlers (
  entity_type     TEXT    NOT NULL, -- the entity type
  handler_version TEXT    NOT NULL, -- as events name it
  revision        INTEGER NOT NULL, -- the revision of quokka_rules under which it was served last
  files           TEXT    NULL, -- JSON: the module and its imports, by their paths; NULL for handlers in Rust
  CONSTRAINT primary_handlers PRIMARY KEY (entity_type, handler_version)
) STRICT
;
INSERT INTO quokka_handlers VALUES('shop','16ce1c28b3bd6205',0,'{"shop.js":"// Records all that a handler can observe of how its calls run.\nconst observe = (context) => [context.commandId, Math.random(), crypto.randomUUID(), new Error().stack];\n\nfunction attempt(call) {\n  try {\n    return call();\n  } catch (error) {\n    return [error.code, error.message, error.stack];\n  }\n}\n\nexport const commands = {\n  buy: {\n    creates: \"if-missing\",\n    uses: [\"shop\", \"shop.reserve\", \"shop.count\"],\n    handle(state, request, context) {\n      const broken = { toJSON: () => null.field };\n      state.seen = [\n        observe(context),\n        context.read(\"shop\", \"missing\"),\n        context.run(\"shop\", \"stock\", \"reserve\", { refuse: false }),\n        attempt(() => context.run(\"shop\", \"stock\", \"reserve\", { refuse: true })),\n        attempt(() => context.run(\"shop\", \"counter\", \"count\", broken)),\n        attempt(() => context.read(\"shop\", context.entityId)),\n        context.run(\"shop\", \"counter\", \"count\"),\n        observe(context),\n      ];\n      if (request === \"refuse\") throw reject(\"refused\", \"as asked\", state.seen);\n      return { toJSON: () => attempt(() => context.read(\"shop\", \"late\")) };\n    },\n  },\n  reserve: {\n    creates: \"if-missing\",\n    uses: [\"shop.count\"],\n    handle(state, { refuse }, context) {\n      state.seen = [observe(context), context.run(\"shop\", \"counter\", \"count\"), observe(context)];\n      if (refuse) throw reject(\"sold_out\", \"nothing is left\", state.seen);\n      return state.seen;\n    },\n  },\n  count: {\n    creates: \"if-missing\",\n    handle: (state, request, context) => [(state.n = (state.n ?? 0) + 1), observe(context)],\n  },\n};\n"}');
CREATE TABLE quokka_tasks_released (
  id       INTEGER NOT NULL, -- always 1: the table has one row
  restored INTEGER NOT NULL, -- quokka_log.restored when calls were released last
  CONSTRAINT primary_released PRIMARY KEY (id)
) STRICT
;
INSERT INTO quokka_tasks_released VALUES(1,0);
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
CREATE INDEX quokka_tasks_due ON quokka_tasks (address, due_at, shard)
;
COMMIT;
