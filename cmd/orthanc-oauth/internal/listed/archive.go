package listed

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"orthanc-oauth/cmd/orthanc-oauth/internal/send"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/proxylist"
	"orthanc-oauth/internal/app/resend"
)

// study is an entry that is being resent.
type study struct {
	*entry
	latest  proxylist.Record        // It is the zero value once the entry has left the list.
	found   map[proxylist.Hash]bool // Orthanc has these images of the study.
	finding *verify.Finding
}

// isUnsent implements verify.Choice.IsUnsent.
func (s *study) isUnsent(uid string) bool {
	s.found[proxylist.HashOf(uid)] = true
	return s.latest.Has(uid)
}

// countDeleted counts the listed images that Orthanc did not have.
func (s *study) countDeleted() int {
	return len(slices.DeleteFunc(slices.Clone(s.latest.Images), func(image proxylist.Hash) bool { return s.found[image] }))
}

// archive is the send.Archive and the send.Sender of a resend. It believes the instance's list, which has the archive's
// own response to each upload. It asks for the archive's listing only about the images of which the list says nothing.
type archive struct {
	*verify.Comparison
	send.Orthanc
	site    *site
	server  string // This is the instance's name for the server.
	url     string // The server had this Url when the resend began.
	studies map[*verify.Finding]*study
	held    map[string]bool
}

// refresh reads the entries again, and takes the images out of the findings that have left the list.
func (a *archive) refresh(ctx context.Context, findings []*verify.Finding) (open []*verify.Finding, err error) {
	for _, f := range findings {
		s := a.studies[f]
		before := s.latest
		if s.latest, err = a.site.readRecord(ctx, s.ID); err != nil {
			return nil, err
		}
		a.held[f.ID] = s.latest.Hold == resend.HoldCancelled && s.record.Hold != resend.HoldCancelled
		f.RemoveArrived(func(i verify.Image) bool {
			return s.latest.Study == "" || before.Has(i.UID()) && !s.latest.Has(i.UID())
		})
		if f.State != verify.Listed {
			open = append(open, f)
		}
	}
	return open, nil
}

// RecheckDrops implements send.Archive.
func (a *archive) RecheckDrops(ctx context.Context, findings []*verify.Finding) error {
	if err := a.Comparison.RecheckDrops(ctx, findings); err != nil {
		return err
	}
	_, err := a.refresh(ctx, slices.DeleteFunc(slices.Clone(findings), func(f *verify.Finding) bool { return len(f.DroppedImageIDs) > 0 }))
	return err
}

// RecheckSent implements send.Archive. If an image has failed again, a listing could only show an earlier version of it.
func (a *archive) RecheckSent(ctx context.Context, findings []*verify.Finding) error {
	open, err := a.refresh(ctx, findings)
	if err != nil {
		return err
	}
	for _, f := range open {
		s := a.studies[f]
		for i, image := range f.Missing {
			if hasFailedAgain := s.latest.Uploads != s.record.Uploads; hasFailedAgain && s.latest.Has(image.UID()) {
				f.Missing[i].IsSent = false
			}
		}
	}
	return a.Comparison.RecheckSent(ctx, slices.DeleteFunc(open, func(f *verify.Finding) bool {
		return !slices.ContainsFunc(f.Missing, func(i verify.Image) bool { return i.IsSent })
	}))
}

// RecheckServer implements send.Archive. Orthanc does not know the Url behind a sidecar.
func (a *archive) RecheckServer(ctx context.Context) error {
	current, err := a.site.archiveURL(ctx, a.server)
	if err == nil && current != a.url {
		err = fmt.Errorf("stopped, because the Url of the server %q has changed", a.server)
	}
	if err != nil {
		return err
	}
	return a.Comparison.RecheckServer(ctx)
}

// HeldStudies implements send.Sender. The holds from before the resend have been decided on.
func (a *archive) HeldStudies(context.Context) (map[string]bool, error) { return a.held, nil }

// archiveURL returns the Url of one of the instance's servers.
func (s *site) archiveURL(ctx context.Context, server string) (string, error) {
	var list struct{ Servers []diagnosis.ServerStatus }
	if header := s.client.Get(ctx, s.instance, "servers", &list); header.Error != "" {
		return "", errors.New(header.Error)
	}
	return diagnosis.Assessment{Servers: list.Servers}.Server(server).URL, nil
}
