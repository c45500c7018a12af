package node

import (
	"cmp"
	"net"
	"slices"
	"time"

	"orthanc-oauth/cluster"
	"orthanc-oauth/internal/app/admin"
)

// offlineMembers returns the instances that have left the fleet in the past day and have not
// returned, the most recent first. An instance whose name has since appeared at another IP address
// has moved, as a recreated container does, and is left out. The same name at another port of the
// same machine is another instance, because the name defaults to the host name.
func offlineMembers(st cluster.Status, now time.Time) (offline []admin.OfflineMember) {
	latestHost := map[string]string{} // by instance name
	for _, m := range st.Members {
		latestHost[m.Name] = hostOfAddress(m.Addr)
	}
	slices.SortFunc(st.Lost, func(a, b cluster.LostStatus) int {
		return cmp.Or(cmp.Compare(a.Since, b.Since), cmp.Compare(a.Addr, b.Addr))
	})
	for _, lost := range st.Lost {
		if host, known := latestHost[lost.Name]; known && host != hostOfAddress(lost.Addr) {
			continue
		}
		latestHost[lost.Name] = hostOfAddress(lost.Addr)
		since := now.Add(-time.Duration(lost.Since) * time.Second)
		offline = append(offline, admin.OfflineMember{Name: lost.Name, Address: lost.Addr, Since: since.UTC().Format(time.RFC3339)})
	}
	return offline
}

func hostOfAddress(address string) string {
	host, _, _ := net.SplitHostPort(address) // The cluster reports only valid addresses.
	return host
}
