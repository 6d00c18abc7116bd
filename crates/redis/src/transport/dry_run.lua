#!lua
-- Returns the commands of append.lua that the user may not run on the stream, if one is given. Redis takes this for a
-- script that may write, and so refuses it whenever it would refuse a write. ARGV has the maximum age and length.
local stream = KEYS[1]
if not stream then
  return ''
end

local commands = {
  { 'XADD', stream, '*', 'name', 'value' },
  { 'XLEN', stream },
  { 'XINFO', 'STREAM', stream },
  { 'XSETID', stream, '0-1' },
}
if ARGV[1] ~= '0' then
  table.insert(commands, { 'XTRIM', stream, 'MINID', '0' })
  table.insert(commands, { 'TIME' })
elseif ARGV[2] ~= '0' then
  table.insert(commands, { 'XTRIM', stream, 'MAXLEN', '0' })
end
local denied = {}
for _, command in ipairs(commands) do
  if not redis.acl_check_cmd(unpack(command)) then
    table.insert(denied, command[1])
  end
end
return table.concat(denied, ', ')
