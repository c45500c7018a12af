package main

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/doctor"
	"orthanc-oauth/internal/app/node"
	"orthanc-oauth/internal/util/requestid"
	"orthanc-oauth/internal/util/sanitize"
)

// doctorTimeout is how long to wait for an instance, whose checks take at most 15 s.
const doctorTimeout = 20 * time.Second

type doctorOptions struct {
	clientOptions
	pre, bundle string
}

func newDoctorCommand() *cobra.Command {
	var opts doctorOptions
	cmd := &cobra.Command{
		Use:   "doctor [URL...]",
		Short: "Find out what is wrong, and how to fix it",
		Long: `Doctor makes running instances (plugins and sidecars) check everything that a transfer
needs: configuration and secret files; for each server the connection to its identity
provider and its archive, certificates, clocks, the token, and whether the archive accepts
it; sharing between the instances; disk space and open files.

With --pre it checks a configuration before anything is installed. For up to 15 s it runs
a temporary instance, which obtains tokens but joins no fleet. Run it on the machine, and as
the user, that Orthanc will use.

The doctor searches each archive for a study that does not exist. It shows no token and no
secret. A result is reused for 5 s.

--bundle writes a file for support, with this report, status, configuration, versions and
metrics. It contains host names, file names and client ids, but no secrets, tokens, user
names or patient data.`,
		Example: `  orthanc-oauth doctor
  orthanc-oauth doctor --user admin --password-file pw http://orthanc-1:8042 http://orthanc-2:8042

  # Before the installation
  orthanc-oauth doctor --pre /etc/orthanc

  # For a support case
  orthanc-oauth doctor --bundle orthanc-oauth.tar.gz`,
		RunE: func(cmd *cobra.Command, urls []string) error { return opts.run(cmd, urls) },
	}
	opts.configureCommand(cmd, doctorTimeout, "0 if nothing is wrong; 1 if something is, or if an instance does not answer.")
	cmd.Flags().StringVar(&opts.pre, "pre", "", "check this configuration (file or folder) instead of a running instance")
	cmd.Flags().StringVar(&opts.bundle, "bundle", "", "write a support bundle (.tar.gz) to this new file")
	return cmd
}

func (o doctorOptions) run(cmd *cobra.Command, urls []string) error {
	results, err := o.collectReports(cmd, urls)
	if err != nil {
		return err
	}
	err = printResults(cmd, o.clientOptions, results, func(w io.Writer, results []doctorResult) error {
		return printDoctor(w, results, marksForLocale(os.Getenv))
	})
	if o.bundle != "" && (err == nil || errors.Is(err, errReported)) {
		err = cmp.Or(writeBundle(cmd, o.bundle, results), err)
	}
	return err
}

func (o doctorOptions) collectReports(cmd *cobra.Command, urls []string) ([]doctorResult, error) {
	if o.pre == "" {
		return requestAll(cmd.Context(), o.clientOptions, urls, func(c *instanceClient, ctx context.Context, url string) doctorResult {
			return o.fetchReport(ctx, c, url)
		})
	}
	if len(urls) > 0 {
		return nil, errors.New("--pre examines a configuration: leave the URL out")
	}
	e, err := o.diagnoseOffline(cmd)
	return []doctorResult{e}, err
}

// doctorResult holds the doctor's report of one instance.
type doctorResult struct {
	resultHeader
	*doctor.Report

	files map[string][]byte // contents of the support bundle, by file name
}

func (e doctorResult) ok() bool { return e.Error == "" && e.Right }

func (o doctorOptions) fetchReport(ctx context.Context, c *instanceClient, url string) doctorResult {
	e := doctorResult{Report: new(doctor.Report)}
	if e.resultHeader = c.get(ctx, url, "doctor", e.Report); e.Error != "" {
		e.Report = nil
	}
	if o.bundle != "" {
		e.files = c.fetchBundleFiles(ctx, url)
	}
	return e
}

// diagnoseOffline runs the doctor on the configuration named by --pre, without a running instance.
func (o doctorOptions) diagnoseOffline(cmd *cobra.Command) (e doctorResult, err error) {
	conf, problems, err := loadAndValidate(cmd, false, o.pre)
	if err != nil {
		return e, err
	}
	e = doctorResult{resultHeader: resultHeader{URL: o.pre}, Report: new(doctor.Report), files: map[string][]byte{"configuration.json": indentedJSON(conf.Redacted())}}
	if conf.Idle != "" {
		problems = append(problems, &config.Error{Code: "configuration", Warning: config.Warning{Message: "the plugin would stay idle: " + conf.Idle}})
	}
	if len(problems) == 0 {
		ctx, stop := withStopSignals(cmd.Context())
		defer stop()
		*e.Report, err = node.Diagnose(ctx, conf, slog.New(slog.DiscardHandler))
		return e, err
	}
	failed := doctor.Group{Name: "configuration"}
	for _, p := range problems {
		failed.Findings = append(failed.Findings, doctor.Finding{Name: string(p.Code), State: doctor.StateFailed, Observed: p.String()})
	}
	e.Groups = []doctor.Group{failed}
	return e, nil
}

// asciiMarks mark the findings if the terminal cannot show Unicode.
var asciiMarks = map[doctor.State]string{doctor.StateOK: "ok", doctor.StateNote: "note", doctor.StateFailed: "WRONG"}

// marksForLocale returns Unicode marks for a UTF-8 locale, and asciiMarks otherwise.
func marksForLocale(getenv func(string) string) map[doctor.State]string {
	locale := strings.ToLower(cmp.Or(getenv("LC_ALL"), getenv("LC_CTYPE"), getenv("LANG")))
	if strings.Contains(locale, "utf-8") || strings.Contains(locale, "utf8") {
		return map[doctor.State]string{doctor.StateOK: "✓", doctor.StateNote: "·", doctor.StateFailed: "✗"}
	}
	return asciiMarks
}

func printDoctor(w io.Writer, results []doctorResult, marks map[doctor.State]string) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0) // a line without a tab resets the column widths
	for _, e := range results {
		fmt.Fprintln(t, sanitize.Line(e.URL))
		if e.Error != "" {
			fmt.Fprintf(t, "  %s  no answer: %s\n", marks[doctor.StateFailed], sanitize.Line(e.Error))
			continue
		}
		failed := 0
		for _, g := range e.Groups {
			fmt.Fprintf(t, "\n%s\n", sanitize.Line(g.Name))
			for _, f := range g.Findings {
				fmt.Fprintf(t, "  %s\t%s\t%s\n", marks[f.State], sanitize.Line(f.Name), sanitize.Line(f.Observed))
				if f.Fix != "" {
					fmt.Fprintf(t, "  \t\tdo: %s\n", sanitize.Line(f.Fix))
				}
				if f.State == doctor.StateFailed {
					failed++
				}
			}
		}
		summary := "Nothing is wrong."
		if failed > 0 {
			summary = pluralize(failed, "thing") + " to fix."
		}
		if _, err := fmt.Fprintf(t, "\n%s\n", summary); err != nil {
			return err
		}
	}
	return t.Flush()
}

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
	if userNameKey.MatchString(name) && text != "" || name == "said" || name == "request_id" && !requestid.IsMachineMade(text) {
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
