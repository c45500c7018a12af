package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"orthanc-oauth/internal/app/admin"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/setup"
)

// draft is a configuration that is being made.
type draft struct {
	initOptions
	cmd      *cobra.Command
	provider setup.Provider
	output   string // absolute
	replace  bool   // the file that is there
	way      setup.Way
	answers  setup.Answers
	screen   *screen // nil where nobody can be asked
	curious  bool    // what may stay empty is asked for as well
	made     []madeFile
	newKey   bool             // which the provider does not know yet
	missing  []setup.Question // files that --dry-run does not make
}

// madeFile is to be written beside the configuration.
type madeFile struct {
	name    string
	content config.Secret
	isNew   bool
	mode    fs.FileMode
}

// collect takes the answers from the flags, and asks for the rest.
func (d *draft) collect(given []string) (err error) {
	if d.way, err = d.provider.Find(d.with, given); err != nil {
		return err
	}
	for _, q := range d.way.Ask {
		if flag := d.cmd.Flag(q.Name); flag.Changed {
			if err := d.answers.Add(q, flag.Value.String()); err != nil {
				return err
			}
		}
	}
	var lacking []error // answers for which nothing can stand in
	for _, q := range d.way.Ask {
		if !q.Optional && q.Default == "" && !d.knows(q) {
			lacking = append(lacking, d.answers.Add(q, ""))
		}
	}
	d.curious = len(lacking) > 0
	if terminalOf(d.cmd) != nil {
		if d.screen, err = newScreen(d.cmd); err != nil {
			return err
		}
		defer d.screen.leave()
		err = d.choose(given)
	} else {
		err = errors.Join(lacking...)
	}
	for _, q := range d.way.Ask {
		if err == nil && !d.knows(q) {
			err = d.answer(q)
		}
	}
	if err != nil {
		return err
	}
	d.share()
	if i := slices.IndexFunc(d.way.Ask, func(q setup.Question) bool { return q.Kind == setup.Key }); i >= 0 {
		return d.publish(d.way.Ask[i])
	}
	return nil
}

func (d *draft) knows(q setup.Question) bool {
	return d.answers[q.Name] != "" || d.answers[q.Instead] != ""
}

// choose asks how Orthanc proves who it is, where the flags leave that open.
func (d *draft) choose(given []string) error {
	fitting := d.provider.Fitting(given)
	if !d.curious || d.with != "" || len(fitting) < 2 {
		return nil
	}
	d.screen.say("How does Orthanc authenticate with " + d.provider.Title + "?")
	for _, w := range fitting {
		d.screen.say(w.String())
	}
	for {
		name, err := d.screen.line("One of these", fitting[0].Name)
		if err != nil {
			return err
		}
		if d.way, err = d.provider.Find(name, given); err == nil {
			return nil
		}
		d.screen.say("Write one of the names above.")
	}
}

// answer gets one answer that no flag has given.
func (d *draft) answer(q setup.Question) error {
	usual := d.answers.Fill(q.Default)
	switch {
	case q.Kind == setup.Secret:
		return d.secret(q, usual)
	case q.Kind == setup.Key:
		return d.key(q, usual)
	case d.screen == nil || q.Quiet && (q.Optional || usual != "") || !d.curious:
		return d.answers.Add(q, usual)
	}
	hint := ", such as " + q.Such
	if q.Optional {
		hint += "; Enter for none"
	}
	d.screen.say("")
	for {
		text, err := d.screen.line(admin.Capital(q.Ask)+hint, usual)
		if err != nil {
			return err
		}
		if err = d.answers.Add(q, text); err == nil {
			return nil
		}
		d.screen.say(err.Error())
	}
}

// secret gets a secret, which goes to a file of its own. Where nobody types or pipes one
// in, that of an earlier run is used.
func (d *draft) secret(q setup.Question, file string) (err error) {
	d.answers[q.Name] = file
	_, missing := os.Lstat(file)
	if d.dryRun {
		if missing != nil {
			d.missing = append(d.missing, q)
		}
		return nil
	}
	var text string
	if d.screen != nil {
		text, err = d.screen.hidden(q, file, missing == nil)
	} else {
		text, err = firstLine(d.cmd.InOrStdin())
	}
	text = strings.TrimSpace(text)
	switch {
	case err != nil:
		return err
	case text == "" && missing != nil:
		return fmt.Errorf("--%s is missing: name a file that holds the %s, or pipe it in", q.Name, q.Ask)
	case text != "" && missing == nil && d.screen == nil && !d.force:
		return fmt.Errorf("--%s: %s already exists; name it to use its content, or replace it with --force", q.Name, file)
	case text != "":
		d.made = append(d.made, madeFile{file, config.NewSecret(text + "\n"), missing != nil, secretMode})
	}
	return nil
}

