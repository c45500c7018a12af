//go:build chaos

package alone

import (
	"compress/gzip"
	"fmt"
	"strconv"
	"strings"
	"time"
)

// storedResponse is the response of an archive that has stored the study (DICOM PS3.18, 10.5.3).
// Queries get it too, because the test only checks that it arrives unchanged.
const storedResponse = `{"00081199":{"vr":"SQ","Value":[{"00081155":{"vr":"UI","Value":["1.2.3"]}},{"00081155":{"vr":"UI","Value":["1.2.4"]}}]}}`

const (
	statusOK    = "HTTP/1.1 200 OK\r\n"
	typeJSON    = "Content-Type: application/dicom+json\r\n"
	typeHTML    = "Content-Type: text/html\r\n"
	chunked     = "Transfer-Encoding: chunked\r\n"
	emptyBody   = "Content-Length: 0\r\n\r\n"
	xmlPrologue = "Content-Type: application/dicom+xml\r\n\r\n<?xml version='1.0'?>"
	xmlItem     = "<Item number='1'><DicomAttribute tag='00081155' vr='UI'><Value number='1'>1.2.3</Value></DicomAttribute></Item>"
)

var (
	storedBody  = "Content-Length: " + strconv.Itoa(len(storedResponse)) + "\r\n\r\n" + storedResponse // the last header line and the body of a normal response
	goodArchive = respondWith(statusOK + typeJSON + storedBody)
	chunkedBody = fmt.Sprintf("\r\n%x\r\n%s\r\n0\r\n\r\n", len(storedResponse), storedResponse)
)

