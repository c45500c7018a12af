//go:build orthanc && cgo

package main

// #include "abi.h"
import "C"

import (
	"bytes"
	"encoding/json"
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

	"orthanc-oauth/internal/domain/orthanc"
)

// detachTimeout bounds how long Finalize waits for running calls into Orthanc. By then the plugin
// has waited for all of its goroutines, so a call is still running only if Orthanc itself hangs.
const detachTimeout = 300 * time.Millisecond

// orthancSDK implements orthancHost with Orthanc's C SDK. The plugin context is invalid after
// Finalize, so every call goes through withContext.
type orthancSDK struct {
	mu       sync.RWMutex // held for reading during a call
	detached atomic.Bool
	context  *C.OrthancPluginContext
	gate     callGate

	setsErrorContentType bool // Orthanc labels the body of any status but 200 as text/plain
	logsThreadNames      bool // Orthanc's log shows thread names
	logsPluginNames      bool // Orthanc's log shows plugin names
	canStream            bool // Orthanc can stream a response

	// decodesQueries is true if Orthanc is known to decode the query of an HTTP client. In older
	// versions that depends on the web server library with which Orthanc was built.
	decodesQueries bool
	// queuesJobEvents is true if Orthanc reports jobs from a thread of its own. Otherwise a call about a
	// job can wait for the stop callback, which must then not wait for that call.
	queuesJobEvents bool
}

func newOrthancSDK(context *C.OrthancPluginContext) *orthancSDK {
	wrapped := C.oauthWrapContext(context) // It unblocks signals and catches exceptions; see abi.h.
	o := &orthancSDK{context: &wrapped.context}
	o.setsErrorContentType = o.versionAtLeast(1, 12, 2)
	o.logsThreadNames = o.versionAtLeast(1, 12, 2)
	o.logsPluginNames = o.versionAtLeast(1, 12, 4)
	o.canStream = o.versionAtLeast(1, 12, 6)
	o.decodesQueries = o.versionAtLeast(1, 13, 0)
	o.queuesJobEvents = o.versionAtLeast(1, 12, 2)
	return o
}

// versionAtLeast reports whether Orthanc has the given version or a newer one. A mainline build
// counts as newer than any release.
func (o *orthancSDK) versionAtLeast(major, minor, revision C.int32_t) bool {
	return C.OrthancPluginCheckVersionAdvanced(o.context, major, minor, revision) != 0
}

// withContext calls f with the plugin context. After detach it returns errDetached instead.
func (o *orthancSDK) withContext(f func(*C.OrthancPluginContext) error) error {
	o.mu.RLock()
	defer o.mu.RUnlock()
	if o.context == nil || o.detached.Load() {
		return errDetached
	}
	return f(o.context)
}

// withDatabase is withContext for a call that may use Orthanc's database.
func (o *orthancSDK) withDatabase(kind callKind, f func(*C.OrthancPluginContext) error) error {
	return o.gate.Run(kind, func() error { return o.withContext(f) })
}

