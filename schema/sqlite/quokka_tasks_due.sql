-- Finds the tasks whose time has come.
CREATE INDEX IF NOT EXISTS quokka_tasks_due ON quokka_tasks (address, due_at, shard)
