package setup

import "slices"

// Providers returns the table, in the order in which people are likely to look.
func Providers() []Provider {
	all := []Provider{azure, google, aws, keycloak, auth0, okta, smart, generic}
	for i, p := range all {
		all[i].Ways = slices.Clone(p.Ways)
		for j, w := range p.Ways {
			all[i].Ways[j].Ask = ask(w.Ask, questions{peers})
		}
	}
	return all
}
