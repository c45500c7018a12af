package diagnosis

import (
	"time"

	"orthanc-oauth/internal/util/wording"
)

// This file describes what concerns only the setting Forward.

func (f serverFacts) describeForwardProblem() *Notice {
	queue := f.server.Forward
	if queue == nil || queue.limitation.Text == "" {
		return nil
	}
	n := &Notice{Kind: NoticeForwardAtRisk, Remedy: queue.limitation.Remedy}
	headline := "Forward may skip images for "
	if !queue.Working {
		n.Kind = NoticeForwardProblem
		headline = "Forward does not work for "
	}
	n.textFor = func(names string, _ time.Time) string {
		return headline + names + ". " + asSentence(queue.limitation.Text)
	}
	n.Reasons = []string{"server " + f.name() + ": " + queue.limitation.Text + "; " + n.Advice}
	return n
}

func (f serverFacts) describeFormerQueue() *Notice {
	if !f.unsent.HasFormerQueue {
		return nil
	}
	advice := "look again in a few seconds"
	if f.unsent.PausedJobs > 0 { // Their images enter the list only if the jobs fail.
		advice = "resume or cancel the plugin's paused jobs, and look again"
	}
	return &Notice{
		Kind: NoticeListIncomplete, Advice: advice,
		Text: "The list of unsent studies is incomplete, because the images that Forward had queued for " + f.name() + " are still being added to it.",
	}
}

// describeDeleted counts the images that were deleted on arrival. Sites filter and modify images on
// purpose, so it gives advice only if nothing is left to forward.
func (f serverFacts) describeDeleted() *Notice {
	queue := f.server.Forward
	if queue == nil || queue.DeletedInstances == 0 {
		return nil
	}
	n := &Notice{
		Kind: NoticeSomeDeleted,
		Text: "Since Orthanc started, " + wording.Count(queue.DeletedInstances, "new image was", "new images were") + " deleted before being forwarded to " + f.name() + ".",
	}
	if !queue.hasForwarded {
		n.Kind = NoticeDeleted
		n.Text += " No image has been forwarded."
		n.Advice = "if that is not intended, check whether a script or a client deletes images when they arrive"
	}
	return n
}

func describeForwardOff(servers []string) Notice {
	return Notice{
		Servers: servers, Kind: NoticeForwardOff,
		Text: "Forward is off for " + wording.AbbreviateNames(servers) + ", so only the studies that a user or a script sends are uploaded.",
	}
}
