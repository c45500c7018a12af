package admin

import (
	"context"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/reply"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

var routeRowPattern = regexp.MustCompile("(?m)^\\| `(GET|POST) (/dicomweb-oauth/[^`]+)` \\|")

// Each route in the table of docs/reference/api.md must be served by the handler.
func TestAPI_EachDocumentedRouteExists(t *testing.T) {
	rows := routeRowPattern.FindAllStringSubmatch(readAPIDocs(t), -1)
	if len(rows) < 14 {
		t.Fatalf("the table has %d routes", len(rows))
	}
	h := newTestHandler(t, func(c *Config) {
		c.Doctor = func(context.Context) (doctor.Report, error) { return doctor.Report{}, nil }
		c.Reload = func(context.Context) (ReloadResult, error) { return ReloadResult{}, nil }
		c.Backlog = new(fakeBacklog)
		c.Entry = func(string) proxylist.Record { return proxylist.Record{} }
		c.Confirm = func(string, time.Time) error { return nil }
		c.Extend = func(context.Context, proxylist.JobStudy) error { return nil }
		c.Hold = func(string, bool) error { return nil }
		c.Judge = func(context.Context, string, string) Verdict { return VerdictSelected }
		c.Redacted = func() any { return nil }
		c.Auth = newTestAuthenticator(t)
	})
	for _, row := range rows {
		body := `{"all": true}`
		if strings.HasSuffix(row[2], "/confirm") || strings.HasSuffix(row[2], "/hold") {
			body = `{"id": "a"}`
		}
		if strings.HasSuffix(row[2], "/extend") {
			body = `{"study": "` + strings.Repeat("00000000-", 4) + `00000000", "partial_uploads": [{}]}`
		}
		if w := serveRequest(t, h, row[1], strings.NewReplacer("{name}", "my%20pacs", "{id}", "7f2d", "/verdict", "/verdict?study="+exampleStudyID).Replace(row[2]), body, "Content-Type", "application/json", "Authorization", "Bearer "+adminToken); w.Code != http.StatusOK && w.Code != http.StatusTemporaryRedirect {
			t.Errorf("%s %s: %d", row[1], row[2], w.Code)
		}
	}
}

// Each JSON field of the responses must appear in docs/reference/api.md.
func TestAPI_EachFieldIsDocumented(t *testing.T) {
	page := readAPIDocs(t)
	for _, data := range []any{
		reply.Envelope{},
		reply.ErrorBody{},
		diagnosis.Status{},
		diagnosis.ServerStatus{},
		diagnosis.TestResult{},
		ReloadResult{},
		Failures{},
		UnsentList{},
		UnsentSelection{},
		UnsentResult{},
		ResendResult{},
		diagnosis.ClusterStatus{},
		doctor.Report{},
	} {
		for _, field := range jsonFieldNames(reflect.TypeOf(data)) {
			if !strings.Contains(page, "`"+field+"`") {
				t.Errorf("%T: docs/reference/api.md does not name %s", data, field)
			}
		}
	}
}

// jsonFieldNames returns the JSON names of the fields of a type, including nested fields.
func jsonFieldNames(typ reflect.Type) (names []string) {
	switch typ.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		return jsonFieldNames(typ.Elem())
	case reflect.Struct:
		for field := range typ.Fields() {
			if name, _, _ := strings.Cut(field.Tag.Get("json"), ","); name != "" && name != "-" {
				names = append(append(names, name), jsonFieldNames(field.Type)...)
			}
		}
	}
	return names
}

func readAPIDocs(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/reference/api.md")
	must(t, err)
	return string(page)
}
