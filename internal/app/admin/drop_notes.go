package admin

import (
	"context"
	"maps"
	"slices"
	"strings"

	"orthanc-oauth/internal/app/resend"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/wording"
)

// This file tells the operator in which ways a dropped study can still reach an archive.

// DescribeOtherImages says that a drop has not withheld the studies of rejected images. The text is empty if they have no others.
func DescribeOtherImages(givenUp []resend.StudyName, count int) hint.Warning {
	if count == 0 {
		return hint.Warning{}
	}
	images := "any other images"
	if count != resend.Uncounted {
		images = wording.Count(count, "other image", "other images")
	}
	studies := "the same studies"
	study := "STUDY"
	if !slices.ContainsFunc(givenUp, func(name resend.StudyName) bool { return name.Study != givenUp[0].Study }) {
		studies = "the study"
		study = givenUp[0].Study
	}
	servers := map[string]bool{}
	for _, name := range givenUp {
		servers[name.Server] = true
	}
	drops := hint.Steps{Advice: "to withhold them, drop the study a second time"}
	for _, server := range slices.Sorted(maps.Keys(servers)) { // Without --server, a drop would also take the entries of other servers.
		drops.Commands = append(drops.Commands, hint.Command{"unsent", "drop", "--server", hint.ServerArgument(server), "--study", study})
	}
	return hint.Warning{Text: "only the rejected images were given up, so " + images + " of " + studies + " can still be sent", Remedy: drops.InOneLine()}
}

// noteWhatGetsThrough names the images that may reach an archive although their study has been dropped.
func (r *UnsentResult) noteWhatGetsThrough(selected resend.Selected) {
	if names := selected.Uploading; len(names) > 0 {
		r.addNote(wording.Count(len(names), "study was already being uploaded, so its", "studies were already being uploaded, so their")+" images may still arrive", adviseToCheck(names))
	}
	if names := selected.SentElsewhere; len(names) > 0 {
		r.addNote("another Orthanc has a job for "+wording.Studies(len(names))+", whose images may still arrive if the upload has begun", adviseToCheck(names))
	}
	if len(selected.StillQueuedFor) > 0 {
		r.addNote("Forward will still send images of this study to "+strings.Join(selected.StillQueuedFor, ", ")+", because they are queued, and not among the unsent studies", "to withhold them, delete the study in Orthanc")
	}
}

// adviseToCheck names the archives at which some studies may arrive. The recent failures name those studies.
func adviseToCheck(names []resend.StudyName) string {
	servers := map[string]bool{}
	for _, name := range names {
		servers[name.Server] = true
	}
	return `look for the images in "` + strings.Join(slices.Sorted(maps.Keys(servers)), `" and "`) + `"`
}

// noteStillListed names the servers for which any of the dropped studies is still waiting or held.
func (r *UnsentResult) noteStillListed(ctx context.Context, backlog Backlog, selected resend.Selected) {
	dropped := map[string]bool{}
	for _, name := range selected.Names {
		dropped[name.Study] = true
	}
	if len(dropped) == 0 {
		return
	}
	servers, studies := map[string]bool{}, map[string]bool{}
	for _, e := range backlog.List(ctx) {
		if dropped[e.Study] && canBeSent(e) {
			servers[e.Server] = true
			studies[e.Study] = true
		}
	}
	if len(servers) > 0 {
		names := strings.Join(slices.Sorted(maps.Keys(servers)), ", ")
		r.addNote(wording.Count(len(studies), "dropped study is", "dropped studies are")+" still unsent for "+names+", and can be sent there",
			"to drop a study for every server, run {command}", hint.Command{"unsent", "drop", "--study", "STUDY"})
	}
}

// noteUnrecorded warns that verify does not know of a drop, because Orthanc has no record of it.
func (r *UnsentResult) noteUnrecorded(selected resend.Selected) {
	studies := wording.Studies(selected.Unrecorded)
	switch {
	case selected.Unrecorded == 0:
	case selected.IsReadOnly:
		r.addNote("Orthanc is read-only, so the drop of "+studies+" is not recorded, and verify will report the images as missing", "do not send them")
	default:
		r.addNote("the drop of "+studies+" is not recorded in Orthanc yet, so verify still reports the images as missing",
			"do not send them; the plugin keeps trying, and {command} reports it if that keeps failing", hint.Command{"status"})
	}
}
