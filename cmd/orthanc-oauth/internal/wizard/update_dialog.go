package wizard

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/machine"
	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/internal/app/setup"
	"orthanc-oauth/internal/util/wording"
)

// If init --update asks a person for the values of an existing server, it offers the present ones, and
// removes no setting without asking. A command line that leaves nothing to ask may come from a script
// under a pseudo-terminal, so it gets no further question.

// removeAnswer is what a user types to remove an optional setting.
const removeAnswer = "-"

// updateDialog is the state of such an update.
type updateDialog struct {
	previous setup.ConfigFile
	offered  setup.Answers // the present answers that the user has seen, by question
}

// startUpdateDialog sets d.dialog if this run updates a server and has to prompt for something.
func (d *configDraft) startUpdateDialog() {
	previous := d.previousConfig()
	promptsForSecret := !d.DryRun && slices.ContainsFunc(d.method.Questions, func(q setup.Question) bool { return q.Kind == setup.Secret && !d.isAnswered(q) })
	if d.Update && previous.HasServer(d.Server) && (d.askOptional || promptsForSecret) {
		d.dialog = &updateDialog{previous: previous, offered: setup.Answers{}}
	}
}

// keepsClient reports whether the answers so far name the server's present token endpoint and client.
func (d *configDraft) keepsClient() bool {
	return d.dialog.previous.HasSameClient(d.Server, d.method, d.answers)
}

// presentAnswer returns the present answer to q if it can be offered, and otherwise "". Credentials
// are not offered for another client, because pressing Enter must not send them to another endpoint.
// A private key is never sent.
func (d *configDraft) presentAnswer(q setup.Question) string {
	if d.dialog == nil || d.cmd.Flags().Changed(q.Name) {
		return ""
	}
	isSentToProvider := d.method.IsSecretSource(q) || q.Name == "assertion-file"
	answer := d.dialog.previous.PresentAnswer(d.Server, d.method, q, d.answers)
	if answer == "" || isSentToProvider && !d.keepsClient() {
		return ""
	}
	if q.Kind >= setup.File {
		answer = configfile.PathInFolderOf(d.output, answer)
	}
	if maps.Clone(d.answers).Add(q, answer) != nil {
		return ""
	}
	d.dialog.offered[q.Name] = answer
	return answer
}

// resolveWithPresentAnswer prompts for q with the present answer as the default. It reports false if
// the usual rules apply to q instead.
func (d *configDraft) resolveWithPresentAnswer(q setup.Question) (isResolved bool, err error) {
	isDerived := q.Name == setup.TokenEndpointFlag && q.FlagOnly
	if d.dialog == nil || isDerived || d.method.IsSecretSource(q) {
		return false, nil
	}
	present := d.presentAnswer(q)
	isUsualValue := present == d.answers.Expand(q.Default) && (q.FlagOnly || !d.askOptional)
	switch {
	case present == "" && q.Alternative == setup.TokenEndpointFlag:
		return d.offerTokenEndpoint(q)
	case present == "", isUsualValue:
		return false, nil
	case q.Kind == setup.Key:
		return true, d.resolvePrivateKey(q, present)
	}
	prompt := wording.Capitalize(q.Prompt) + " (press Enter to keep it)"
	if q.Optional {
		prompt = wording.Capitalize(q.Prompt) + " (press Enter to keep it, or type " + removeAnswer + " to remove it)"
	}
	shown := config.HideQuery(present)
	return true, d.promptUntilValid(prompt, shown, func(text string) error {
		switch text {
		case shown:
			text = present
		case removeAnswer:
			text = ""
		}
		return d.answers.Add(q, text)
	})
}

// offerTokenEndpoint prompts for a value from which init derives the token endpoint, if the present
// endpoint has another form.
func (d *configDraft) offerTokenEndpoint(q setup.Question) (isResolved bool, err error) {
	endpoint := d.dialog.previous.TokenEndpoint(d.Server)
	if endpoint == "" {
		return false, nil
	}
	prompt := wording.Capitalize(q.Prompt) + ", such as " + q.Example + " (press Enter to keep the token endpoint " + config.HideQuery(endpoint) + ")"
	return true, d.promptUntilValid(prompt, "", func(text string) error {
		if text == "" {
			d.answers[setup.TokenEndpointFlag] = endpoint
		}
		return d.answers.Add(q, text)
	})
}

// secretToKeep describes where the secret is that pressing Enter keeps, and returns the answers that
// keep it. The description is "" if the user has to enter a secret. The file is the one that init
// would choose for the secret.
func (d *configDraft) secretToKeep(q setup.Question, file string) (place string, answers setup.Answers) {
	for _, source := range d.method.Questions {
		if !d.method.IsSecretSource(source) {
			continue
		}
		switch present := d.presentAnswer(source); {
		case present == "":
		case source.Kind == setup.Secret:
			return present, setup.Answers{source.Name: present}
		default: // The name is not shown, because it may be a secret that was pasted by mistake.
			return "its environment variable", setup.Answers{source.Name: present}
		}
	}
	// With all values as flags, this is the command that init prints after a mistake in one of them.
	isForAnotherClient := d.dialog != nil && d.askOptional && !d.keepsClient()
	isAnotherServersSecret := d.prompter != nil && d.belongsToAnotherServer(file)
	if isForAnotherClient || isAnotherServersSecret || !machine.FileExists(file) {
		return "", nil
	}
	return file, setup.Answers{q.Name: file}
}

// belongsToAnotherServer reports whether another server uses file with another token endpoint or
// client. A renamed server still has the file that init chose for its old name.
func (d *configDraft) belongsToAnotherServer(file string) bool {
	previous := d.previousConfig()
	return slices.ContainsFunc(previous.ServerNames(), func(server string) bool {
		return server != d.Server && d.serverUsesFile(previous, server, file) && !previous.HasSameClient(server, d.method, d.answers)
	})
}

// confirmRemovals asks about each setting that the update would remove, unless the user has removed
// it at its own prompt or with an empty flag.
func (d *configDraft) confirmRemovals() error {
	if d.dialog == nil {
		return nil
	}
	defaultAnswer := "no" // The setting was meant for the previous identity provider or client.
	if d.keepsClient() {
		defaultAnswer = "yes"
	}
	for _, setting := range d.dialog.previous.RemovableSettings(d.Server, d.method, d.answers) {
		if d.dialog.offered[setting.Question] != "" || d.cmd.Flags().Changed(setting.Question) {
			continue
		}
		err := d.promptUntilValid("Keep the setting "+setting.Description+"?", defaultAnswer, func(text string) error {
			switch strings.ToLower(text) {
			case "y", "yes":
				d.method = d.method.Keeping(setting.Key)
			case "n", "no":
			default:
				return errNeitherYesNorNo
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

var errNeitherYesNorNo = errors.New("type yes or no")

// methodForUpdate returns the method with which to edit the existing file. A setting that the user has
// kept stays as it is written, so that a relative file name stays relative.
func (d *configDraft) methodForUpdate() setup.AuthMethod {
	method := d.method
	for question, present := range cmp.Or(d.dialog, &updateDialog{}).offered {
		if d.answers[question] == present {
			method = method.KeepingAnswer(question)
		}
	}
	return method
}
