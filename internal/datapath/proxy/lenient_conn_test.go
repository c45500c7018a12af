package proxy

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
)

// libcurl accepts these responses, and net/http does not.
func TestLenientConn_RepairsUnambiguousHeaders(t *testing.T) {
	const (
		chunks  = "4\r\nbody\r\n0\r\n\r\n"
		endless = "Transfer-Encoding: identity\r\n\r\nbody"
	)
	for name, answer := range map[string]string{
		"nothing odd":               "Content-Length: 4\r\n\r\nbody",
		"two equal lengths":         "Content-Length: 4\r\nX: y\r\ncontent-length: 4\r\n\r\nbody",
		"a list of equal lengths":   "Content-Length: 4, 4\r\n\r\nbody",
		"chunked twice":             "Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n\r\n" + chunks,
		"chunked twice in a line":   "Transfer-Encoding: chunked, Chunked\r\n\r\n" + chunks,
		"identity":                  "Transfer-Encoding: identity\r\nContent-Length: 4\r\n\r\nbody",
		"identity without a length": endless,
		"a name with brackets":      "X[0]: y\r\nContent-Length: 4\r\n\r\nbody",
		"a name in Latin-1":         "Gr\xf6\xdfe: 4\r\nContent-Length: 4\r\n\r\nbody",
		"a blank before the colon":  "X : y\r\nContent-Length: 4\r\n\r\nbody",
		"no colon":                  "X\r\nContent-Length: 4\r\n\r\nbody",
		"a control character":       "X: a\x01b\r\nContent-Length: 4\r\n\r\nbody",
		"control in a folded line":  "X: a\r\n b\x01c\r\nContent-Length: 4\r\n\r\nbody",
		"lines ended by LF":         "X[0]: y\nContent-Length: 4\n\nbody",
		"200 KiB of fields":         strings.Repeat("X[0]: "+strings.Repeat("y", 1000)+"\r\n", 200) + "Content-Length: 4\r\n\r\nbody",
	} {
		for _, interim := range []string{"", "HTTP/1.1 103 Early Hints\r\nX[0]: y\r\n\r\n"} {
			at := startRawServer(t, func(conn net.Conn) {
				requests := bufio.NewReader(conn)
				for more := true; more; more = answer != endless { // until a response needs the connection to be closed
					req, err := http.ReadRequest(requests)
					if err != nil {
						return
					}
					io.Copy(io.Discard, req.Body)
					io.WriteString(conn, interim+"HTTP/1.1 200 OK\r\nY: kept\r\n"+answer)
				}
			})
			r := newFixture(t, respondWith(500))
			r.setUpstream("http://"+at, TransportConfig{})
			for range 3 {
				resp, body := r.do(r.newRequest(http.MethodPost, "/pacs/studies", io.NopCloser(newPatternReader(1000))))
				if resp.StatusCode != http.StatusOK || body != "body" || resp.Header.Get("Y") != "kept" {
					t.Errorf("%s: %d %q %v", name, resp.StatusCode, body, resp.Header)
				}
			}
		}
	}
}

// A header that two parsers could understand differently is left for net/http to reject.
func TestLenientConn_LeavesAmbiguousHeadersUnchanged(t *testing.T) {
	for _, fields := range []string{
		"X[0]: y\r\nContent-Length: 4\r\nContent-Length: 5\r\n",
		"X[0]: y\r\nContent-Length: 4, 5\r\n",
		"X[0]: y\r\nContent-Length: 4\r\nTransfer-Encoding: chunked\r\n",
		"X[0]: y\r\nTransfer-Encoding: gzip, chunked\r\n",
	} {
		header := []byte("HTTP/1.1 200 OK\r\n" + fields + "\r\n")
		if got := repairHeader(header); !bytes.Equal(got, header) {
			t.Errorf("%q became %q", header, got)
		}
	}
}

// oneByteConn is a connection that returns one byte for each read.
type oneByteConn struct {
	net.Conn
	text io.Reader
}

func (c oneByteConn) Read(p []byte) (int, error) { return iotest.OneByteReader(c.text).Read(p) }

func TestLenientConn_ReadsByteByByte(t *testing.T) {
	const answer = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nA: b\r\n\r\nX[0]: y\r\n\r\n"
	for _, text := range []string{answer, "220 mail.example ESMTP\r\n", "HT", ""} {
		got, err := io.ReadAll(newLenientConn(oneByteConn{text: strings.NewReader(text)}, newBufferPool()))
		must(t, err)
		wantEqual(t, "read", string(got), text)
	}
}
