package main

import (
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/app/config"
)

var desiredTestServers = map[string]dicomWebServer{
	"pacs":    {URL: "http://127.0.0.1:4711/pacs/", Username: userPrefix + "NOW", Password: "canary", Timeout: 3600},
	"archive": {URL: "http://127.0.0.1:4711/archive/", Username: userPrefix + "NOW", Password: "canary", Timeout: 3600},
}

// withRunningRegistrar runs scenario in virtual time while a registrar is running against o.
func withRunningRegistrar(t *testing.T, o *fakeOrthanc, scenario func(r *serverRegistrar)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		stop := make(chan struct{})
		r := newServerRegistrar(o, newLogger(o, slog.LevelDebug), config.Orthanc{DicomWebRoot: "/dicom-web/", ServersInDatabase: o.inDatabase}, desiredTestServers)
		done := make(chan struct{})
		go func() {
			defer close(done)
			r.Run(stop)
		}()
		scenario(r)
		close(stop)
		<-done
	})
}

func requireRegistered(t *testing.T, o *fakeOrthanc) {
	t.Helper()
	found := o.registeredServers()
	for name, want := range desiredTestServers {
		if !want.matches(found[name]) {
			t.Errorf("server %q reads back as %+v, want %+v", name, found[name], want)
		}
	}
}

func TestRun_SurvivesTheReloadOfTheDICOMwebPlugin(t *testing.T) {
	for _, after := range []time.Duration{time.Millisecond, 50 * time.Millisecond, time.Second, 1990 * time.Millisecond} {
		t.Run(after.String(), func(t *testing.T) {
			o := newFakeOrthanc()
			withRunningRegistrar(t, o, func(*serverRegistrar) {
				time.Sleep(after)
				o.reloadServers(nil)
				time.Sleep(2 * settleInterval)
				requireRegistered(t, o)
			})
		})
	}
}

func TestRun_SettlesAndThenPollsEvery30Seconds(t *testing.T) {
	o := newFakeOrthanc()
	withRunningRegistrar(t, o, func(*serverRegistrar) {
		time.Sleep(3 * time.Second)
		settled, puts := o.callCounts()
		if puts != len(desiredTestServers) {
			t.Errorf("%d PUTs to register %d servers", puts, len(desiredTestServers))
		}
		time.Sleep(10 * reconcileInterval)
		gets, puts := o.callCounts()
		if gets-settled != 10 || puts != len(desiredTestServers) {
			t.Errorf("in 5 minutes at rest: %d looks and %d PUTs, want 10 and 0", gets-settled, puts-len(desiredTestServers))
		}
	})
	if lines := o.logLinesWith("registered"); len(lines) != 1 {
		t.Errorf("said %d times that the servers are registered: %q", len(lines), lines)
	}
}

func TestRun_RestoresDeletedOrChangedServers(t *testing.T) {
	o := newFakeOrthanc()
	withRunningRegistrar(t, o, func(*serverRegistrar) {
		time.Sleep(5 * time.Second)
		o.update(func(o *fakeOrthanc) {
			delete(o.servers, "pacs")
			s := o.servers["archive"]
			s.Timeout = 60
			o.servers["archive"] = s
		})
		time.Sleep(reconcileInterval)
		requireRegistered(t, o)
	})
}

func TestRun_ReplacesADeadProcessesServerOfTheSameNameSilently(t *testing.T) {
	o := newFakeOrthanc()
	o.servers["pacs"] = dicomWebServer{URL: "http://127.0.0.1:99/pacs/", Username: userPrefix + "OLD", Timeout: 3600}
	withRunningRegistrar(t, o, func(*serverRegistrar) {
		time.Sleep(time.Second)
		requireRegistered(t, o)
	})
	if lines := o.logLinesWith("replaces"); len(lines) != 0 {
		t.Errorf("warned about a server of our own: %q", lines)
	}
}

func TestRun_WarnsOnceThatItReplacesAConfiguredServer(t *testing.T) {
	o := newFakeOrthanc()
	configured := map[string]dicomWebServer{"pacs": {URL: "https://user:canary@pacs.example/dicom-web/?token=canary", Username: "canary", HasDelete: "1"}}
	o.reloadServers(configured)
	withRunningRegistrar(t, o, func(*serverRegistrar) {
		time.Sleep(time.Second)
		o.reloadServers(configured)
		time.Sleep(time.Second)
		requireRegistered(t, o)
	})
	lines := o.logLinesWith("replaces")
	if len(lines) != 1 || !strings.Contains(lines[0], "https://pacs.example/dicom-web/") {
		t.Errorf("warnings: %q, want one that names the URL", lines)
	}
	if lines := o.logLinesWith("ignored_options=HasDelete,Username"); len(lines) != 1 {
		t.Errorf("the warning does not name the dropped options: %q", o.logLinesWith("replaces"))
	}
	if lines := o.logLinesWith("canary"); len(lines) != 0 {
		t.Errorf("credentials logged: %q", lines)
	}
}

