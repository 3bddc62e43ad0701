-- The callers that were erased, or are being erased. Whoever writes an archive file consults it.
CREATE TABLE IF NOT EXISTS quokka_erased_callers (
  digest    TEXT NOT NULL,    -- hash of the name and the secret of the log
  subject   TEXT,             -- the name, until the erasure is complete
  heartbeat INTEGER NOT NULL, -- incremented by the node that works on it
  erased_at INTEGER NOT NULL, -- microseconds since 1970; later events keep their caller
  CONSTRAINT primary_digest PRIMARY KEY (digest)
) STRICT
