package report

import (
	"net/url"
	"strings"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/util/wording"
)

// destination says where an instance sends the requests for a server.
type destination struct{ server, archiveURL, instanceURL string }

// describeDifferentURLs returns clauses about the servers whose name leads to several archives. No instance
// can notice that itself, because the Url is not part of the cache key. Only the first server gets its
// addresses, which keeps the verdict short.
func (s doctorSummary) describeDifferentURLs() (clauses []string) {
	var further []string
	for _, sameName := range groupBy(s.fleetDestinations(), func(d destination) string { return d.server }) {
		var places []string
		for _, same := range groupBy(sameName, func(d destination) string { return canonicalURL(d.archiveURL) }) {
			places = append(places, same[0].archiveURL+s.onInstances(distinct(same, func(d destination) string { return d.instanceURL })))
		}
		switch {
		case len(places) == 1:
		case len(clauses) == 0:
			clauses = append(clauses, "the Url of server "+sameName[0].server+" differs: "+strings.Join(places, "; "))
		default:
			further = append(further, sameName[0].server)
		}
	}
	if len(further) > 0 {
		clauses = append(clauses, "the Url also differs for "+wording.AbbreviateNames(further))
	}
	return clauses
}

// fleetDestinations leaves out the instances with the memory backend, because they belong to no fleet.
func (s doctorSummary) fleetDestinations() (destinations []destination) {
	for _, result := range s.results {
		if status := result.Instance.Status; status == nil || status.Backend.Name == config.BackendMemory {
			continue
		}
		for _, server := range result.Instance.Servers {
			destinations = append(destinations, destination{server.Name, server.URL, result.URL})
		}
	}
	return destinations
}

// canonicalURL removes only the differences that cannot lead to another archive: the case of the host, the
// default port and a final slash.
func canonicalURL(address string) string {
	u, err := url.Parse(address)
	if err != nil {
		return address
	}
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	u.Host = strings.TrimSuffix(strings.ToLower(u.Host), defaultPort)
	return strings.TrimRight(u.String(), "/")
}
