package setup

import "slices"

// Providers returns all providers, the most common ones first. It adds the question about peers to
// every method.
func Providers() []Provider {
	all := []Provider{azure, google, aws, keycloak, auth0, okta, smart, generic}
	for i, p := range all {
		all[i].Methods = slices.Clone(p.Methods)
		for j, m := range p.Methods {
			all[i].Methods[j].Questions = joinQuestions(m.Questions, questionList{peersQuestion})
		}
	}
	return all
}
