package main

import (
	"github.com/spf13/cobra"
)

func newInvalidateCommand() *cobra.Command {
	return newServerActionCommand("invalidate", `Invalidate deletes the token of a server and requests a new one. Give the URLs of all your
instances. If several of them share the token, it is replaced only once. The old token is
deleted even if the request fails, and transfers then fail until the identity provider issues
a new token. After replacing a secret, check it with "orthanc-oauth test SERVER" first.
Other servers that share the token lose it too.

If the token of a replaced secret has leaked, also run "orthanc-oauth clear". Invalidate can miss
that token, because an instance forgets the old secret when it restarts or the server is changed.

The output names the members and the addresses in Gossip.Peers that have not confirmed the delete.
The instance completes the delete when it reaches them, unless it restarts or gets a new client
secret before then.

An instance that cannot reach Redis or its peers requests its own token. If Redis is down, repeat
the command when Redis is back, because Redis still holds the old token. If you run the command
several times in a row, transfers can fail for up to 5 s, because token requests are limited.

The archive still accepts the old token until it expires; to prevent that, revoke it at the
identity provider.`, "Discard the token of one archive and get a new one",
		"0 if every instance has obtained a token, otherwise 1. It is also 0 if the\nidentity provider has issued the same token again, or if a peer has not\nconfirmed the delete, which the output then says.")
}
