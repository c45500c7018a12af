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
	"time"

	"orthanc-oauth/internal/app/droprecord"
	"orthanc-oauth/internal/util/taskgroup"
)

// concurrentStudies is small, because each query occupies one of Orthanc's HTTP threads and counts
// against the archive's rate limit.
const concurrentStudies = 2

// Config describes a comparison.
type Config struct {
	Client     Client
	OrthancURL string
	Timeout    time.Duration // This is the limit for each request.
	Server     string        // This is the archive's name in Orthanc.
	Since      Since
	Label      string // If it is set, only studies with this label are checked.
	BySeries   bool   // It skips the attempt to list the images of a whole study.
	Anonymized bool   // It selects the anonymized copies instead of the other studies.
	// IsKindChosen says that the operator has set Anonymized, to either value.
	IsKindChosen bool
	// NamesDropped adds the dropped studies and images to the report, which otherwise only counts them.
	NamesDropped bool
	// Progress, if it is set, is called as the work advances. Calls never overlap.
	Progress func(activity string, done, total int)
}

// Run compares the selected studies with the archive. Failures are part of the report.
func Run(ctx context.Context, cfg Config) *Report {
	if cfg.Progress == nil {
		cfg.Progress = func(string, int, int) {}
	}
	c := &comparison{
		cfg:     cfg,
		orthanc: orthanc{restAPI{client: cfg.Client, baseURL: cfg.OrthancURL, timeout: cfg.Timeout}},
		report:  &Report{Server: cfg.Server, Label: cfg.Label, OnlyAnonymized: cfg.Anonymized, Studies: []StudyResult{}},
	}
	if err := c.run(ctx); err != nil {
		c.report.Error = err.Error()
	}
	slices.SortFunc(c.report.Studies, func(a, b StudyResult) int {
		return cmp.Or(b.LastUpdate.Compare(a.LastUpdate), cmp.Compare(a.ID, b.ID))
	})
	return c.report
}

// comparison is the state of one call of Run.
type comparison struct {
	cfg     Config
	orthanc orthanc
	archive *archive
	server  server
	// notCompared has the studies that are older than the period or still arriving. They can show
	// which kind of study the archive gets.
	notCompared []studyRef

	mu      sync.Mutex // It guards the fields below while studies are checked.
	report  *Report
	breaker circuitBreaker
	done    int
}

func (c *comparison) run(ctx context.Context) error {
	if err := c.checkOrthanc(ctx); err != nil {
		return err
	}
	c.orthanc.rest.hasAccess = true
	if err := c.findArchive(ctx); err != nil {
		return err
	}
	studies, err := c.selectStudies(ctx)
	if err != nil {
		return fmt.Errorf("cannot list Orthanc's studies: %w", err)
	}
	if c.cfg.Label != "" && len(studies) == 0 {
		return fmt.Errorf("the label %q selects no study; check its spelling, and --since", c.cfg.Label)
	}
	c.archive.sampleUIDs = func(ctx context.Context) []string { return c.sampleUIDs(ctx, studies) }
	err = c.checkStudies(ctx, studies)
	if err := cmp.Or(err, c.rejectUnknownKind(ctx)); err != nil {
		return err
	}
	return c.rejectSelectionOfSkippedStudies()
}

// rejectSelectionOfSkippedStudies fails if a label or the search for anonymized copies has found only
// studies of the kind that is skipped. A nightly check would otherwise succeed without ever comparing
// anything.
func (c *comparison) rejectSelectionOfSkippedStudies() error {
	r := c.report
	switch {
	case r.Listed+r.Missing+r.Incomplete+r.Unchecked+r.Dropped > 0:
		return nil
	case r.Anonymized > 0 && c.cfg.Label != "":
		return fmt.Errorf("the label %q selects only anonymized copies, which were skipped; to check them, add --anonymized", c.cfg.Label)
	case r.NotAnonymized > 0:
		return errors.New("no study was compared, because Orthanc marks none of the stable studies as an anonymized copy. " +
			"A copy lacks that mark if it was modified afterwards, or uploaded; to check such copies, give only them a label, and use --label without --anonymized")
	}
	return nil
}

