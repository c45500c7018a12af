package backlog

import (
	"encoding/json"
	"testing"
	"time"

	"orthanc-oauth/internal/delivery/resend/archives"
)

// droppedStudyOfVersion191 is the page of the journal that version 1.9.1 wrote in Orthanc 1.13, after a user's job had
// failed for a dropped study. Only the record of the outage is left out.
const droppedStudyOfVersion191 = `{
"group/e867a7a67f2402f1/cancelled/c61b0b1a-91bd5bfb-d80d7bf2-95b7047e-9edfe9d6":{"to":{"hash":"e867a7a67f2402f1","server":"pacs","url":"http://127.0.0.1:35695/dw"},"since":"2027-01-04T06:16:35.749980576Z","cause":"the study was dropped, and an earlier job of a user has failed since; a resend would send only these images, not the whole study"},
"item/e867a7a67f2402f1/cancelled/c61b0b1a-91bd5bfb-d80d7bf2-95b7047e-9edfe9d6/eeea3d6c-ba961bea-d27087c7-db1ca5e4-e3da0dd9":{"job":"345860c1-9fbf-4846-a4c8-c0e2b0b1c54e","file":"d9f14e8a-966e-4708-8412-85ae18fa71ea","labelled":true,"may_be_stored":true}
}`

func TestRestore_RecognizesADroppedStudyOfVersion191(t *testing.T) {
	var records map[string]json.RawMessage
	if err := json.Unmarshal([]byte(droppedStudyOfVersion191), &records); err != nil {
		t.Fatal(err)
	}
	const image = "eeea3d6c-ba961bea-d27087c7-db1ca5e4-e3da0dd9"
	f := newFixture(t)
	f.servers.Set(time.Now(), []archives.Server{{Name: "pacs", URL: "http://127.0.0.1:35695/dw"}})
	f.want("the unread records", f.Restore(records, false), "[]")
	f.ask(Selection{State: StateHeld})
	f.want("the backlog after a bulk resend", f.describe(), "cancelled "+image)
	f.ask(Selection{Study: "c61b0b1a-91bd5bfb-d80d7bf2-95b7047e-9edfe9d6"})
	f.want("the backlog after a resend by name", f.describe(), "waiting "+image)
}
