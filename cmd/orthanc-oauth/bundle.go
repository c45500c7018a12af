package main

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/sanitize"
)

// bundleFiles are the files of a support bundle. Each is named after the admin route whose response
// it holds.
var bundleFiles = []string{"status.json", "servers.json", "cluster.json", "failures.json", "configuration.json", "metrics.txt"}

// fetchBundleFiles fetches the contents of bundleFiles from an instance. If a request fails, its
// file holds the error instead.
func (c *instanceClient) fetchBundleFiles(ctx context.Context, url string) map[string][]byte {
	files := make(map[string][]byte)
	for _, name := range bundleFiles {
		route, _, _ := strings.Cut(name, ".")
		body, err := c.requestBody(ctx, http.MethodGet, url+"/dicomweb-oauth/"+route)
		if err != nil {
			body = []byte("no answer: " + err.Error() + "\n")
		}
		files[name] = body
	}
	return files
}

// secretPatterns match credentials. The admin routes do not return any, but error text from a
// remote server could repeat them, and a bundle is read by outsiders.
var secretPatterns = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(`://[^/\s"'@]*@`), "://[redacted]@"},
	{regexp.MustCompile(`eyJ[\w-]{8,}\.[\w-]+(\.[\w-]*)?`), "[redacted]"},
	{regexp.MustCompile(`(?i)\b(bearer|basic) +[\w.~+/=-]{12,}`), "$1 [redacted]"},
}

// userNameKey matches the settings and parameters whose value identifies a person.
var userNameKey = regexp.MustCompile(`(?i)(user(_?name)?|login_?hint)$`)

// redactBundleFile removes secrets and the names of users and patients from a file of the bundle.
// That includes all error text written by an archive.
func redactBundleFile(content []byte) []byte {
	var value any
	decoder := json.NewDecoder(bytes.NewReader(content))
	decoder.UseNumber()
	if json.Valid(content) && decoder.Decode(&value) == nil {
		return []byte(sanitize.Lines(string(indentedJSON(redactJSONValue("", value)))))
	}
	lines := strings.Split(string(content), "\n")
	for i, line := range lines {
		lines[i] = redactString("", line)
	}
	return []byte(sanitize.Lines(strings.Join(lines, "\n")))
}

// redactJSONValue redacts a decoded JSON value recursively. The value was found under the key name.
func redactJSONValue(name string, value any) any {
	switch v := value.(type) {
	case map[string]any:
		for name, element := range v {
			v[name] = redactJSONValue(name, element)
		}
	case []any:
		for i, element := range v {
			v[i] = redactJSONValue(name, element)
		}
	case string:
		return redactString(name, v)
	}
	return value
}

// redactString redacts a string that was found under the JSON key name, or under "" outside JSON.
func redactString(name, text string) string {
	if userNameKey.MatchString(name) && text != "" || name == "said" || name == "request_id" && !requestid.IsMachineGenerated(text) {
		return "[redacted]"
	}
	text = stripProviderText(text)
	for _, s := range secretPatterns {
		text = s.pattern.ReplaceAllString(text, s.replacement)
	}
	return text
}

var (
	// providerResponsePattern matches a provider's response inside an error message. The match ends
	// at this program's error code, or at the end of a truncated message.
	providerResponsePattern = regexp.MustCompile(`(?s)(token endpoint: status [0-9]{3}): (?:(.*)( \([A-Z]+-[0-9]{3}\))|(.*)$)`)

	// safePhrasePattern matches the parts of a response that cannot identify anyone: the error
	// codes of OAuth and Entra ID, and this program's own descriptions of an unusable response.
	safePhrasePattern = regexp.MustCompile(`\b(?:AADSTS[0-9]+|invalid_(?:client|scope|grant|request|target)|unauthorized_client|access_denied|unsupported_grant_type|` +
		`server_error|temporarily_unavailable|redirect not followed|body is not a JSON object|no access_token)\b`)
)

// stripProviderText removes the provider's free text from the error messages in text, because
// providers may name their users.
func stripProviderText(text string) string {
	return providerResponsePattern.ReplaceAllStringFunc(text, func(whole string) string {
		parts := providerResponsePattern.FindStringSubmatch(whole)
		phrases := slices.Compact(safePhrasePattern.FindAllString(parts[2]+parts[4], -1))
		return strings.TrimSuffix(parts[1]+": "+strings.Join(phrases, ", "), ": ") + parts[3]
	})
}

func indentedJSON(value any) []byte {
	text, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return []byte(err.Error())
	}
	return append(text, '\n')
}

// writeBundle writes the support bundle to a new file. On failure, it leaves no file behind.
func writeBundle(cmd *cobra.Command, name string, results []doctorResult) error {
	var b bytes.Buffer
	zipped := gzip.NewWriter(&b)
	archive := tar.NewWriter(zipped)
	err := addBundleFile(archive, "versions.json", indentedJSON(readBuildInfo()))
	for i, e := range results {
		var text bytes.Buffer
		err = errors.Join(err, printDoctor(&text, []doctorResult{e}, asciiMarks))
		e.files["doctor.json"], e.files["doctor.txt"] = indentedJSON(e), text.Bytes()
		for _, file := range slices.Sorted(maps.Keys(e.files)) {
			err = errors.Join(err, addBundleFile(archive, path.Join(fmt.Sprintf("instance-%d", i+1), file), e.files[file]))
		}
	}
	if err = errors.Join(err, archive.Close(), zipped.Close()); err != nil {
		return fmt.Errorf("make the bundle: %w", err)
	}
	err = writeFileDurably(name, b.String(), secretMode, false)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		err = failed.Err // drop the path, which the message below includes
	}
	if errors.Is(err, fs.ErrExist) {
		err = errors.New("it already exists; name another file")
	}
	if err != nil {
		return fmt.Errorf("write %s: %w; nothing of it was kept", name, err)
	}
	cmd.PrintErrf("Written: %s\n", sanitize.Line(name))
	return nil
}

func addBundleFile(archive *tar.Writer, name string, content []byte) error {
	content = redactBundleFile(content)
	header := &tar.Header{Name: "orthanc-oauth/" + name, Mode: int64(secretMode), Size: int64(len(content)), ModTime: time.Now()}
	if err := archive.WriteHeader(header); err != nil {
		return err
	}
	_, err := archive.Write(content)
	return err
}