func TestRun_DeletesOnlyServersLeftByAKilledProcess(t *testing.T) {
	o := newFakeOrthanc()
	o.servers["gone"] = dicomWebServer{URL: "http://127.0.0.1:99/gone/", Username: userPrefix + "OLD"}
	o.servers["remote"] = dicomWebServer{URL: "https://pacs.example/", Username: userPrefix + "theirs"}
	o.servers["local"] = dicomWebServer{URL: "http://127.0.0.1:8080/", Username: "somebody"}
	withRunningRegistrar(t, o, func(*serverRegistrar) { time.Sleep(time.Second) })
	found := o.registeredServers()
	if _, ok := found["gone"]; ok {
		t.Error("the server of a killed process is still there")
	}
	if len(found) != len(desiredTestServers)+2 {
		t.Errorf("servers: %v, want the two of others to stay", found)
	}
}

func TestRun_WarnsOnceAndKeepsTryingWithoutTheDICOMwebPlugin(t *testing.T) {
	o := newFakeOrthanc()
	o.dicomWebMissing = true
	withRunningRegistrar(t, o, func(r *serverRegistrar) {
		time.Sleep(unavailableAfter - time.Second)
		hasProblem := func() bool { what, _ := r.Problem(); return what != "" }
		if lines := o.logLinesWith("WARN"); len(lines) != 0 || hasProblem() {
			t.Errorf("warned while it may still be starting: %q", lines)
		}
		time.Sleep(time.Second + time.Millisecond)
		if !hasProblem() {
			t.Error("the status does not say so")
		}
		before, _ := o.callCounts()
		time.Sleep(time.Minute)
		after, _ := o.callCounts()
		if after-before > 61 {
			t.Errorf("%d looks in a minute, want at most one a second", after-before)
		}
		o.update(func(o *fakeOrthanc) { o.dicomWebMissing = false })
		time.Sleep(2 * unavailableInterval)
		requireRegistered(t, o)
		if hasProblem() {
			t.Error("the status says so still")
		}
	})
	if lines := o.logLinesWith("check Plugins and DicomWeb.Enable"); len(lines) != 1 || len(o.logLinesWith("DICOM_WEB_PLUGIN_ENABLED")) != 1 {
		t.Errorf("warnings: %q, want one", lines)
	}
}

func TestRun_AFailedPutIsTriedAgain(t *testing.T) {
	o := newFakeOrthanc()
	o.failPut = true
	withRunningRegistrar(t, o, func(*serverRegistrar) {
		time.Sleep(3 * time.Second)
		o.update(func(o *fakeOrthanc) { o.failPut = false })
		time.Sleep(2 * settleInterval)
		requireRegistered(t, o)
	})
}

func TestUnregisterAll_KeepsServersThatWereOverwritten(t *testing.T) {
	o := newFakeOrthanc()
	var r *serverRegistrar
	withRunningRegistrar(t, o, func(running *serverRegistrar) {
		r = running
		time.Sleep(time.Second)
	})
	o.servers["pacs"] = dicomWebServer{URL: "https://pacs.example/"}
	if err := r.UnregisterAll(); err != nil {
		t.Fatal(err)
	}
	if found := o.registeredServers(); len(found) != 1 || found["pacs"].URL == "" {
		t.Errorf("after removal: %v, want the stranger's only", found)
	}
}

// withStoredServer returns an Orthanc whose database holds an operator's server, which the DICOMweb
// plugin has not loaded yet.
func withStoredServer(name string) (*fakeOrthanc, map[string]dicomWebServer) {
	o, stored := newFakeOrthanc(), map[string]dicomWebServer{name: {URL: "https://theirs.example/"}}
	o.inDatabase, o.properties[serversProperty] = true, string(encodeJSON(stored))
	return o, stored
}

func TestRun_TimerWritesOnlyAfterTheStoredServersAreLoaded(t *testing.T) {
	o, stored := withStoredServer("theirs")
	withRunningRegistrar(t, o, func(r *serverRegistrar) {
		r.SetServers(desiredTestServers)
		time.Sleep(time.Hour)
		if _, puts := o.callCounts(); puts != 0 {
			t.Errorf("%d PUTs before the DICOMweb plugin had loaded its servers", puts)
		}
		o.reloadServers(stored)
		time.Sleep(2 * unavailableInterval)
		requireRegistered(t, o)
	})
	if !strings.Contains(o.properties[serversProperty], "theirs.example") {
		t.Errorf("the database holds %s", o.properties[serversProperty])
	}
}

