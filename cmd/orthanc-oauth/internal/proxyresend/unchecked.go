package proxyresend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/send"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/delivery/proxylist"
	"orthanc-oauth/internal/domain/orthanc"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// This file ends an unchecked entry, after the entries and the known jobs have been sent. It never sends anything.

// clockPrecision covers the whole seconds in which the instance and Orthanc tell their times.
const clockPrecision = 3 * time.Second

var errUnknownKind = errors.New("Orthanc has anonymized copies, and nothing says whether this archive gets those or the originals") //nolint:staticcheck // Orthanc is a name.

// readAddedUncheckedEntries returns the unchecked entries that have arisen during the resend, as they were before their first upload.
func (r *Resend) readAddedUncheckedEntries(ctx context.Context, server string, known []*entry) ([]*entry, error) {
	selection := r.Selection
	selection.Server = server
	now, _, err := readEntries(ctx, r.site.client, r.site.instance, selection)
	if err != nil {
		return nil, err
	}
	added := slices.DeleteFunc(now.uncheckedEntries, func(e *entry) bool {
		return slices.ContainsFunc(known, func(other *entry) bool { return other.ID == e.ID })
	})
	for _, e := range added {
		e.record.PartialUploads = nil
	}
	return added, nil
}

// endUncheckedEntry removes an unchecked entry from the list, or says why it stays.
func (r *Resend) endUncheckedEntry(ctx context.Context, d *delivery, uncheckedEntry *entry) error {
	advise := func(text string, commands ...hint.Command) string {
		return terminal.AdviseIn(ctx, hint.Do(text, commands...), r.site.instance)
	}
	acknowledge := advise("{command}", hint.Command{"unsent", "acknowledge", "--server", hint.ServerArgument(d.server), "--state", "unchecked"})
	if d.url == "" {
		return errors.New("the server has been removed; add it again, or, if its archive needs no more studies, run " + acknowledge)
	}
	latest, err := r.site.readRecord(ctx, uncheckedEntry.ID)
	if err != nil || latest.Uploads == 0 {
		return err
	}
	listed, _, err := r.site.readListedStudies(ctx, d.server)
	if err != nil {
		return err
	}
	isOpen, isTakenOut := d.checkJobStudies(listed)
	switch {
	case isOpen:
		return errors.New(advise("a failed job has further images, which have not arrived; resend or drop the studies that {command} lists, and then repeat this command", hint.Command{"unsent"}))
	case d.isFor(uncheckedEntry) && d.knowsJobsOf(uncheckedEntry.record) && !d.hasOthersUploads(uncheckedEntry.record, latest) && !isTakenOut:
	default:
		search := &search{Resend: r, delivery: d, uncheckedEntry: uncheckedEntry, latest: latest, listed: listed}
		missing, err := search.findMissing(ctx)
		if errors.Is(err, errUnknownKind) {
			compare := func(kind string) string {
				return advise("{command}", hint.Command{"verify", hint.ServerArgument(search.name), "--since", search.since.Format(time.DateOnly), kind})
			}
			return fmt.Errorf("%w; if it gets the copies, run %s, and otherwise %s; send what belongs there, and then run %s", err, compare("--anonymized"), compare("--anonymized=false"), acknowledge)
		}
		if err != nil {
			return fmt.Errorf("%w; repeat this command later; if the archive can never be asked, compare it with your RIS, and then run %s", err, acknowledge)
		}
		if len(missing) > 0 && !search.askWhetherNoneBelongs(missing) {
			return fmt.Errorf("it lacks %s that a failed job may have had, and none of them was sent", wording.Studies(len(missing)))
		}
		r.caveats = append(r.caveats, search.describe(len(missing)))
	}
	if d.deleted > 0 {
		return fmt.Errorf("Orthanc no longer has %s of a failed job; unless they were withheld, have them sent again from their source, and then run %s", //nolint:staticcheck // Orthanc is a name.
			wording.Count(d.deleted, "image", "images"), acknowledge)
	}
	return r.site.confirm(ctx, uncheckedEntry.ID, latest)
}

