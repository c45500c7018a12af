package node

import (
	"os"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/tokens/provider/aws"
)

// sharing is who has a server's tokens in common: whoever has the secret that their key
// and seal are made from.
type sharing struct {
	secret config.Secret
	shared bool
	words  string
}

// sharing decides that, and nothing else does. An account that the configuration does not
// name is this machine's, and another one elsewhere.
func (c *clients) sharing(conf config.Server) (sharing, error) {
	s := sharing{secret: c.own}
	switch {
	case conf.ClientSecret.IsSet():
		secret, err := conf.ClientSecret.Load()
		if err != nil {
			return s, err
		}
		s = sharing{secret, true, "shared with every instance that has this " + secretOf(conf) + c.common.also}
	case conf.Account.AWS.UseInstanceProfile && aws.IsPod(os.Getenv):
		s.words = "not shared: EKS Pod Identity does not say which role a session is of; IAM roles for service accounts (IRSA) do"
	case conf.IsAccount() && !conf.Account.IsNamed():
		s.words = "not shared: the account has no name; " + nameOf(conf)
	case c.common.secret == nil:
		s.words = c.common.words
	default:
		secret, err := c.common.secret()
		if err != nil {
			return s, err
		}
		s = sharing{secret, true, c.common.words}
	}
	if c.common.alone {
		s.shared, s.words = false, "not shared: CacheBackend is memory, so each instance asks for itself"
	}
	return s, nil
}

func secretOf(conf config.Server) string {
	if conf.Provider == config.AWSSessions {
		return "secret access key"
	}
	return "client secret"
}

// nameOf says how an account gets a name.
func nameOf(conf config.Server) string {
	switch {
	case conf.Provider == config.ManagedIdentities:
		return "set ManagedIdentity to a user-assigned one"
	case conf.Provider == config.GoogleAccounts:
		return "set ServiceAccount"
	case conf.Account.AWS.Profile != "":
		return "a profile's keys are whoever's this machine says, so use AccessKeyId or a role"
	}
	return "set RoleArn"
}

// common is what the instances have in common beside client secrets.
type common struct {
	secret func() (config.Secret, error) // nil for nothing
	words  string                        // what is to be said of a token under it, or of its absence
	also   string                        // what a client secret alone does not open
	alone  bool                          // there are no others
}

// commonOf finds it: the encryption key, or else the cluster's secret.
func commonOf(conf *config.Config) common {
	switch ring := conf.Gossip.Secrets; {
	case conf.Backend == config.BackendMemory:
		return common{alone: true}
	case conf.EncryptionKey.IsSet():
		return common{
			secret: func() (config.Secret, error) {
				key, err := conf.EncryptionKey.LoadKey()
				return config.NewSecret(string(key)), err
			},
			words: "shared with every instance that has this EncryptionKey", also: " and EncryptionKey",
		}
	case conf.Backend == config.BackendRedis:
		return common{words: "not shared through Redis: set EncryptionKey"}
	case !ring.IsSet():
		return common{words: "not shared: set EncryptionKey, or a secret for Gossip"}
	default:
		return common{
			secret: func() (config.Secret, error) {
				secrets, err := ring.Load()
				if err != nil {
					return config.Secret{}, err
				}
				return config.NewSecret(string(secrets[0])), nil
			},
			words: "shared under the cluster's secret: every member can read it; set EncryptionKey to keep it among those that have that",
		}
	}
}

func (s *server) sharedWith() (shared bool, words string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sharing.shared, s.sharing.words
}
