package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// story is an Orthanc with Resend on, in virtual time.
type story struct {
	*testing.T
	o *fakeOrthanc
	u *unsent
}

// tellStory runs one. Before may change Orthanc ahead of its start.
func tellStory(t *testing.T, before func(*fakeOrthanc), told func(story)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		o := newFakeOrthanc()
		if before != nil {
			before(o)
		}
		u := unsentOf(o)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go u.Run(ctx, true)
		synctest.Wait()
		told(story{t, o, u})
	})
}

// job has a job come to a state, and Orthanc tell of it.
func (s story) job(id, job string) {
	time.Sleep(time.Millisecond)
	s.o.update(func(o *fakeOrthanc) { o.jobByID[id] = job })
	s.u.Job(id, eventOf(job))
	synctest.Wait()
}

func (s story) fails(id, server string, studies ...string) {
	s.job(id, stow("Pending", server, studies...))
	s.job(id, stow("Failure", server, studies...))
}

// passes lets time pass, in which each study that is sent again fails if its name begins with
// "bad", and else arrives. It returns those that have arrived.
func (s story) passes(d time.Duration) (arrived []string) {
	ended := 0
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(time.Second) {
		synctest.Wait()
		var sent []string
		s.o.update(func(o *fakeOrthanc) { sent = slices.Clone(o.sent[ended:]) })
		for _, one := range sent {
			ended++
			server, study, state := strings.Split(one, "/")[3], strings.Fields(one)[1], "Failure"
			if !strings.HasPrefix(study, "bad") {
				state, arrived = "Success", append(arrived, study)
			}
			s.job(fmt.Sprint("again-", ended), stow(state, server, study))
		}
	}
	return arrived
}

func (s story) arrive(d time.Duration, want ...string) {
	s.Helper()
	if got := s.passes(d); !slices.Equal(got, want) {
		s.Errorf("within %v %q arrived, want %q", d, got, want)
	}
}

func (s story) wait(jobs ...string) {
	s.Helper()
	if got := s.u.Waiting(); !slices.Equal(got, jobs) {
		s.Errorf("%q wait, want %q", got, jobs)
	}
}

func TestResend_SendsOnceWhatAScriptHasTriedOften(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.fails("1", "pacs", "a")
		s.fails("2", "pacs", "a")
		s.job("3", stow("Running", "pacs", "a"))
		s.fails("4", "pacs", "a")
		s.job("3", stow("Failure", "pacs", "a"))
		if n, err := s.u.Resend("", ""); n != 1 || err != nil {
			s.Errorf("sent %d times, %v", n, err)
		}
	})
}

func TestResend_OnlyALaterJobStandsInForAnother(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.job("1", stow("Running", "pacs", "growing"))
		s.fails("2", "pacs", "growing") // with more instances
		s.job("1", stow("Success", "pacs", "growing"))
		s.job("3", stow("Running", "pacs", "hung"))
		s.job("4", stow("Success", "pacs", "hung"))
		s.job("3", stow("Failure", "pacs", "hung"))
		s.job("5", `{"Type": "DicomWebStowClient", "State": "Failure", "Content": {"Server": "pacs", "Resources": {"Instances": ["an instance"]}}}`)
		s.job("6", stow("Success", "pacs", "its study"))
		s.arrive(time.Hour, "growing")
	})
}

// Such a job goes on after the last instance that it had read, and may succeed with the rest.
func TestResend_AJobThatIsResubmittedDoesNotCount(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.fails("1", "pacs", "a")
		s.job("1", stow("Success", "pacs", "a"))
		s.job("2", stow("Running", "pacs", "b"))
		s.u.Job("2", eventOf(stow("Failure", "", ""))) // a script has resubmitted it already
		synctest.Wait()
		s.job("2", stow("Success", "pacs", "b"))
		s.arrive(time.Hour, "a", "b")
	})
}

// Orthanc tells nobody that a job was cancelled while it waited.
func TestResend_ForgetsWhatUsersHaveCancelled(t *testing.T) {
	cancelled := cancelledStow("pacs", "b")
	for name, cancel := range map[string]func(story){
		"while it ran":          func(s story) { s.job("2", cancelled) },
		"while it waited":       func(s story) { s.o.update(func(o *fakeOrthanc) { o.jobByID["2"] = cancelled }) },
		"and forgotten at once": func(s story) { s.o.update(func(o *fakeOrthanc) { delete(o.jobByID, "2") }) },
	} {
		t.Run(name, func(t *testing.T) {
			tellStory(t, nil, func(s story) {
				s.fails("1", "pacs", "a")
				s.job("ahead in the queue", stow("Pending", "pacs", "c"))
				s.job("2", stow("Pending", "pacs", "b"))
				cancel(s)
				s.checksJobs()
				s.waitAfterACrash("1", "ahead in the queue")
				s.arrive(2*lateEventTimeout, "a")
				s.wait()
				s.u.with("2", func(*parcel) { s.Error("the cancelled job is still in memory") })
			})
		})
	}
}

func cancelledStow(server string, studies ...string) string {
	return strings.Replace(stow("Failure", server, studies...), "{", `{"ErrorCode": 37, `, 1)
}

