package admin

import (
	"fmt"
	"testing"
	"time"

	"orthanc-oauth/internal/datapath/transfers"
	"orthanc-oauth/internal/delivery/resend"
	"orthanc-oauth/internal/domain/upload"
)

func TestDiscardLog_MarksOnlyTheUploadsThatADropCameTooLateFor(t *testing.T) {
	var log discardLog
	name := resend.StudyName{Server: "pacs", Study: "a"}
	log.record(nil, resend.Selected{Names: []resend.StudyName{name}, Uploading: []resend.StudyName{name}}, upload.FateDropped)
	end, hung := time.Now().Add(time.Hour), 2*time.Hour.Milliseconds()
	var got []string
	for _, f := range log.apply([]transfers.Failure{
		{RequestID: "hung", Server: "pacs", Study: "a", Time: end, Millis: hung, Advice: "send it again"},
		{RequestID: "unsent again", Server: "pacs", Study: "a", Time: end, Millis: hung, Unsent: true},
		{RequestID: "later", Server: "pacs", Study: "a", Time: end},
		{RequestID: "other study", Server: "pacs", Study: "b", Time: end, Millis: hung},
		{RequestID: "other server", Server: "other", Study: "a", Time: end, Millis: hung},
	}, "") {
		if f.MayHaveArrived {
			got = append(got, f.RequestID+":"+f.Advice)
		}
	}
	wantEqual(t, "the marked failures", fmt.Sprint(got), "[hung: :check whether the archive has the study]")
	wantEqual(t, "the entries of another server", len(log.apply(nil, "other")), 0)
}
