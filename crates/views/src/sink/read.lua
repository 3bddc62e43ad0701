-- Reads rows until their total size reaches a limit.
-- KEYS: for each row, its hash and its origin hash. ARGV: the limit in bytes.
local found, bytes, bytes_max = {}, 0, tonumber(ARGV[1])
for i = 1, #KEYS do
  found[i] = redis.call('HGETALL', KEYS[i])
  for _, text in ipairs(found[i]) do
    bytes = bytes + #text
  end
  if i % 2 == 0 and bytes >= bytes_max then
    break
  end
end
return found