// checksJobs gives Orthanc a job list that matches its jobs, and lets the plugin check it.
func (s story) checksJobs() {
	s.o.update(func(o *fakeOrthanc) { o.jobs = string(encodeJSON(slices.Collect(maps.Keys(o.jobByID)))) })
	time.Sleep(cancelCheckInterval)
	synctest.Wait()
	s.o.update(func(o *fakeOrthanc) { o.jobs = "" })
}

// waitAfterACrash checks which jobs a new process would find in the stored list.
func (s story) waitAfterACrash(jobs ...string) {
	s.Helper()
	restarted := newFakeOrthanc()
	s.o.update(func(o *fakeOrthanc) { restarted.storedProperty = o.storedProperty })
	if u, _ := orthancSends(restarted); !slices.Equal(u.Waiting(), jobs) {
		s.Errorf("after a crash %q wait, want %q", u.Waiting(), jobs)
	}
}

func TestResend_ACancelLeavesEarlierJobsAsTheyWere(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.fails("1", "pacs", "a", "b")
		s.job("2", stow("Running", "pacs", "a", "b", "c"))
		s.wait()
		s.waitAfterACrash("2")
		s.job("2", cancelledStow("pacs", "a", "b", "c"))
		s.wait("1")
		s.job("3", stow("Running", "pacs", "a"))
		s.arrive(time.Hour, "b")
		s.job("3", cancelledStow("pacs", "a"))
		if want := []string{"/dicom-web/servers/pacs/stow b", "/dicom-web/servers/pacs/stow a"}; !slices.Equal(s.o.sent, want) {
			s.Errorf("sent %q, want %q", s.o.sent, want)
		}
	})
}

func TestResend_SkipsAJobThatWasResubmittedAndCancelled(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.fails("1", "pacs", "a")
		s.o.update(func(o *fakeOrthanc) { o.jobByID["1"] = cancelledStow("pacs", "a") })
		s.arrive(time.Hour)
		s.wait()
	})
}

func TestResend_BelievesALateFailureOfAVanishedJob(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.job("1", stow("Running", "pacs", "a"))
		s.o.update(func(o *fakeOrthanc) { clear(o.jobByID) })
		s.checksJobs()
		s.u.Job("1", failure)
		synctest.Wait()
		s.waitAfterACrash("1")
		s.arrive(time.Hour, "a")
	})
}

func TestResend_KeepsAMissingJobWhileEventsAreLate(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.job("1", stow("Pending", "pacs", "a"))
		s.job("2", stow("Pending", "pacs", "b"))
		justFailed := `{"CompletionTime": "` + time.Now().UTC().Format(orthancTime) + `", `
		s.o.update(func(o *fakeOrthanc) {
			o.jobByID = map[string]string{"2": strings.Replace(stow("Failure", "pacs", "b"), "{", justFailed, 1)}
		})
		s.checksJobs()
		s.wait()
		s.waitAfterACrash("1", "2")
	})
}

// Commit db827ff wrote this format. Its second job was refused or cancelled, and its third was open.
func TestResend_OpensAListOfTheLastRelease(t *testing.T) {
	stored := func(o *fakeOrthanc) {
		o.storedProperty = `[{"job":"1","server":"pacs","resources":["a","b"],"began":"1999-01-01T00:00:01Z","failed":"1999-01-01T00:01:00Z","refused":false},` +
			`{"job":"2","server":"pacs","resources":["c"],"began":"1999-01-01T00:00:02Z","failed":"1999-01-01T00:02:00Z","refused":true},` +
			`{"job":"3","server":"pacs","resources":["d"],"began":"1999-01-01T00:00:03Z","failed":"0001-01-01T00:00:00Z","refused":false}]`
	}
	tellStory(t, stored, func(s story) {
		const to = "/dicom-web/servers/pacs/stow "
		if _, err := s.u.Resend("", ""); err != nil || !slices.Equal(s.o.sent, []string{to + "a,b", to + "c", to + "d"}) {
			s.Errorf("sent %q, %v", s.o.sent, err)
		}
	})
}

func TestResend_NothingHoldsUpTheOthers(t *testing.T) {
	for name, hold := range map[string]func(story){
		"a job of somebody else": func(s story) { s.job("0", stow("Paused", "pacs", "other")) },
		"studies that always fail": func(s story) {
			for _, study := range []string{"bad-1", "bad-2", "bad-3", "bad-4", "bad-5", "bad-6"} {
				s.fails(study, "pacs", study)
			}
		},
		"one that Orthanc does not send": func(s story) { s.fails("0", "pacs", unsendable) },
	} {
		t.Run(name, func(t *testing.T) {
			tellStory(t, nil, func(s story) {
				hold(s)
				s.fails("1", "pacs", "a")
				s.arrive(time.Hour, "a")
			})
		})
	}
	t.Run("nor when people ask", func(t *testing.T) {
		tellStory(t, nil, func(s story) {
			s.fails("0", "pacs", unsendable)
			s.fails("1", "pacs", "a")
			if n, err := s.u.Resend("", ""); n != 1 || !errors.Is(err, errUnknownResource) {
				s.Errorf("%d, %v", n, err)
			}
		})
	})
}

