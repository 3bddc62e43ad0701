-- Writes each row only if its previous revision is the stored one, and adds it to the source index.
-- Returns the number of conflicts.
-- KEYS: for each row, its hash, its origin hash, and the sorted set of each source to index.
-- ARGV: for each row, its revision (0 to leave it unchanged), its origin, its number of fields,
-- their names and values, its key, its number of sources to index, and those. A deleted row has no
-- fields. The last argument is the TTL in seconds, or 0 for no expiry.
local conflicts, key_at, at, ttl = 0, 1, 1, tonumber(ARGV[#ARGV])

-- An entry is scored by its expiry, which is a little later than that of its row.
local function add_entry(set, key, origin)
  if ttl == 0 then
    return redis.call('ZADD', set, '+inf', key)
  end
  local now, seconds = tonumber(redis.call('TIME')[1]), redis.call('TTL', origin) + 2
  redis.call('ZADD', set, now + seconds, key)
  redis.call('ZREMRANGEBYSCORE', set, '-inf', now - 1)
  if redis.call('TTL', set) < seconds then
    redis.call('EXPIRE', set, seconds)
  end
end

while key_at <= #KEYS do
  local document, origin = KEYS[key_at], KEYS[key_at + 1]
  local revision, fields = tonumber(ARGV[at]), tonumber(ARGV[at + 2])
  if tonumber(redis.call('HGET', origin, 'revision') or '0') + 1 == revision then
    redis.call('HSET', origin, 'revision', ARGV[at], 'origin', ARGV[at + 1])
    redis.call('DEL', document)
    if fields > 0 then
      redis.call('HSET', document, unpack(ARGV, at + 3, at + 2 + 2 * fields))
    end
    if ttl > 0 then
      redis.call('EXPIRE', document, ttl)
      redis.call('EXPIRE', origin, ttl)
    end
  elseif revision > 0 then
    conflicts = conflicts + 1
  end
  at = at + 3 + 2 * fields

  local key, count = ARGV[at], tonumber(ARGV[at + 1])
  local stored = count > 0 and redis.call('HGET', origin, 'origin')
  if stored then
    -- An erasure may have removed a source since the row was read.
    local decoded = cjson.decode(stored)
    local sources = decoded.sources or { [decoded[1]] = true }
    for i = 1, count do
      if sources[ARGV[at + 1 + i]] then
        add_entry(KEYS[key_at + 1 + i], key, origin)
      end
    end
  end
  at, key_at = at + 2 + count, key_at + 2 + count
end
return conflicts
