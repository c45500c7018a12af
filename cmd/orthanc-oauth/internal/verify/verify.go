package verify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"

	"orthanc-oauth/cmd/orthanc-oauth/internal/orthancrest"
	"orthanc-oauth/internal/util/taskgroup"
)

// Each query occupies one of Orthanc's HTTP threads and counts against the archive's rate limit, so few
// studies are checked at a time. Sending asks for each study twice, and waits if the archive is busy.
const (
	concurrentStudies           = 2
	concurrentStudiesForSending = 4
)

// maxKeptImages bounds the memory for the images of all findings to about 30 MB. Recheck reads the others again.
const maxKeptImages = 100_000

// Config describes a comparison.
type Config struct {
	Orthanc orthancrest.API
	Server  string // This is the archive's name in Orthanc.
	Selection
	BySeries bool // It skips the attempt to list the images of a whole study.
	// NamesDropped adds the dropped studies and images to the report, which otherwise only counts them.
	NamesDropped bool
	// Progress, if it is set, is called as the work advances. Calls never overlap.
	Progress func(activity string, done, total int)
}

// Comparison compares one Orthanc with one archive. Its methods must not be called concurrently.
type Comparison struct {
	Report *Report
	// Findings has the selected studies, newest first.
	Findings []*Finding

	cfg          Config
	isForSending bool
	orthanc      orthanc
	dicomWebRoot string
	server       server
	archive      *archive
	// notCompared has the studies that are not selected or still arriving. They can show which kind of
	// study the archive gets.
	notCompared []studyRef
	rateLimit   rateLimitWaiter

	mu      sync.Mutex // It guards Report, breaker and the calls of Progress while studies are checked.
	breaker circuitBreaker
}

// Run compares the selected studies with the archive. Failures are part of the report.
func Run(ctx context.Context, cfg Config) *Report { return compare(ctx, cfg, false).Report }

// CompareForSending is like Run, for a caller that goes on to send the missing images. The comparison
// keeps these images, and it waits if the archive's rate limit is exceeded.
func CompareForSending(ctx context.Context, cfg Config) *Comparison {
	c := compare(ctx, cfg, true)
	rejectSeveralPatients(c.Findings)
	return c
}

func compare(ctx context.Context, cfg Config, isForSending bool) *Comparison {
	if cfg.Progress == nil {
		cfg.Progress = func(string, int, int) {}
	}
	c := &Comparison{
		Report: &Report{Server: cfg.Server, Label: cfg.Label, OnlyAnonymized: cfg.Anonymized, Studies: []StudyResult{}},
		cfg:    cfg, isForSending: isForSending, orthanc: orthanc{cfg.Orthanc},
	}
	if err := c.run(ctx); err != nil {
		c.Report.Error = err.Error()
	}
	slices.SortFunc(c.Report.Studies, func(a, b StudyResult) int {
		return cmp.Or(b.LastUpdate.Compare(a.LastUpdate), cmp.Compare(a.ID, b.ID))
	})
	return c
}

// API returns the API of the Orthanc that was compared.
func (c *Comparison) API() orthancrest.API { return c.orthanc.rest }

// ServerName returns the archive's name in the plugin, which Orthanc may also know by another one.
func (c *Comparison) ServerName() string { return c.server.name }

// IsPluginsServer reports whether Orthanc reaches the archive through the plugin.
func (c *Comparison) IsPluginsServer() bool { return c.server.isPlugins }

// ServerRoute returns the route below which Orthanc's DICOMweb plugin calls the archive.
func (c *Comparison) ServerRoute() string {
	return c.dicomWebRoot + "servers/" + url.PathEscape(c.cfg.Server)
}

func (c *Comparison) run(ctx context.Context) error {
	if err := c.checkOrthanc(ctx); err != nil {
		return err
	}
	c.orthanc.rest.HasAccess = true
	if err := c.findArchive(ctx); err != nil {
		return err
	}
	if err := c.selectStudies(ctx); err != nil {
		return err
	}
	err := c.checkSelectedStudies(ctx)
	if err := cmp.Or(err, c.rejectUnknownKind(ctx)); err != nil {
		return err
	}
	return c.rejectSelectionOfSkippedStudies()
}

// rejectSelectionOfSkippedStudies fails if a selection has found only studies of the kind that is
// skipped. A nightly check would otherwise succeed without ever comparing anything.
func (c *Comparison) rejectSelectionOfSkippedStudies() error {
	r := c.Report
	switch {
	case r.Listed+r.Missing+r.Incomplete+r.Unchecked+r.Dropped > 0:
		return nil
	case r.Anonymized > 0 && c.cfg.isNarrow():
		return errors.New("only anonymized copies are selected, and they were skipped; to select them, add --anonymized")
	case r.NotAnonymized > 0 && c.cfg.List != nil:
		return errors.New("the file names no study that Orthanc marks as an anonymized copy; with --anonymized, it must name the copies and not their originals")
	case r.NotAnonymized > 0:
		return errors.New("no study was compared, because Orthanc marks none of the stable studies as an anonymized copy. " +
			"A copy lacks that mark if it was modified afterwards, or uploaded; to select such copies, give only them a label, and use --label without --anonymized")
	}
	return nil
}

