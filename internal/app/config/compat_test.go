package config

import (
	"fmt"
	"slices"
	"testing"

	offered "orthanc-oauth/internal/testkit/compattest"
)

func TestPromise_KeysTypesAndDefaults(t *testing.T) {
	var lines []string
	var collect func(at string, p *schemaProperty)
	collect = func(at string, p *schemaProperty) {
		types, several := p.Type.([]any)
		if !several {
			types = []any{p.Type}
		}
		for _, one := range types {
			lines = append(lines, fmt.Sprintf("%s takes %v", at, one))
		}
		for _, value := range p.Enum {
			lines = append(lines, fmt.Sprintf("%s takes %q", at, value))
		}
		if p.Default != nil {
			lines = append(lines, fmt.Sprintf("%s is %v by default", at, p.Default))
		}
		if p.Items != nil {
			collect(at+"[]", p.Items)
		}
		for name, child := range p.Properties {
			collect(at+"."+name, child)
		}
		for _, name := range knownKeys(p) {
			if p.Properties[name] == nil {
				lines = append(lines, at+"."+name+" is known")
			}
		}
	}
	collect("OAuth", sectionSchema)
	slices.Sort(lines)
	offered.CheckOffered(t, "key", slices.Compact(lines))
}
