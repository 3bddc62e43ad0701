-- Writes documents, each only where the one before its revision is still there; returns how many were not written.
-- KEYS: for each document its hash, and the hash of where it comes from. ARGV: for each its revision, its origin, the number of its fields, then names
-- and values. A deleted one has no fields. Last comes after how many seconds without a change documents end; 0 for never.
local conflicts, at, ttl = 0, 1, tonumber(ARGV[#ARGV])
for i = 1, #KEYS, 2 do
  local document, origin = KEYS[i], KEYS[i + 1]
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
  else
    conflicts = conflicts + 1
  end
  at = at + 3 + 2 * fields
end
return conflicts
