-- All writes of a sink to one hash slot. KEYS[1] is its state. ARGV begins with the operation and the caller's epoch.
local state, operation, epoch = KEYS[1], ARGV[1], ARGV[2]
local owner, stored_epoch, writes = unpack(redis.call('HMGET', state, 'sink', 'epoch', 'writes'))

-- Takes a key and the commands that will be used for it. Returns the owner. Redis 6 cannot check rights in advance.
if operation == 'check' then
    local arguments = {SET = {'v'}, HSET = {'f', 'v'}, PEXPIRE = {'1'}, XADD = {'*', 'f', 'v'}}
    for at = 4, #ARGV do
        if redis.acl_check_cmd and not redis.acl_check_cmd(ARGV[at], ARGV[3], unpack(arguments[ARGV[at]] or {})) then
            return redis.error_reply('NOPERM the user may not run ' .. ARGV[at] .. ' on ' .. ARGV[3] .. '; grant it with ACL SETUSER')
        end
    end
    return owner
end

if tonumber(stored_epoch or 0) > tonumber(epoch) then
    return redis.error_reply('FENCED ' .. stored_epoch)
end

-- Takes the name of the sink. Returns the number of writes.
if operation == 'claim' then
    redis.call('HSET', state, 'sink', ARGV[3], 'epoch', epoch, 'writes', writes or 0)
    return writes or 0
end

-- Takes the expected number of writes, and for each further key a command, the number of its arguments, and these.
if stored_epoch ~= epoch or writes ~= ARGV[3] then
    return redis.error_reply('LOST the server has lost writes of this sink, which will send them again')
end

-- The server applies maxmemory only to the first write of a script, so that must not be a DEL.
if #KEYS > 1 then
    redis.call('HINCRBY', state, 'writes', 1)
end

local at = 4
for key = 2, #KEYS do
    local last = at + 1 + tonumber(ARGV[at + 1])
    redis.call(ARGV[at], KEYS[key], unpack(ARGV, at + 2, last))
    at = last + 1
end
