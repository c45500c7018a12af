package redis

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

func TestOptions_Defaults(t *testing.T) {
	for _, c := range []struct {
		name  string
		in    Options
		mode  string
		addrs string
	}{
		{"nothing", Options{}, "single", "localhost:6379"},
		{"ipv6", Options{Addrs: []string{"[::1]:6379"}}, "single", "[::1]:6379"},
		{"socket", Options{Addrs: []string{"/run/redis.sock"}}, "single", "/run/redis.sock"},
		{"sentinel", Options{Mode: ModeSentinel, MasterName: "m", Addrs: []string{"a:1", "b:1"}}, "sentinel", "a:1,b:1"},
		{"cluster", Options{Mode: ModeCluster, Addrs: []string{"a:1"}}, "cluster", "a:1"},
	} {
		o, err := c.in.withDefaults()
		if err != nil {
			t.Errorf("%s: %v", c.name, err)
			continue
		}
		if addrs := strings.Join(o.Addrs, ","); o.Mode != c.mode || addrs != c.addrs {
			t.Errorf("%s: %s %s", c.name, o.Mode, addrs)
		}
	}
}

func TestOptions_InvalidOnesFailWithoutRevealingSecrets(t *testing.T) {
	for name, cfg := range map[string]Config{
		"braces":                         {Prefix: "a{b}"},
		"long prefix":                    {Prefix: strings.Repeat("x", maxPrefixLen+1)},
		"mode":                           {Options: Options{Mode: "ring"}},
		"sentinel, no master":            {Options: Options{Mode: ModeSentinel}},
		"cluster, database":              {Options: Options{Mode: ModeCluster, DB: 1}},
		"single mode with two addresses": {Options: Options{Addrs: []string{"a:1", "b:1"}}},
		"no port":                        {Options: Options{Addrs: []string{"canary"}}},
		"URL":                            {Options: Options{Addrs: []string{"redis://:canary@localhost:6379"}}},
		"URL without a port":             {Options: Options{Addrs: []string{"redis://canary"}}},
		"certificate, no key":            {Options: Options{Password: NewSecret("canary"), TLS: &TLS{CertFile: "x"}}},
	} {
		r, err := New(cfg)
		if err == nil {
			_ = r.Close(t.Context())
			t.Errorf("%s: accepted", name)
			continue
		}
		if strings.Contains(err.Error(), "canary") {
			t.Errorf("%s: the error reveals the password: %v", name, err)
		}
	}
}

// go-redis logs from a goroutine of its own, so a panic on a nil logger would end the process as
// soon as Redis goes down.
func TestRedirectDriverLog_NilDiscards(t *testing.T) {
	RedirectDriverLog(nil) // same effect as the call in TestMain
	r, err := New(Config{Options: Options{Addrs: []string{"127.0.0.1:1"}}})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close(t.Context())
	if got := r.Inspect(t.Context()); got.Usable {
		t.Errorf("%+v", got)
	}
}

func TestSecret_IsRedactedInAllFormats(t *testing.T) {
	o := Options{Password: NewSecret("canary"), SentinelPassword: NewSecret("canary")}
	var log bytes.Buffer
	slog.New(slog.NewTextHandler(&log, nil)).Info("x", "options", o, "secret", o.Password)
	slog.New(slog.NewJSONHandler(&log, nil)).Info("x", "secret", o.Password)
	js, err := json.Marshal(struct{ P Secret }{o.Password})
	if err != nil {
		t.Fatal(err)
	}
	all := log.String() + string(js) + fmt.Sprintf("%v %+v %#v %s %q %x %d", o, o, o, o.Password, o.Password, o.Password, o.Password)
	if strings.Contains(all, "canary") || strings.Contains(all, fmt.Sprintf("%x", "canary")) {
		t.Fatalf("the secret is visible: %s", all)
	}
}
