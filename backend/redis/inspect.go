package redis

import (
	"context"
	"strconv"
	"strings"
)

// Inspection describes the state of a Redis server, or of one node of a cluster. Sizes are in
// bytes.
type Inspection struct {
	Usable bool   // a short-lived key could be written and read next to the tokens
	Reason string // why Redis is not usable, as reported by State
	// ChannelDenied means that this node may not publish or may not subscribe. A replaced or deleted token
	// then takes up to 30 s to reach the nodes.
	ChannelDenied bool

	Hidden bool // the fields below are unknown, usually because the ACL denies INFO

	Version     string
	Memory      int64 // memory in use
	MaxMemory   int64 // 0 means no limit
	Policy      string
	Evicted     int64 // keys evicted since Redis started
	Persistent  bool  // the append-only file is enabled
	CannotWrite bool  // the last snapshot failed
}

// Inspect writes, reads and deletes a key, tries the channel, and then queries the server's state
// with INFO. If the user may not use the channel or run INFO, Redis still counts as usable.
func (r *Redis) Inspect(ctx context.Context) Inspection {
	ctx = inBackground(ctx)
	if _, err := r.runScript(ctx, r.anyKey(), inspectScript, []string{suffixProbe}); err == nil {
		r.health.recordWrite()
	}
	ok, reason, _ := r.State()
	if !ok {
		return Inspection{Reason: reason}
	}
	i := Inspection{Usable: true, ChannelDenied: r.isChannelDenied(ctx)}
	ctx, cancel := r.withOperationTimeout(ctx)
	defer cancel()
	text, err := r.client.Info(ctx).Result()
	if err != nil {
		i.Hidden = true
		return i
	}
	i.parseInfo(text)
	return i
}

// isChannelDenied publishes a message about no key and subscribes, and reports whether Redis denies
// one of the two.
func (r *Redis) isChannelDenied(ctx context.Context) bool {
	ctx, cancel := r.withOperationTimeout(ctx)
	defer cancel()
	err := r.publishMessages(ctx, []string{r.changeMessage("probe")})
	if err == nil {
		sub := r.client.Subscribe(ctx, r.channelName())
		defer func() { _ = sub.Close() }()
		_, err = sub.Receive(ctx)
	}
	return err != nil && classifyError(err) == reasonDenied
}

// parseInfo fills in i from the output of INFO.
func (i *Inspection) parseInfo(text string) {
	fields := make(map[string]string)
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		fields[name] = value
	}
	number := func(name string) int64 {
		n, _ := strconv.ParseInt(fields[name], 10, 64) // 0 if a managed service omits the field
		return n
	}
	i.Version, i.Policy = fields["redis_version"], fields["maxmemory_policy"]
	i.Memory, i.MaxMemory, i.Evicted = number("used_memory"), number("maxmemory"), number("evicted_keys")
	i.Persistent, i.CannotWrite = fields["aof_enabled"] == "1", fields["rdb_last_bgsave_status"] == "err"
}
