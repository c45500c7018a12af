// Package proxyresend resends and drops the studies of jobs that the instance cannot follow: at a sidecar, or in
// the plugin with a DICOMweb plugin before 1.18. It reads their entries from the instance (see package proxylist), and
// sends their images with package send.
package proxyresend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/admin"
	"orthanc-oauth/internal/ops/diagnosis"
)

// site is an instance together with its Orthanc.
type site struct {
	client           *apiclient.Client
	instance         string
	isSidecar        bool
	servers          int      // This counts the instance's servers.
	hasPendingDrops  bool     // The plugin has yet to record some drops in Orthanc.
	uncheckedEntries []*entry // They belong to the selection of readEntries.

	// connect sets these fields.
	orthanc        orthancrest.API
	locator        proxylist.Locator
	orthancServers map[string]verify.Server // These are Orthanc's DICOMweb servers, by name.

	history jobHistory // It is empty unless failed jobs are needed.
}

// entry is an entry of the instance's list.
type entry struct {
	diagnosis.UnsentStudy
	record proxylist.Record
	readAt time.Time // The list was read at this time.
}

// readEntries returns the selected studies that are not lost.
func readEntries(ctx context.Context, c *apiclient.Client, instance string, selection admin.UnsentSelection) (*site, []*entry, error) {
	list := report.FetchUnsent(ctx, c, instance, admin.UnsentSelection{Server: selection.Server, State: selection.State}, false)
	if list.Error != "" {
		return nil, nil, errors.New(list.Error)
	}
	s := &site{client: c, instance: instance, servers: len(list.Servers), isSidecar: list.Backlog != nil && list.Backlog.Sidecar}
	s.hasPendingDrops = list.Backlog != nil && list.Backlog.UnrecordedDrops > 0
	readAt := time.Now()
	var entries []*entry
	for _, study := range list.Studies {
		if study.ID == "" || selection.Study != "" && selection.Study != cmp.Or(study.Study, resend.Unknown) {
			continue
		}
		record, err := s.readRecord(ctx, study.ID)
		if err != nil {
			return nil, nil, err
		}
		if record.Study != "" {
			entries = append(entries, &entry{study.UnsentStudy, record, readAt})
		} else if record.IsUnchecked() {
			s.uncheckedEntries = append(s.uncheckedEntries, &entry{study.UnsentStudy, record, readAt})
		}
	}
	return s, entries, nil
}

// readRecord returns the zero value if the entry has left the list.
func (s *site) readRecord(ctx context.Context, id string) (record proxylist.Record, err error) {
	if header := s.client.Get(ctx, s.instance, "unsent/entry?id="+url.QueryEscape(id), &record); header.Error != "" {
		return record, fmt.Errorf("cannot read the list of unsent studies: %s", header.Error)
	}
	return record, nil
}

// hasLeftList returns false after an error.
func (s *site) hasLeftList(ctx context.Context, id string) bool {
	record, err := s.readRecord(ctx, id)
	return err == nil && record.Uploads == 0
}

// connect makes sure that Orthanc can be reached, and reads its servers.
func (s *site) connect(ctx context.Context) (err error) {
	if s.orthanc, err = orthancrest.Of(s.client, s.instance, s.isSidecar); err != nil {
		return err
	}
	s.orthancServers, err = verify.Servers(ctx, s.orthanc)
	s.orthanc.HasAccess = true
	s.locator.Client = s.orthanc.With(ctx)
	return err
}

// namesInOrthanc returns the DICOMweb servers through which Orthanc may have sent an entry. With a sidecar, their
// names say nothing: a server with the same name may lead to another archive. Only the unchecked entry after a crash has no host.
func (s *site) namesInOrthanc(e *entry) ([]string, error) {
	if !s.isSidecar {
		return []string{e.Server}, nil
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(s.orthancServers)), func(name string) bool {
		u, err := url.Parse(s.orthancServers[name].URL)
		return err != nil || e.record.Host != "" && !isSameHost(u, e.record.Host) || strings.Trim(u.Path, "/") != e.Server
	})
	if len(names) == 0 {
		return nil, fmt.Errorf("the Orthanc at %s has no DICOMweb server whose Url leads to %s/%s; if another Orthanc has sent the study, give its address with --orthanc",
			s.orthanc.BaseURL, cmp.Or(e.record.Host, "the sidecar"), e.Server)
	}
	return names, nil
}

// isSameHost compares a URL with a Host header, which leaves out the default port.
func isSameHost(u *url.URL, host string) bool {
	defaultPort := map[string]string{"http": ":80", "https": ":443"}[u.Scheme]
	return strings.EqualFold(strings.TrimSuffix(u.Host, defaultPort), strings.TrimSuffix(host, defaultPort))
}

// archiveURL returns the Url of one of the instance's servers, or "" if the server has been removed.
func (s *site) archiveURL(ctx context.Context, server string) (string, error) {
	var list struct{ Servers []diagnosis.ServerStatus }
	if header := s.client.Get(ctx, s.instance, "servers", &list); header.Error != "" {
		return "", errors.New(header.Error)
	}
	return diagnosis.Assessment{Servers: list.Servers}.Server(server).URL, nil
}

// listJobStudy has the list remember that failed jobs had images of a study. The resend's own jobs are about to push
// those jobs out of Orthanc's history, and the resend may fail or be killed. With a reason, the study is held.
func (s *site) listJobStudy(ctx context.Context, d *delivery, e *entry, id, whyHeld string) (proxylist.Record, error) {
	body := proxylist.JobStudy{UncheckedID: d.uncheckedEntry.ID, Study: e.record.Study, Host: e.record.Host, WhyHeld: whyHeld}
	for _, j := range d.jobsOf[id] {
		if !e.hasUpload(j.upload) {
			body.Uploads = append(body.Uploads, j.upload)
		}
	}
	if len(body.Uploads) == 0 {
		return e.record, nil
	}
	if result := action.SendWithBody(ctx, s.client, s.instance, "unsent/extend", body); !result.OK {
		return e.record, fmt.Errorf("cannot list a study of a failed job: %s", result.Error)
	}
	record, err := s.readRecord(ctx, e.ID)
	if record.Uploads == 0 {
		return e.record, err
	}
	return record, nil
}

// confirm removes an entry, unless it has failed again since this record of it was read.
func (s *site) confirm(ctx context.Context, id string, record proxylist.Record) error {
	if result := action.SendWithBody(ctx, s.client, s.instance, "unsent/confirm", admin.Confirmation{ID: id, FailedAt: record.FailedAt}); !result.OK {
		return errors.New(result.Error)
	}
	return nil
}