func TestResend_PausesGrowWhileTheArchiveIsAway(t *testing.T) {
	tellStory(t, nil, func(s story) {
		for i := range 100 {
			s.fails(fmt.Sprint(i), "pacs", fmt.Sprint("bad-", i))
		}
		s.passes(time.Hour)
		if n := len(s.o.sent); n < 10 || n > int(time.Hour/longWait) {
			s.Errorf("%d tries in an hour", n)
		}
	})
}

func TestResend_KeepsWhatWasForAServerThatIsGone(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.fails("1", "pacs", "a")
		s.o.update(func(o *fakeOrthanc) { o.removedServer = "pacs" })
		s.arrive(time.Hour)
		s.wait()
		if n, err := s.u.Resend("", ""); n != 0 || err != nil {
			s.Errorf("%d, %v", n, err)
		}
		s.o.update(func(o *fakeOrthanc) { o.removedServer = "" })
		s.arrive(time.Minute, "a")
	})
}

func TestResend_TakesOfAStoredListWhatMakesSense(t *testing.T) {
	const good = `{"job": "1", "server": "pacs", "resources": ["a"], "failed": "2999-01-01T00:00:00Z"}`
	for stored, warnings := range map[string]int{
		`[null, {"job": "0", "server": "pacs"}, {"job": "0", "server": "../..", "resources": ["b"]}, ` + good + `]`: 0,
		`[{"job": "0", "server": "pacs", "resources": 7}, ` + good + `]`:                                            1,
	} {
		tellStory(t, func(o *fakeOrthanc) { o.storedProperty = stored }, func(s story) {
			s.wait("1")
			s.arrive(time.Hour, "a")
			if len(s.o.logLinesWith("may be forgotten")) != warnings {
				s.Errorf("log %q", s.o.lines)
			}
		})
	}
}

func TestResend_WaitsUntilTheServersAreRegistered(t *testing.T) {
	stored := func(o *fakeOrthanc) {
		o.storedProperty = `[{"job": "1", "server": "pacs", "resources": ["a"], "failed": "1999-01-01T00:00:00Z"}]`
	}
	tellStory(t, stored, func(s story) {
		s.arrive(unavailableAfter)
		s.arrive(firstWait, "a")
	})
}

func TestResend_OutlastsADatabaseThatIsAway(t *testing.T) {
	away := func(o *fakeOrthanc) {
		o.storedProperty, o.noDatabase = `[{"job": "1", "server": "pacs", "resources": ["a"]}]`, true
	}
	tellStory(t, away, func(s story) {
		s.fails("2", "pacs", "b")
		s.o.update(func(o *fakeOrthanc) { o.noDatabase = false })
		s.passes(time.Minute)
		s.wait("2", "1")
		next, _ := orthancSends(s.o)
		if got := next.Waiting(); len(got) != 2 || len(s.o.logLinesWith("may be forgotten")) != 1 {
			s.Errorf("after a restart %q wait; log %q", got, s.o.lines)
		}
	})
}

// A routing script makes a job of each instance.
func TestResend_AFloodOfJobsPushesOutNoFailure(t *testing.T) {
	tellStory(t, nil, func(s story) {
		s.fails("first", "pacs", "a")
		s.o.mu.Lock()
		for i := range maxParcels {
			s.o.jobByID[fmt.Sprint(i)] = stow("Pending", "pacs", fmt.Sprint(i))
			s.u.Job(fmt.Sprint(i), eventOf(stow("Pending", "", "")))
		}
		s.o.mu.Unlock()
		synctest.Wait()
		s.wait("first")
		if s.o.propertyWrites > 10 {
			s.Errorf("the list was written %d times", s.o.propertyWrites)
		}
	})
}

func TestResend_ForgetsTheOldestOfTooMany(t *testing.T) {
	full := func(o *fakeOrthanc) {
		list := make([]parcel, maxParcels)
		for i := range list {
			list[i] = parcel{Job: fmt.Sprint(i), Server: "pacs", Resources: []string{fmt.Sprint(i)}}
		}
		o.storedProperty = string(encodeJSON(list))
	}
	tellStory(t, full, func(s story) {
		s.fails("new", "pacs", "a")
		if got := s.u.Waiting(); len(got) != maxParcels || got[0] != "1" || len(s.o.logLinesWith("may be forgotten")) == 0 {
			s.Errorf("%d wait, from %s on; log %q", len(got), got[0], s.o.lines)
		}
	})
}

func TestResend_SaysWhichVersionItNeeds(t *testing.T) {
	for version, want := range map[string]struct{ asked, alone bool }{
		"1.7": {}, "1.18": {asked: true}, "1.23": {true, true}, "mainline": {true, true},
	} {
		tellStory(t, func(o *fakeOrthanc) { o.version = version }, func(s story) {
			if _, err := s.u.Resend("", ""); (err == nil) != want.asked || (len(s.o.logLinesWith("1.23")) == 0) != want.alone {
				s.Errorf("%s: %v, log %q", version, err, s.o.lines)
			}
		})
	}
}
