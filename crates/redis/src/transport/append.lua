#!lua
-- Appends entries to one stream. Unlike a pipeline, a script stops at its first error, which keeps their order.
--
-- ARGV has the producer's name, the age in milliseconds at which entries are removed, and the stream's maximum length.
-- A limit of 0 is none. Then, for each entry, it has the number of its names and values, its deduplication ID or an
-- empty string, and those names and values.
local stream = KEYS[1]
local producer = ARGV[1]
local max_age = tonumber(ARGV[2])
if max_age > 0 then
  redis.call('XTRIM', stream, 'MINID', string.format('%.0f', redis.call('TIME')[1] * 1000 - max_age))
end

-- If the user may not trim, this fails before anything is appended.
local max_length = ARGV[3]
if max_length ~= '0' then
  redis.call('XTRIM', stream, 'MAXLEN', max_length)
end

local length = redis.call('XLEN', stream)
local position = 4
while ARGV[position] do
  local id = ARGV[position + 1]
  local first = position + 2
  position = first + ARGV[position]
  if id == '' then
    redis.call('XADD', stream, '*', unpack(ARGV, first, position - 1))
  else
    redis.call('XADD', stream, 'IDMP', producer, id, '*', unpack(ARGV, first, position - 1))
  end
end

-- If all entries were duplicates, their originals may not be durable yet. WAIT and WAITAOF cover them only after a
-- write on this connection, so this one sets the stream's last ID to the value that it already has.
if redis.call('XLEN', stream) == length then
  redis.setresp(3)
  redis.call('XSETID', stream, redis.call('XINFO', 'STREAM', stream).map['last-generated-id'])
end
if max_length ~= '0' then
  redis.call('XTRIM', stream, 'MAXLEN', max_length)
end
return 1
