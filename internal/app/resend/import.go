package resend

import (
	"slices"

	"orthanc-oauth/internal/app/resend/backlog"
)

// ProxyEntry is an entry of the proxy's list that moves into the backlog.
type ProxyEntry = backlog.ProxyEntry

// Import adds entries that the proxy has listed before the DICOMweb plugin was upgraded. If it returns nil,
// they are stored. Importing an entry twice does no harm.
func (e *Engine) Import(entries []ProxyEntry) error {
	for _, entry := range entries {
		instances, err := e.rt.Client.LocateInstances(slices.Concat(entry.Listed, entry.Others))
		if err != nil {
			return err
		}
		e.rt.WithLock(func() { e.backlog.MigrateProxyEntry(entry, instances) })
	}
	e.rt.WakeWorker()
	return e.rt.FlushJournal()
}
