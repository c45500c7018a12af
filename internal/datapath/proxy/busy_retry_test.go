package proxy

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// busyUntil is an archive that responds with 503, without reading the body, until the time in end.
func busyUntil(end *atomic.Int64, retryAfter string, refused *atomic.Int32) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		if time.Now().UnixNano() < end.Load() {
			refused.Add(1)
			if retryAfter != "" {
				w.Header().Set("Retry-After", retryAfter)
			}
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		n, _ := io.Copy(io.Discard, req.Body)
		fmt.Fprint(w, n)
	}
}

func TestBusy_AStreamOfStudiesLosesNone(t *testing.T) {
	var end atomic.Int64
	var refused atomic.Int32
	inVirtualTime(t, busyUntil(&end, "1", &refused), 0, func(t *testing.T, r *proxyFixture) {
		end.Store(time.Now().Add(20 * time.Second).UnixNano())
		var all sync.WaitGroup
		for i := range int64(40) {
			size := int64(1 << 20)
			if i%10 == 9 { // This exceeds the replay buffer, so it depends on Expect.
				size = 20 << 20
			}
			all.Go(func() {
				resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(size))))
				if resp.StatusCode != http.StatusOK || body != fmt.Sprint(size) {
					t.Errorf("upload %d: %d %s", i, resp.StatusCode, body)
				}
			})
			time.Sleep(time.Second)
		}
		all.Wait()
		// Each of the 20 uploads gets a first attempt, and probes are at least a second apart.
		if n := refused.Load(); n > 20+8 {
			t.Errorf("the busy archive got %d requests in 20 s", n)
		}
	})
}

func TestBusy_RefusalIsForwardedIfTheWaitWouldBeTooLong(t *testing.T) {
	for name, c := range map[string]struct {
		retryAfter     string
		timeout, least time.Duration
	}{
		"the archive asks for an hour":          {"3600", 0, 0},
		"the caller has no time":                {"30", 20 * time.Second, 0},
		"the archive is busy for over a minute": {"", 0, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			var end atomic.Int64
			inVirtualTime(t, busyUntil(&end, c.retryAfter, new(atomic.Int32)), 0, func(t *testing.T, r *proxyFixture) {
				end.Store(time.Now().Add(time.Hour).UnixNano())
				(*r.proxy.upstreams.Load())["pacs"].Timeout = c.timeout
				begin := time.Now()
				resp, _ := r.get("/pacs/studies")
				wantEqual(t, "status", resp.StatusCode, http.StatusServiceUnavailable)
				wantEqual(t, "Retry-After", resp.Header.Get("Retry-After"), c.retryAfter)
				if took := time.Since(begin); took < c.least || took > time.Minute {
					t.Errorf("answered after %v", took)
				}
				begin = time.Now()
				r.get("/pacs/studies")
				if took := time.Since(begin); took > time.Second {
					t.Errorf("the next request still waits for %v", took)
				}
			})
		})
	}
}

func TestBusy_DistantRetryAfterDateCausesNoRetry(t *testing.T) {
	var refused atomic.Int32
	archive := func(w http.ResponseWriter, _ *http.Request) {
		if refused.Add(1) < 10 {
			w.Header().Set("Retry-After", "Fri, 31 Dec 9999 23:59:59 GMT")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}
	inVirtualTime(t, archive, 0, func(t *testing.T, r *proxyFixture) {
		resp, _ := r.get("/pacs/studies")
		wantEqual(t, "status", resp.StatusCode, http.StatusServiceUnavailable)
		wantEqual(t, "requests", refused.Load(), 1)
	})
}

// The time that a transfer spends queued behind others counts towards its limit of one minute.
func TestBusy_TimeInTheQueueCountsTowardsTheLimit(t *testing.T) {
	var end atomic.Int64
	inVirtualTime(t, busyUntil(&end, "", new(atomic.Int32)), 0, func(t *testing.T, r *proxyFixture) {
		end.Store(time.Now().Add(time.Hour).UnixNano())
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() {
				begin := time.Now()
				r.get("/pacs/studies")
				if took := time.Since(begin); took > time.Minute {
					t.Errorf("answered after %v", took)
				}
			})
			time.Sleep(7 * time.Second)
		}
		all.Wait()
	})
}

