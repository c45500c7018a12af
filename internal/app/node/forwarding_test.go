package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/delivery/forward"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/ops/doctor"
)

func TestForwarding_DegradesOnlyIfAnImageIsOverdue(t *testing.T) {
	t.Parallel()
	n, _ := startNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	for overdue, want := range map[time.Duration]doctor.State{0: doctor.StateOK, 5 * time.Minute: doctor.StateNote, 20 * time.Minute: doctor.StateFailed} {
		dueAt := time.Now().Add(-overdue)
		queue := diagnosis.StatusOfForwarding(forward.Status{IsWorking: true, Images: 3, OldestAt: time.Now().Add(-time.Hour), DueAt: dueAt})
		assessment := assessWith(resend.ServerSummary{IsAutomatic: true, Unlisted: resend.Counts{Studies: 1, Instances: 3, OldestAt: dueAt}}, queue)
		status, findings := n.statusOf(assessment), diagnosis.ForwardFindings(assessment)
		isOverdue := want == doctor.StateFailed
		if (status.Status == diagnosis.Degraded) != isOverdue || (len(status.OtherReasons) == 1) != isOverdue || (queue.Problem != "") != isOverdue {
			t.Errorf("overdue by %v: the status is %+v, and the queue %+v", overdue, status, queue)
		}
		wantText := map[bool]string{false: "new images are forwarded", true: "forwarding is behind"}[isOverdue]
		if queue.Text != wantText+"; 3 images are queued (oldest: 60 min)" {
			t.Errorf("overdue by %v: the queue says %q", overdue, queue.Text)
		}
		if len(findings) != 2 || findings[0].State != want || !strings.Contains(findings[0].Observed, "1 study (3 images)") ||
			!strings.HasPrefix(findings[1].Observed, "Forward is off for idle") {
			t.Errorf("overdue by %v: the doctor says %+v", overdue, findings)
		}
	}
}

func TestForwarding_DeletedImagesAreANoteOnlyIfNoneWasForwarded(t *testing.T) {
	t.Parallel()
	n, _ := startNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	for hasForwarded, want := range map[bool]doctor.State{true: doctor.StateOK, false: doctor.StateNote} {
		assessment := assessWith(resend.ServerSummary{}, diagnosis.StatusOfForwarding(forward.Status{IsWorking: true, DeletedImages: 72, HasForwarded: hasForwarded}))
		findings := diagnosis.ForwardFindings(assessment)
		i := slices.IndexFunc(findings, func(f doctor.Finding) bool { return strings.Contains(f.Observed, "72 new images were deleted") })
		if status := n.statusOf(assessment); i < 0 || findings[i].State != want || status.Status != diagnosis.Healthy {
			t.Errorf("forwarded %t: the status is %s, and the doctor says %+v", hasForwarded, status.Status, findings)
		}
	}
}

func TestForwarding_ASidecarSaysThatItCannot(t *testing.T) {
	t.Parallel()
	n, _ := startNode(t, newTestEnv(t).configSection(secretFile(t, oldSecret), nil))
	state, conf := *n.currentState(), *n.currentState().conf
	conf.Sidecar.Listen = "127.0.0.1:8043"
	conf.Servers = []config.Server{{Name: "pacs", Forward: true}}
	state.conf = &conf
	n.state.Store(&state)
	if status := n.status(t.Context()); status.Status != diagnosis.Degraded || !strings.Contains(fmt.Sprint(status.OtherReasons), config.SidecarCannotForward) {
		t.Errorf("status: %+v", status)
	}
	if findings := diagnosis.ForwardFindings(n.assess(t.Context())); len(findings) != 1 || findings[0].State != doctor.StateFailed {
		t.Errorf("doctor: %+v", findings)
	}
}