func TestRun_WritesNothingWhileItCannotReadTheStoredServers(t *testing.T) {
	o, _ := withStoredServer("theirs")
	o.noDatabase = true
	withRunningRegistrar(t, o, func(*serverRegistrar) { time.Sleep(time.Minute) })
	if _, puts := o.callCounts(); puts != 0 {
		t.Errorf("%d PUTs", puts)
	}
}

func TestRun_RestoresAStoredServerOfTheSameName(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(*fakeOrthanc, *serverRegistrar)
		wantURL   string
	}{
		"at the stop": {func(*fakeOrthanc, *serverRegistrar) {}, "https://theirs.example/"},
		"when a reload removes ours": {func(_ *fakeOrthanc, r *serverRegistrar) {
			r.SetServers(map[string]dicomWebServer{})
		}, "https://theirs.example/"},
		"unless the operator has deleted it": {func(o *fakeOrthanc, _ *serverRegistrar) {
			_ = o.Delete("/dicom-web/servers/pacs")
		}, ""},
		"as the operator has last put it": {func(o *fakeOrthanc, _ *serverRegistrar) {
			_ = o.Put("/dicom-web/servers/pacs", []byte(`{"Url": "https://newer.example/"}`))
		}, "https://newer.example/"},
	} {
		t.Run(name, func(t *testing.T) {
			o, stored := withStoredServer("pacs")
			o.reloadServers(stored)
			var r *serverRegistrar
			withRunningRegistrar(t, o, func(running *serverRegistrar) {
				r = running
				time.Sleep(time.Second)
				requireRegistered(t, o)
				c.meanwhile(o, r)
				time.Sleep(2 * reconcileInterval)
			})
			if err := r.UnregisterAll(); err != nil {
				t.Fatal(err)
			}
			if got := o.registeredServers()["pacs"].URL; got != c.wantURL || o.properties[backupsProperty] != "{}" {
				t.Errorf("pacs leads to %q, want %q; backups: %s", got, c.wantURL, o.properties[backupsProperty])
			}
		})
	}
}

// slowLister calls a function between reading the list of servers and returning it.
type slowLister struct {
	*fakeOrthanc
	beforeReturn func()
}

func (l *slowLister) Call(method, uri string, body []byte) ([]byte, error) {
	defer l.beforeReturn()
	return l.fakeOrthanc.Call(method, uri, body)
}

func TestReconcile_IgnoresAListThatPredatesTheStartOfTheDICOMwebPlugin(t *testing.T) {
	o, stored := withStoredServer("pacs")
	lister := &slowLister{fakeOrthanc: o}
	r := newServerRegistrar(lister, slog.New(slog.DiscardHandler), config.Orthanc{DicomWebRoot: "/dicom-web/", ServersInDatabase: true}, desiredTestServers)
	lister.beforeReturn = sync.OnceFunc(func() {
		o.reloadServers(stored)
		r.dicomWebStarted.Store(true)
	})
	for range 2 {
		_, _ = r.reconcile() // The first pass comes too early.
	}
	if err := r.UnregisterAll(); err != nil || o.registeredServers()["pacs"].URL != "https://theirs.example/" {
		t.Errorf("the operator's server was not restored: %+v, %v", o.registeredServers(), err)
	}
}

func TestSync_GivesUpWhenOrthancDoesNotAnswer(t *testing.T) {
	o := newFakeOrthanc()
	withRunningRegistrar(t, o, func(r *serverRegistrar) {
		r.Sync()
		requireRegistered(t, o)
		hang := make(chan struct{})
		defer close(hang)
		o.update(func(o *fakeOrthanc) { o.hang = hang })
		begin := time.Now()
		r.Sync()
		if took := time.Since(begin); took != stallTimeout {
			t.Errorf("Sync took %v", took)
		}
	})
}

func TestNewServerRegistrar_AcceptsEverySpellingOfTheRoot(t *testing.T) {
	for root, want := range map[string]string{
		"/dicom-web/": "/dicom-web/servers", "dicom-web": "/dicom-web/servers", "/": "/servers", "": "/servers",
		"/a/b": "/a/b/servers",
	} {
		if got := newServerRegistrar(nil, nil, config.Orthanc{DicomWebRoot: root}, nil).uri; got != want {
			t.Errorf("root %q gives %q, want %q", root, got, want)
		}
	}
}
