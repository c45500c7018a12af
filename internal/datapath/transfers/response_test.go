package transfers

import (
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/domain/dicomweb"
	"orthanc-oauth/internal/util/hint"
)

func TestExplain_PrintsTheCommandThatNamesARejectedImage(t *testing.T) {
	const command = "orthanc-oauth verify 'main pacs' --since 7d --json"
	for reason, isNamed := range map[int]bool{
		0xC000: true, 0xA900: true, 0xA771: true, 0x0122: true, dicomweb.ReasonProcessingFailure: true, 0: true,
		0xA700: false, 0x0124: false, reasonBeingCreated: false,
	} {
		response := Response{Server: "main pacs", Status: http.StatusAccepted, StoreResult: &dicomweb.StoreResult{Stored: 6, Failed: 1, Reason: reason}}
		response.Explain(dicomweb.OpStore) // It must not change the shared explanations.
		remedy := response.Explain(dicomweb.OpStore).Remedy()
		count := strings.Count(remedy.Advice, command)
		if count > 1 || (count == 1) != isNamed || (hint.Join(remedy.Mentions, "") == command) != isNamed {
			t.Errorf("reason %04X: got %+v", reason, remedy)
		}
	}
}