func TestBusy_RefusalOfALargeUploadIsForwardedCompletely(t *testing.T) {
	archive := func(w http.ResponseWriter, req *http.Request) {
		http.NewResponseController(w).EnableFullDuplex()
		io.CopyN(io.Discard, req.Body, 10<<20)
		w.WriteHeader(http.StatusServiceUnavailable)
		http.NewResponseController(w).Flush()
		io.Copy(io.Discard, req.Body)
		time.Sleep(time.Second)
		io.WriteString(w, "busy")
	}
	inVirtualTime(t, archive, 0, func(t *testing.T, r *proxyFixture) {
		resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(20<<20))))
		wantEqual(t, "status", resp.StatusCode, http.StatusServiceUnavailable)
		wantEqual(t, "answer", body, "busy")
	})
}

func TestBusy_StalledResponseAfterARetryTimesOut(t *testing.T) {
	var times atomic.Int32
	archive := func(w http.ResponseWriter, req *http.Request) {
		io.Copy(io.Discard, req.Body)
		if times.Add(1) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		http.NewResponseController(w).Flush()
		<-req.Context().Done()
	}
	inVirtualTime(t, archive, time.Minute, func(t *testing.T, r *proxyFixture) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		begin := time.Now()
		resp, err := r.front.Client().Transport.RoundTrip(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1000))).WithContext(ctx))
		if err == nil {
			io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
		if took := time.Since(begin); took > 2*time.Minute {
			t.Errorf("ended after %v", took)
		}
	})
}

// A retried upload that the archive takes minutes to store must not delay a query.
func TestBusy_QueryDoesNotWaitForALongUpload(t *testing.T) {
	var times atomic.Int32
	archive := func(_ http.ResponseWriter, req *http.Request) {
		if io.Copy(io.Discard, req.Body); req.Method == http.MethodPost {
			time.Sleep(5 * time.Minute)
		}
	}
	inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
		if times.Add(1) == 1 {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		archive(w, req)
	}, time.Hour, func(t *testing.T, r *proxyFixture) {
		var upload sync.WaitGroup
		upload.Go(func() {
			resp, _ := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1000))))
			wantEqual(t, "status of the upload", resp.StatusCode, http.StatusOK)
		})
		time.Sleep(time.Second)
		begin := time.Now()
		r.get("/pacs/studies")
		if took := time.Since(begin); took > 5*time.Second {
			t.Errorf("a query waited for %v", took)
		}
		upload.Wait()
	})
}

// An archive that is full may still respond to queries.
func TestBusy_SuccessfulQueriesDoNotEndAnUploadOutage(t *testing.T) {
	inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodPost {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}, 0, func(t *testing.T, r *proxyFixture) {
		var took time.Duration
		for range 2 {
			begin := time.Now()
			r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1000))))
			took = time.Since(begin)
			r.get("/pacs/studies")
		}
		if took > time.Second {
			t.Errorf("after a minute an upload still waits for %v", took)
		}
		wantEqual(t, "lines about it", strings.Count(r.log.String(), "archive is busy"), 1)
	})
}

// noWaitLimit is the time limit for a request that must not wait. It allows for the simulated
// network.
const noWaitLimit = 500 * time.Millisecond

// switchableArchive reads each request completely, as nginx does. It then answers 503 while it is
// down, and always to requests about study 666.
type switchableArchive struct {
	down    atomic.Bool
	refused atomic.Int32
}

func (a *switchableArchive) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	if _, err := io.Copy(io.Discard, req.Body); err != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	if a.down.Load() || strings.HasSuffix(req.URL.Path, "/666") {
		a.refused.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
	}
}

func (a *switchableArchive) goDownFor(d time.Duration) {
	a.down.Store(true)
	time.AfterFunc(d, func() { a.down.Store(false) })
}

