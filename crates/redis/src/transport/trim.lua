#!lua flags=allow-oom
-- Removes a stream's entries that are older than ARGV[1] milliseconds, or beyond the length ARGV[2]. A limit of 0 is
-- none. A full server refuses the script that appends, together with its trim.
if ARGV[1] ~= '0' then
  redis.call('XTRIM', KEYS[1], 'MINID', string.format('%.0f', redis.call('TIME')[1] * 1000 - ARGV[1]))
end
if ARGV[2] ~= '0' then
  redis.call('XTRIM', KEYS[1], 'MAXLEN', ARGV[2])
end
return 1