// unusualResponseRows are unusual responses that libcurl accepts.
var unusualResponseRows = []comparisonRow{
	{name: "plain", archive: goodArchive},
	{name: "chunked twice", archive: respondWith(statusOK + typeJSON + chunked + chunked + chunkedBody)},               // spring-projects/spring-boot#37646
	{name: "identity", archive: respondAndClose(statusOK + typeJSON + "Transfer-Encoding: identity\r\n" + storedBody)}, // valyala/fasthttp#1909
	{name: "same length twice in a line", archive: respondWith(statusOK + typeJSON + strings.Replace(storedBody, "\r", ", "+strconv.Itoa(len(storedResponse))+"\r", 1))},
	{name: "header name with brackets", archive: respondWith(statusOK + typeJSON + "X-Trace[0]: 1\r\n" + storedBody)},
	{name: "header name in Latin-1", archive: respondWith(statusOK + typeJSON + "X-Gr\xf6\xdfe: 1\r\n" + storedBody)}, // bogdanfinn/tls-client#150
	{name: "control character in a value", archive: respondWith(statusOK + typeJSON + "X-Note: a\x01b\r\n" + storedBody)},
	{name: "chunks ended by LF", archive: respondWith(statusOK + typeJSON + chunked + strings.ReplaceAll(chunkedBody, "\r", "")), wantError: "not valid HTTP.*may have been stored"},
	{name: "JSON typed as HTML", archive: respondWith(statusOK + typeHTML + storedBody)}, // Flask's and Django's default type for a string
	{name: "empty 204 typed as HTML", archive: respondWith("HTTP/1.1 204 No Content\r\n" + typeHTML + "\r\n"), curl: true},
	{name: "empty 200 typed as HTML", archive: respondWith(statusOK + typeHTML + emptyBody), curl: true},

	{name: "blank before a colon", archive: respondWith(statusOK + typeJSON + "Set-Cookie : a=b\r\n" + storedBody)}, // dotnet/corefx#9208
	{name: "folded header line", archive: respondWith(statusOK + typeJSON + "X-Note: a\r\n b\r\n" + storedBody)},
	{name: "header lines ended by LF", archive: respondWith(strings.ReplaceAll(statusOK+typeJSON+storedBody, "\r", ""))},
	{name: "header in lower case", archive: respondWith(statusOK + strings.ToLower(typeJSON+chunked) + chunkedBody)},
	{name: "header line of 90 KiB", archive: respondWith(statusOK + typeJSON + "X-Debug: " + strings.Repeat("a", 90<<10) + "\r\n" + storedBody)},
	{name: "header of 200 KiB", archive: respondWith(statusOK + typeJSON + strings.Repeat("X-Debug: "+strings.Repeat("a", 1<<10)+"\r\n", 200) + storedBody)},
	{name: "two types", archive: respondWith(statusOK + typeJSON + "Content-Type: text/plain\r\n" + storedBody)},
	{name: "no type", archive: respondWith(statusOK + storedBody)},
	{name: "201 Created", archive: respondWith("HTTP/1.1 201 Created\r\n" + typeJSON + storedBody)},
	{name: "203 of a proxy that has changed the answer", archive: respondWith("HTTP/1.1 203 Non-Authoritative Information\r\n" + typeJSON + storedBody)},
	{name: "no reason phrase", archive: respondWith("HTTP/1.1 200 \r\n" + typeJSON + storedBody)},                             // Tomcat 8.5, sendReasonPhrase
	{name: "no blank after the status", archive: respondWith("HTTP/1.1 200\r\n" + typeJSON + storedBody)},                     // cmullaparthi/ibrowse#16
	{name: "HTTP 1.0 without a length", archive: respondAndClose("HTTP/1.0 200 OK\r\n" + typeJSON + "\r\n" + storedResponse)}, // Python's http.server
	{name: "end of the connection as end of the answer", archive: respondAndClose(statusOK + typeJSON + "\r\n" + storedResponse), query: true},
	{name: "trailer", archive: respondWith(statusOK + typeJSON + chunked + "Trailer: X-Sum\r\n" + strings.TrimSuffix(chunkedBody, "\r\n") + "X-Sum: 1\r\n\r\n")},
	{name: "chunk with an extension", archive: respondWith(statusOK + typeJSON + chunked + strings.Replace(chunkedBody, "\r\n{", ";a=b\r\n{", 1))},
	{name: "100 Continue with header fields", archive: respondWith("HTTP/1.1 100 Continue\r\nConnection: Keep-Alive\r\nContent-Length: 0\r\n\r\n" + statusOK + typeJSON + storedBody)}, // xrootd/xrootd#1120
	{name: "102 Processing again and again", archive: respondWith(strings.Repeat("HTTP/1.1 102 Processing\r\n\r\n", 20) + statusOK + typeJSON + storedBody)},
	{name: "compressed without Accept-Encoding", archive: respondAndClose(statusOK + typeJSON + "Content-Encoding: gzip\r\n\r\n" + gzipString(storedResponse)), curl: true}, // mnutt/davros#94
	{name: "byte order mark", archive: respondWith(statusOK + typeJSON + chunked + fmt.Sprintf("\r\n3\r\n\ufeff\r\n%s", chunkedBody[2:]))},
	{name: "XML with single quotes", curl: true, archive: respondAndClose(statusOK + xmlPrologue + "<NativeDicomModel><DicomAttribute tag='00081199' vr='SQ'>" + xmlItem + xmlItem + "</DicomAttribute></NativeDicomModel>")},
	{name: "query without a match, 204", query: true, archive: respondWith("HTTP/1.1 204 No Content\r\n\r\n")},                                                                   // dcm4che/dcm4chee-arc-light#477
	{name: "query without a match, empty HTML", query: true, archive: respondWith(statusOK + typeHTML + emptyBody)},                                                              // ImagingDataCommons/slim#51
	{name: "redirect to a slash", query: true, archive: respondIf(lacksTrailingSlash, movedTo+"/dicom-web/studies/\r\n"+emptyBody)},                                              // Django, APPEND_SLASH
	{name: "upload redirected to a slash", curl: true, archive: respondIf(lacksTrailingSlash, "HTTP/1.1 307 Temporary Redirect\r\nLocation: /dicom-web/studies/\r\n"+emptyBody)}, // FastAPI, redirect_slashes
	{name: "redirect without a path", query: true, archive: respondIf(lacksTrailingSlash, movedTo+"studies/\r\n"+emptyBody)},
}

const movedTo = "HTTP/1.1 301 Moved Permanently\r\nLocation: "

func lacksTrailingSlash(x *rawExchange) bool { return !strings.HasSuffix(x.URL.Path, "/") }

func gzipString(text string) string {
	var out strings.Builder
	w := gzip.NewWriter(&out)
	_, _ = w.Write([]byte(text)) // writing to memory cannot fail
	_ = w.Close()
	return out.String()
}