// key uses the key that an earlier run has made, or makes one.
func (d *draft) key(q setup.Question, file string) error {
	d.answers[q.Name] = file
	if _, err := os.Lstat(file); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if d.dryRun {
		d.missing = append(d.missing, q)
		return nil
	}
	private, err := setup.NewKey()
	d.made, d.newKey = append(d.made, madeFile{file, private, true, secretMode}), true
	return err
}

// publish puts what the provider has to know of the client's key into a file.
func (d *draft) publish(q setup.Question) error {
	private := d.answers[q.Name]
	// Not .json: Orthanc would read it as a part of its configuration.
	public := filepath.Join(d.answers["folder"], d.server+".jwks")
	d.answers["jwks-file"] = public
	key, err := os.ReadFile(private)
	switch {
	case d.newKey:
		key = []byte(d.made[0].content.Reveal())
	case errors.Is(err, os.ErrNotExist) && d.dryRun:
		d.answers["jwks"] = "init creates it and prints it here"
		return nil
	case err != nil:
		return fmt.Errorf("--%s: %w", q.Name, err)
	}
	id, err := d.way.Publish(d.answers, key, private == d.answers.Fill(q.Default))
	if err != nil {
		return fmt.Errorf("%s: %w", private, err)
	}
	old, missing := os.ReadFile(public)
	switch {
	case d.dryRun || missing == nil && strings.Contains(string(old), id): // perhaps with others, during a change of keys
	case missing == nil && !d.force:
		return fmt.Errorf("%s already exists, with another key; remove it, or replace it with --force", public)
	default:
		d.made = append(d.made, madeFile{public, config.NewSecret(d.answers["jwks"] + "\n"), missing != nil, publicMode})
	}
	return nil
}

// share uses the gossip secret that is there, so that an instance can join a fleet, or makes
// one.
func (d *draft) share() {
	if d.answers["peers"] == "" {
		return
	}
	file := filepath.Join(d.answers["folder"], "gossip.key")
	d.answers["gossip-key-file"] = file
	if _, err := os.Lstat(file); errors.Is(err, os.ErrNotExist) {
		d.made = append(d.made, madeFile{file, config.NewSecret(newKey() + "\n"), true, secretMode})
	}
}

// write checks the configuration and puts it with its secrets in their places: all of
// it, or nothing.
func (d *draft) write() (conf *config.Config, err error) {
	for _, f := range d.made {
		if err := putFile(f.name, f.content.Reveal(), f.mode, !f.isNew); err != nil {
			return nil, fmt.Errorf("write %s: %w", f.name, err)
		}
		defer func() {
			if err != nil && f.isNew {
				err = errors.Join(err, os.Remove(f.name))
			}
		}()
	}
	text, conf, err := d.examined(d.way.Section(d.server, d.answers))
	if err != nil {
		return nil, err
	}
	if err := putFile(d.output, text, settingsMode, d.replace); err != nil {
		return nil, fmt.Errorf("write the configuration: %w", err)
	}
	return conf, nil
}

// granted waits until somebody has done at the provider what was printed. It reports
// whether a try makes sense now.
func (d *draft) granted() bool {
	if d.json || d.screen == nil || !d.curious && !d.newKey {
		return !d.newKey
	}
	s, err := newScreen(d.cmd)
	if err == nil {
		defer s.leave()
		_, err = s.line("Press Enter when that is done, or Ctrl-C to stop and continue later.", "")
	}
	return err == nil
}

// examined returns the text of a file for Orthanc, and what check reads in it.
func (d *draft) examined(section map[string]any) (string, *config.Config, error) {
	var text strings.Builder
	if err := writeJSON(&text, section); err != nil {
		return "", nil, err
	}
	conf, problems, err := examine([]config.File{{Text: []byte(text.String())}}, false, "")
	if err == nil && len(problems) > 0 {
		err = d.inFlags(problems)
	}
	return text.String(), conf, err
}

// inFlags says what is wrong in the words of whoever has given the answers.
func (d *draft) inFlags(problems config.Errors) error {
	said := make([]error, len(problems))
	for i, p := range problems {
		key := p.Key
		if p.Server == "" {
			key = p.Path[strings.LastIndex(p.Path, ".")+1:]
		}
		said[i] = errors.New(d.way.InFlags(strings.TrimPrefix(key+": "+p.Message, ": ")))
	}
	return errors.Join(said...)
}

// foresee returns what would be wrong, without a file. Of a key that is not made nothing
// can be said.
func (d *draft) foresee() error {
	if slices.ContainsFunc(d.missing, func(q setup.Question) bool { return q.Kind == setup.Key }) {
		return nil
	}
	answers := maps.Clone(d.answers)
	if answers["peers"] != "" && len(d.made) > 0 { // dry runs make no other file
		answers["gossip-key"], answers["gossip-key-file"] = newKey(), ""
	}
	_, _, err := d.examined(d.way.Preview(d.server, answers, d.missing))
	return err
}
