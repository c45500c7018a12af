package config

import (
	"os"
	"slices"
)

// Client says whose secret a server has, and where the server sends it.
type Client struct {
	tokenEndpoint, clientID, accessKeyID string
}

// Client returns a value that is equal for servers with the same token endpoint and client.
func (s *Server) Client() Client {
	return Client{s.TokenEndpoint, s.ClientID, s.Account.AWS.AccessKeyID}
}

// SecretFiles returns the files with which the server authenticates to its identity provider.
func (s *Server) SecretFiles() []string {
	files := slices.Concat(s.Certificate.Files(), s.Assertion.Files(), []string{
		s.Assertion.File.Path(), s.Account.File, s.Account.AWS.SessionToken.Path(), s.ClientSecret.Path(),
	})
	return slices.DeleteFunc(files, func(file string) bool { return file == "" })
}

// IsRotatedByPlatform reports whether a secret file belongs to short-lived credentials, which a platform such as
// Kubernetes replaces without an operator.
func (c *Config) IsRotatedByPlatform(path string) bool {
	return slices.ContainsFunc(c.Servers, func(s Server) bool {
		return s.Assertion.File.Path() == path || s.Account.AWS.SessionToken.Path() != "" && slices.Contains(s.SecretFiles(), path)
	})
}

// usesSecretFile reports whether path is one of the server's SecretFiles, under any name.
func (s *Server) usesSecretFile(path string) bool {
	target, targetErr := os.Stat(path)
	return slices.ContainsFunc(s.SecretFiles(), func(file string) bool {
		if file == path {
			return true
		}
		named, err := os.Stat(file)
		return targetErr == nil && err == nil && os.SameFile(named, target)
	})
}

// GivesFileAnotherClient reports whether next uses a secret file of c with another token endpoint or client,
// for any server. The file's new content may then be meant only for next.
//
// next may be the result of a Parse that has failed. Its errors can hide the name of the file, so a server
// then counts as keeping its files.
func (c *Config) GivesFileAnotherClient(next *Config, path string) bool {
	users := slices.DeleteFunc(slices.Clone(c.Servers), func(s Server) bool { return !s.usesSecretFile(path) })
	for _, s := range slices.Concat(next.Servers, next.unusableServers) {
		hasSameClient := func(user Server) bool { return user.Client() == s.Client() }
		if before := serverNamed(users, s.Name); before != nil {
			mayKeepFile := len(next.unusableServers) > 0 || s.usesSecretFile(path)
			if mayKeepFile && !hasSameClient(*before) {
				return true
			}
		} else if s.usesSecretFile(path) && !slices.ContainsFunc(users, hasSameClient) {
			return true
		}
	}
	return false
}
