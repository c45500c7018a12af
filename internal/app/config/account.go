package config

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// Account is an identity that a cloud gives to machines or services, in place of a
// client.
type Account struct {
	ManagedIdentity ManagedIdentity
	File            string    // with Google's credentials; "" for the machine's own account
	User            SecretRef // the same without a file, as JSON
	Email           string    `key:"ServiceAccount"` // which of the machine's accounts
	AWS             AWS
}

// AWS says where sessions come from; the secret of AccessKeyID is the server's
// ClientSecret.
type AWS struct {
	Region               string
	AccessKeyID          string    `key:"AccessKeyId"`
	SessionToken         SecretRef // of keys that end; may be not set
	Profile              string
	WebIdentityTokenFile string
	UseInstanceProfile   bool
	RoleARN              string `key:"RoleArn"`
}

// IsNamed reports whether the configuration says whose tokens they are, so that
// instances with the same one may share them.
func (a Account) IsNamed() bool {
	return a.ManagedIdentity != ManagedIdentity{} || a.File != "" || a.User.IsSet() || a.Email != "" ||
		a.AWS.RoleARN != "" && a.AWS.Profile == "" // whose the keys of a profile are, nobody has checked
}

// By names the key that says how the account proves itself.
func (a Account) By() string {
	switch {
	case a.User.IsSet():
		return authorizedUserKeys[0]
	case a.File != "":
		return "a file"
	case a.Email != "":
		return "ServiceAccount"
	case a.AWS.AccessKeyID != "":
		return "AccessKeyId"
	case a.AWS.Profile != "":
		return "Profile"
	case a.AWS.WebIdentityTokenFile != "":
		return "WebIdentityTokenFile"
	case a.AWS.UseInstanceProfile:
		return "UseInstanceProfile"
	}
	return "ManagedIdentity"
}

// ManagedIdentity names one of Azure's; empty for the machine's own.
type ManagedIdentity struct {
	ClientID   string `key:"ClientId"`
	ObjectID   string `key:"ObjectId"`
	ResourceID string `key:"ResourceId"`
}

// The kinds of provider that know no client of ours.
const (
	ManagedIdentities = "azuremanagedidentity"
	GoogleAccounts    = "google"
	AWSSessions       = "aws"
)

// IsAccount reports whether tokens are granted to an account and not to a client.
func (s *Server) IsAccount() bool {
	return s.Provider == ManagedIdentities || s.Provider == GoogleAccounts || s.Provider == AWSSessions
}

var healthImagingURL = regexp.MustCompile(`(?i)^https://dicom-medical-imaging[^/]*\.amazonaws\.com/`)

// IsHealthImaging reports whether the server is AWS HealthImaging, whoever grants its tokens.
func (s *Server) IsHealthImaging() bool {
	return s.Provider == AWSSessions || healthImagingURL.MatchString(s.URL)
}

// readAccount reads who the account is.
func readAccount(c *checker, e jsonObject, s *Server) {
	switch s.Provider {
	case ManagedIdentities:
		identity := e.takeObject("ManagedIdentity")
		if len(identity.values) > 1 {
			c.addError(identity.path, InvalidValue, "found more than one of \"ClientId\", \"ObjectId\", \"ResourceId\"; one names the identity")
		}
		identity.decode(&s.Account.ManagedIdentity)
		if s.Scope == "" {
			s.Scope = dicomScope
			warnAzureGovernment(c, e.path.child("Scope"), s.URL, "the audience of the DICOM service, with /.default")
		}
	case GoogleAccounts:
		readGoogle(c, e, &s.Account)
	case AWSSessions:
		s.ClientSecret = c.readSecretRef(e, "SecretAccessKey")
		readAWS(c, e, &s.Account.AWS)
	}
}

func readAWS(c *checker, e jsonObject, aws *AWS) {
	e.decode(aws)
	aws.WebIdentityTokenFile = c.resolveAndTrack(e.path.child("WebIdentityTokenFile"), aws.WebIdentityTokenFile, privateFile)
	if aws.Profile != "" { // AWS's tools keep its keys in these files
		home, _ := os.UserHomeDir() // package aws says what to do without one
		for variable, name := range map[string]string{"AWS_SHARED_CREDENTIALS_FILE": "credentials", "AWS_CONFIG_FILE": "config"} {
			file, _ := c.opts.Getenv(variable)
			c.trackTrustedFile(e.path.child("Profile"), cmp.Or(file, filepath.Join(home, ".aws", name)), privateFile)
		}
	}
	aws.SessionToken = c.readSecretRef(e, "SessionToken")
	if aws.SessionToken.IsSet() && aws.AccessKeyID == "" {
		c.addError(e.path.child("SessionToken"), InvalidValue, "goes with AccessKeyId and its secret, which are missing")
	}
}

func readGoogle(c *checker, e jsonObject, a *Account) {
	e.decode(a)
	files := []string{"ServiceAccountFile", "AuthorizedUserFile", "ExternalAccountFile"}
	if c.countExclusiveKeys(e, append(files, authorizedUserKeys[0])...) > 1 {
		e.deleteKeys(authorizedUserKeys...)
	}
	if slices.ContainsFunc(authorizedUserKeys, e.has) {
		a.User = readAuthorizedUser(c, e)
	}
	for _, key := range files {
		if name, given := e.takeString(key); given && c.requireNonEmpty(e.path.child(key), name) {
			a.File = name
			c.readTrustedFile(e.path.child(key), &a.File, maxSecretBytes, privateFile)
		}
	}
}

// authorizedUserKeys are somebody who has signed in, without a file.
var authorizedUserKeys = []string{"AuthorizedUserClientId", "AuthorizedUserClientSecret", "AuthorizedUserRefreshToken"}

// readAuthorizedUser returns such a user as the file that gcloud writes.
func readAuthorizedUser(c *checker, e jsonObject) SecretRef {
	file := map[string]string{"type": "authorized_user"}
	for i, field := range []string{"client_id", "client_secret", "refresh_token"} {
		if value, given := e.takeString(authorizedUserKeys[i]); given {
			file[field] = value
			c.requireNonEmpty(e.path.child(authorizedUserKeys[i]), value)
		}
	}
	if len(file) <= len(authorizedUserKeys) {
		c.addError(e.path, MissingKey, "%s go together; one of them is missing", quoteAll(authorizedUserKeys))
	}
	text, _ := json.Marshal(file) //nolint:errchkjson // strings
	return SecretRef{at: e.path.child(authorizedUserKeys[2]), inline: NewSecret(string(text))}
}
