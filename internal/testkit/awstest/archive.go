package awstest

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// Archive is a fake of AWS HealthImaging that follows its Developer Guide. It discards the content
// of uploads.
type Archive struct {
	Cloud       *Cloud
	DemandHash  bool          // reject UNSIGNED-PAYLOAD
	ClockOffset time.Duration // how far its clock is ahead
	Issuer      string        // issuer of the bearer tokens that the data store accepts; none if empty
	mu          sync.Mutex
	uploads     []int64
	lastPayload string
}

// maxUpload is HealthImaging's size limit for an upload, in bytes (Developer Guide, "Storing
// instances with STOW-RS").
const maxUpload = 1e9

// Uploads returns the sizes of the accepted uploads, and the X-Amz-Content-Sha256 header of the
// last one.
func (a *Archive) Uploads() (sizes []int64, payload string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.uploads), a.lastPayload
}

// ServeHTTP implements http.Handler.
func (a *Archive) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	now := time.Now().Add(a.ClockOffset)
	w.Header().Set("Date", now.UTC().Format(http.TimeFormat))
	sum := sha256.New()
	size, readErr := io.Copy(sum, r.Body)
	name, message := a.authenticate(r, hex.EncodeToString(sum.Sum(nil)), now)
	if name != "" {
		w.Header().Set("X-Amzn-Errortype", name+":http://internal.amazon.com/coral/com.amazon.coral.service/")
		writeJSON(w, http.StatusForbidden, map[string]string{"message": message})
		return
	}
	parts := strings.Split(strings.Trim(r.URL.Path, "/"), "/") // datastore, id, studies, ...
	switch {
	case readErr != nil:
		writeJSON(w, http.StatusBadRequest, map[string]string{"message": "Body ended early"})
	case r.Method == http.MethodPost && r.ContentLength < 0: // the guide's example sends a length
		writeJSON(w, http.StatusLengthRequired, map[string]string{"message": "Content-Length is required"})
	case r.Method == http.MethodPost && size > maxUpload: // The guide does not name the status for this case; 413 is a guess.
		writeJSON(w, http.StatusRequestEntityTooLarge, map[string]string{"message": "Request Too Long"})
	case r.Method == http.MethodPost:
		a.mu.Lock()
		a.uploads, a.lastPayload = append(a.uploads, size), r.Header.Get("X-Amz-Content-Sha256")
		a.mu.Unlock()
		writeJSON(w, http.StatusOK, map[string]any{})
	case len(parts) == 4 || len(parts) == 6: // "Retrieving DICOM data" offers neither whole studies nor whole series
		writeJSON(w, http.StatusNotFound, map[string]string{"message": "Not Found"})
	default:
		writeJSON(w, http.StatusOK, []any{})
	}
}

// authenticate returns AWS's error type and message if the request is rejected, and otherwise two
// empty strings. A bearer token takes precedence over a signature ("Using AWS Lambda authorizers").
func (a *Archive) authenticate(r *http.Request, hash string, now time.Time) (name, message string) {
	if token, isBearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "); isBearer {
		if a.Issuer == "" || !a.validateBearerToken(token, now) {
			return "AccessDeniedException", "The token is not valid for this data store" // the guide names no status or text
		}
		return "", ""
	}
	return a.verifySignature(r, hash, now)
}

// validateBearerToken performs HealthImaging's own checks ("Token Validation Rules"), and then
// checks the issuer as an authorizer would.
func (a *Archive) validateBearerToken(token string, now time.Time) bool {
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return false
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	var claims struct {
		Iss           string
		Exp, Nbf, Iat int64
	}
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return false
	}
	issued := time.Unix(claims.Iat, 0)
	return now.Before(time.Unix(claims.Exp, 0)) && !now.Before(time.Unix(claims.Nbf, 0)) &&
		!now.Before(issued) && now.Sub(issued) <= 12*time.Hour && claims.Iss == a.Issuer
}

// verifySignature checks a signature (IAM User Guide, "Create a signed AWS API request").
func (a *Archive) verifySignature(r *http.Request, hash string, now time.Time) (name, message string) {
	var key, signed, signature string
	fields := strings.FieldsFunc(strings.TrimPrefix(r.Header.Get("Authorization"), "AWS4-HMAC-SHA256 "), func(c rune) bool { return c == ',' || c == ' ' })
	for _, field := range fields {
		switch k, v, _ := strings.Cut(field, "="); k {
		case "Credential":
			key = v
		case "SignedHeaders":
			signed = v
		case "Signature":
			signature = v
		}
	}
	key, scope, _ := strings.Cut(key, "/")
	at, err := time.Parse("20060102T150405Z", r.Header.Get("X-Amz-Date"))
	s, known := a.Cloud.LookupSession(key)
	switch {
	case signature == "" || err != nil:
		return "MissingAuthenticationTokenException", "Missing Authentication Token"
	case now.Sub(at).Abs() > 5*time.Minute:
		return "InvalidSignatureException", "Signature expired: " + at.String() + " is now earlier than it may be"
	case !known || r.Header.Get("X-Amz-Security-Token") != s.Token:
		return "UnrecognizedClientException", "The security token included in the request is invalid."
	case !time.Now().Before(s.ExpiresAt):
		return "ExpiredTokenException", "The security token included in the request is expired"
	}
	payload := hash
	if declared := r.Header.Get("X-Amz-Content-Sha256"); declared == "UNSIGNED-PAYLOAD" && !a.DemandHash {
		payload = declared
	}
	if !hmac.Equal([]byte(signature), []byte(expectedSignature(r, s.Secret, scope, signed, payload))) {
		return "InvalidSignatureException", "The request signature we calculated does not match the signature you provided."
	}
	return "", ""
}

// expectedSignature computes the correct signature for the request as it was received.
func expectedSignature(r *http.Request, secret, scope, signed, payload string) string {
	path, query, _ := strings.Cut(r.RequestURI, "?")
	pairs := strings.Split(query, "&")
	slices.Sort(pairs)
	var headers strings.Builder
	for name := range strings.SplitSeq(signed, ";") {
		value := strings.Join(r.Header.Values(name), ",")
		if name == "host" {
			value = r.Host
		}
		fmt.Fprintf(&headers, "%s:%s\n", name, value)
	}
	doubleEscapedPath := strings.ReplaceAll(url.PathEscape(path), "%2F", "/")
	canonical := strings.Join([]string{r.Method, doubleEscapedPath, strings.Join(pairs, "&"), headers.String(), signed, payload}, "\n")
	sum := sha256.Sum256([]byte(canonical))
	key := []byte("AWS4" + secret)
	for _, part := range append(strings.Split(scope, "/"), strings.Join([]string{"AWS4-HMAC-SHA256", r.Header.Get("X-Amz-Date"), scope, hex.EncodeToString(sum[:])}, "\n")) {
		h := hmac.New(sha256.New, key)
		h.Write([]byte(part))
		key = h.Sum(nil)
	}
	return hex.EncodeToString(key)
}