func TestBusy_OutageEndsWithASuccessOrAfterFiveQuietMinutes(t *testing.T) {
	for name, c := range map[string]struct {
		meanwhile func(r *proxyFixture, archive *switchableArchive)
		status    int
	}{
		"four quiet minutes": {func(*proxyFixture, *switchableArchive) { time.Sleep(4 * time.Minute) }, http.StatusServiceUnavailable},
		"five quiet minutes": {func(*proxyFixture, *switchableArchive) { time.Sleep(5 * time.Minute) }, http.StatusOK},
		"a refusal every four minutes": {func(r *proxyFixture, _ *switchableArchive) {
			for range 3 {
				time.Sleep(4 * time.Minute)
				r.upload("/pacs/studies", 1000)
			}
		}, http.StatusServiceUnavailable},
		"a successful upload": {func(r *proxyFixture, archive *switchableArchive) {
			archive.down.Store(false)
			r.upload("/pacs/studies", 1000)
		}, http.StatusOK},
		"a successful query": {func(r *proxyFixture, archive *switchableArchive) {
			archive.down.Store(false)
			r.query("/pacs/studies")
		}, http.StatusServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			archive := new(switchableArchive)
			inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
				archive.down.Store(true)
				r.upload("/pacs/studies", 1000).expect(t, "first upload", http.StatusServiceUnavailable, time.Minute)
				r.upload("/pacs/studies", 1000).expect(t, "upload in the outage", http.StatusServiceUnavailable, noWaitLimit)
				c.meanwhile(r, archive)
				archive.goDownFor(20 * time.Second)
				wantEqual(t, "status of an upload during 20 s of refusals", r.upload("/pacs/studies", 1000).status, c.status)
			})
		})
	}
}

func TestBusy_IsolatedRefusalsAreNoOutage(t *testing.T) {
	archive := new(switchableArchive)
	inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
		r.upload("/pacs/studies/666", 9<<20).expect(t, "upload that is too large to repeat", http.StatusServiceUnavailable, time.Minute)
		time.Sleep(2 * time.Minute)
		archive.goDownFor(20 * time.Second)
		r.upload("/pacs/studies", 1000).expect(t, "later upload", http.StatusOK, 26*time.Second)
	})
}

func TestBusy_RefusedRequestsDoNotDelayOthers(t *testing.T) {
	archive := new(switchableArchive)
	inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
		var refused sync.WaitGroup
		for range 3 {
			refused.Go(func() { r.query("/pacs/studies/666") })
			refused.Go(func() { r.upload("/pacs/studies/666", 1000) })
		}
		time.Sleep(5 * time.Second)
		for range 500 {
			r.query("/pacs/studies/1").expect(t, "query", http.StatusOK, noWaitLimit)
			r.upload("/pacs/studies/1", 1000).expect(t, "upload", http.StatusOK, noWaitLimit)
			time.Sleep(10 * time.Millisecond)
		}
		r.upload("/pacs/studies/1", 9<<20).expect(t, "upload that cannot be repeated", http.StatusOK, 5*time.Second)
		refused.Wait()
		if n := archive.refused.Load(); n > 6*60 {
			t.Errorf("six requests were sent %d times within a minute", n)
		}
	})
}

func TestBusy_UnrepeatableUploadIsHeldBackFromAnArchiveThatReadsBeforeRefusing(t *testing.T) {
	archive := new(switchableArchive)
	inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
		archive.goDownFor(20 * time.Second)
		var all sync.WaitGroup
		for _, size := range []int64{7 << 20, 12 << 20, 7 << 20, 12 << 20} {
			all.Go(func() {
				r.upload("/pacs/studies", size).expect(t, fmt.Sprint(size, " bytes"), http.StatusOK, 30*time.Second)
			})
			time.Sleep(2 * time.Second)
		}
		all.Wait()
		synctest.Wait()
		wantEqual(t, "replay memory in use", r.replayBytesInUse(), 0)
	})
}