// sampleUIDs returns the UIDs of the newest and the oldest study. It leaves out a study that is
// skipped, because an archive for anonymized copies must not learn the UID of an original.
func (c *comparison) sampleUIDs(ctx context.Context, studies []study) (uids []string) {
	for _, s := range []study{studies[0], studies[len(studies)-1]} {
		if m, err := c.orthanc.metadata(ctx, s.ID); err == nil && m.isAnonymizedCopy() == c.cfg.Anonymized {
			uids = append(uids, s.MainDicomTags.StudyInstanceUID)
		}
	}
	return slices.Compact(uids)
}

func (c *comparison) checkOrthanc(ctx context.Context) error {
	switch hasLabels, err := c.orthanc.hasLabels(ctx); {
	case isNotFound(err), errors.Is(err, errMalformed):
		return fmt.Errorf("%s is not an Orthanc; give Orthanc's HTTP address, even if it uses a sidecar", c.cfg.OrthancURL)
	case err != nil:
		return fmt.Errorf("cannot read from Orthanc at %s: %w", c.cfg.OrthancURL, err)
	case c.cfg.Label != "" && !hasLabels:
		return errors.New("--label needs Orthanc 1.12 or newer, and a database with labels")
	}
	return nil
}

func (c *comparison) findArchive(ctx context.Context) error {
	root, err := c.orthanc.dicomWebRoot(ctx)
	if err != nil {
		return errors.New("this Orthanc has not loaded the DICOMweb plugin, so it cannot query an archive")
	}
	servers, err := c.orthanc.servers(ctx, root)
	if err != nil {
		return fmt.Errorf("cannot list Orthanc's DICOMweb servers: %w", err)
	}
	server, isKnown := servers[c.cfg.Server]
	if !isKnown {
		names := cmp.Or(strings.Join(slices.Sorted(maps.Keys(servers)), ", "), "none")
		return fmt.Errorf("this Orthanc has no DICOMweb server %q; its servers are: %s", c.cfg.Server, names)
	}
	c.server = server
	c.report.ArchiveURL = server.url
	c.archive = &archive{queries: newQuerier(c.orthanc.rest, root+"servers/"+url.PathEscape(c.cfg.Server)+"/get")}
	c.archive.bySeries.Store(c.cfg.BySeries)
	return nil
}

// selectStudies returns the studies that match the period and the label, newest first. It counts
// those that match only the label in the report.
func (c *comparison) selectStudies(ctx context.Context) ([]study, error) {
	now, err := c.orthanc.now(ctx)
	if err != nil {
		return nil, err
	}
	c.report.Since = c.cfg.Since.resolve(now)
	since := c.report.Since.Format(orthancTimeLayout)
	var selected []study
	older := 0
	err = c.orthanc.eachStudy(ctx, func(s study) {
		isRecent := s.LastUpdate >= since || s.LastUpdate == ""
		hasLabel := c.cfg.Label == "" || slices.Contains(s.Labels, c.cfg.Label)
		if isRecent && hasLabel {
			s.Labels = nil
			selected = append(selected, s)
		} else if hasLabel {
			older++
		}
		if !isRecent || !s.IsStable {
			c.notCompared = append(c.notCompared, studyRef{s.ID, s.MainDicomTags.StudyInstanceUID, s.LastUpdate})
		}
	}, func(done, total int) { c.cfg.Progress("Reading studies", done, total) })
	if err != nil {
		return nil, err
	}
	c.report.older = older
	slices.SortFunc(selected, func(a, b study) int { return cmp.Compare(b.LastUpdate, a.LastUpdate) })
	return selected, nil
}

