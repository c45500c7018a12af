package demo

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"text/tabwriter"
)

// summaryRow is one line of the final table.
type summaryRow struct {
	Instance string `json:"instance"`
	Sends    int64  `json:"sends"`
	tokenCounters
	Killed bool `json:"killed,omitempty"`
}

// summarize prints the final table and runs three checks. The instances' counts of token requests
// must add up to the identity provider's count. That count must be the expected one. No log may
// contain a secret.
func (dr *demoRun) summarize(ctx context.Context) error {
	rows := make([]summaryRow, 0, len(dr.members))
	acquisitions := 0
	for _, m := range dr.members {
		if !m.killed {
			if _, err := m.readCounters(ctx); err != nil {
				return err
			}
		}
		rows = append(rows, summaryRow{Instance: m.name, Sends: m.sends.Load(), tokenCounters: m.lastCounters, Killed: m.killed})
		acquisitions += m.lastCounters.Acquisitions
	}
	total := dr.idp.Counts().Total
	dr.printEvent(progressEvent{Text: dr.formatTable(rows, total), Data: map[string]any{"instances": rows, "idp_total": total}})
	if acquisitions != total {
		return fmt.Errorf("the instances report %d token requests, but the identity provider counted %d", acquisitions, total)
	}
	if err := dr.checkTokenRequests(); err != nil {
		return err
	}
	return dr.checkLogsForSecrets()
}

// formatTable formats the final table as text.
func (dr *demoRun) formatTable(rows []summaryRow, total int) string {
	var out bytes.Buffer
	w := tabwriter.NewWriter(&out, 0, 0, 2, ' ', tabwriter.AlignRight)
	shared, hits := "a peer", func(c tokenCounters) int { return c.Peer }
	if dr.opts.Backend == redisBackend {
		shared, hits = "Redis", func(c tokenCounters) int { return c.Redis }
	}
	// The headings take two lines, so that the table fits into 80 columns.
	_, _ = fmt.Fprint(w, "\t\ttoken from\ttoken from\ttoken\t\n")
	_, _ = fmt.Fprintf(w, "instance\tuploads\town cache\t%s\trequests\t\n", shared)
	for _, r := range rows {
		note := ""
		if r.Killed {
			note = "   killed"
		}
		_, _ = fmt.Fprintf(w, "%s\t%d\t%d\t%d\t%d\t%s\n", r.Instance, r.Sends, r.Local, hits(r.tokenCounters), r.Acquisitions, note)
	}
	_, _ = fmt.Fprintf(w, "total at the provider\t\t\t\t%d\t\n", total)
	_ = w.Flush() // writing to a buffer cannot fail
	return out.String()
}

// checkLogsForSecrets returns an error if the log of any process contains one of the demo's tokens
// or secrets.
func (dr *demoRun) checkLogsForSecrets() error {
	secrets := append(dr.idp.Tokens(), dr.settings.gossipSecret)
	secrets = append(secrets, dr.settings.client.Secrets...)
	lines := 0
	for _, p := range dr.fleet.Processes() {
		file, err := os.Open(filepath.Join(dr.fleet.Dir(), p.Name+".log"))
		if err != nil {
			return fmt.Errorf("read log: %w", err)
		}
		n, err := scanForSecrets(file, secrets)
		_ = file.Close()
		if err != nil {
			return fmt.Errorf("log of %s: %w", p.Name, err)
		}
		lines += n
	}
	dr.printf("", "checked %d log lines: none contains a token or a secret", lines)
	return nil
}

// scanForSecrets returns an error if a log contains one of the secrets. It also returns how many
// lines it read.
func scanForSecrets(log *os.File, secrets []string) (lines int, err error) {
	in := bufio.NewScanner(log)
	in.Buffer(nil, 1<<20)
	for in.Scan() {
		lines++
		for _, secret := range secrets {
			if bytes.Contains(in.Bytes(), []byte(secret)) {
				return lines, errors.New("it contains a token or a secret")
			}
		}
	}
	return lines, in.Err()
}