// The uploads together are twice as large as the replay memory.
func TestBusy_AThousandUploadsSurviveTwentySecondsOfRefusals(t *testing.T) {
	archive := new(switchableArchive)
	var requests atomic.Int64
	inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
		archive.ServeHTTP(w, req)
		// Responses at the same instant would overflow the accept queue of the simulated network.
		time.Sleep(time.Duration(requests.Add(1)))
	}, 0, func(t *testing.T, r *proxyFixture) {
		archive.goDownFor(20 * time.Second)
		var all sync.WaitGroup
		for range 1000 {
			all.Go(func() { r.upload("/pacs/studies", 8<<10).expect(t, "upload", http.StatusOK, 26*time.Second) })
			time.Sleep(time.Millisecond)
		}
		all.Wait()
	}, func(c *Config, _ *TransportConfig) { c.ReplayTotalBytes = 4 << 20 })
}

func TestBusy_BacklogKeepsAnArchiveWithAConcurrencyLimitBusy(t *testing.T) {
	const uploads, concurrency, storeTime = 300, 10, 200 * time.Millisecond
	for _, retryAfter := range []string{"", "1"} {
		t.Run("Retry-After="+retryAfter, func(t *testing.T) {
			var active atomic.Int32
			inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
				io.Copy(io.Discard, req.Body)
				defer active.Add(-1)
				if active.Add(1) <= concurrency {
					time.Sleep(storeTime)
					return
				}
				w.Header().Set("Retry-After", retryAfter)
				w.WriteHeader(http.StatusTooManyRequests)
			}, 0, func(t *testing.T, r *proxyFixture) {
				var all sync.WaitGroup
				for range uploads {
					all.Go(func() {
						r.upload("/pacs/studies", 1000).expect(t, "upload", http.StatusOK, 2*uploads/concurrency*storeTime)
					})
					time.Sleep(time.Microsecond)
				}
				all.Wait()
				wantEqual(t, "warnings", strings.Count(r.log.String(), "archive is busy"), 1)
			})
		})
	}
}

func TestBusy_RefusalIsRetriedWhileOtherUploadsSucceed(t *testing.T) {
	var seen sync.Map
	inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
		io.Copy(io.Discard, req.Body)
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second))) // All responses leave together.
		if _, again := seen.LoadOrStore(req.URL.Path, true); !again && strings.HasSuffix(req.URL.Path, ".1") {
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}, 0, func(t *testing.T, r *proxyFixture) {
		var all sync.WaitGroup
		for i := range 100 {
			all.Go(func() {
				r.upload(fmt.Sprintf("/pacs/studies/%d.%d", i, i%2), 1000).expect(t, "upload", http.StatusOK, 10*time.Second)
			})
		}
		all.Wait()
	})
}

func TestBusy_RetryAfterIsObeyedDespiteOtherSuccesses(t *testing.T) {
	var attempts atomic.Int32
	inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
		if strings.HasSuffix(req.URL.Path, "/666") && attempts.Add(1) == 1 {
			w.Header().Set("Retry-After", "30")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}, 0, func(t *testing.T, r *proxyFixture) {
		var refused sync.WaitGroup
		refused.Go(func() { r.query("/pacs/studies/666").expect(t, "refused query", http.StatusOK, 31*time.Second) })
		for range 29 {
			time.Sleep(time.Second)
			r.query("/pacs/studies/1")
		}
		wantEqual(t, "attempts within the pause", attempts.Load(), 1)
		refused.Wait()
	})
}

func TestBusy_QueueDoesNotWaitForTheEndOfSlowUploads(t *testing.T) {
	var down atomic.Bool
	var begun atomic.Int32
	inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
		if io.Copy(io.Discard, req.Body); down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		begun.Add(1)
		time.Sleep(4 * time.Minute)
	}, 0, func(t *testing.T, r *proxyFixture) {
		down.Store(true)
		var all sync.WaitGroup
		for range 16 {
			all.Go(func() { r.upload("/pacs/studies", 1000) })
		}
		time.Sleep(noWaitLimit)
		down.Store(false)
		time.Sleep(20 * time.Second)
		wantEqual(t, "uploads that the archive works on", begun.Load(), 16)
		all.Wait()
	})
}

