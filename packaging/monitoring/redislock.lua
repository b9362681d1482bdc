#!lua flags=no-writes,allow-stale
-- A script for redis_exporter, which does not export the INFO fields of modules by itself.
-- Returns the name and the value of each field of INFO redislock. Prometheus stores only numbers, so redislock_one_holder
-- is 1 for `ok`, -1 for `off`, and 0 for a problem. redislock_quarantine_cause is 0 for `none`, and else 1 to 6.
-- redislock_retirement is -1 for `off`, 1 for `done`, and else 0.
local numbers = {ok = '1', done = '1', off = '-1',
  start = '1', promotion = '2', stall = '3', doubt = '4', notes = '5', replicas = '6'}
local fields = {}
for name, value in string.gmatch(redis.call('INFO', 'redislock'), '(redislock_[%w_]+):([^\r\n]+)') do
  fields[#fields + 1] = name
  fields[#fields + 1] = tonumber(value) and value or numbers[value] or '0'
end
return fields