// checkJobStudies reports whether a study of the unchecked entry's jobs has neither arrived nor been dropped, and whether
// somebody else has removed the entry of one. The study's own entry is not enough, because a part of the job can clear it.
func (d *delivery) checkJobStudies(listed map[string][]*entry) (isOpen, isTakenOut bool) {
	for id, jobs := range d.jobsOf {
		if !slices.ContainsFunc(jobs, func(j *job) bool { return j.source == sourceUnchecked }) {
			continue
		}
		s := d.studies[id]
		isTakenOut = isTakenOut || s != nil && s.isTakenOut
		isDone := s != nil && s.hasArrived || d.seen[id].IsDropped && len(listed[id]) == 0
		isOpen = isOpen || !isDone
	}
	return isOpen, isTakenOut
}

// search looks for the studies that the unknown jobs of an unchecked entry may have had.
type search struct {
	*Resend
	delivery       *delivery
	uncheckedEntry *entry
	latest         proxylist.Record
	listed         map[string][]*entry

	name      string // This is Orthanc's name for the server.
	since     time.Time
	seen      map[string]proxylist.SeenStudy
	ofPatient map[string]bool // These studies belong to the patients of the failed uploads.
	hasKind   map[bool]bool   // It says whether those uploads had anonymized copies, and whether they had originals.
}

// findMissing compares the period before the unchecked entry, and the other studies of the same patients, because a job often has priors.
func (s *search) findMissing(ctx context.Context) (missing []*verify.Finding, err error) {
	defer s.Bar.Clear()
	if s.name, err = s.site.findName(ctx, s.delivery, &entry{UnsentStudy: s.uncheckedEntry.UnsentStudy, record: s.latest}); err != nil {
		return nil, err
	}
	since, until, err := s.findPeriod(ctx)
	if err != nil {
		return nil, err
	}
	s.since = since
	if err := s.readPatients(ctx); err != nil {
		return nil, fmt.Errorf("cannot read a patient's studies from Orthanc: %w", err)
	}
	recent, err := verify.StudiesSince(ctx, s.verifyConfig(s.name), since)
	if err != nil {
		return nil, fmt.Errorf("cannot list Orthanc's studies: %w", err)
	}
	ids := slices.Concat(slices.Sorted(maps.Keys(s.ofPatient)), slices.DeleteFunc(recent, func(id string) bool { return s.ofPatient[id] }))
	ids = slices.DeleteFunc(ids, s.isAccountedFor)
	if err := s.requireKind(ctx, ids); err != nil {
		return nil, err
	}
	choices := make([]verify.Choice, len(ids))
	hasOlderImage := make([]bool, len(ids))
	for i, id := range ids {
		choices[i] = verify.Choice{
			Study: id, SkipsKind: s.skipsKind,
			Select:     func(all []verify.Image) (_, _ []verify.Image) { return s.selectImages(id, all), nil },
			OnCompared: func(missing []verify.Image) { hasOlderImage[i] = s.hasImageFrom(ctx, until, missing) },
		}
	}
	comparison, err := verify.CompareChosen(ctx, s.verifyConfig(s.name), choices)
	for i, f := range comparison.Findings {
		if f.Err != nil {
			return nil, fmt.Errorf("cannot compare study %s with the archive: %w", f.ID, f.Err)
		}
		if f.LacksImages() && len(f.DroppedImageIDs) == 0 && hasOlderImage[i] {
			missing = append(missing, f)
		}
	}
	return missing, err
}

// describe says what was compared, because a job may have had an older study of another patient.
func (s *search) describe(leftOut int) string {
	text := fmt.Sprintf("Orthanc does not say what the failed jobs had, so the studies since %s and those of the same patients were compared; "+
		"if older ones of other patients were sent to %s, check them with verify", s.since.Format(time.DateOnly), s.delivery.server)
	if leftOut > 0 {
		text = wording.Count(leftOut, "missing study stays", "missing studies stay") + " out of the archive, as you have answered; " + text
	}
	return text
}

