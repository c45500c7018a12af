package redis

import (
	"context"
	"strconv"
	"strings"
)

// Inspection is what Redis says of itself: of one node, in a cluster. Sizes are in bytes.
type Inspection struct {
	Usable bool   // a short-lived key could be stored where tokens are
	Reason string // why not, as State names it
	Hidden bool   // it does not say what follows: the ACL user may not ask

	Version     string
	Memory      int64 // in use
	MaxMemory   int64 // 0: no limit
	Policy      string
	Evicted     int64 // keys, since Redis started
	Persistent  bool  // it writes an append-only file
	CannotWrite bool  // its last snapshot failed
}

// Inspect stores a key that lives for a second, and asks Redis for its state. A user who
// may not ask that (INFO) is none the worse for it.
func (r *Redis) Inspect(ctx context.Context) Inspection {
	r.probeAnyKey(ctx)
	ok, reason, _ := r.State()
	if !ok {
		return Inspection{Reason: reason}
	}
	i := Inspection{Usable: true}
	ctx, cancel := context.WithTimeout(ctx, r.timeout)
	defer cancel()
	text, err := r.client.Info(ctx).Result()
	if err != nil {
		i.Hidden = true
		return i
	}
	i.parseInfo(text)
	return i
}

// parseInfo takes what INFO says.
func (i *Inspection) parseInfo(text string) {
	fields := make(map[string]string)
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		fields[name] = value
	}
	number := func(name string) int64 {
		n, _ := strconv.ParseInt(fields[name], 10, 64) // 0 where a managed service leaves it out
		return n
	}
	i.Version, i.Policy = fields["redis_version"], fields["maxmemory_policy"]
	i.Memory, i.MaxMemory, i.Evicted = number("used_memory"), number("maxmemory"), number("evicted_keys")
	i.Persistent, i.CannotWrite = fields["aof_enabled"] == "1", fields["rdb_last_bgsave_status"] == "err"
}