func (c *comparison) checkStudies(ctx context.Context, studies []study) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	c.report.Selected = len(studies)
	c.report.Unchecked = len(studies)
	c.cfg.Progress("Checking studies", 0, len(studies))
	taskgroup.ForEach(nil, "check a study", concurrentStudies, studies, func(s study) {
		if ctx.Err() != nil {
			return
		}
		result, err := c.checkStudy(ctx, s)
		c.mu.Lock()
		defer c.mu.Unlock()
		if err != nil && ctx.Err() != nil {
			return // The stop has interrupted this check.
		}
		if reason := c.record(s, result, err); reason != nil {
			stop(reason)
		}
	})
	return context.Cause(ctx)
}

// record adds a result to the report, and returns an error if the comparison must end.
func (c *comparison) record(s study, result StudyResult, err error) error {
	if err != nil {
		result = StudyResult{State: Unchecked, Error: err.Error()}
	}
	result.ID = s.ID
	result.LastUpdate, _ = time.Parse(orthancTimeLayout, s.LastUpdate) // The zero time is not shown.
	c.report.add(result)
	c.done++
	c.cfg.Progress("Checking studies", c.done, c.report.Selected)
	return c.breaker.record(result.State, err)
}

func (c *comparison) checkStudy(ctx context.Context, s study) (StudyResult, error) {
	if !s.IsStable {
		return StudyResult{State: unstable}, nil
	}
	meta, err := c.orthanc.metadata(ctx, s.ID)
	if err != nil {
		return c.explainReadError(ctx, s, err)
	}
	switch isCopy := meta.isAnonymizedCopy(); {
	case isCopy && !c.cfg.Anonymized:
		return StudyResult{State: anonymized}, nil
	case !isCopy && c.cfg.Anonymized:
		return StudyResult{State: notAnonymized}, nil
	}
	images, err := c.orthanc.images(ctx, s.ID)
	if err == nil && len(images) == 0 {
		err = errMalformed
	}
	if err != nil {
		return c.explainReadError(ctx, s, err)
	}
	absent, patients, err := c.archive.findMissing(ctx, s.MainDicomTags.StudyInstanceUID, images)
	if err == nil {
		err = c.rejectFormerPatient(ctx, s, meta, patients)
	}
	if err != nil || len(absent) == 0 {
		return StudyResult{State: listed}, err
	}
	// An image that has arrived since the study was selected has had no time to be forwarded.
	current, err := c.orthanc.study(ctx, s.ID)
	if err != nil {
		return c.explainReadError(ctx, s, err)
	}
	if !current.IsStable || current.LastUpdate != s.LastUpdate {
		return StudyResult{State: unstable}, nil
	}
	return c.newFinding(images, absent, droprecord.Parse(meta[droprecord.Metadata])), nil
}

// explainReadError tells a study that was deleted meanwhile from a failure of Orthanc.
func (c *comparison) explainReadError(ctx context.Context, s study, err error) (StudyResult, error) {
	if !errors.Is(err, errTimeout) {
		if _, err := c.orthanc.study(ctx, s.ID); isNotFound(err) {
			return StudyResult{State: deleted}, nil
		}
	}
	return StudyResult{}, fmt.Errorf("cannot read the study from Orthanc: %w", err)
}

// newFinding describes a study of which the archive lacks the absent images.
func (c *comparison) newFinding(images, absent []image, drops droprecord.Record) StudyResult {
	var missing, dropped []string
	for _, i := range absent {
		if drops.Has(c.cfg.Server, i.id) {
			dropped = append(dropped, i.id)
		} else {
			missing = append(missing, i.id)
		}
	}
	result := StudyResult{State: Missing, Images: len(images), MissingImages: len(missing), DroppedImages: len(dropped)}
	if c.cfg.NamesDropped {
		result.DroppedImageIDs = dropped
	}
	switch {
	case len(missing) == 0:
		result.State = Dropped
	case len(missing) < len(images):
		result.State = Incomplete
		result.MissingImageIDs = missing
	}
	return result
}
