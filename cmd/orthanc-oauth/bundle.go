package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/app/bundle"
	"orthanc-oauth/internal/util/sanitize"
)

// fetchBundleFiles fetches the contents of bundle.RouteFiles from an instance. If a request fails, its
// file holds the error instead.
func (c *instanceClient) fetchBundleFiles(ctx context.Context, url string) map[string][]byte {
	files := make(map[string][]byte)
	for _, name := range bundle.RouteFiles() {
		route, _, _ := strings.Cut(name, ".")
		body, err := c.fetchResponseBody(ctx, http.MethodGet, url+"/dicomweb-oauth/"+route)
		if err != nil {
			body = []byte("no response: " + err.Error() + "\n")
		}
		files[name] = body
	}
	return files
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
	files := map[string][]byte{"versions.json": indentedJSON(readBuildInfo())}
	for i, result := range results {
		var text bytes.Buffer
		if err := printDoctor(&text, []doctorResult{result}, asciiMarks); err != nil {
			return err
		}
		result.files["doctor.json"], result.files["doctor.txt"] = indentedJSON(result), text.Bytes()
		for file, content := range result.files {
			files[fmt.Sprintf("instance-%d/%s", i+1, file)] = content
		}
	}
	archive, err := bundle.Pack(files)
	if err != nil {
		return err
	}
	err = writeFileDurably(name, string(archive), secretMode, false)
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