// findName returns Orthanc's name for the server. The unchecked entry after a crash does not say how Orthanc calls the sidecar, so
// each server with the right path is asked whether it leads to a sidecar with this archive.
func (s *site) findName(ctx context.Context, d *delivery, uncheckedEntry *entry) (string, error) {
	if !s.isSidecar || uncheckedEntry.record.Host != "" {
		return s.chooseName(uncheckedEntry)
	}
	archive, err := url.Parse(d.url)
	if err != nil {
		return "", err
	}
	archive = &url.URL{Scheme: archive.Scheme, Host: archive.Host, Path: archive.Path}
	names, err := s.namesInOrthanc(uncheckedEntry)
	for _, name := range names {
		config := verify.Config{Orthanc: s.orthanc, Server: name, Progress: func(string, int, int) {}}
		comparison, _ := verify.CompareChosen(ctx, config, nil) // The question below fails too.
		sidecar := send.Sidecar{API: s.orthanc, Server: name, ServerRoute: comparison.ServerRoute()}
		if _, err = sidecar.HeldStudies(ctx); err == nil && sidecar.ArchiveURL() == archive.String() {
			return name, nil
		}
	}
	return "", cmp.Or(err, fmt.Errorf("no DICOMweb server of the Orthanc at %s leads to this sidecar; give the right address with --orthanc", s.orthanc.BaseURL))
}

// findPeriod returns, on Orthanc's clock, when the comparison begins, and when the last upload of the unchecked entry has failed.
func (s *search) findPeriod(ctx context.Context) (since, until time.Time, err error) {
	orthancNow, err := s.site.orthanc.With(ctx).Now()
	if err != nil {
		return since, until, fmt.Errorf("cannot read Orthanc's time: %w", err)
	}
	age := time.Duration(s.uncheckedEntry.AgeSeconds)*time.Second + time.Since(s.uncheckedEntry.readAt)
	ahead := orthancNow.Sub(s.uncheckedEntry.Since.Add(age))
	return s.latest.Since.Add(ahead - diagnosis.VerifyMargin), s.latest.FailedAt.Add(ahead + clockPrecision), nil
}

// readPatients finds the other studies of the patients that the failed uploads had, and the kinds of their studies.
func (s *search) readPatients(ctx context.Context) (err error) {
	if s.seen, err = s.site.locateSeen(s.latest); err != nil {
		return err
	}
	s.ofPatient = map[string]bool{}
	s.hasKind = map[bool]bool{}
	for id := range s.seen {
		var patient struct{ Studies []string }
		isCopy, err := s.isAnonymizedCopy(ctx, id)
		err = cmp.Or(err, s.site.orthanc.With(ctx).Get(orthanc.StudyURI(id)+"/patient", &patient))
		if orthanc.IsNotFound(err) {
			continue
		}
		if err != nil {
			return err
		}
		s.hasKind[isCopy] = true
		for _, study := range patient.Studies {
			s.ofPatient[study] = true
		}
	}
	return nil
}

func (s *search) isAnonymizedCopy(ctx context.Context, study string) (bool, error) {
	var metadata []string
	err := s.site.orthanc.With(ctx).Get(orthanc.StudyURI(study)+"/metadata", &metadata)
	return slices.Contains(metadata, "AnonymizedFrom"), err
}

// requireKind returns errUnknownKind if one of the studies is an anonymized copy, and no upload shows which kind the
// archive gets, as after a crash.
func (s *search) requireKind(ctx context.Context, studies []string) error {
	if len(s.hasKind) > 0 {
		return nil
	}
	for _, id := range studies {
		switch isCopy, err := s.isAnonymizedCopy(ctx, id); {
		case isCopy:
			return errUnknownKind
		case err != nil && !orthanc.IsNotFound(err):
			return fmt.Errorf("cannot read a study from Orthanc: %w", err)
		}
	}
	return nil
}

