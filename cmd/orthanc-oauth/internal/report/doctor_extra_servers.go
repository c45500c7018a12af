package report

import (
	"net/url"
	"slices"
	"strings"

	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
	"orthanc-oauth/internal/util/wording"
)

// AcceptExtraServers turns the failure about a server that other members do not have into a note. An instance
// cannot decide that itself, because to it, a missing server looks the same as a wrong secret or scope.
//
// A server with Forward remains a failure, because the images that arrive at the other members never reach it.
func AcceptExtraServers(results []DoctorResult) {
	instances := instancesOf(results)
	for _, result := range results {
		findings := result.findings()
		for _, f := range findings {
			server, found := result.Instance.serverThatDiffers(*f)
			if !found || server.Forward != nil || !result.Instance.isExtraServer(server, f.Peers, instances) {
				continue
			}
			*f = doctor.Finding{
				Name: "servers", State: doctor.StateNote,
				Observed: wording.AbbreviateNames(diagnosis.PeerNames(f.Peers)) + " cannot send to " + server.Name + ", because that server is not configured there",
			}
			result.OK = !slices.ContainsFunc(findings, func(f *doctor.Finding) bool { return f.State == doctor.StateFailed })
		}
	}
}

// serverThatDiffers returns the server for which a finding reports members with different settings.
func (r StatusResult) serverThatDiffers(f doctor.Finding) (_ diagnosis.ServerStatus, found bool) {
	for _, server := range r.Servers {
		if f.State == doctor.StateFailed && len(f.Peers) > 0 && f.Server == server.Name {
			return server, true
		}
	}
	return diagnosis.ServerStatus{}, false
}

// isExtraServer reports whether each of the peers is among the instances, has nothing that resembles the server,
// and shares the token of another server with r.
func (r StatusResult) isExtraServer(server diagnosis.ServerStatus, peers []doctor.Peer, instances []StatusResult) bool {
	sharesToken := func(own, theirs diagnosis.ServerStatus) bool {
		return own.Shared && theirs.Shared && own.KeyPrefix != "" && own.KeyPrefix == theirs.KeyPrefix
	}
	for _, peer := range peers {
		i := slices.IndexFunc(instances, func(other StatusResult) bool { return other.Self.ID == peer.ID })
		if i < 0 || instances[i].hasServerLike(server) || !r.hasCommonServer(instances[i], sharesToken) {
			return false
		}
	}
	return true
}

// hasServerLike reports whether an instance has a server with the name or the archive of the given one.
func (r StatusResult) hasServerLike(server diagnosis.ServerStatus) bool {
	return slices.ContainsFunc(r.Servers, func(own diagnosis.ServerStatus) bool {
		return strings.EqualFold(own.Name, server.Name) || comparableURL(own.URL) == comparableURL(server.URL)
	})
}

// comparableURL removes the differences between two spellings of one archive's address. Unlike canonicalURL,
// it also ignores what may be a typing error: the scheme and the case of the path.
func comparableURL(address string) string {
	u, err := url.Parse(strings.ToLower(address))
	if err != nil {
		return address
	}
	host := strings.TrimSuffix(strings.TrimSuffix(u.Host, ":443"), ":80")
	return host + strings.TrimRight(u.Path, "/")
}
