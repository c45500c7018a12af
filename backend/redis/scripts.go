package redis

import (
	"crypto/fips140"
	"strconv"
	"sync"

	goredis "github.com/redis/go-redis/v9"

	"orthanc-oauth/backend"
)

// lazyScript is a script that is hashed when it is first run, and not when the package
// is loaded: every plugin and sidecar has the package, and under
// GODEBUG=fips140=only a SHA-1 ends the process.
type lazyScript func() *goredis.Script

func newScript(source string) lazyScript {
	return sync.OnceValue(func() *goredis.Script {
		if fips140.Enabled() {
			return goredis.NewScriptServerSHA(source) // Redis hashes it, for a round trip
		}
		return goredis.NewScript(source)
	})
}

// All scripts take the value's key and keys of the same hash slot. They answer
// with integers and strings only, publish best effort (an ACL may deny it, and
// polling finds the same), and take durations in milliseconds.
//
// An expiry is given twice: as what is left when the command was sent, and as an
// instant on Redis's own clock, counted from what that clock said in an earlier
// answer. The sooner one wins. So a command that a hung server carries out a
// minute late stores nothing that has died meanwhile, and neither skew between
// clocks nor a failover to a server with another clock can prolong anything.

// readAndLockScript reads everything about a key and takes the lock unless the value is
// newer than stale, not the refused bytes, and not what the caller judged foreign.
// One round trip, atomic: the read after the lock was taken is the double check.
// It raises the floor to what the caller knows, and tells the others: Redis may
// have lost it. A complaint gets no lock while a pause between replacements holds
// for it (see backend.PaceKey): where nothing is left in service there is none, and
// what was asked for before the replacement that the pause follows need not wait.
//
// KEYS value backoff lock floor pace widePace (the same where only one holds);
// ARGV stale nonce ("" reads only) lockPX maxRawSize judged floor floorPX
// refused (an id, "" for no complaint) due confirmed margin channel message
// reach hint ("" for none).
// Returns value, its pttl, refusal and its pttl (unless newer), lock (1 ours, 2 ours
// in place of what would never end and is no lock of ours: of another type or without
// an expiry, 0 another's or not asked for, -1 denied), denial, now, floor, its pttl, pause left.
var readAndLockScript = newScript(luaHelpers + `
local t = redis.call('TIME')
local now = t[1] * 1000 + math.floor(t[2] / 1000)
local floor, fttl = floorOf(KEYS[4], ARGV[14])
if ARGV[6] > floor then
  floor, fttl = ARGV[6], math.max(fttl, ARGV[7])
  if not redis.pcall('SET', KEYS[4], floor, 'PX', fttl).err then redis.pcall('PUBLISH', ARGV[12], ARGV[13]) end
end
local value, pttl = read(KEYS[1], tonumber(ARGV[4]))
local ours = string.sub(value, 1, 4) == 'oo1 '
if ours and string.sub(value, 5, 20) <= floor then
  redis.pcall('DEL', KEYS[1])
  value, pttl, ours = '', 0, false
end
local refusal, rttl, lock, denial, left = '', 0, 0, '', 0
local newer = ours and string.sub(value, 5, 53) > ARGV[1] and string.sub(value, 22, 53) ~= ARGV[8]
  and (ARGV[5] == '' or string.sub(value, 1, string.len(ARGV[5])) ~= ARGV[5])
if not newer then refusal, rttl = read(KEYS[2], 256) end
if ARGV[2] ~= '' and ARGV[8] ~= '' and not newer then
  local asked = now
  if string.sub(value, 5, 53) == ARGV[1] then
    local px, age = string.match(value, '^[^\n]* px=(%d+)'), string.match(value, '^[^\n]* age=(%d+)')
    if px and age then asked = now - (age + px - pttl) end
  end
  for i = 5, 6 do
    local at, pause, gen = paceOf(KEYS[i])
    at = math.min(at, now)
    if i == 5 and ARGV[10] == '1' and string.sub(ARGV[1], 1, 16) >= gen then
      redis.pcall('DEL', KEYS[i])
    elseif ours and ARGV[9] ~= '1' and asked + ARGV[11] >= at then
      left = math.max(left, at + pause - now)
    end
  end
end
if ARGV[2] ~= '' and not newer and left == 0 then
  if ARGV[15] ~= '' then redis.pcall('PUBLISH', ARGV[12], ARGV[15]) end
  local holder = redis.pcall('GET', KEYS[3])
  if holder == ARGV[2] then
    lock = 1
  elseif holder and (type(holder) == 'table' or redis.pcall('PTTL', KEYS[3]) == -1) then
    local r = redis.pcall('SET', KEYS[3], ARGV[2], 'PX', ARGV[3])
    if r.err then lock, denial = -1, r.err else lock = 2 end
  elseif not holder then
    local r = redis.pcall('SET', KEYS[3], ARGV[2], 'NX', 'PX', ARGV[3])
    if r and r.err then lock, denial = -1, r.err elseif r then lock = 1 end
  end
end
return {value, pttl, refusal, rttl, lock, denial, now, floor, fttl, left}`)