func TestBusy_CallerWithAShortTimeoutGetsTheArchivesResponse(t *testing.T) {
	archive := new(switchableArchive)
	inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
		(*r.proxy.upstreams.Load())["pacs"].Timeout = 10 * time.Second
		r.query("/pacs/studies/666").expect(t, "query", http.StatusServiceUnavailable, 10*time.Second)
	})
}

func TestBusy_OnlyProbesAreLostIfNoUploadCanBeRepeated(t *testing.T) {
	archive := new(switchableArchive)
	inVirtualTime(t, archive.ServeHTTP, 0, func(t *testing.T, r *proxyFixture) {
		archive.goDownFor(20 * time.Second)
		lost := 0
		for range 30 { // One of Orthanc's job workers sends the next study when the previous one has failed.
			if r.upload("/pacs/studies", 2000).status != http.StatusOK {
				lost++
			}
		}
		if lost == 0 || lost > 7 {
			t.Errorf("%d of 30 uploads were lost, want only the first one and the probes", lost)
		}
	}, func(c *Config, _ *TransportConfig) { c.ReplayBytes = 1000 })
}

func TestBusy_TransfersThatHaveWaitedUseTheCurrentToken(t *testing.T) {
	archive := new(switchableArchive)
	var replaced atomic.Bool
	inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
		if req.Method == http.MethodGet {
			acceptOnlyToken("token-2", 0, echoSizeAndChecksum)(w, req)
			return
		}
		if token := req.Header.Get("Authorization"); replaced.Load() && token != "Bearer token-2" {
			t.Errorf("an upload carried %q after its replacement", token)
		}
		archive.ServeHTTP(w, req)
	}, 0, func(t *testing.T, r *proxyFixture) {
		archive.goDownFor(20 * time.Second)
		var all sync.WaitGroup
		for _, size := range []int64{500, 2000} { // The second upload is held back.
			all.Go(func() { r.upload("/pacs/studies", size).expect(t, "upload", http.StatusOK, time.Minute) })
			time.Sleep(time.Second)
		}
		r.query("/pacs/studies").expect(t, "query that replaces the token", http.StatusOK, noWaitLimit)
		replaced.Store(true)
		all.Wait()
	}, func(c *Config, _ *TransportConfig) { c.ReplayBytes = 1000 })
}

func TestBusy_OnlyQueriesRetrievalsAndStoresAreRepeated(t *testing.T) {
	const instances = `multipart/related; type=application/dicom; boundary=B`
	for _, c := range []struct {
		method, path, contentType string
		repeated                  bool
	}{
		{"GET", "studies", "", true},
		{"HEAD", "studies/1.2", "", true},
		{"GET", "studies/1.2/series/3/rendered", "", true},
		{"POST", "studies", instances, true},
		{"POST", "studies/", "Multipart/Related;boundary=B", true},
		{"POST", "studies/1.2", instances, true},
		{"POST", "studies/1.2", "application/dicom", true},
		{"POST", "studies", "", false},
		{"POST", "studies", "application/x-www-form-urlencoded", false},
		{"POST", "studies/1.2", "application/dicom+json", false},
		{"POST", "studies/$bulkUpdate", "application/json", false},
		{"POST", "studies/import", instances, false},
		{"POST", "studies/1.2/export/CD", "", false},
		{"POST", "studies/1.2/copy", instances, false},
		{"POST", "workitems", "application/dicom+json", false},
		{"PUT", "studies/1.2", "application/json", false},
		{"DELETE", "studies/1.2", "", false},
	} {
		t.Run(c.method+" "+c.path+" "+c.contentType, func(t *testing.T) {
			var attempts atomic.Int32
			inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
				if io.Copy(io.Discard, req.Body); attempts.Add(1) == 1 {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
			}, 0, func(t *testing.T, r *proxyFixture) {
				req := r.newRequest(c.method, "/pacs/"+c.path, nil)
				if c.contentType != "" {
					req = r.newRequest(c.method, "/pacs/"+c.path, strings.NewReader("content"))
					req.Header.Set("Content-Type", c.contentType)
				}
				r.do(req)
				wantEqual(t, "repeated", attempts.Load() > 1, c.repeated)
			})
		})
	}
}
