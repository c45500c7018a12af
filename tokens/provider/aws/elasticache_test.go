package aws

import (
	"net/url"
	"os/exec"
	"strings"
	"testing"
	"time"

	"orthanc-oauth/internal/testkit/testenv"
)

func TestCache_PasswordIsAsBotocoreSignsIt(t *testing.T) {
	testenv.SkipOnWindows(t, "needs python3-botocore, which Wine does not have")
	testenv.RequireFullRun(t, testenv.InstalledPrograms)
	const python = "/usr/bin/python3"
	if exec.CommandContext(t.Context(), python, "-c", "import botocore").Run() != nil {
		testenv.SkipOrFail(t, "python3-botocore is not installed: make deps does it")
	}
	now := time.Date(2026, 3, 1, 12, 30, 0, 0, time.UTC)
	for _, c := range []Cache{
		{Name: "oauth", Region: "eu-west-1", User: "orthanc"},
		{Name: "oauth", Region: "eu-west-1", User: "or thanc+1", Serverless: true},
		{Name: "OAuth-Cache", Region: "eu-west-1", User: "orthanc"},
	} {
		got, err := c.Password(Scheme+" "+testSession.packAsToken().Reveal(), now)
		if err != nil {
			t.Fatal(err)
		}
		address := "http://" + strings.ToLower(c.Name) + "/?Action=connect&User=" + percentEncode(c.User, "")
		if c.Serverless {
			address += "&ResourceType=ServerlessCache"
		}
		out, err := exec.CommandContext(t.Context(), python, "testdata/botocore_presign.py",
			now.Format(amzTimeLayout), testSession.accessKey, testSession.secret, testSession.token, address).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		ours, _ := url.Parse("http://" + got)
		theirs, _ := url.Parse("http://" + strings.TrimSpace(string(out)))
		if ours.Query().Encode() != theirs.Query().Encode() || ours.Host != theirs.Host || ours.Path != theirs.Path {
			t.Errorf("\n got %s\nwant %s", ours, theirs)
		}
	}
	if _, err := (Cache{}).Password("Bearer x", now); err == nil {
		t.Error("a bearer token was accepted as an AWS session")
	}
}
