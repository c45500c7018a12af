package transfers

import "testing"

func TestErrorText_QuotesOnlyExplanationsAndEachOnce(t *testing.T) {
	const characterSet = `"00080005" : {"Value" : ["ISO_IR 100"], "vr" : "CS"}`
	for name, c := range map[string]struct{ body, want string }{
		"a character set":      {`{` + characterSet + `}`, ""},
		"a truncated data set": {`[{` + characterSet + `,"00100010":{"vr":"PN","Value":[{"Alphabetic":"Jane Doe"}]},"0008`, ""},
		"a comment for each image": {`{` + characterSet + `,"00081198":{"vr":"SQ","Value":[
			{"00000902":{"vr":"LO","Value":["no date in 1.2.3.4"]}},{"00000902":{"vr":"LO","Value":["no date in 1.2.3.5"]}}]}}`, "no date in (UID)"},
		"a private attribute":        {`{"00090010":{"Value":["Some Vendor"]},"00091097":{"Value":["already exists"]}}`, "already exists"},
		"a message after a data set": {`{` + characterSet + `,"error text":"disk full"}`, "disk full"},
		"a repeated message":         {`{"a":"Bad file","b":"Bad file: no class","c":"no class"}`, "Bad file: no class"},
		"a data set in XML": {`<NativeDicomModel><DicomAttribute vr="CS" tag="00080005"><Value number="1">ISO_IR 100</Value></DicomAttribute>
			<DicomAttribute tag="00000902" vr="LO"><Value number="1">no date</Value></DicomAttribute></NativeDicomModel>`, "no date"},
		"nginx":  {`<title>502 Bad Gateway</title><center><h1>502 Bad Gateway</h1></center><hr><center>nginx/1.18.0 (Ubuntu)</center>`, "502 Bad Gateway"},
		"Apache": {`<title>404 Not Found</title><h1>Not Found</h1><hr><address>Apache Server at pacs Port 80</address>`, "404 Not Found"},
	} {
		text := NewErrorText(nil)
		text.Feed([]byte(c.body))
		if got := text.Redacted(nil); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