// timingRows are archives that are slow or busy, or that respond early.
var timingRows = []comparisonRow{
	{name: "archive answers 320 s after the upload", slow: true, archive: func(x *rawExchange) {
		x.drainBody()
		time.Sleep(320 * time.Second)
		goodArchive(x)
	}},
	{name: "archive pauses for 150 s in a retrieval", slow: true, query: true, archive: func(x *rawExchange) {
		x.write(statusOK + typeJSON + storedBody[:len(storedBody)-20])
		time.Sleep(150 * time.Second)
		x.write(storedBody[len(storedBody)-20:])
	}},
	{name: "503 with Retry-After", onlyProductDelivers: true, archive: respondIf(isFirstRequest, "HTTP/1.1 503 Service Unavailable\r\nRetry-After: 1\r\n"+emptyBody)},
	{name: "429 with Retry-After", onlyProductDelivers: true, archive: respondIf(isFirstRequest, "HTTP/1.1 429 Too Many Requests\r\nRetry-After: 1\r\n"+emptyBody)},
	{name: "answer before the upload", archive: func(x *rawExchange) { x.write(statusOK + typeJSON + storedBody) }},
	{name: "answer byte by byte", archive: func(x *rawExchange) {
		x.drainBody()
		for _, letter := range statusOK + typeJSON + storedBody {
			x.write(string(letter))
		}
	}},
	// curl/curl#4949
	{name: "417 to Expect", archive: respondIf(func(x *rawExchange) bool { return x.Header.Get("Expect") != "" }, "HTTP/1.1 417 Expectation Failed\r\n"+emptyBody)},
	// AWS WAF, NoUserAgent_HEADER
	{name: "refusal without User-Agent", curl: true, archive: respondIf(func(x *rawExchange) bool { return x.UserAgent() == "" }, "HTTP/1.1 403 Forbidden\r\n"+emptyBody)},
	{name: "archive ignores Expect", archive: func(x *rawExchange) { // yhirose/cpp-httplib#349
		x.Header.Del("Expect")
		goodArchive(x)
	}},
}

func isFirstRequest(x *rawExchange) bool { return x.nth == 1 }

// errorMessageRows are requests that fail with every client. The product must name the cause.
var errorMessageRows = []comparisonRow{
	{name: "token too long for Node.js", wantError: "header|token", archive: respondAndClose("HTTP/1.1 431 Request Header Fields Too Large\r\nConnection: close\r\n\r\n")},
	{name: "study too large for nginx", wantError: "too large|larger", archive: nginxErrorPage("413 Request Entity Too Large", "")},
	{name: "nginx without its archive", wantError: "gateway|behind", archive: nginxErrorPage("502 Bad Gateway", "")},
	{name: "one of two refused, without a UID", wantError: "1 of the 2", archive: respondAndClose(statusOK + typeJSON + "\r\n" + oneRejectedResponse)},
	{name: "one of two refused, compressed", wantError: "1 of the 2", archive: respondAndClose(statusOK + typeJSON + "Content-Encoding: gzip\r\n\r\n" + gzipString(oneRejectedResponse))},
	{name: "one of two refused, XML with single quotes", wantError: "1 of the 2", archive: respondAndClose(statusOK + xmlPrologue +
		"<NativeDicomModel><DicomAttribute tag='00081198' vr='SQ'>" + xmlItem + "</DicomAttribute><DicomAttribute tag='00081199' vr='SQ'>" + xmlItem + "</DicomAttribute></NativeDicomModel>")},
}

// oneRejectedResponse is the response of an archive that has stored only one of two instances.
const oneRejectedResponse = `{"00081198":{"vr":"SQ","Value":[{"00081197":{"vr":"US","Value":[272]}}]},"00081199":{"vr":"SQ","Value":[{"00081155":{"vr":"UI","Value":["1.2.3"]}}]}}`

// nginxErrorPage responds with nginx's error page for the status.
func nginxErrorPage(status, more string) archiveBehaviour {
	return respondAndClose("HTTP/1.1 " + status + "\r\nServer: nginx\r\n" + typeHTML + "\r\n<html>\r\n<head><title>" + status + "</title></head>\r\n<body>\r\n" +
		"<center><h1>" + status + "</h1></center>\r\n<center>" + more + "</center>\r\n<hr><center>nginx</center>\r\n</body>\r\n</html>\r\n")
}
