package apiclient

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/net/http/httpguts"

	"orthanc-oauth/cmd/orthanc-oauth/internal/configfile"
	"orthanc-oauth/cmd/orthanc-oauth/internal/terminal"
	"orthanc-oauth/internal/netx/netutil"
)

// LoginPage is the part of the manual that explains logins to Orthanc's authorization plugin.
const LoginPage = "docs/reference/commands.md#log-in-with-a-token-or-an-api-key"

// tokenAdvice names the flags for an Orthanc that accepts no password.
const tokenAdvice = "if Orthanc expects a token, add --token-file, and for an API key also --token-header with the name of its header" //nolint:gosec // This is advice, not a credential.

// addLoginFlags adds the flags for credentials. The argument says what --token-file contains.
func (o *Options) addLoginFlags(cmd *cobra.Command, tokenFileContent string) {
	f := cmd.Flags()
	f.StringVar(&o.user, "user", "", "Orthanc user to log in as")
	f.StringVar(&o.passwordFile, "password-file", "", "file that contains the password of the Orthanc user")
	f.StringVar(&o.TokenFile, "token-file", "", "file that contains "+tokenFileContent)
	f.StringVar(&o.tokenHeader, "token-header", "", "send the bare token in the header `NAME`, such as api-key, instead of as a bearer token")
	terminal.MarkFlagsRequireEachOther(cmd, "user", "password-file")
	terminal.MarkFlagsExcludeEachOther(cmd, "user", "token-file")
	terminal.MarkFlagRequires(cmd, "token-header", "token-file")
}

// setLogin makes c send the credentials that o names.
func (o Options) setLogin(c *Client) error {
	c.Authorize = func(*http.Request) {}
	c.authFailureText = "the instance requires a login; add --user and --password-file for Orthanc, or --token-file for a sidecar; " + tokenAdvice
	file := cmp.Or(o.TokenFile, o.passwordFile)
	if file == "" {
		return nil
	}
	if err := o.checkTokenHeader(); err != nil {
		return err
	}
	secret, err := configfile.ReadOneLineSecret(file)
	if err != nil {
		return fmt.Errorf("%s: %w", o.secretFileLabel(), err)
	}
	if secret == "" {
		file += ", which is empty"
	}
	switch {
	case o.TokenFile == "":
		c.Authorize = func(r *http.Request) { r.SetBasicAuth(o.user, secret) }
		c.authFailureText = "the instance rejected the login; check " + o.loginSource("--user", userVariable) + " and the password in " + file
	case o.tokenHeader == "":
		c.Authorize = func(r *http.Request) { r.Header.Set("Authorization", "Bearer "+secret) }
		c.authFailureText = "the instance rejected the token in " + file + "; for a sidecar, use the token in its AdminTokenFile and its AdminListen address; " +
			"for Orthanc, add --token-header if this is an API key, or use --user and --password-file instead"
	default:
		c.Authorize = func(r *http.Request) { r.Header.Set(o.tokenHeader, secret) }
		c.authFailureText = "the instance rejected the token in " + file + "; check the token, and that --token-header names the header that Orthanc expects"
	}
	return nil
}

// secretFileLabel begins the error about a file with a password or token that cannot be read.
func (o Options) secretFileLabel() string {
	switch {
	case o.sidecarConfig != "":
		return "cannot read the sidecar's admin token"
	case o.TokenFile != "":
		return o.tokenFlag("file")
	}
	return o.loginSource("--password-file", passwordFileVariable)
}

// tokenFlag returns the flag that has given the token's file or header.
func (o Options) tokenFlag(part string) string { return "--" + o.tokenFlagPrefix + "token-" + part }

// loginSource returns the flag or the variable, whichever has given the login.
func (o Options) loginSource(flag, variable string) string {
	if o.loginAddress != "" {
		return variable
	}
	return flag
}

// hasLoginFor reports whether the client may send its login with a request.
func (c *Client) hasLoginFor(req *http.Request) bool {
	return c.loginAddress == "" || isAtAddress(req.URL.String(), c.loginAddress)
}

// transportHeaders cannot carry a token, because HTTP gives them another meaning.
var transportHeaders = []string{"Host", "Connection", "Content-Length", "Content-Type", "Transfer-Encoding", "Trailer", "Upgrade"}

// checkTokenHeader validates the value of --token-header. The error omits an invalid value, which may
// be a whole header with its key.
func (o Options) checkTokenHeader() error {
	switch name := o.tokenHeader; {
	case name != "" && !httpguts.ValidHeaderFieldName(name):
		return fmt.Errorf("%s needs only the name of a header, such as api-key; save its value in the file that %s names", o.tokenFlag("header"), o.tokenFlag("file"))
	case slices.Contains(transportHeaders, http.CanonicalHeaderKey(name)):
		return fmt.Errorf("%s: the header %s cannot carry a token; name the header that Orthanc expects, such as api-key", o.tokenFlag("header"), name)
	}
	return nil
}

// AuthError reports that an instance rejected the operator's credentials.
type AuthError string

func (e AuthError) Error() string { return string(e) }

// newAuthError explains a 401 or 403. Orthanc's authorization plugin responds with 403 both to a wrong
// token and to a route that it does not know. With Debian's default configuration, Orthanc responds to
// other machines with 401 even if the credentials are correct.
func (c *Client) newAuthError(req *http.Request, status int) error {
	text := c.authFailureText
	if !c.hasLoginFor(req) {
		text = fmt.Sprintf("the instance requires a login, and the one in %s is sent only to %s; add --user and --password-file, or set %s to this address",
			userVariable, c.loginAddress, urlVariable)
	}
	if status == http.StatusForbidden && !c.isForSidecar {
		text += fmt.Sprintf("; if the login is right, allow %s %s in ExtraPermissions of Orthanc's authorization plugin, or in its Lua filter (see %s)",
			req.Method, req.URL.EscapedPath(), LoginPage)
	}
	if !netutil.IsLoopback(req.URL.Hostname()) {
		text += "; Orthanc also rejects all requests from other machines unless RemoteAccessAllowed is true"
	}
	return AuthError(text)
}