// sampleUIDs returns the UIDs of the newest and the oldest study. It leaves out a study that is
// skipped, because an archive for anonymized copies must not learn the UID of an original.
func (c *Comparison) sampleUIDs(ctx context.Context) (uids []string) {
	if len(c.Findings) == 0 {
		return nil
	}
	for _, f := range []*Finding{c.Findings[0], c.Findings[len(c.Findings)-1]} {
		if m, err := c.orthanc.metadata(ctx, f.ID); err == nil && m.isAnonymizedCopy() == c.cfg.Anonymized {
			uids = append(uids, f.uid)
		}
	}
	return slices.Compact(uids)
}

func (c *Comparison) checkOrthanc(ctx context.Context) error {
	switch hasLabels, err := c.orthanc.hasLabels(ctx); {
	case orthancrest.IsNotFound(err), errors.Is(err, orthancrest.ErrMalformed):
		return fmt.Errorf("%s is not an Orthanc; give Orthanc's HTTP address, even if it uses a sidecar", c.cfg.Orthanc.BaseURL)
	case err != nil:
		return fmt.Errorf("cannot read from Orthanc at %s: %w", c.cfg.Orthanc.BaseURL, err)
	case c.cfg.Label != "" && !hasLabels:
		return errors.New("--label needs Orthanc 1.12 or newer, and a database with labels")
	}
	return nil
}

func (c *Comparison) findArchive(ctx context.Context) (err error) {
	if c.dicomWebRoot, err = c.orthanc.dicomWebRoot(ctx); err != nil {
		return errors.New("this Orthanc has not loaded the DICOMweb plugin, so it cannot query an archive")
	}
	if c.server, err = c.findServer(ctx); err != nil {
		return err
	}
	c.Report.ArchiveURL = c.server.url
	c.archive = &archive{queries: newQuerier(c.orthanc.rest, c.ServerRoute()+"/get"), sampleUIDs: c.sampleUIDs}
	c.archive.bySeries.Store(c.cfg.BySeries)
	return nil
}

func (c *Comparison) findServer(ctx context.Context) (server, error) {
	servers, err := c.orthanc.servers(ctx, c.dicomWebRoot)
	if err != nil {
		return server{}, fmt.Errorf("cannot list Orthanc's DICOMweb servers: %w", err)
	}
	found, isKnown := servers[c.cfg.Server]
	if !isKnown {
		names := cmp.Or(strings.Join(slices.Sorted(maps.Keys(servers)), ", "), "none")
		return server{}, fmt.Errorf("this Orthanc has no DICOMweb server %q; its servers are: %s", c.cfg.Server, names)
	}
	return found, nil
}

func (c *Comparison) checkSelectedStudies(ctx context.Context) error {
	total := len(c.Findings)
	c.Report.Selected = total
	c.Report.Unchecked = total
	done := 0
	keptImages := 0
	c.cfg.Progress("Checking studies", done, total)
	return c.checkEach(ctx, c.Findings, c.checkStudy, func(f *Finding) {
		c.Report.add(f.result(c.cfg.NamesDropped))
		keptImages += len(f.images)
		if !c.isForSending || keptImages > maxKeptImages {
			f.ForgetImages()
		}
		done++
		c.cfg.Progress("Checking studies", done, total)
	})
}

// checkEach calls check for a few findings at a time, and then record, whose calls never overlap. If a
// check fails, its study is unchecked. checkEach returns an error if the comparison must end.
func (c *Comparison) checkEach(ctx context.Context, findings []*Finding, check func(context.Context, *Finding) error, record func(*Finding)) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	taskgroup.ForEach(nil, "check a study", c.concurrency(), findings, func(f *Finding) {
		if ctx.Err() != nil {
			return
		}
		var err error
		if c.isForSending {
			err = c.rateLimit.retry(ctx, func() error { return check(ctx, f) }, c.showRateLimit)
		} else {
			err = check(ctx, f)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if err != nil && ctx.Err() != nil {
			return // The stop has interrupted this check.
		}
		if err != nil {
			f.State = Unchecked
			f.Err = err
		}
		record(f)
		if reason := c.breaker.record(f.State, err); reason != nil {
			stop(reason)
		}
	})
	return context.Cause(ctx)
}

func (c *Comparison) concurrency() int {
	if c.isForSending {
		return concurrentStudiesForSending
	}
	return concurrentStudies
}

func (c *Comparison) showRateLimit(attempt, attempts int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cfg.Progress("Waiting for the archive's rate limit", attempt, attempts)
}
