package report

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"orthanc-oauth/cmd/orthanc-oauth/internal/apiclient"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/ops/diagnosis"
	"orthanc-oauth/internal/util/hint"
	"orthanc-oauth/internal/util/jwt"
	"orthanc-oauth/internal/util/sanitize"
)

// TokenResult describes the token of one server on one instance.
type TokenResult struct {
	apiclient.ResultHeader
	Valid      bool                     `json:"valid"`
	ExpiresIn  int64                    `json:"expires_in"`         // seconds
	Lifetime   int64                    `json:"lifetime,omitempty"` // total lifetime in seconds
	Source     string                   `json:"source,omitempty"`
	Key        string                   `json:"key,omitempty"` // first 8 digits only
	Generation uint64                   `json:"generation,omitempty"`
	Claims     *jwt.Claims              `json:"claims,omitempty"`  // absent if the token is not a JWT
	Trouble    *diagnosis.ServerProblem `json:"trouble,omitempty"` // why no token can be acquired

	state string
}

// Succeeded implements apiclient.Result.
func (r TokenResult) Succeeded() bool { return r.Valid }

// NoServer is the error for a name that no server has.
var NoServer = hint.Do("no server of this name is configured; to list the servers, run: {command}", hint.Command{"servers"})

// FetchTokenInfo fetches what an instance knows about one server's token.
func FetchTokenInfo(ctx context.Context, c *apiclient.Client, url, server string) TokenResult {
	all := FetchServers(ctx, c, url)
	i := slices.IndexFunc(all.Servers, func(s diagnosis.ServerStatus) bool { return s.Name == server })
	if i < 0 {
		return TokenResult{URL: url, Error: cmp.Or(all.Error, terminal.AdviseIn(ctx, NoServer, url))}
	}
	s := all.Servers[i]
	result := TokenResult{
		ResultHeader: all.ResultHeader, Valid: s.TokenValid, ExpiresIn: s.ExpiresIn, Lifetime: s.Lifetime, Source: s.Source,
		Key: s.KeyPrefix, Generation: s.Generation, Claims: s.Claims, state: tokenState(s),
	}
	if s.Problem != nil && s.Problem.Side == "token" {
		result.Trouble = s.Problem
		result.Trouble.Advice = terminal.AdviseIn(ctx, s.Problem.Remedy, url)
	}
	return result
}

// showTokens shows the fields of each token, wrapped for the terminal.
func showTokens(w io.Writer, instances []TokenResult) error {
	page := terminal.NewPage(w)
	for _, result := range instances {
		grid := &terminal.Grid{Headings: make([]string, 2)}
		result.emitFields(func(name, text string) { grid.AddRow(name, cmp.Or(text, "none")) })
		page.AddParagraph(result.URL)
		page.AddDetailGrid(grid)
	}
	return page.Print()
}

// PrintTokens prints the expiry and the claims of each token.
func PrintTokens(w io.Writer, instances []TokenResult) error {
	if terminal.Width(w) > 0 {
		return showTokens(w, instances)
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, result := range instances {
		fmt.Fprintln(t, result.URL) // a line without a tab resets the column widths
		result.emitFields(func(name, text string) { fmt.Fprintf(t, "  %s\t%s\n", name, sanitize.Line(cmp.Or(text, "none"))) })
	}
	return t.Flush()
}

func (r TokenResult) emitFields(line func(name, text string)) {
	if r.Error != "" {
		line("error", r.Error)
		return
	}
	if r.Valid {
		r.state += " of " + (time.Duration(r.Lifetime) * time.Second).String()
	}
	line("token", r.state)
	if r.Trouble != nil {
		line("why", r.Trouble.Cause)
		line("fix", r.Trouble.Advice)
	}
	if r.Lifetime == 0 {
		return
	}
	line("source", r.Source)
	line("key", fmt.Sprintf("%s, generation %d", r.Key, r.Generation))
	if r.Claims == nil {
		line("claims", "not available, because the token is not a JWT")
		return
	}
	line("issuer", r.Claims.Issuer)
	line("audience", strings.Join(r.Claims.Audience, ", "))
	line("scopes", strings.Join(r.Claims.Scopes, ", "))
	line("roles", strings.Join(r.Claims.Roles, ", "))
}
