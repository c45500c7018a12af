package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/atomicfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/report"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/bundle"
	"orthanc-oauth/internal/util/sanitize"
)

// fetchBundleFiles fetches the contents of bundle.RouteFiles from an instance. If a request fails, its
// file holds the error instead.
func fetchBundleFiles(ctx context.Context, c *apiclient.Client, url string) map[string][]byte {
	files := make(map[string][]byte)
	for _, name := range bundle.RouteFiles() {
		route, _, _ := strings.Cut(name, ".")
		body, err := c.FetchResponseBody(ctx, http.MethodGet, url+"/dicomweb-oauth/"+route)
		if err != nil {
			body = []byte("no response: " + err.Error() + "\n")
		}
		files[name] = body
	}
	return files
}

// writeBundle writes the support bundle to a new file. On failure, it leaves no file behind.
func writeBundle(cmd *cobra.Command, name string, results []report.DoctorResult) error {
	files := map[string][]byte{"versions.json": terminal.IndentedJSON(readBuildInfo())}
	for i, result := range results {
		var text bytes.Buffer
		if err := report.PrintDoctor(&text, []report.DoctorResult{result}, report.ASCIIMarks); err != nil {
			return err
		}
		result.Files["doctor.json"], result.Files["doctor.txt"] = terminal.IndentedJSON(result), text.Bytes()
		for file, content := range result.Files {
			files[fmt.Sprintf("instance-%d/%s", i+1, file)] = content
		}
	}
	archive, err := bundle.Pack(files)
	if err != nil {
		return err
	}
	err = atomicfile.Write(name, string(archive), atomicfile.SecretMode, false)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		err = failed.Err // drop the path, which the message below includes
	}
	if errors.Is(err, fs.ErrExist) {
		err = errors.New("the file already exists; choose another name")
	}
	if err != nil {
		return fmt.Errorf("cannot write %s: %w", name, err)
	}
	cmd.PrintErrf("Support bundle written to %s\n", sanitize.Line(name))
	return nil
}
