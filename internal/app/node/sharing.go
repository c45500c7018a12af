package node

import (
	"os"

	"orthanc-oauth/internal/app/config"
	"orthanc-oauth/tokens/provider/aws"
)

// sharingPolicy is who has a server's tokens in common: whoever has the secret that their key
// and seal are made from.
type sharingPolicy struct {
	secret      config.Secret
	shared      bool
	description string
}

// sharingPolicyFor decides that, and nothing else does. An account that the configuration does not
// name is this machine's, and another one elsewhere.
func (c *oauthClients) sharingPolicyFor(conf config.Server) (sharingPolicy, error) {
	s := sharingPolicy{secret: c.processSecret}
	switch {
	case conf.ClientSecret.IsSet():
		secret, err := conf.ClientSecret.Load()
		if err != nil {
			return s, err
		}
		s = sharingPolicy{secret, true, "shared with every instance that has this " + secretKind(conf) + c.fleetSecret.descriptionSuffix}
	case conf.Account.AWS.UseInstanceProfile && aws.IsPod(os.Getenv):
		s.description = "not shared: EKS Pod Identity does not say which role a session is of; IAM roles for service accounts (IRSA) do"
	case conf.IsAccount() && !conf.Account.IsNamed():
		s.description = "not shared: the account has no name; " + accountNamingHint(conf)
	case c.fleetSecret.load == nil:
		s.description = c.fleetSecret.description
	default:
		secret, err := c.fleetSecret.load()
		if err != nil {
			return s, err
		}
		s = sharingPolicy{secret, true, c.fleetSecret.description}
	}
	if c.fleetSecret.memoryOnly {
		s.shared, s.description = false, "not shared: CacheBackend is memory, so each instance asks for itself"
	}
	return s, nil
}

func secretKind(conf config.Server) string {
	if conf.Provider == config.AWSSessions {
		return "secret access key"
	}
	return "client secret"
}

// accountNamingHint says how an account gets a name.
func accountNamingHint(conf config.Server) string {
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

// fleetSecret is what the instances have in common beside client secrets.
type fleetSecret struct {
	load              func() (config.Secret, error) // nil for nothing
	description       string                        // what is to be said of a token under it, or of its absence
	descriptionSuffix string                        // what a client secret alone does not open
	memoryOnly        bool                          // there are no others
}

// selectFleetSecret finds it: the encryption key, or else the cluster's secret.
func selectFleetSecret(conf *config.Config) fleetSecret {
	switch ring := conf.Gossip.Secrets; {
	case conf.Backend == config.BackendMemory:
		return fleetSecret{memoryOnly: true}
	case conf.EncryptionKey.IsSet():
		return fleetSecret{
			load: func() (config.Secret, error) {
				key, err := conf.EncryptionKey.LoadKey()
				return config.NewSecret(string(key)), err
			},
			description: "shared with every instance that has this EncryptionKey", descriptionSuffix: " and EncryptionKey",
		}
	case conf.Backend == config.BackendRedis:
		return fleetSecret{description: "not shared through Redis: set EncryptionKey"}
	case !ring.IsSet():
		return fleetSecret{description: "not shared: set EncryptionKey, or a secret for Gossip"}
	default:
		return fleetSecret{
			load: func() (config.Secret, error) {
				secrets, err := ring.Load()
				if err != nil {
					return config.Secret{}, err
				}
				return config.NewSecret(string(secrets[0])), nil
			},
			description: "shared under the cluster's secret: every member can read it; set EncryptionKey to keep it among those that have that",
		}
	}
}

func (s *serverState) sharingStatus() (shared bool, words string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sharing.shared, s.sharing.description
}