// skipsKind keeps an archive for anonymized copies from learning the UIDs of originals, and the reverse.
func (s *search) skipsKind(isCopy bool) bool { return len(s.hasKind) > 0 && !s.hasKind[isCopy] }

// isAccountedFor reports whether all of a study has been sent or dropped, or is covered by an entry of its own.
func (s *search) isAccountedFor(id string) bool {
	sent := s.delivery.studies[id]
	isSent := sent != nil && sent.hasArrived && s.delivery.isWhole(sent.record) && !sent.isTakenOut
	return isSent || s.seen[id].IsDropped || slices.ContainsFunc(s.listed[id], func(e *entry) bool { return s.delivery.isWhole(e.record) })
}

// selectImages leaves out the images that the archive has confirmed, and those that are listed anyway.
func (s *search) selectImages(id string, all []verify.Image) []verify.Image {
	if s.delivery.isFor(s.uncheckedEntry) && s.seen[id].Confirmed >= len(all) {
		return nil
	}
	sent := s.delivery.studies[id]
	return slices.DeleteFunc(slices.Clone(all), func(i verify.Image) bool {
		isConfirmed := s.delivery.isDelivered(i.ID) || sent != nil && sent.record.Confirmed.Has(keyOf(i))
		return isConfirmed || slices.ContainsFunc(s.listed[id], func(e *entry) bool {
			return e.record.Images.Has(keyOf(i)) || e.Incomplete && s.delivery.jobImages[id][i.ID]
		})
	})
}

// hasImageFrom reports whether Orthanc may have had one of the images at a time. No failed job can have had a later
// one, and a busy site always has some that wait to be sent.
func (s *search) hasImageFrom(ctx context.Context, until time.Time, images []verify.Image) bool {
	return slices.ContainsFunc(images, func(i verify.Image) bool {
		var text []byte
		_ = s.site.orthanc.With(ctx).Get(orthanc.InstanceURI(i.ID)+"/metadata/ReceptionDate", &text)
		return !orthanc.ParseTime(string(text)).After(until) // After an error, this is the zero time.
	})
}

// askWhetherNoneBelongs shows the missing studies. Unless the operator says that none is needed, it says how to send them.
func (s *search) askWhetherNoneBelongs(missing []*verify.Finding) bool {
	table := terminal.NewTable(s.Text, "STUDY", "ACCESSION", "DATE", "MISSING", "PATIENT")
	for _, f := range missing {
		patient := ""
		if s.ofPatient[f.ID] {
			patient = "as in a failed upload"
		}
		table.AddRow(f.ID, f.AccessionNumber, verify.FormatDate(f.Date), wording.Count(f.MissingImages, "image", "images"), patient)
	}
	table.AddNote("The archive lacks these studies. A failed job may have had some of them, or nobody has meant to send them. This command sends none of them.")
	if table.Print() != nil {
		return false
	}
	question := fmt.Sprintf("Leave these studies out, because none of them belongs in %s (%s)?\n"+
		"Yes sends NOTHING and ends the check; no keeps it open and shows how to send them.", s.delivery.server, s.delivery.url)
	if isYes, _ := s.Ask(question); isYes {
		return true
	}
	sendListed := hint.Command{"send", hint.ServerArgument(s.name), "--from", "FILE"}
	command := terminal.Advise(s.Text, hint.Do("\n  {command}\n  {command}", append(slices.Clip(sendListed), "--dry-run"), sendListed), s.site.instance)
	fmt.Fprintf(s.Text, "Send only the studies that belong in that archive. Write their IDs into a file, one on each line, and run:%s\n"+
		"Then repeat this command at a terminal, where you can answer yes for the remaining studies.\n", command)
	return false
}
