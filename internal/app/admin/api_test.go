package admin

import (
	"context"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/reply"
)

var documented = regexp.MustCompile("(?m)^\\| `(GET|POST) (/dicomweb-oauth/[^`]+)` \\|")

// TestAPI_EachRouteOfThePageExists holds the table of docs/api.md to the handler.
func TestAPI_EachRouteOfThePageExists(t *testing.T) {
	rows := documented.FindAllStringSubmatch(apiPage(t), -1)
	if len(rows) < 14 {
		t.Fatalf("the table has %d routes", len(rows))
	}
	h := testAdmin(t, func(c *Config) {
		c.Doctor = func(context.Context) (doctor.Report, error) { return doctor.Report{}, nil }
		c.Reload = func(context.Context) (Reloaded, error) { return Reloaded{}, nil }
		c.Resend = func(string, string) (int, error) { return 0, nil }
		c.Redacted = func() any { return nil }
		c.Operators = operators(t)
	})
	for _, row := range rows {
		if w := ask(t, h, row[1], strings.NewReplacer("{name}", "my%20pacs", "{id}", "7f2d").Replace(row[2]), "", "Authorization", "Bearer "+adminToken); w.Code != http.StatusOK && w.Code != http.StatusTemporaryRedirect {
			t.Errorf("%s %s: %d", row[1], row[2], w.Code)
		}
	}
}

// TestAPI_PageNamesEachField holds docs/api.md to what the routes answer.
func TestAPI_PageNamesEachField(t *testing.T) {
	page := apiPage(t)
	for _, data := range []any{
		reply.Envelope{},
		reply.ErrorBody{},
		Status{},
		ServerStatus{},
		TestResult{},
		Reloaded{},
		Failures{},
		ClusterStatus{},
		doctor.Report{},
	} {
		for _, field := range fieldsOf(reflect.TypeOf(data)) {
			if !strings.Contains(page, "`"+field+"`") {
				t.Errorf("%T: docs/api.md does not name %s", data, field)
			}
		}
	}
}

// fieldsOf returns the names that a value has in JSON, those of what is in it included.
func fieldsOf(typ reflect.Type) (names []string) {
	switch typ.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return fieldsOf(typ.Elem())
	case reflect.Struct:
		for field := range typ.Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && name != "-" {
				names = append(append(names, name), fieldsOf(field.Type)...)
			}
		}
	}
	return names
}

func apiPage(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/api.md")
	must(t, err)
	return string(page)
}
