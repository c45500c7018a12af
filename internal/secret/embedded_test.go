package secret

import (
	"fmt"
	"testing"
)

func TestHideQuotedPasswords(t *testing.T) {
	for value, isHidden := range map[string]bool{
		"rediss://default:pw@cache:6380/0":    true,
		"redis://pw@cache":                    true,
		"https://user:p/w?#\"\n@host/":        true,
		"user:pw@cache":                       true,
		"pw@cache:6379":                       true,
		"cache:6380,password=pw,ssl=True":     true,
		"Server=db; Pwd = pw":                 true,
		"AccountName=a;AccountKey=pw":         true,
		"tcp://cache:6379?auth=pw":            true,
		"https://host/token?client_secret=pw": true,
		`'{"Host": "a", "Password": "pw"}'`:   true,
		`{\"ClientSecret\":\"pw\"}`:           true,

		`{"access_token": {"acr": null}}`:      false,
		"cache:6379":                           false,
		"[::1]:6379":                           false,
		"redis://cache:6379/0":                 false,
		"pacs@project.iam.gserviceaccount.com": false,
		"https://host:443/serviceAccounts/pacs@project:generate": false,
		"arn:aws:iam::123456789012:role/pacs@radiology":          false,
		`C:\Users\pacs@radiology\archive.secret`:                 false,
		"/run/credentials/orthanc@a.service/redis.password":      false,
	} {
		const format = `"Host": found %s; allowed: [user:password@]host`
		message := fmt.Sprintf(format, fmt.Sprintf("%q", value))
		want := message
		if isHidden {
			want = fmt.Sprintf(format, HiddenValue)
		}
		if got := HideQuotedPasswords(message); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
