package setup

import "slices"

// Providers returns the table, in the order in which people are likely to look.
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