// detach invalidates the plugin context. It polls with TryLock because a waiting writer would block
// new readers, and the running call that it waits for may depend on one of them.
func (o *orthancSDK) detach() {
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
func (o *orthancSDK) Log(level slog.Level, line string) {
	text := C.CString(line)
	defer C.free(unsafe.Pointer(text))
	_ = o.withContext(func(context *C.OrthancPluginContext) error { // After detach there is no log to write to.
		if o.logsThreadNames {
			C.oauthNameThread(context)
		}
		switch {
		case o.logsPluginNames:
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

// orthancLevel converts a log level to the value that Orthanc's LogMessage expects.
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

// Configuration implements orthancHost. The result contains passwords and must never be logged.
func (o *orthancSDK) Configuration() (conf []byte, err error) {
	err = o.withContext(func(context *C.OrthancPluginContext) error {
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

// Arguments implements orthancHost.
func (o *orthancSDK) Arguments() (all []string) {
	_ = o.withContext(func(context *C.OrthancPluginContext) error { // After detach the list is empty.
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

// Call implements restAPI.
func (o *orthancSDK) Call(method, uri string, body []byte) (response []byte, err error) {
	curi, cbody, size := C.CString(uri), C.CBytes(body), C.uint32_t(len(body))
	defer C.free(unsafe.Pointer(curi))
	defer C.free(cbody)
	err = o.withDatabase(kindOfURI(uri), func(context *C.OrthancPluginContext) error {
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
		if err := errorFromCode(context, code); err != nil {
			return err
		}
		defer C.OrthancPluginFreeMemoryBuffer(context, &target)
		response = bytes.Clone(unsafe.Slice((*byte)(target.data), target.size)) // C.GoBytes is limited to 2 GiB.
		return nil
	})
	return response, err
}

// Do implements orthanc.API. Unlike Call, it passes headers in both directions, and it bypasses
// the routes of other plugins unless the request is for one of them.
func (o *orthancSDK) Do(request orthanc.Request) (response orthanc.Response, err error) {
	uri, body := C.CString(request.URI), C.CBytes(request.Body)
	defer C.free(unsafe.Pointer(uri))
	defer C.free(body)
	key, value, headerCount := C.CString("if-match"), C.CString(request.IfMatch), C.uint32_t(min(len(request.IfMatch), 1))
	defer C.free(unsafe.Pointer(key))
	defer C.free(unsafe.Pointer(value))
	var afterPlugins C.uint8_t
	if request.OfPlugin {
		afterPlugins = 1
	}
	err = o.withDatabase(kindOfURI(request.URI), func(context *C.OrthancPluginContext) error {
		var content, header C.OrthancPluginMemoryBuffer
		var status C.uint16_t
		code := C.OrthancPluginCallRestApi(context, &content, &header, &status, sdkMethods[request.Method], uri,
			headerCount, &key, &value, body, C.uint32_t(len(request.Body)), afterPlugins)
		defer C.OrthancPluginFreeMemoryBuffer(context, &content)
		defer C.OrthancPluginFreeMemoryBuffer(context, &header)
		switch {
		case code == C.OrthancPluginErrorCode_UnknownResource, code == C.OrthancPluginErrorCode_InexistentItem, status == http.StatusNotFound:
			return orthanc.ErrNotFound
		case code == C.OrthancPluginErrorCode_Revision, status == http.StatusConflict:
			return orthanc.ErrConflict
		case code != C.OrthancPluginErrorCode_Success:
			return errorFromCode(context, code)
		case status >= http.StatusMultipleChoices:
			return fmt.Errorf("orthanc responded with status %d", int(status))
		}
		var fields struct{ ETag string }
		_ = json.Unmarshal(unsafe.Slice((*byte)(header.data), header.size), &fields) // Most responses have no ETag.
		response = orthanc.Response{ETag: fields.ETag, Body: bytes.Clone(unsafe.Slice((*byte)(content.data), content.size))}
		return nil
	})
	return response, err
}

var sdkMethods = map[string]C.OrthancPluginHttpMethod{
	http.MethodGet: C.OrthancPluginHttpMethod_Get, http.MethodPost: C.OrthancPluginHttpMethod_Post,
	http.MethodPut: C.OrthancPluginHttpMethod_Put, http.MethodDelete: C.OrthancPluginHttpMethod_Delete,
}

// GlobalProperty implements orthanc.Properties.
func (o *orthancSDK) GlobalProperty(id int) (text string, err error) {
	none := C.CString("")
	defer C.free(unsafe.Pointer(none))
	err = o.withDatabase(propertyCall, func(context *C.OrthancPluginContext) error {
		value := C.OrthancPluginGetGlobalProperty(context, C.int32_t(id), none)
		if value == nil {
			return errors.New("orthanc's database does not respond")
		}
		defer C.OrthancPluginFreeString(context, value)
		text = C.GoString(value)
		return nil
	})
	return text, err
}

// SetGlobalProperty implements orthanc.Properties.
func (o *orthancSDK) SetGlobalProperty(id int, text string) error {
	value := C.CString(text)
	defer C.free(unsafe.Pointer(value))
	return o.withDatabase(propertyCall, func(context *C.OrthancPluginContext) error {
		return errorFromCode(context, C.OrthancPluginSetGlobalProperty(context, C.int32_t(id), value))
	})
}

func errorFromCode(context *C.OrthancPluginContext, code C.OrthancPluginErrorCode) error {
	if code == C.OrthancPluginErrorCode_Success {
		return nil
	}
	return fmt.Errorf("orthanc error %d: %s", int(code), C.GoString(C.OrthancPluginGetErrorDescription(context, code)))
}

// SetGauge implements orthancHost.
func (o *orthancSDK) SetGauge(name string, value float64) {
	if math.IsNaN(value) {
		return
	}
	cname := C.CString(name)
	defer C.free(unsafe.Pointer(cname))
	_ = o.withContext(func(context *C.OrthancPluginContext) error {
		C.OrthancPluginSetMetricsValue(context, cname, C.float(value), C.OrthancPluginMetricsType_Default)
		return nil
	})
}

// Getenv implements processEnv.
func (o *orthancSDK) Getenv(name string) string {
	cname := C.CString(name)
	defer C.free(unsafe.Pointer(cname))
	return C.GoString(C.getenv(cname))
}

// Setenv implements processEnv. It is called only during Initialize, when no
// other thread of Orthanc reads the environment yet.
func (o *orthancSDK) Setenv(name, value string) error {
	cname, cvalue := C.CString(name), C.CString(value)
	defer C.free(unsafe.Pointer(cname))
	defer C.free(unsafe.Pointer(cvalue))
	if rc, err := C.setenv(cname, cvalue, 1); rc != 0 {
		return err
	}
	return nil
}

// sendResponse writes a buffered response to the output of a REST callback.
func (o *orthancSDK) sendResponse(output *C.OrthancPluginRestOutput, a restResponse) {
	body := C.CBytes(a.body)
	defer C.free(body)
	_ = o.withContext(func(context *C.OrthancPluginContext) error {
		for name, values := range a.headersToSet(o.setsErrorContentType) {
			setHeader(context, output, name, strings.Join(values, ", "))
		}
		sendBody(context, output, a, body)
		return nil
	})
}

func sendBody(context *C.OrthancPluginContext, output *C.OrthancPluginRestOutput, a restResponse, body unsafe.Pointer) {
	size := C.uint32_t(len(a.body))
	switch a.status {
	case http.StatusOK:
		mime := C.CString(a.header.Get("Content-Type"))
		defer C.free(unsafe.Pointer(mime))
		C.OrthancPluginAnswerBuffer(context, output, body, size, mime)
	case http.StatusMethodNotAllowed: // The SDK has a separate call for this status, without a body.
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
