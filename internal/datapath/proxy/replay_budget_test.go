package proxy

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

// Each upload to the busy archive is refused late, so that all of them fill their buffers.
func TestReplayBudget_OneArchiveLeavesMemoryToTheOthers(t *testing.T) {
	for _, waiting := range []int{5, 40} {
		t.Run(fmt.Sprint(waiting, " uploads wait"), func(t *testing.T) {
			rejectsFirstToken := acceptOnlyToken("token-2", 1<<40, echoSizeAndChecksum)
			inVirtualTime(t, func(w http.ResponseWriter, req *http.Request) {
				if !strings.HasPrefix(req.URL.Path, "/busy/") {
					rejectsFirstToken(w, req)
					return
				}
				io.Copy(io.Discard, req.Body)
				time.Sleep(5 * time.Second)
				w.WriteHeader(http.StatusServiceUnavailable)
			}, 0, func(t *testing.T, r *proxyFixture) {
				r.addServer("busy")
				var all sync.WaitGroup
				for range waiting {
					all.Go(func() { r.upload("/busy/studies", 2<<20) })
					time.Sleep(100 * time.Millisecond)
				}
				time.Sleep(10 * time.Second)
				wantEqual(t, "status at the healthy archive", r.upload("/pacs/studies", 8<<20).status, http.StatusOK)
				all.Wait()
			})
		})
	}
}

func TestReplayBudget_Limits(t *testing.T) {
	const totalBlocks = 120
	for name, c := range map[string]struct {
		archives int
		use      blockUse
		blocks   int
	}{
		"the only archive may use everything": {1, forEarlyBytes, totalBlocks},
		"one of two may use three quarters":   {2, forEarlyBytes, totalBlocks * 3 / 4},
		"one of fifty may use as much":        {50, forEarlyBytes, totalBlocks * 3 / 4},
		"late bytes may use a sixth":          {1, forLateBytes, totalBlocks / 6},
		"reading ahead may use a third":       {1, forReadAhead, totalBlocks / 3},
	} {
		t.Run(name, func(t *testing.T) {
			budget := newReplayBudget(totalBlocks * replayBlockSize)
			budget.setArchiveCount(c.archives)
			account := &replayAccount{budget: budget}
			for _, round := range []string{"at first", "after all were given back"} {
				var blocks []*replayBlock
				for block := account.takeBlock(c.use); block != nil; block = account.takeBlock(c.use) {
					blocks = append(blocks, block)
				}
				wantEqual(t, "blocks "+round, len(blocks), c.blocks)
				account.returnBlocks(blocks, int(account.readAhead/replayBlockSize))
			}
		})
	}
}

func TestReadAhead_UploadArrivesUnchanged(t *testing.T) {
	const limit = 3*replayBlockSize + 100
	for _, length := range []int64{0, 1, replayBlockSize, limit - 1, limit + 1, 10 * replayBlockSize} {
		source := newPatternReader(length)
		body := &replayBuffer{source: source, limit: limit, account: &replayAccount{budget: newReplayBudget(1 << 20)}}
		wantEqual(t, fmt.Sprint("end of ", length, " bytes was reached"), body.readAhead(), length < limit)
		attempt, _ := body.rewind()
		received := newChecksum()
		n, err := io.Copy(received, attempt)
		must(t, err)
		wantEqual(t, "length", n, length)
		wantEqual(t, "checksum", received.Sum32(), source.sum.Sum32())
		body.close()
		wantEqual(t, "account after the upload", *body.account, replayAccount{budget: body.account.budget})
	}
}
