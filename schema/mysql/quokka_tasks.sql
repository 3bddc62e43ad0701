-- Timers and calls that are still to be done. Written in one transaction with the events that set, cancel and fire them.
CREATE TABLE IF NOT EXISTS quokka_tasks (
  entity_type VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'the type of the entity that set it',
  entity_id   VARCHAR(64) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'that entity',
  name        VARCHAR(100) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'its name there',
  shard       SMALLINT UNSIGNED NOT NULL COMMENT 'of that entity; its owner fires the task',
  version     BIGINT UNSIGNED NOT NULL COMMENT 'the event that set it',
  address     VARCHAR(48) CHARACTER SET ascii COLLATE ascii_bin NOT NULL COMMENT 'whom a call waits for; empty where a command is to be fired',
  planned_at  BIGINT NOT NULL COMMENT 'the time that the next run is for: milliseconds since 1970',
  due_at      BIGINT NULL COMMENT 'when it is tried next; NULL where it is stuck',
  attempts    INT UNSIGNED NOT NULL DEFAULT 0 COMMENT 'how often it was tried in vain',
  reason      VARCHAR(500) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'why the last try was in vain',
  first_at    BIGINT NOT NULL DEFAULT 0 COMMENT 'the time that the first run was for',
  origin      BIGINT NOT NULL DEFAULT 0 COMMENT 'a hash of what has led to it, from which the calls of its commands get their ids',
  webhook_id  VARCHAR(36) CHARACTER SET ascii COLLATE ascii_bin NULL COMMENT 'of a call',
  options     MEDIUMTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NOT NULL COMMENT 'JSON: as the handler gave them',
  answer      MEDIUMTEXT CHARACTER SET utf8mb4 COLLATE utf8mb4_bin NULL COMMENT 'JSON: what came of a call, while the command that gets it fails',
  CONSTRAINT primary_task PRIMARY KEY (entity_type, entity_id, name),
  KEY quokka_tasks_due (address, due_at, shard)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC COMMENT='timers and calls that are still to be done'