// storeScript keeps a value if its stamp is newer than the one held and above the floor,
// or if what is held is no value of ours or begins with what the caller judged
// foreign; it ends the backoff and gives up the lock if that is still ours. It
// writes the life that it gives the value into the value's header: enter tells by it
// how old the value is. A replacement that was asked for ago milliseconds before
// begins, or doubles, the pauses of those who complained.
//
// KEYS value backoff lock floor, then the paces to count; ARGV nonce value px pxat
// judged channel message ago minPause maxPause keep reach.
// Returns 1 when stored, -1 where the floor lies above it, else 0.
var storeScript = newScript(luaHelpers + `
local t = redis.call('TIME')
local now = t[1] * 1000 + math.floor(t[2] / 1000)
local px = math.min(tonumber(ARGV[3]), tonumber(ARGV[4]) - now)
local held, stored = read(KEYS[1], 131072), 0
local gen = string.sub(ARGV[2], 5, 20)
if gen <= floorOf(KEYS[4], ARGV[12]) then
  return -1
elseif px > 0 and (string.sub(held, 1, 4) ~= 'oo1 ' or ARGV[5] ~= '' and string.sub(held, 1, string.len(ARGV[5])) == ARGV[5]
    or string.sub(ARGV[2], 5, 53) > string.sub(held, 5, 53)) then
  local life = string.format(' px=%d', px)
  redis.call('SET', KEYS[1], string.sub(ARGV[2], 1, 53) .. life .. string.sub(ARGV[2], 54), 'PX', px)
  redis.call('DEL', KEYS[2])
  stored = 1
  for i = 5, #KEYS do
    local _, pause = paceOf(KEYS[i])
    pause = math.min(math.max(2 * pause, tonumber(ARGV[9])), tonumber(ARGV[10]))
    redis.call('SET', KEYS[i], string.format('%d %d %s', now - ARGV[8], pause, gen), 'PX', pause + ARGV[11])
  end
end
if ARGV[1] ~= '' and redis.pcall('GET', KEYS[3]) == ARGV[1] then redis.call('DEL', KEYS[3]) end
redis.pcall('PUBLISH', ARGV[6], ARGV[7])
return stored`)

// releaseScript gives up the lock if it is ours and shares a refusal if there is one.
//
// KEYS backoff lock; ARGV nonce refusal ("" for none) px pxat channel message.
var releaseScript = newScript(`
if ARGV[2] ~= '' then
  local t = redis.call('TIME')
  local px = math.min(tonumber(ARGV[3]), tonumber(ARGV[4]) - (t[1] * 1000 + math.floor(t[2] / 1000)))
  if px > 0 then redis.call('SET', KEYS[1], ARGV[2], 'PX', px) end
end
if redis.pcall('GET', KEYS[2]) == ARGV[1] then redis.call('DEL', KEYS[2]) end
redis.pcall('PUBLISH', ARGV[5], ARGV[6])
return 1`)

// renewScript prolongs the lock if it is still ours.
//
// KEYS lock; ARGV nonce px. Returns 1 when prolonged.
var renewScript = newScript(`
if redis.pcall('GET', KEYS[1]) == ARGV[1] then return redis.call('PEXPIRE', KEYS[1], ARGV[2]) end
return 0`)

// deleteScript lifts the floor of a key to the highest generation that Redis or the
// caller has seen, and removes what lies below: all that there is. It ends a backoff
// that is not the provider's word, and then the floor has to rise: that tells the others.
//
// KEYS value floor backoff; ARGV generation ("" for none) px channel message reach.
// Returns whether a value of ours was there, and the floor.
var deleteScript = newScript(luaHelpers + `
local held, floor, existed = read(KEYS[1], 131072), floorOf(KEYS[2], ARGV[5]), 0
local before = floor
if ARGV[1] > floor then floor = ARGV[1] end
if string.sub(held, 1, 4) == 'oo1 ' then
  local gen = genOf(string.sub(held, 5, 20), ARGV[5])
  if gen ~= '' then existed = 1 end
  if gen > floor then floor = gen end
end
if string.match(read(KEYS[3], 256), '^oo1 %S+ [^0]') then
  redis.call('DEL', KEYS[3])
  if floor == before then floor = string.format('%016x', tonumber('0' .. floor, 16) + 1) end
end
if floor ~= '' then redis.call('SET', KEYS[2], floor, 'PX', ARGV[2]) end
redis.call('DEL', KEYS[1])
redis.pcall('PUBLISH', ARGV[3], ARGV[4])
return {existed, floor}`)

// confirmScript ends pauses that no later replacement than that of generation follows.
//
// KEYS paces; ARGV generation.
var confirmScript = newScript(luaHelpers + `
for i = 1, #KEYS do
  local _, _, gen = paceOf(KEYS[i])
  if ARGV[1] >= gen then redis.call('DEL', KEYS[i]) end
end
return 1`)

// probeScript stores a key that lives for a second. A Redis that runs no scripts would do as
// much without one, and is of no use.
//
// KEYS probe.
var probeScript = newScript(`
redis.call('SET', KEYS[1], '1', 'PX', 1000)
return 1`)

// luaHelpers begins the scripts that read what others may have broken. A floor is a
// generation within reach as 16 hex digits, and has an end: else nothing could ever
// be stored again. A pace is when its replacement was asked for, the pause after it,
// and its generation; no pause is longer than a token lives.
var luaHelpers = `
local function read(key, limit)
  local n = redis.pcall('STRLEN', key)
  if type(n) ~= 'number' or n > limit then return '!', redis.call('PTTL', key) end
  local v = redis.call('GET', key)
  if not v then return '', 0 end
  if v == '' then v = '!' end
  return v, redis.call('PTTL', key)
end
local function genOf(v, reach)
  if string.len(v) == 16 and string.match(v, '^[0-9a-f]+$') and v <= reach then return v end
  return ''
end
local function floorOf(key, reach)
  local v, pttl = read(key, 16)
  if pttl > 0 then return genOf(v, reach), pttl end
  return '', 0
end
local function paceOf(key)
  local at, pause, gen = string.match(read(key, 64), '^(%d+) (%d+) (%x+)$')
  at, pause = tonumber(at or 0), tonumber(pause or 0)
  if pause > ` + strconv.FormatInt(backend.MaxTTL.Milliseconds(), 10) + ` then return 0, 0, '' end
  return at, pause, gen or ''
end
`
