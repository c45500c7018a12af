//go:build orthanc && cgo

package main

// #include "abi.h"
import "C"

import (
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"unsafe"

	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/util/taskgroup"
)

// loaded is the plugin that Orthanc has initialised. The C interface calls plain
// functions without an argument of ours, so this one pointer has to be global.
var loaded atomic.Pointer[plugin]

// The oldest Orthanc this has been tried with.
const oldestMajor, oldestMinor, oldestRevision = 1, 10, 1

//export OrthancPluginInitialize
func OrthancPluginInitialize(context *C.OrthancPluginContext) (code C.int32_t) {
	C.oauthThreadIsOrthancs()
	o := newOrthanc(context)
	code = -1
	defer taskgroup.Recover(newLogger(o, slog.LevelError), "initialize")
	if !o.atLeast(oldestMajor, oldestMinor, oldestRevision) {
		o.Log(slog.LevelError, fmt.Sprintf("%sOrthanc %s is too old, %d.%d.%d is needed",
			logName, C.GoString(context.orthancVersion), oldestMajor, oldestMinor, oldestRevision))
		return -1
	}
	if other := C.oauthCopyInUse(); other != nil {
		o.Log(slog.LevelWarn, fmt.Sprintf("%sloaded already from %s; this copy stays idle, delete one of them: %s",
			logName, C.GoString(other), C.GoString(C.oauthPath())))
		return 0
	}
	p, err := load(o, newNode)
	if err != nil {
		o.Log(slog.LevelError, logName+node.OneLine(err))
		return -1
	}
	loaded.Store(p)
	C.orthancDicomWebOAuthInUse = 1
	if p.node == nil {
		C.oauthRegisterIdle(context)
	} else {
		C.oauthRegister(context)
	}
	return 0
}

//export OrthancPluginFinalize
func OrthancPluginFinalize() {
	p := loaded.Swap(nil)
	if p == nil {
		return
	}
	C.orthancDicomWebOAuthInUse = 0
	defer p.orthanc().detach()
	defer taskgroup.Recover(p.log, "finalize")
	p.Close()
}

//export oauthStarted
func oauthStarted() { active("start", (*plugin).Started) }

//export oauthAllStarted
func oauthAllStarted() { active("start", (*plugin).AllStarted) }

//export oauthStopped
func oauthStopped() { active("stop", (*plugin).Stopped) }

//export oauthJob
func oauthJob(id, state *C.char) {
	active("job", func(p *plugin) { p.JobChanged(C.GoString(id), C.GoString(state)) })
}

//export oauthMetrics
func oauthMetrics() { active("metrics", (*plugin).RefreshGauges) }

// active calls the loaded plugin, unless it is idle. Like every export it lets no panic out: one
// that reached Orthanc would end it.
func active(what string, do func(*plugin)) {
	if p := loaded.Load(); p != nil && p.node != nil {
		defer taskgroup.Recover(p.log, what)
		do(p)
	}
}

// orthanc returns the host of a plugin that has been loaded here.
func (p *plugin) orthanc() *orthanc { return p.host.(*orthanc) }

//export oauthVersion
func oauthVersion(target *C.char, size C.size_t) {
	out := unsafe.Slice((*byte)(unsafe.Pointer(target)), int(size))
	n := copy(out[:len(out)-1], node.Version)
	out[n] = 0
}

//export oauthRest
func oauthRest(output *C.OrthancPluginRestOutput, path *C.char, r *C.OrthancPluginHttpRequest) (code C.int32_t) {
	p := loaded.Load()
	if p == nil {
		return C.OrthancPluginErrorCode_UnknownResource
	}
	code = C.OrthancPluginErrorCode_Plugin
	defer taskgroup.Recover(p.log, "route")
	p.orthanc().send(output, p.Answer(readCall(path, r)))
	return C.OrthancPluginErrorCode_Success
}

// readCall copies a request out of Orthanc's memory.
func readCall(path *C.char, r *C.OrthancPluginHttpRequest) restCall {
	c := readHead(path, r)
	if r.body != nil {
		// One byte over the bound is enough for the bridge to refuse it.
		c.body = C.GoBytes(r.body, C.int(min(uint32(r.bodySize), maxBody+1)))
	}
	return c
}

// readHead copies all of a request but its body.
func readHead(path *C.char, r *C.OrthancPluginHttpRequest) restCall {
	return restCall{
		method: method(r.method), path: C.GoString(path),
		query:  pairs(r.getKeys, r.getValues, r.getCount),
		header: pairs(r.headersKeys, r.headersValues, r.headersCount),
	}
}

func method(m C.OrthancPluginHttpMethod) string {
	switch m {
	case C.OrthancPluginHttpMethod_Post:
		return http.MethodPost
	case C.OrthancPluginHttpMethod_Put:
		return http.MethodPut
	case C.OrthancPluginHttpMethod_Delete:
		return http.MethodDelete
	default:
		return http.MethodGet
	}
}

func pairs(keys, values **C.char, n C.uint32_t) []pair {
	if n == 0 || keys == nil || values == nil {
		return nil
	}
	ks, vs := unsafe.Slice(keys, int(n)), unsafe.Slice(values, int(n))
	out := make([]pair, n)
	for i := range out {
		out[i] = pair{key: C.GoString(ks[i]), value: C.GoString(vs[i])}
	}
	return out
}
