//go:build orthanc && cgo

package main

// #include "abi.h"
import "C"

import (
	"errors"
	"net/http"
	"runtime/cgo"
	"strings"
	"unsafe"
)

// callerOutlet is the outlet of one call.
type callerOutlet struct {
	orthanc *orthanc
	output  *C.OrthancPluginRestOutput
}

func (o callerOutlet) send(a restAnswer) { o.orthanc.send(o.output, a) }

func (o callerOutlet) canStream() bool { return o.orthanc.streams }

func (o callerOutlet) begin(header http.Header) error {
	kind := C.CString(header.Get("Content-Type"))
	defer C.free(unsafe.Pointer(kind))
	return o.orthanc.use(func(context *C.OrthancPluginContext) error {
		for name, values := range header {
			if name != "Content-Type" {
				setHeader(context, o.output, name, strings.Join(values, ", "))
			}
		}
		return errorOf(context, C.oauthStartStream(context, o.output, kind))
	})
}

func (o callerOutlet) more(piece []byte) error {
	return o.orthanc.use(func(context *C.OrthancPluginContext) error {
		if C.oauthStreamChunk(context, o.output, unsafe.Pointer(unsafe.SliceData(piece)), C.uint32_t(len(piece))) != 0 {
			return errors.New("the caller has gone")
		}
		return nil
	})
}

// relayCode tells Orthanc whether an answer was complete. After an error it closes the connection,
// or fails the call of a script.
func relayCode(complete bool) C.int32_t {
	if complete {
		return C.OrthancPluginErrorCode_Success
	}
	return C.OrthancPluginErrorCode_NetworkProtocol
}

// oauthRelay serves a request that Orthanc has in one piece: any GET or DELETE, and a script's
// POST or PUT.
//
//export oauthRelay
func oauthRelay(output *C.OrthancPluginRestOutput, path *C.char, r *C.OrthancPluginHttpRequest, fromNetwork C.int) (code C.int32_t) {
	code = C.OrthancPluginErrorCode_Plugin
	active("relay", func(p *plugin) {
		c, out := newRelayCall(readHead(path, r), fromNetwork != 0), callerOutlet{p.orthanc(), output}
		if c.origin == originNetwork && p.orthanc().decodesQueries {
			c.encodeQuery()
		}
		if c.method == http.MethodGet || c.method == http.MethodDelete {
			code = relayCode(p.relay(c, out))
			return
		}
		c.length = int64(r.bodySize)
		u := p.upload(c)
		defer u.cancel()
		u.add(unsafe.Slice((*byte)(r.body), r.bodySize))
		code = relayCode(u.end(out))
	})
	return code
}

// oauthFormRefused logs the reason for a 403, which Orthanc sends without one.
//
//export oauthFormRefused
func oauthFormRefused() {
	active("relay", func(p *plugin) {
		logRelayFailure(p.log, "Orthanc cannot pass on multipart/form-data", "send DICOM files as multipart/related")
	})
}

// oauthUploadBegin returns a handle of an HTTP client's upload, 0 where there is none.
//
//export oauthUploadBegin
func oauthUploadBegin(path *C.char, r *C.OrthancPluginHttpRequest) (handle C.uintptr_t) {
	active("upload", func(p *plugin) {
		handle = C.uintptr_t(cgo.NewHandle(p.upload(newRelayCall(readHead(path, r), true))))
	})
	return handle
}

// oauthUploadAdd takes the next piece. It is the whole body if the client has sent a Content-Length.
//
//export oauthUploadAdd
func oauthUploadAdd(handle C.uintptr_t, data unsafe.Pointer, size C.uint32_t) {
	cgo.Handle(handle).Value().(*upload).add(unsafe.Slice((*byte)(data), size))
}

//export oauthUploadEnd
func oauthUploadEnd(handle C.uintptr_t, output *C.OrthancPluginRestOutput) (code C.int32_t) {
	code = C.OrthancPluginErrorCode_Plugin
	active("upload", func(p *plugin) {
		code = relayCode(cgo.Handle(handle).Value().(*upload).end(callerOutlet{p.orthanc(), output}))
	})
	return code
}

//export oauthUploadFree
func oauthUploadFree(handle C.uintptr_t) {
	cgo.Handle(handle).Value().(*upload).cancel()
	cgo.Handle(handle).Delete()
}
