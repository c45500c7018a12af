package aws

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"orthanc-oauth/internal/util/textfile"
	"orthanc-oauth/tokens/provider"
)

// profileRereadInterval is how long keys from a file are used before the file is read again.
const profileRereadInterval = 15 * time.Minute

// newProfileSource returns a Source that reads keys from the credentials file and the config file
// of AWS's tools. The first file that has the profile's keys wins.
func newProfileSource(cfg Config) (*Source, error) {
	home, err := os.UserHomeDir()
	files := []string{
		cmp.Or(cfg.ProfileFile, cfg.Getenv("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(home, ".aws", "credentials")),
		cmp.Or(cfg.ProfileFile, cfg.Getenv("AWS_CONFIG_FILE"), filepath.Join(home, ".aws", "config")),
	}
	if err != nil && !filepath.IsAbs(files[0]) {
		return nil, errors.New("cannot find the credentials file for Profile, because this user has no home folder; set AWS_SHARED_CREDENTIALS_FILE")
	}
	files = slices.Compact(files)
	var roleCheck sync.Once
	return &Source{kind: "profile", fetch: func(context.Context) (provider.Response, error) {
		var problems []string
		for _, name := range files {
			content, err := cfg.ReadFile(name, maxFileSize)
			if err == nil {
				var s awsSession
				if s, err = parseProfile(content, cfg.Profile); err == nil {
					roleCheck.Do(func() { warnOfIgnoredRole(cfg, files) })
					return sessionResponse(s, profileRereadInterval, true), nil
				}
			}
			problems = append(problems, fmt.Sprintf("%s: %v", name, err))
		}
		return provider.Response{}, configError("no access keys were found for the AWS profile", "correct Profile, or make the AWS credentials file readable for this process", fmt.Errorf("profile %q: %s", cfg.Profile, strings.Join(problems, "; ")))
	}}, nil
}

// warnOfIgnoredRole logs a warning if the profile has a role besides its keys. AWS's own tools would
// assume that role, even if it is in the other file, so they act with other permissions.
func warnOfIgnoredRole(cfg Config, files []string) {
	for _, name := range files {
		content, err := cfg.ReadFile(name, maxFileSize)
		if err != nil {
			continue // Only one of the files has to exist.
		}
		if settings := profileSettings(textfile.Decode(content), cfg.Profile); settings["role_arn"] != "" {
			cfg.Log.Warn("role_arn in the AWS profile is ignored; requests are signed with the profile's access keys and have their permissions",
				"profile", cfg.Profile, "file", name, "hint", "grant the permissions to the user of these keys, or use WebIdentityTokenFile or UseInstanceProfile to act as a role")
			return
		}
	}
}

// unsupportedProfileKeys are the settings for sources of credentials other than access keys.
var unsupportedProfileKeys = []string{"role_arn", "source_profile", "sso_session", "sso_start_url", "credential_process"}

// parseProfile returns the keys of the named profile from a file in AWS's INI format. Errors may
// name settings, but never their values.
func parseProfile(content []byte, name string) (awsSession, error) {
	settings := profileSettings(textfile.Decode(content), name)
	if settings == nil {
		return awsSession{}, errors.New("the profile does not exist in the AWS credentials file")
	}
	s := awsSession{accessKey: settings["aws_access_key_id"], secret: settings["aws_secret_access_key"], token: settings["aws_session_token"]}
	for _, key := range unsupportedProfileKeys {
		if _, isSet := settings[key]; isSet && s.accessKey == "" {
			return awsSession{}, fmt.Errorf("the profile uses %s instead of access keys, which only AWS's own tools support; use WebIdentityTokenFile, UseInstanceProfile or access keys", key)
		}
	}
	return s, s.validate()
}

var iniCommentPattern = regexp.MustCompile(`(^|\s)[#;].*`)

// profileSettings returns the settings of the named profile by their lower-case keys, or nil if the
// file has no such profile.
func profileSettings(content []byte, name string) (settings map[string]string) {
	inside := false
	for line := range strings.Lines(string(content)) {
		line = strings.TrimSpace(iniCommentPattern.ReplaceAllString(line, ""))
		if title, ok := strings.CutPrefix(line, "["); ok {
			title, _, _ = strings.Cut(title, "]")
			inside = strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(title), "profile ")) == name
			if inside && settings == nil {
				settings = map[string]string{}
			}
			continue
		}
		if key, value, ok := strings.Cut(line, "="); ok && inside {
			settings[strings.ToLower(strings.TrimSpace(key))] = strings.Trim(value, " \t\"'")
		}
	}
	return settings
}
