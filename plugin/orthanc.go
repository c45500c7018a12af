//go:build orthanc && cgo

package main

// #include "abi.h"
import "C"

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"
)

// detachTimeout bounds how long Finalize waits for calls into Orthanc that are
// under way. By then the plugin has waited for all of its goroutines, so there is
// one only if Orthanc itself hangs.
const detachTimeout = 300 * time.Millisecond

// orthanc is the host. Its context is dead after Finalize, so every call goes
// through use.
type orthanc struct {
	mu       sync.RWMutex // held for reading during a call
	detached atomic.Bool
	context  *C.OrthancPluginContext

	typesErrors  bool // calls the body of an answer other than 200 text/plain
	namesThreads bool // in its log
	namesPlugins bool // in its log
	streams      bool // an answer may leave in pieces

	// decodesQueries is true if Orthanc is known to decode the query of an HTTP client. In older
	// versions that depends on the web server library with which Orthanc was built.
	decodesQueries bool
}

func newOrthanc(context *C.OrthancPluginContext) *orthanc {
	o := &orthanc{context: context}
	o.typesErrors = o.atLeast(1, 12, 2)
	o.namesThreads = o.atLeast(1, 12, 2)
	o.namesPlugins = o.atLeast(1, 12, 4)
	o.streams = o.atLeast(1, 12, 6)
	o.decodesQueries = o.atLeast(1, 13, 0)
	return o
}

// atLeast compares Orthanc's version. A build from its sources is newer than any.
func (o *orthanc) atLeast(major, minor, revision C.int32_t) bool {
	return C.OrthancPluginCheckVersionAdvanced(o.context, major, minor, revision) != 0
}

// use runs f with the context, unless Orthanc is gone.
func (o *orthanc) use(f func(*C.OrthancPluginContext) error) error {
	o.mu.RLock()
	defer o.mu.RUnlock()
	if o.context == nil || o.detached.Load() {
		return errDetached
	}
	return f(o.context)
}

// detach forgets the context. It tries instead of locking: a waiting writer would
// block new readers, and with them whoever holds up the call it waits for.
func (o *orthanc) detach() {
	o.detached.Store(true)
	for end := time.Now().Add(detachTimeout); time.Now().Before(end); time.Sleep(time.Millisecond) {
		if o.mu.TryLock() {
			o.context = nil
			o.mu.Unlock()
			return
		}
	}
}

// Log implements logSink.
func (o *orthanc) Log(level slog.Level, line string) {
	text := C.CString(line)
	defer C.free(unsafe.Pointer(text))
	_ = o.use(func(context *C.OrthancPluginContext) error { // nowhere to log to: nothing to do
		if o.namesThreads {
			C.oauthNameThread(context)
		}
		switch {
		case o.namesPlugins:
			C.oauthLogMessage(context, text, orthancLevel(level))
		case level >= slog.LevelError:
			C.OrthancPluginLogError(context, text)
		case level >= slog.LevelWarn:
			C.OrthancPluginLogWarning(context, text)
		default:
			C.OrthancPluginLogInfo(context, text)
		}
		return nil
	})
}

// orthancLevel is the level as Orthanc's LogMessage takes it.
func orthancLevel(level slog.Level) C.int32_t {
	switch {
	case level >= slog.LevelError:
		return 0
	case level >= slog.LevelWarn:
		return 1
	default:
		return 2
	}
}

// Configuration implements host. It holds passwords: it is parsed, never logged.
func (o *orthanc) Configuration() (conf []byte, err error) {
	err = o.use(func(context *C.OrthancPluginContext) error {
		text := C.OrthancPluginGetConfiguration(context)
		if text == nil {
			return errors.New("orthanc returned no configuration")
		}
		defer C.OrthancPluginFreeString(context, text)
		conf = []byte(C.GoString(text))
		return nil
	})
	return conf, err
}

// Arguments implements host.
func (o *orthanc) Arguments() (all []string) {
	_ = o.use(func(context *C.OrthancPluginContext) error { // without Orthanc there are none
		for i := range C.OrthancPluginGetCommandLineArgumentsCount(context) {
			text := C.OrthancPluginGetCommandLineArgument(context, i)
			if text == nil {
				continue
			}
			all = append(all, C.GoString(text))
			C.OrthancPluginFreeString(context, text)
		}
		return nil
	})
	return all
}

