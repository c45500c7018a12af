package listed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/action"
	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/send"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/cmd/orthanc-oauth/internal/verify"
	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/diagnosis"
	"orthanc-oauth/internal/app/proxylist"
	"orthanc-oauth/internal/app/resend"
)

// listingWait is how long an archive may take to list an upload. It is the default of send.
const listingWait = 30 * time.Second

// Resend sends the selected entries of one instance. It is used once.
type Resend struct {
	Selection admin.UnsentSelection
	// Confirm asks whether to send studies that may not be wanted. Text has the details before that.
	Confirm func(question string) bool
	Text    io.Writer
	Bar     *terminal.ProgressBar

	site    *site
	history jobHistory
	arrived int
	held    int
	unsent  map[string]int // It counts the other studies by what has kept them back.
}

// These say why a study has not arrived.
const (
	reasonDeclined = "not confirmed by you; run the command at a terminal, where it asks, or see its help"
	reasonDeleted  = "Orthanc no longer has all of the images; if another Orthanc has sent them, give its address with --orthanc; otherwise send them again from their source, or drop the study"
	reasonDropped  = "dropped earlier; drop the study again, or select it with unsent resend --study"
	reasonStopped  = "not sent yet, or not listed by the archive yet; repeat this command"
)

// Run returns when all studies have arrived or failed. Its result is OK if only held studies are left.
func (r *Resend) Run(ctx context.Context, c *apiclient.Client, instance string) action.Result {
	r.unsent = map[string]int{}
	err := r.run(ctx, c, instance)
	r.Bar.Clear()
	parts := []string{diagnosis.Count(r.arrived, "study has", "studies have") + " arrived"}
	if r.held > 0 {
		parts = append(parts, diagnosis.Count(r.held, "held study was", "held studies were")+" not sent (see orthanc-oauth unsent)")
	}
	for _, reason := range slices.Sorted(maps.Keys(r.unsent)) {
		parts = append(parts, fmt.Sprintf("%s (%s)", diagnosis.Count(r.unsent[reason], "study has not", "studies have not"), reason))
	}
	if err != nil {
		parts = append(parts, err.Error())
	}
	result := action.Result{URL: instance, OK: err == nil && len(r.unsent) == 0, Studies: r.arrived}
	if result.OK {
		result.Summary = strings.Join(parts, "; ")
	} else {
		result.Error = strings.Join(parts, "; ")
	}
	return result
}

// route is the way to an archive: Orthanc's name for a server, and the instance's. A study can have several
// entries for one route, which are sent in separate rounds.
type route struct {
	name, server string
	round        int
}

func (r *Resend) run(ctx context.Context, c *apiclient.Client, instance string) (err error) {
	var entries []*entry
	if r.site, entries, err = readEntries(ctx, c, instance, r.Selection); err != nil {
		return err
	}
	if entries = slices.DeleteFunc(entries, r.leavesHeld); len(entries) == 0 {
		return nil
	}
	if err := r.site.connect(ctx); err != nil {
		return err
	}
	r.history = readJobHistory(ctx, r.site.orthanc)
	var routes []route
	byRoute := map[route][]*entry{}
	rounds := map[[2]string]int{}
	for _, e := range entries {
		name, err := r.chooseServer(e)
		if err != nil {
			r.unsent[err.Error()]++
			continue
		}
		to := route{name, e.Server, rounds[[2]string{name, e.Study}]}
		rounds[[2]string{name, e.Study}]++
		if byRoute[to] == nil {
			routes = append(routes, to)
		}
		byRoute[to] = append(byRoute[to], e)
	}
	for _, to := range routes { // An archive that is still down must not keep the studies from the others.
		if ctx.Err() == nil {
			err = cmp.Or(r.sendTo(ctx, to, byRoute[to]), err)
		}
	}
	if ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}

// isDecided reports whether the operator has chosen held studies on purpose.
func (r *Resend) isDecided() bool {
	return resend.Selection{Study: r.Selection.Study, State: r.Selection.State}.IncludesHeld()
}

// leavesHeld applies the rule of the plugin's own resend, and counts the entry if it stays held.
func (r *Resend) leavesHeld(e *entry) bool {
	needsDecision := e.State == resend.StateHeld && e.Hold != resend.HoldRefused
	isLeft := e.Hold == resend.HoldServerRemoved || needsDecision && !r.isDecided()
	if isLeft {
		r.held++
	}
	return isLeft
}

// chooseServer returns Orthanc's name for the server of an entry, or the reason why the entry is not sent.
func (r *Resend) chooseServer(e *entry) (string, error) {
	if r.history.showsCancel(e.record) && !r.isDecided() {
		return "", errors.New("a job was cancelled when the upload failed; drop the study, or select it with unsent resend --study")
	}
	switch names, err := r.site.namesInOrthanc(e); {
	case err != nil:
		return "", err
	case len(names) == 1:
		return names[0], nil
	case e.record.Hold == resend.HoldOwnHeaders || !slices.Contains(names, e.Server): // Their headers may select different tenants.
		return "", fmt.Errorf("the servers %s of Orthanc all lead to this one; send the study through the right one with send --from, and drop it if it stays listed", strings.Join(names, ", "))
	}
	return e.Server, nil
}

