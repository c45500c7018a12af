package cluster

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/go-msgpack/v2/codec"
)

// encodeMessage encodes a message as memberlist does.
func encodeMessage(t testing.TB, kind byte, v any) []byte {
	t.Helper()
	b := bytes.NewBuffer([]byte{kind})
	if err := codec.NewEncoder(b, &codec.MsgpackHandle{}).Encode(v); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// pushPullHeader and userHeader copy memberlist's unexported stream headers.
type pushPullHeader struct {
	Nodes        int
	UserStateLen int
	Join         bool
}

type userHeader struct{ UserMsgLen int }

func TestValidateHeader(t *testing.T) {
	tests := []struct {
		name    string
		in      []byte
		dialled bool
		ok      bool
	}{
		{"push/pull", encodeMessage(t, msgPushPull, pushPullHeader{50, 65536, true}), false, true},
		{"push/pull answer", encodeMessage(t, msgPushPull, pushPullHeader{50, 1, false}), true, true},
		{"a thousand nodes", encodeMessage(t, msgPushPull, pushPullHeader{1000, 200, false}), false, true},
		{"a million nodes", encodeMessage(t, msgPushPull, pushPullHeader{1 << 20, 0, true}), false, false},
		{"negative nodes", encodeMessage(t, msgPushPull, pushPullHeader{-1 << 40, 0, true}), false, false},
		{"20 MiB of state", encodeMessage(t, msgPushPull, pushPullHeader{1, 20 << 20, true}), false, false},
		{"user message", encodeMessage(t, msgUser, userHeader{100}), false, true},
		{"20 MiB of user message", encodeMessage(t, msgUser, userHeader{20 << 20}), false, false},
		{"user message as an answer", encodeMessage(t, msgUser, userHeader{100}), true, false},
		{"unknown field", encodeMessage(t, msgPushPull, map[string]int{"Nodez": 1}), false, false},
		{"a string for a number", encodeMessage(t, msgPushPull, map[string]string{"Nodes": "9"}), false, false},
		{"a list for a map", encodeMessage(t, msgPushPull, []int{1 << 20, 0, 1}), false, false},
		{"one field twice", []byte("\x06\x82\xa5Nodes\x01\xa5Nodes\xce\x00\x10\x00\x00"), false, false},
		{"ping", []byte{msgPing}, false, true},
		{"unsolicited ack", []byte{msgAck}, false, false},
		{"ack", []byte{msgAck}, true, true},
		{"error", []byte{msgError}, true, true},
		{"compressed", []byte{9, 1, 2}, false, false},
		{"encrypted", []byte{10, 1, 2}, false, false},
		{"labelled", []byte{244, 1, 2}, false, false},
		{"endless name", append([]byte("\x06\x81\xbf"), make([]byte, maxStreamHeaderBytes)...), false, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, ok, err := validateHeader(tt.in, tt.dialled)
			if tt.ok != (ok && err == nil) {
				t.Fatalf("%x: ok %v, err %v", tt.in, ok, err)
			}
			if !tt.ok && !errors.Is(err, errStream) {
				t.Fatalf("%x: %v is not errStream", tt.in, err)
			}
		})
	}
}

// oneByteConn is a connection that returns one byte per read.
type oneByteConn struct {
	net.Conn
	r io.Reader
}

func (c oneByteConn) Read(b []byte) (int, error) { return c.r.Read(b[:min(len(b), 1)]) }

func TestValidatingConn_PassesAValidStreamUpToItsLimit(t *testing.T) {
	header := encodeMessage(t, msgPushPull, pushPullHeader{Nodes: 2})
	body := strings.Repeat("x", 1000)
	ok := &validatingConn{Conn: oneByteConn{r: strings.NewReader(string(header) + body)}}
	if got, err := io.ReadAll(ok); err != nil || string(got) != string(header)+body {
		t.Fatalf("read %d bytes, %v", len(got), err)
	}
	refused := 0
	long := &validatingConn{Conn: oneByteConn{r: io.MultiReader(bytes.NewReader(header), zeroReader{})}, onInvalid: func(error) { refused++ }}
	if n, err := io.Copy(io.Discard, long); !errors.Is(err, errStream) || n > maxStreamBytes || refused != 1 {
		t.Fatalf("read %d bytes, %v, refused %d times", n, err, refused)
	}
}

type zeroReader struct{}

func (zeroReader) Read(b []byte) (int, error) { return len(b), nil }

// Without validation, a header of 67 bytes that claims a million nodes makes memberlist allocate 3
// GB.
func TestValidatingConn_RefusesAMillionNodesAtTheHeader(t *testing.T) {
	header := encodeMessage(t, msgPushPull, pushPullHeader{Nodes: 1 << 20, UserStateLen: 0, Join: true})
	header = append(header, make([]byte, 67-len(header))...)
	var reported error
	c := &validatingConn{Conn: oneByteConn{r: bytes.NewReader(header)}, onInvalid: func(err error) { reported = err }}
	if n, err := c.Read(make([]byte, 4096)); n != 0 || !errors.Is(err, errStream) || reported == nil {
		t.Fatalf("read %d bytes, %v, counted %v", n, err, reported)
	}
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, errStream) {
		t.Fatalf("a second read: %v", err)
	}
}

func TestValidatingConn_ReturnsConnectionErrors(t *testing.T) {
	c := &validatingConn{Conn: oneByteConn{r: failingReader{}}, onInvalid: func(error) { t.Error("counted as refused") }}
	if _, err := c.Read(make([]byte, 10)); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal(err)
	}
}

type failingReader struct{}

func (failingReader) Read([]byte) (int, error) { return 0, os.ErrDeadlineExceeded }

func FuzzValidateHeader(f *testing.F) {
	f.Add(encodeMessage(f, msgPushPull, pushPullHeader{50, 65536, true}), false)
	f.Add(encodeMessage(f, msgPushPull, pushPullHeader{1 << 20, 1 << 30, true}), true)
	f.Add(encodeMessage(f, msgUser, userHeader{100}), false)
	f.Add([]byte{msgPing}, false)
	f.Fuzz(func(t *testing.T, b []byte, dialled bool) {
		_, ok, err := validateHeader(b, dialled)
		if !ok || err != nil || b[0] != msgPushPull {
			return
		}
		// memberlist must decode an accepted header to the same values that were validated.
		var h pushPullHeader
		if err := codec.NewDecoder(bytes.NewReader(b[1:]), &codec.MsgpackHandle{}).Decode(&h); err != nil {
			return // memberlist refuses it, too
		}
		if h.Nodes > maxNodes || h.UserStateLen > maxUserState {
			t.Fatalf("%x was accepted, but decodes as %+v", b, h)
		}
	})
}
