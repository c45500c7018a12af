package admin

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/ops/doctor"
)

func newBundleHandler(t *testing.T) http.Handler {
	return newTestHandler(t, func(c *Config) {
		c.Auth = newTestAuthenticator(t)
		c.Redacted = func() any { return map[string]string{"Username": "canary"} }
		c.Doctor = func(context.Context) (doctor.Report, error) {
			return doctor.Report{Groups: []doctor.Group{{Name: "this machine"}}}, nil
		}
		c.Failures = func(string) (Failures, error) {
			return Failures{Failures: []transfers.Failure{{Cause: "disk full", ArchiveText: "no room for canary"}}}, nil
		}
	})
}

func TestBundle_HoldsTheRedactedResponsesOfTheRoutes(t *testing.T) {
	w := serveRequest(t, newBundleHandler(t), http.MethodGet, "/dicomweb-oauth/bundle", "", "Authorization", "Bearer "+adminToken)
	wantEqual(t, "type", w.Header().Get("Content-Type"), "application/gzip")
	unzipped, err := gzip.NewReader(w.Body)
	must(t, err)
	files := map[string]string{}
	for archive := tar.NewReader(unzipped); ; {
		header, err := archive.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		must(t, err)
		content, err := io.ReadAll(archive)
		must(t, err)
		files[strings.TrimPrefix(header.Name, "orthanc-oauth/")] = string(content)
	}
	for name, want := range map[string]string{
		"versions.json": "1.2.3", "instance-1/doctor.json": "this machine", "instance-1/status.json": "healthy",
		"instance-1/failures.json": "disk full", "instance-1/configuration.json": "Username", "instance-1/cluster.json": "members",
	} {
		if !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %q: %s", name, want, files[name])
		}
	}
	if text := fmt.Sprint(files); strings.Contains(text, "canary") {
		t.Errorf("the bundle names a person:\n%s", text)
	}
}

func TestBundleAndRenew_RefuseStrangersAndOtherSites(t *testing.T) {
	h := newBundleHandler(t)
	for path, method := range map[string]string{"bundle": http.MethodGet, "servers/my%20pacs/renew": http.MethodPost} {
		wantEqual(t, path+" without credentials", serveRequest(t, h, method, routePrefix+path, "").Code, http.StatusUnauthorized)
		w := serveRequest(t, h, method, routePrefix+path, "", "Authorization", "Bearer "+adminToken, "Sec-Fetch-Site", "cross-site")
		wantEqual(t, path+" from another site", w.Code, http.StatusForbidden)
	}
}
