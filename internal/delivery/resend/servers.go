package resend

import (
	"context"
	"time"
)

// SetAutomatic changes Config.Automatic, after a reload.
func (e *Engine) SetAutomatic(automatic bool) {
	e.rt.WithLock(func() { e.servers.SetAutomatic(automatic) })
}

// IsConfigured reports whether a name belongs to one of the servers.
func (e *Engine) IsConfigured(name string) bool {
	e.rt.Lock()
	defer e.rt.Unlock()
	_, found := e.servers.Named(name)
	return found
}

// sampleTrends counts the images that only wait for their turn. Those of failed studies are left out,
// because faster uploads would not help them.
func (e *Engine) sampleTrends(context.Context) error {
	e.rt.Lock()
	defer e.rt.Unlock()
	for hash := range e.servers.All() {
		e.servers.Archive(hash).SampleTrend(e.queueOfLocked(hash).Images)
	}
	return nil
}

// SetServers replaces the configured servers. It must be called before Start and after each reload.
func (e *Engine) SetServers(servers []Server) {
	since := time.Now()
	e.rt.WithLock(func() { e.servers.Set(since, servers) })
}
