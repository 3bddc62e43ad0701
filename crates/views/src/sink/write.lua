-- Writes each row only if its previous revision is the stored one. Returns the number of conflicts.
-- KEYS: for each row, its hash and its origin hash.
-- ARGV: for each row, its revision, its origin, its number of fields, then the names and values. A
-- deleted row has no fields. The last argument is the TTL in seconds, or 0 for no expiry.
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
