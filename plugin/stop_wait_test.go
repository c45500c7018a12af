package main

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"orthanc-oauth/internal/app/config"
)

func TestEndCalls_WaitsForARunningCallAndNamesIt(t *testing.T) {
	for uri, want := range map[string]callKind{
		"/tools/find":                    searchCall,
		"/dicom-web/servers/canary/stow": submissionCall,
		"/studies?name=canary":           resourceCall,
		"/jobs/canary":                   jobCall,
		"/dicom-web/servers/canary":      otherCall,
	} {
		synctest.Test(t, func(t *testing.T) {
			o, conf := newFakeOrthanc(), &config.Config{}
			p := &plugin{host: o, log: newLogger(o, conf.LogLevel)}
			p.createSenders(nil, conf)
			var gate callGate
			go gate.Run(kindOfURI(uri), func() error {
				time.Sleep(time.Hour)
				return nil
			})
			synctest.Wait()

			startedAt := time.Now()
			p.EndCalls(&gate)
			if waited := time.Since(startedAt); waited != time.Hour {
				t.Errorf("%s: the stop has waited for %v", uri, waited)
			}
			if len(o.logLinesWith(string(want))) < 2 || len(o.logLinesWith("canary")) > 0 {
				t.Errorf("%s: the log is %.300q", uri, o.logLinesWith(""))
			}
			if err := gate.Run(propertyCall, func() error { return nil }); !errors.Is(err, errStopping) {
				t.Errorf("a call after the stop: %v", err)
			}
		})
	}
}

// The engine's slow call is followed by the last writes of its journal, which a closed gate would refuse.
func TestEndCalls_ClosesTheGateOnlyAfterTheEngineHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, conf := newFakeOrthanc(), &config.Config{}
		o.hang = make(chan struct{})
		p := &plugin{host: o, log: newLogger(o, conf.LogLevel)}
		p.createSenders(nil, conf)
		p.resend.Start()
		synctest.Wait()

		var gate callGate
		var hasReturned atomic.Bool
		go func() {
			p.EndCalls(&gate)
			hasReturned.Store(true)
		}()
		time.Sleep(time.Hour)
		if err := gate.Run(propertyCall, func() error { return nil }); err != nil || hasReturned.Load() {
			t.Errorf("during the engine's call, a write returns %v, and the stop has ended: %v", err, hasReturned.Load())
		}
		close(o.hang)
		time.Sleep(time.Minute)
		if !hasReturned.Load() {
			t.Error("the stop does not end")
		}
	})
}

func TestCallGate_RefusesOnlyTheNamedKinds(t *testing.T) {
	var gate callGate
	gate.Refuse(searchCall)
	for kind, want := range map[callKind]error{searchCall: errStopping, propertyCall: nil} {
		if err := gate.Run(kind, func() error { return nil }); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", kind, err, want)
		}
	}
}