// Call implements rest.
func (o *orthanc) Call(method, uri string, body []byte) (answer []byte, err error) {
	curi, cbody, size := C.CString(uri), C.CBytes(body), C.uint32_t(len(body))
	defer C.free(unsafe.Pointer(curi))
	defer C.free(cbody)
	err = o.use(func(context *C.OrthancPluginContext) error {
		var target C.OrthancPluginMemoryBuffer
		var code C.OrthancPluginErrorCode
		switch method {
		case http.MethodPut:
			code = C.OrthancPluginRestApiPutAfterPlugins(context, &target, curi, cbody, size)
		case http.MethodPost:
			code = C.OrthancPluginRestApiPostAfterPlugins(context, &target, curi, cbody, size)
		case http.MethodDelete:
			code = C.OrthancPluginRestApiDeleteAfterPlugins(context, curi)
		default:
			code = C.OrthancPluginRestApiGetAfterPlugins(context, &target, curi)
		}
		if err := errorOf(context, code); err != nil {
			return err
		}
		defer C.OrthancPluginFreeMemoryBuffer(context, &target)
		answer = bytes.Clone(unsafe.Slice((*byte)(target.data), target.size)) // C.GoBytes ends at 2 GiB.
		return nil
	})
	return answer, err
}

// property is the number of this plugin's text in Orthanc's database. Those below 1024 are
// Orthanc's.
const property = 7946

// Property implements host.
func (o *orthanc) Property() (string, error) { return o.GlobalProperty(property) }

// SetProperty implements host.
func (o *orthanc) SetProperty(text string) error { return o.SetGlobalProperty(property, text) }

// GlobalProperty implements properties.
func (o *orthanc) GlobalProperty(id int) (text string, err error) {
	none := C.CString("")
	defer C.free(unsafe.Pointer(none))
	err = o.use(func(context *C.OrthancPluginContext) error {
		value := C.OrthancPluginGetGlobalProperty(context, C.int32_t(id), none)
		if value == nil {
			return errors.New("orthanc's database does not answer")
		}
		defer C.OrthancPluginFreeString(context, value)
		text = C.GoString(value)
		return nil
	})
	return text, err
}

// SetGlobalProperty implements properties.
func (o *orthanc) SetGlobalProperty(id int, text string) error {
	value := C.CString(text)
	defer C.free(unsafe.Pointer(value))
	return o.use(func(context *C.OrthancPluginContext) error {
		return errorOf(context, C.OrthancPluginSetGlobalProperty(context, C.int32_t(id), value))
	})
}

func errorOf(context *C.OrthancPluginContext, code C.OrthancPluginErrorCode) error {
	if code == C.OrthancPluginErrorCode_Success {
		return nil
	}
	return fmt.Errorf("orthanc error %d: %s", int(code), C.GoString(C.OrthancPluginGetErrorDescription(context, code)))
}

// SetGauge implements host.
func (o *orthanc) SetGauge(name string, value float64) {
	if math.IsNaN(value) {
		return
	}
	cname := C.CString(name)
	defer C.free(unsafe.Pointer(cname))
	_ = o.use(func(context *C.OrthancPluginContext) error {
		C.OrthancPluginSetMetricsValue(context, cname, C.float(value), C.OrthancPluginMetricsType_Default)
		return nil
	})
}

// Getenv implements environment.
func (o *orthanc) Getenv(name string) string {
	cname := C.CString(name)
	defer C.free(unsafe.Pointer(cname))
	return C.GoString(C.getenv(cname))
}

// Setenv implements environment. It is called during Initialize only, when no
// other thread of Orthanc reads the environment yet.
func (o *orthanc) Setenv(name, value string) error {
	cname, cvalue := C.CString(name), C.CString(value)
	defer C.free(unsafe.Pointer(cname))
	defer C.free(unsafe.Pointer(cvalue))
	if rc, err := C.setenv(cname, cvalue, 1); rc != 0 {
		return err
	}
	return nil
}

// send answers one REST call.
func (o *orthanc) send(output *C.OrthancPluginRestOutput, a restAnswer) {
	body := C.CBytes(a.body)
	defer C.free(body)
	_ = o.use(func(context *C.OrthancPluginContext) error {
		for name, values := range a.headers(o.typesErrors) {
			setHeader(context, output, name, strings.Join(values, ", "))
		}
		sendBody(context, output, a, body)
		return nil
	})
}

func sendBody(context *C.OrthancPluginContext, output *C.OrthancPluginRestOutput, a restAnswer, body unsafe.Pointer) {
	size := C.uint32_t(len(a.body))
	switch a.status {
	case http.StatusOK:
		mime := C.CString(a.header.Get("Content-Type"))
		defer C.free(unsafe.Pointer(mime))
		C.OrthancPluginAnswerBuffer(context, output, body, size, mime)
	case http.StatusMethodNotAllowed: // has a call of its own, without a body
		allow := C.CString(a.header.Get("Allow"))
		defer C.free(unsafe.Pointer(allow))
		C.OrthancPluginSendMethodNotAllowed(context, output, allow)
	default:
		C.oauthSendStatus(context, output, C.uint16_t(a.status), (*C.char)(body), size)
	}
}

func setHeader(context *C.OrthancPluginContext, output *C.OrthancPluginRestOutput, name, value string) {
	cname, cvalue := C.CString(name), C.CString(value)
	defer C.free(unsafe.Pointer(cname))
	defer C.free(unsafe.Pointer(cvalue))
	C.OrthancPluginSetHttpHeader(context, output, cname, cvalue)
}