// sendTo sends entries that have the same route.
func (r *Resend) sendTo(ctx context.Context, to route, entries []*entry) error {
	a, err := r.compare(ctx, to, entries)
	if a == nil {
		return err
	}
	findings := slices.Clone(a.Findings)
	if err == nil {
		findings = r.askAboutDoubts(a)
		err = r.transfer(ctx, a, findings)
	}
	for _, f := range findings {
		if reason := r.settle(context.WithoutCancel(ctx), a.studies[f]); reason != "" {
			r.unsent[reason]++
		} else {
			r.arrived++
		}
	}
	return err
}

// compare finds the images to send.
func (r *Resend) compare(ctx context.Context, to route, entries []*entry) (a *archive, err error) {
	a = &archive{site: r.site, server: to.server, studies: map[*verify.Finding]*study{}, held: map[string]bool{}}
	if a.url, err = r.site.archiveURL(ctx, to.server); err != nil {
		return nil, err
	}
	var studies []*study
	var choices []verify.Choice
	for _, e := range entries {
		if e.Hold != resend.HoldURLChanged && !r.isDecided() && (resend.Server{Name: to.server, URL: a.url}).Hash() != e.record.To.Hash {
			return nil, fmt.Errorf("stopped, because the Url of the server %q has changed", to.server)
		}
		id, err := r.site.locator.FindStudy(e.record)
		if err != nil {
			return nil, err
		}
		s := &study{entry: e, latest: e.record, found: map[proxylist.Hash]bool{}}
		studies = append(studies, s)
		choices = append(choices, verify.Choice{Study: id, IsUnsent: s.isUnsent, IsIncomplete: e.record.IsIncomplete, IgnoresDrops: r.Selection.Study != ""})
	}
	a.Comparison, err = verify.CompareChosen(ctx, verify.Config{Orthanc: r.site.orthanc, Server: to.name, Progress: r.Bar.Show}, choices)
	r.Bar.Clear()
	a.Orthanc = send.Orthanc{API: r.site.orthanc, Server: to.name, ServerRoute: a.Comparison.ServerRoute()}
	for i, f := range a.Findings {
		studies[i].finding = f
		a.studies[f] = studies[i]
	}
	return a, err
}

// askAboutDoubts shows the studies that may not be wanted, and returns the findings without those if the operator declines.
func (r *Resend) askAboutDoubts(a *archive) (wanted []*verify.Finding) {
	table := terminal.NewTable(r.Text, "STUDY", "ACCESSION", "DATE", "MISSING", "WHY THIS ASKS")
	for _, f := range a.Findings {
		s := a.studies[f]
		var doubts []string
		if listed := len(s.record.Images) - s.countDeleted(); f.MissingImages > listed {
			doubts = append(doubts, "its job may have had only a part of these")
		}
		if r.history.mayHideCancel(s.record) && !r.isDecided() {
			doubts = append(doubts, "its job may have been cancelled or paused")
		}
		if f.HasOtherPatient && r.Selection.Study == "" {
			doubts = append(doubts, "Orthanc has it under another patient too, and the archive may keep the wrong one")
		}
		if len(doubts) == 0 || !f.LacksImages() || len(f.DroppedImageIDs) > 0 {
			wanted = append(wanted, f)
			continue
		}
		table.AddRow(f.ID, f.AccessionNumber, send.FormatDate(f.Date), terminal.Pluralize(f.MissingImages, "image"), strings.Join(doubts, "; "))
	}
	count := len(a.Findings) - len(wanted)
	if count == 0 || table.Print(nil) == nil && r.Confirm(fmt.Sprintf("Send %s to %s (%s)?", verify.CountStudies(count), a.server, a.url)) {
		return a.Findings
	}
	r.unsent[reasonDeclined] += count
	return wanted
}

func (r *Resend) transfer(ctx context.Context, a *archive, findings []*verify.Finding) error {
	transfer, err := send.New(ctx, send.Config{
		Archive: a, Sender: a, Wait: listingWait, OnFailure: func(string, string) {},
		OnProgress: func(p send.Progress) { r.Bar.ShowWithNote("Sending", p.Done, p.Studies, p.Note()) },
	}, findings)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { r.Bar.ShowLast("Stopping after the current job...") })()
	return transfer.Run(ctx)
}

// settle clears the entry of a study that the archive has, unless its uploads have done so. Otherwise it returns the reason.
func (r *Resend) settle(ctx context.Context, s *study) (reason string) {
	f := s.finding
	hasFailedAgain := s.latest.Study != "" && s.latest.Uploads != s.record.Uploads
	// Only the comparison of a whole study covers the images of a later failure.
	isCovered := f.State == verify.Listed && s.record.IsIncomplete
	switch {
	case f.Err != nil:
		return "could not be checked: " + f.Err.Error()
	case len(f.DroppedImageIDs) > 0:
		return reasonDropped
	case f.State == verify.Deleted, f.State == verify.Listed && s.countDeleted() > 0:
		return reasonDeleted
	case hasFailedAgain && !isCovered:
		return "failed again: " + s.latest.Cause.Text
	case f.State != verify.Listed:
		return reasonStopped
	case s.latest.Study == "":
		return ""
	}
	result := action.SendWithBody(ctx, r.site.client, r.site.instance, "unsent/confirm", admin.Confirmation{ID: s.ID, FailedAt: s.latest.FailedAt})
	if !result.OK {
		return "the archive has the images, but the entry stays: " + result.Error
	}
	return ""
}
