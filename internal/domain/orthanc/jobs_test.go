package orthanc

import (
	"encoding/json"
	"testing"
)

func TestJob_AnAnonymizationDoesNotHideTheLaterJobs(t *testing.T) {
	var jobs []Job
	err := json.Unmarshal([]byte(`[
		{"Content": {"Resources": [{"ID": "a"}]}, "Type": "ResourceModification"},
		{"Content": {"Resources": {"Instances": ["b"]}}, "Type": "DicomWebStowClient"}
	]`), &jobs)
	if err != nil || len(jobs) != 2 || len(jobs[1].Content.Resources.Instances) != 1 {
		t.Errorf("the jobs are %+v, and the error is %v", jobs, err)
	}
	if json.Unmarshal([]byte(`{"Content": {"Resources": []}, "Type": "DicomWebStowClient"}`), new(Job)) == nil {
		t.Error("an upload with an unknown shape was accepted")
	}
}
