package transfers

import (
	"net/http"
	"strings"
	"testing"

	"orthanc-oauth/internal/domain/dicomweb"
)

func TestExplain_AdvisesATransferSyntaxSettingOnlyForRetrievals(t *testing.T) {
	for operation, want := range map[string]string{dicomweb.OpQuery: "application/dicom+json", dicomweb.OpRetrieve: "HasWadoRsUniversalTransferSyntax"} {
		if got := (Response{Status: http.StatusNotAcceptable}).Explain(operation).Remedy().Advice; !strings.Contains(got, want) {
			t.Errorf("%s: %s", operation, got)
		}
	}
}
