#!lua flags=allow-oom
-- Removes a stream's entries that are older than ARGV[1] milliseconds. A full server refuses the script that appends,
-- together with its trim.
return redis.call('XTRIM', KEYS[1], 'MINID', string.format('%.0f', redis.call('TIME')[1] * 1000 - ARGV[1]))
