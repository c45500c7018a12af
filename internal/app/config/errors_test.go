package config

import (
	"errors"
	"strings"
	"testing"

	"orthanc-oauth/internal/util/orthancjson"
)

// TestParse_BadInputs checks the messages that an operator sees, which are the main purpose of this
// package. Each input must cause exactly the errors listed.
func TestParse_BadInputs(t *testing.T) {
	const pacs = `DicomWeb.OAuth.Servers[0] "pacs": `
	tests := []struct {
		name, input string
		want        []string
	}{
		// The file.
		{"empty file", ``, []string{`malformed JSON at line 1, column 1: the file is empty or ends too early; check for a missing closing bracket or quote`}},
		{"cut off", "{\n \"DicomWeb\": {", []string{`malformed JSON at line 2, column 14: the file is empty or ends too early; check for a missing closing bracket or quote`}},
		{"missing comma", "{\n  \"A\": 1\n  \"B\": 2\n}", []string{`malformed JSON at line 3, column 3: a comma or a bracket is missing before '"'`}},
		{"curly quotes around a key", `{“A”: 1}`, []string{`malformed JSON at line 1, column 2: expected a key in straight double quotes, but found '“'`}},
		{"curly quotes around a value", `{"A": “1”}`, []string{`malformed JSON at line 1, column 7: expected a value, such as text in straight double quotes, but found '“'`}},
		{"saved by PowerShell", "\xff\xfe{\x00}\x00", []string{`the file is UTF-16, which Orthanc cannot read; save it as UTF-8 (PowerShell: Set-Content -Encoding utf8)`}},
		{"column counts characters", "{\"ä\": x}", []string{`malformed JSON at line 1, column 7: expected a value, such as text in straight double quotes, but found 'x'`}},
		{"unquoted variable", `{"DicomWeb": {"OAuth": {"Redis": {"Port": ${PORT}}}}}`, []string{`malformed JSON at line 1, column 43: expected a value, such as text in straight double quotes, but found '$'`}},
		{"unclosed comment", "{\n/* ", []string{`malformed JSON at line 2, column 1: a comment is not closed with */`}},
		{"only a comma", `[,]`, []string{`malformed JSON at line 1, column 2: expected a value, such as text in straight double quotes, but found ','`}},
		{"number out of range", `{"A": 1e999999999}`, []string{`malformed JSON at line 1, column 17: a number is out of range; correct it, or put it in quotes if it is an id`}},
		{"no object", `[]`, []string{`the file does not contain a JSON object; it must start with {`}},
		{"too deep", strings.Repeat("[", 2000) + strings.Repeat("]", 2000), []string{`malformed JSON at line 1, column 1001: objects and arrays are nested more than 1000 levels deep`}},
		{"a number that Orthanc rejects", `{"A": .5}`, []string{`malformed JSON at line 1, column 7: expected a value, such as text in straight double quotes, but found '.'`}},
		{"two sections", `{"DicomWeb": {"OAuth": {}}, "DicomWebOAuth": {}}`, []string{`found both "DicomWeb.OAuth" and "DicomWebOAuth"; keep one`}},
		{"two sections, one of them off", `{"DicomWeb": {"OAuth": {"Enabled": false}}, "DicomWebOAuth": {}}`, []string{`found both "DicomWeb.OAuth" and "DicomWebOAuth"; keep one`}},
		{"two sections that differ in case", `{"DicomWeb": {"OAuth": {}, "Oauth": {}}}`, []string{`found both "DicomWeb.OAuth" and "DicomWeb.Oauth"; keep one`}},
		{"section of a wrong type", `{"DicomWebOAuth": []}`, []string{`DicomWebOAuth: the section must be a JSON object`}},

		// Keys.
		{"unknown key in a server", withServer(`"ClientIdd": "x", `, ``), []string{pacs + `unknown key "ClientIdd", did you mean "ClientId"?`}},
		{"two keys that differ in case", withServer(`"Clientid": "x", `, ``), []string{pacs + `found both "ClientId" and "Clientid", which differ only in upper and lower case; keep one`}},
		{"a key twice in other cases", withServer(`"SCOPE": "x", "scope": "y", `, ``), []string{pacs + `found both "Scope" and "scope", which differ only in upper and lower case; keep one`}},
		{"Include is not Exclude", withServer(`"Include": [], `, ``), []string{pacs + `unknown key "Include"; to send only certain studies, use "Match"`}},
		{"unknown key in the section", withServer(``, `"CachBackend": "redis", `), []string{`DicomWeb.OAuth: unknown key "CachBackend", did you mean "CacheBackend"?`}},
		{"unknown key in Redis", withServer(``, `"Redis": {"Hots": "x"}, `), []string{`DicomWeb.OAuth.Redis: unknown key "Hots", did you mean "Host"?`}},
		{"unknown key in TLS", withServer(``, `"Gossip": {"TLS": {"CAFiles": "x"}}, `), []string{`DicomWeb.OAuth.Gossip.TLS: unknown key "CAFiles", did you mean "CAFile"?`}},
		{"unknown key in resilience", withServer(`"ResilienceConfig": {"RetryMaxAttempt": 2}, `, ``), []string{pacs + `ResilienceConfig: unknown key "RetryMaxAttempt", did you mean "RetryMaxAttempts"?`}},
		{"key without a near match", withServer(``, `"Proxy": {"Frobnicate": 1}, `), []string{`DicomWeb.OAuth.Proxy: unknown key "Frobnicate"; allowed: ReplayBytes, ReplayTotalBytes, TimeoutSeconds`}},
		{"server key in the section", withServer(``, `"ClientSecret": "hush", `), []string{`DicomWeb.OAuth: unknown key "ClientSecret"; move it into an entry of Servers`}},
		{"Redis key in the section", withServer(``, `"MasterName": "m", `), []string{`DicomWeb.OAuth: unknown key "MasterName"; move it into Redis`}},
		{"keys of other Redis clients", withServer(``, `"CacheBackend": "redis", "Redis": {"Host": "r", "TLS": true, "Url": "redis://r"}, `), []string{
			`DicomWeb.OAuth.Redis: unknown key "TLS"; to connect with TLS, set Redis.SSL to true`,
			`DicomWeb.OAuth.Redis: unknown key "Url"; use Redis.Host, Redis.Port and Redis.PasswordFile instead, and set Redis.SSL to true for a rediss:// address`,
		}},
		{"Port in the section", withServer(``, `"Port": 7946, `), []string{`DicomWeb.OAuth: unknown key "Port"; move it into Redis; with gossip, use Gossip.BindPort`}},
		{"keys of Redis in Gossip", withServer(``, `"Gossip": {"CAFile": "x", "Host": "h", "Password": "hush", "port": 1}, `), []string{
			`DicomWeb.OAuth.Gossip: unknown key "CAFile"; use Gossip.TLS.CAFile`,
			`DicomWeb.OAuth.Gossip: unknown key "Host"; list the other instances in Gossip.Peers, or set this instance's own address in Gossip.BindAddr`,
			`DicomWeb.OAuth.Gossip: unknown key "Password"; use Gossip.SecretKey or Gossip.SecretKeyFile, with a secret from "orthanc-oauth keygen"`,
			`DicomWeb.OAuth.Gossip: unknown key "port"; use Gossip.BindPort`,
		}},
		{"key of Redis in Proxy", withServer(``, `"Proxy": {"Host": "h"}, `), []string{`DicomWeb.OAuth.Proxy: unknown key "Host"; allowed: ReplayBytes, ReplayTotalBytes, TimeoutSeconds`}},
		{"key of Orthanc's own servers", withServer(`"Username": "x", `, ``), []string{pacs + `unknown key "Username"; run "orthanc-oauth schema" to list the keys of a server`}},
		{"server in the section", withSection(`"archive": {"Url": "https://d.example.com"}`), []string{`DicomWeb.OAuth: unknown key "archive"; if this is a server, move it into Servers`}},
		{"section key in a server", withServer(`"CacheBackend": "redis", `, ``), []string{pacs + `unknown key "CacheBackend"; move it to the same level as Servers`}},
		{"both spellings", withServer(``, `"CacheType": "redis", "CacheBackend": "redis", `), []string{`DicomWeb.OAuth: found both "CacheBackend" and its old name "CacheType"; remove the old one`}},
		{"Enable and Enabled", withServer(``, `"Enable": true, "Enabled": true, `), []string{`DicomWeb.OAuth: found both "Enabled" and "Enable"; keep one`}},
		{"RedisUrl and Redis", withServer(``, `"RedisUrl": "redis://h", "Redis": {}, `), []string{`DicomWeb.OAuth: found both "Redis" and its old name "RedisUrl"; remove the old one`}},

		// Types.
		{"fraction for a string", withServer(`"Scope": 0.1, `, ``), []string{pacs + `Scope: the value is a number, and Orthanc may change its digits; put it in quotes`}},
		{"number of more than 64 bits for a string", withServer(`"Scope": 18446744073709551616, `, ``), []string{pacs + `Scope: the value is a number, and Orthanc may change its digits; put it in quotes`}},
		{"number for a path or a switch", withServer(`"VerifySSL": 1, `, ``), []string{pacs + `VerifySSL: found 1; allowed: true, false, or the path of a CA file`}},
		{"string for a number", withServer(``, `"Redis": {"Port": "abc"}, `), []string{`DicomWeb.OAuth.Redis.Port: found "abc"; allowed: an integer from 1 to 65535`}},
		{"port too large", withServer(``, `"Gossip": {"BindPort": 65536}, `), []string{`DicomWeb.OAuth.Gossip.BindPort: found 65536; allowed: an integer from 0 to 65535`}},
		{"fraction", withServer(`"TokenRefreshBufferSeconds": 1.5, `, ``), []string{pacs + `TokenRefreshBufferSeconds: found 1.5; allowed: an integer from 0 to 86400`}},
		{"string for a boolean", withServer(``, `"EnableMetrics": "yes", `), []string{`DicomWeb.OAuth.EnableMetrics: found "yes"; allowed: true or false`}},
		{"null", withServer(``, `"Proxy": null, `), []string{`DicomWeb.OAuth.Proxy: found null; allowed: an object`}},
		{"value outside the enum", withServer(`"AuthStyle": "Digest", `, ``), []string{pacs + `AuthStyle: found "Digest"; allowed: "auto", "basic", "post", "basic_raw", "private_key_jwt", "client_secret_jwt", "assertion_file", "tls_client_auth"`}},
		{"colon in a client id with raw Basic", withSection(`"Servers": {"pacs": {"Url": "https://d.example.com", "TokenEndpoint": "https://i.example.com", "ClientId": "a:b", "ClientSecret": "hush-hush-hush-hush-hush", "AuthStyle": "basic_raw"}}`), []string{
			`DicomWeb.OAuth.Servers "pacs": AuthStyle: "basic_raw" cannot send a ClientId that contains a colon; use "basic" or "post"`,
		}},
		{"secret of a wrong type", withSection(`"Servers": {"pacs": {"Url": "https://d.example.com", "ClientSecret": true}}`), []string{
			`DicomWeb.OAuth.Servers "pacs": ClientSecret: found a value that is not shown; allowed: a string`,
			`DicomWeb.OAuth.Servers "pacs": TokenEndpoint: is missing`,
			`DicomWeb.OAuth.Servers "pacs": ClientId: is missing`,
		}},
		{"secret ring of a wrong type", withServer(``, `"Gossip": {"SecretKeys": ["a", "b", "c", "d"]}, `), []string{`DicomWeb.OAuth.Gossip.SecretKeys: found 4 entries; the limit is 3`}},
		{"servers of a wrong type", withSection(`"Servers": "pacs"`), []string{`DicomWeb.OAuth.Servers: found "pacs"; allowed: an array of servers with Name, or an object of servers by name`}},
		{"server of a wrong type", withSection(`"Servers": ["pacs"]`), []string{`DicomWeb.OAuth.Servers[0]: found "pacs"; allowed: an object`}},
		{"server by name of a wrong type", withSection(`"Servers": {"pacs": ["hush"]}`), []string{`DicomWeb.OAuth.Servers "pacs": found an array; allowed: an object`}},
		{"two servers", withSection(`"Servers": [{"Name": "a", "Url": true},{"Name": "b", "Url": false}]`), []string{
			`DicomWeb.OAuth.Servers[0] "a": Url: found true; allowed: an absolute http or https URL without user, query or fragment`,
			`DicomWeb.OAuth.Servers[0] "a": TokenEndpoint: is missing`,
			`DicomWeb.OAuth.Servers[0] "a": ClientId: is missing`,
			`DicomWeb.OAuth.Servers[0] "a": the client secret is missing; set one of "ClientSecret", "ClientSecretFile", "ClientSecretEnv"`,
			`DicomWeb.OAuth.Servers[1] "b": Url: found false; allowed: an absolute http or https URL without user, query or fragment`,
			`DicomWeb.OAuth.Servers[1] "b": TokenEndpoint: is missing`,
			`DicomWeb.OAuth.Servers[1] "b": ClientId: is missing`,
			`DicomWeb.OAuth.Servers[1] "b": the client secret is missing; set one of "ClientSecret", "ClientSecretFile", "ClientSecretEnv"`,
		}},

		// Required keys that are missing, or empty because a variable was not set.
		{"no name", withSection(`"Servers": [{` + minimalServer + `}]`), []string{`DicomWeb.OAuth.Servers[0]: "Name" is missing; set it to 1 to 64 of the characters A-Z a-z 0-9 - _ . and the space, without a dot at the start or a space at either end`}},
		{"no URL", withSection(`"Servers": {"pacs": {"TokenEndpoint": "https://i.example.com/t", "ClientId": "c", "ClientSecret": "0123456789012345678901234"}}`), []string{`DicomWeb.OAuth.Servers "pacs": "Url" is missing; set it to an absolute http or https URL without user, query or fragment`}},
		{"all at once", withSection(`"LogLevle": 1, "Servers": {"a": {"Url": true, "ClientId": "c", "Scop": "x"}, "b": {"Url": "x", "Timeout": "soon", "ClientSecret": true}}`), []string{
			`DicomWeb.OAuth: unknown key "LogLevle", did you mean "LogLevel"?`,
			`DicomWeb.OAuth.Servers "a": unknown key "Scop", did you mean "Scope"?`,
			`DicomWeb.OAuth.Servers "a": Url: found true; allowed: an absolute http or https URL without user, query or fragment`,
			`DicomWeb.OAuth.Servers "a": TokenEndpoint: is missing`,
			`DicomWeb.OAuth.Servers "a": the client secret is missing; set one of "ClientSecret", "ClientSecretFile", "ClientSecretEnv"`,
			`DicomWeb.OAuth.Servers "b": ClientSecret: found a value that is not shown; allowed: a string`,
			`DicomWeb.OAuth.Servers "b": Timeout: found "soon"; allowed: an integer from 1 to 604800`,
			`DicomWeb.OAuth.Servers "b": TokenEndpoint: is missing`,
			`DicomWeb.OAuth.Servers "b": ClientId: is missing`,
			`DicomWeb.OAuth.Servers "b": Url: found "x"; allowed: an absolute http or https URL without user, query or fragment`,
		}},
		{"an unknown key hides no other error", withSection(`"Servers": {"pacs": {"Url": "https://d.example.com", "TokenEndpoint": "https://i.example.com", "ClientId": "c", "Frobnicate": 1, "Quux": 2}}`), []string{
			`DicomWeb.OAuth.Servers "pacs": unknown key "Frobnicate"; run "orthanc-oauth schema" to list the keys of a server`,
			`DicomWeb.OAuth.Servers "pacs": unknown key "Quux"; run "orthanc-oauth schema" to list the keys of a server`,
			`DicomWeb.OAuth.Servers "pacs": the client secret is missing; set one of "ClientSecret", "ClientSecretFile", "ClientSecretEnv"`,
		}},
		{"only a URL", withSection(`"Servers": {"pacs": {"Url": "https://dicom.example.com"}}`), []string{
			`DicomWeb.OAuth.Servers "pacs": TokenEndpoint: is missing`,
			`DicomWeb.OAuth.Servers "pacs": ClientId: is missing`,
			`DicomWeb.OAuth.Servers "pacs": the client secret is missing; set one of "ClientSecret", "ClientSecretFile", "ClientSecretEnv"`,
		}},
		{"everything empty", withSection(`"Servers": {"pacs": {"Url": "", "TokenEndpoint": "", "ClientId": "", "ClientSecret": ""}}`), []string{
			`DicomWeb.OAuth.Servers "pacs": TokenEndpoint: is empty; enter a value, or check that its ${VAR} is set`,
			`DicomWeb.OAuth.Servers "pacs": ClientId: is empty; enter a value, or check that its ${VAR} is set`,
			`DicomWeb.OAuth.Servers "pacs": ClientSecret: is empty; enter a value, or check that its ${VAR} is set`,
			`DicomWeb.OAuth.Servers "pacs": Url: is empty; enter a value, or check that its ${VAR} is set`,
		}},
		{"secret twice", withServer(`"ClientSecretEnv": "S", `, ``), []string{pacs + `found more than one of "ClientSecret", "ClientSecretFile", "ClientSecretEnv"; keep one`}},
		{"encryption key twice", withServer(``, `"EncryptionKey": "x", "EncryptionKeyFile": "y", `), []string{`DicomWeb.OAuth: found both "EncryptionKey" and "EncryptionKeyFile"; keep one`}},
		{"empty encryption key", withServer(``, `"EncryptionKey": "", `), []string{`DicomWeb.OAuth.EncryptionKey: is empty; enter a value, or check that its ${VAR} is set`}},
		{"empty CA", withServer(`"VerifySSL": "", `, ``), []string{pacs + `VerifySSL: is empty; enter a value, or check that its ${VAR} is set`}},

		// Servers.
		{"duplicate server name", withSection(`"Servers": [{"Name": "pacs", ` + minimalServer + `}, {"Name": "pacs", ` + minimalServer + `}]`), []string{`DicomWeb.OAuth.Servers[1] "pacs": Name: two servers have this name; rename one of them`}},
		{"slash in a name", withSection(`"Servers": {"a/b": {` + minimalServer + `}}`), []string{`DicomWeb.OAuth.Servers "a/b": Name: found "a/b"; allowed: 1 to 64 of the characters A-Z a-z 0-9 - _ . and the space, without a dot at the start or a space at either end`}},
		{"dot segment as a name", withSection(`"Servers": {"..": {` + minimalServer + `}}`), []string{`DicomWeb.OAuth.Servers "..": Name: found ".."; allowed: 1 to 64 of the characters A-Z a-z 0-9 - _ . and the space, without a dot at the start or a space at either end`}},
		{"key and name differ", withSection(`"Servers": {"a": {"Name": "b", ` + minimalServer + `}}`), []string{`DicomWeb.OAuth.Servers "a": Name: differs from the name under which this server is listed; remove Name`}},
		{"quoted boolean", withServer(`"VerifySSL": "true", `, ``), []string{pacs + `VerifySSL: found "true"; allowed: true or false without quotes, or the path of a CA file`}},
		{"CA file not there", withServer(`"VerifySSL": "/nowhere/ca.pem", `, ``), []string{pacs + `VerifySSL: file "/nowhere/ca.pem": no such file or directory`}},
		{"CA is a directory", withServer(`"VerifySSL": "/", `, ``), []string{pacs + `VerifySSL: "/" is not a regular file; give the path of a file, not of a folder, pipe or device`}},
		{"control character in a scope", withServer(`"Scope": "a\nb", `, ``), []string{pacs + `Scope: found "a\nb"; allowed: scopes separated by single spaces`}},
		{"parameter with its own key", withServer(`"EndpointParams": {"scope": "x", "grant_type": "y"}, `, ``), []string{
			pacs + `EndpointParams.grant_type: this parameter is always "client_credentials"; remove it`,
			pacs + `EndpointParams.scope: this parameter has its own setting; use "Scope" instead`,
		}},
		{"parameter of a wrong type", withServer(`"EndpointParams": {"a": {"b": "hush"}}, `, ``), []string{pacs + `EndpointParams.a: found an object; allowed: a string or an array of strings`}},

		// Redis.
		{"host with a port", withServer(``, `"CacheBackend": "redis", "Redis": {"Host": "h:6379"}, `), []string{`DicomWeb.OAuth.Redis.Host: found "h:6379"; allowed: a host name or address without a port, or the absolute path of a socket`}},
		{"braces in a prefix", withServer(``, `"CacheBackend": "redis", "Redis": {"Prefix": "{x}"}, `), []string{`DicomWeb.OAuth.Redis.Prefix: found "{x}"; allowed: 1 to 128 characters, no braces and no spaces`}},
		{"Redis URL", withServer(``, `"RedisUrl": "http://:hush@h", `), []string{`DicomWeb.OAuth.RedisUrl: found a value that is not shown; allowed: redis://[user:password@]host[:port][/db], rediss://... or unix:///path[?db=0]`}},
		{"Sentinel without its keys", withServer(``, `"CacheBackend": "redis", "Redis": {"Mode": "sentinel"}, `), []string{
			`DicomWeb.OAuth.Redis.MasterName: is empty; enter a value, or check that its ${VAR} is set`,
			`DicomWeb.OAuth.Redis.Addrs: is missing; with Mode "sentinel", list the Sentinels here as host:port`,
		}},
		{"cluster with a database", withServer(``, `"CacheBackend": "redis", "Redis": {"Mode": "cluster", "DB": 1}, `), []string{`DicomWeb.OAuth.Redis.DB: found 1; allowed: 0 in Mode "cluster"`}},
		{"addresses of a single Redis", withServer(``, `"CacheBackend": "redis", "Redis": {"Addrs": ["127.0.0.1:1"]}, `), []string{`DicomWeb.OAuth.Redis.Addrs: can only be used with Mode "sentinel" or "cluster"; change Mode, or use Host and Port`}},
		{"unprotected cluster", withServer(``, `"CacheBackend": "redis", "Redis": {"Mode": "cluster", "Addrs": ["r:6379"]}, `), []string{`DicomWeb.OAuth.Redis: Redis is on another machine and is used without TLS or a password; set SSL and Password, or set AllowInsecure to accept the risk`}},
		{"unprotected Redis, a default written out", withServer(``, `"CacheBackend": "redis", "Redis": {"Host": "10.0.0.3", "Mode": "single"}, `), []string{`DicomWeb.OAuth.Redis: Redis is on another machine and is used without TLS or a password; set SSL and Password, or set AllowInsecure to accept the risk`}},
		{"unprotected Redis, a newer timeout", withServer(``, `"CacheBackend": "redis", "Redis": {"Host": "10.0.0.3", "Port": 6379, "ReadTimeoutMs": 500}, `), []string{`DicomWeb.OAuth.Redis: Redis is on another machine and is used without TLS or a password; set SSL and Password, or set AllowInsecure to accept the risk`}},
		{"unprotected Redis, a user and no password", withServer(``, `"CacheBackend": "redis", "Redis": {"Host": "10.0.0.3", "Username": "u"}, `), []string{`DicomWeb.OAuth.Redis: Redis is on another machine and is used without TLS or a password; set SSL and Password, or set AllowInsecure to accept the risk`}},
		{"CA without TLS", withServer(``, `"CacheBackend": "redis", "Redis": {"ServerName": "x"}, `), []string{`DicomWeb.OAuth.Redis.SSL: is false, but CAFile, CertFile, KeyFile or ServerName is set; set SSL to true, or remove those settings`}},
		{"half a client certificate", withServer(``, `"CacheBackend": "redis", "Redis": {"SSL": true, "CertFile": "x"}, `), []string{`DicomWeb.OAuth.Redis: CertFile and KeyFile must both be set, but one of them is missing or empty`}},

		// Gossip.
		{"no key", withServer(``, `"CacheBackend": "gossip", "Gossip": {"Peers": ["a"]}, `), []string{`DicomWeb.OAuth.Gossip.SecretKey: is missing, but a gossip secret is required because other machines can reach BindAddr "0.0.0.0"; create one with: orthanc-oauth keygen`}},
		{"short key", withServer(``, `"CacheBackend": "gossip", "Gossip": {"SecretKey": "YWJj"}, `), []string{`DicomWeb.OAuth.Gossip.SecretKey: found base64 of 3 bytes; allowed: at least 32, made with: orthanc-oauth keygen`}},
		{"no base64", withServer(``, `"CacheBackend": "gossip", "Gossip": {"SecretKey": "!hush!"}, `), []string{`DicomWeb.OAuth.Gossip.SecretKey: is not base64; make one with: orthanc-oauth keygen`}},
		{"two ways to give a key", withServer(``, `"CacheBackend": "gossip", "Gossip": {"BindAddr": "::1", "SecretKey": "a", "SecretKeys": ["b"]}, `), []string{`DicomWeb.OAuth.Gossip: found more than one of "SecretKey", "SecretKeyFile", "SecretKeys"; keep one`}},
		{"section key in Gossip", withServer(``, `"CacheBackend": "gossip", "Gossip": {"BindAddr": "::1", "AllowInsecure": 1}, `), []string{`DicomWeb.OAuth.Gossip: unknown key "AllowInsecure"; move it to the same level as Servers`}},
		{"host name to bind", withServer(``, `"CacheBackend": "gossip", "Gossip": {"BindAddr": "localhost"}, `), []string{`DicomWeb.OAuth.Gossip.BindAddr: found "localhost"; allowed: an IP address`}},
		{"peers", withServer(``, `"CacheBackend": "gossip", "Gossip": {"BindAddr": "::1", "Peers": ["http://x", "a:b", ":1", "", "_gossip._tcp.x:1", "_gossip._tcp.x"]}, `), []string{
			`DicomWeb.OAuth.Gossip.Peers[0]: found "http://x"; allowed: host, host:port or [v6]:port`,
			`DicomWeb.OAuth.Gossip.Peers[1]: found "a:b"; allowed: host, host:port or [v6]:port`,
			`DicomWeb.OAuth.Gossip.Peers[2]: found ":1"; allowed: host, host:port or [v6]:port`,
			`DicomWeb.OAuth.Gossip.Peers[3]: found ""; allowed: host, host:port or [v6]:port`,
			`DicomWeb.OAuth.Gossip.Peers[4]: found "_gossip._tcp.x:1"; allowed: an SRV name without a port, because its DNS records supply the port`,
		}},
		{"prefixes", withServer(``, `"CacheBackend": "gossip", "Gossip": {"BindAddr": "::1", "AllowedCIDRs": ["10.0.0.1"]}, `), []string{`DicomWeb.OAuth.Gossip.AllowedCIDRs[0]: found "10.0.0.1"; allowed: a network such as 10.0.0.0/8`}},
		{"incomplete PKI", withServer(``, `"CacheBackend": "gossip", "Gossip": {"BindAddr": "::1", "TLS": {"CAFile": "x"}}, `), []string{`DicomWeb.OAuth.Gossip.TLS: CAFile, CertFile and KeyFile must all be set, but one of them is missing or empty`}},

		// The rest.
		{"replay bounds", withServer(``, `"Proxy": {"ReplayBytes": 100, "ReplayTotalBytes": 10}, `), []string{`DicomWeb.OAuth.Proxy.ReplayTotalBytes: found 10; allowed: at least ReplayBytes (100)`}},
		{"unknown version", withServer(``, `"ConfigVersion": "3.0", `), []string{`DicomWeb.OAuth.ConfigVersion: found "3.0"; allowed: "1.0", "2.0"`}},
		{"legacy section in messages", `{"DicomWebOAuth": {"Servers": {"pacs": {"Url": true}}}}`, []string{
			`DicomWebOAuth.Servers "pacs": Url: found true; allowed: an absolute http or https URL without user, query or fragment`,
			`DicomWebOAuth.Servers "pacs": TokenEndpoint: is missing`,
			`DicomWebOAuth.Servers "pacs": ClientId: is missing`,
			`DicomWebOAuth.Servers "pacs": the client secret is missing; set one of "ClientSecret", "ClientSecretFile", "ClientSecretEnv"`,
		}},
		{"bare section in messages", `{"Servers": {"pacs": {"Url": true}}, "Servres": 1}`, []string{
			`unknown key "Servres", did you mean "Servers"?`,
			`Servers "pacs": Url: found true; allowed: an absolute http or https URL without user, query or fragment`,
			`Servers "pacs": TokenEndpoint: is missing`,
			`Servers "pacs": ClientId: is missing`,
			`Servers "pacs": the client secret is missing; set one of "ClientSecret", "ClientSecretFile", "ClientSecretEnv"`,
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			_, err := Parse([]byte(tt.input), Options{})
			if err == nil {
				t.Fatalf("accepted; want\n%s", strings.Join(tt.want, "\n"))
			}
			if got, want := err.Error(), strings.Join(tt.want, "\n"); got != want {
				t.Errorf("got\n%s\nwant\n%s", got, want)
			}
			if strings.Contains(err.Error(), "hush") {
				t.Error("the message shows a secret")
			}
		})
	}
}

func TestParse_BadURLs(t *testing.T) {
	const rule = `allowed: an absolute http or https URL without user, query or fragment`
	for url, found := range map[string]string{
		"dicom.example.com":              `"dicom.example.com"`,
		"/dicom-web/":                    `"/dicom-web/"`,
		"ftp://dicom.example.com":        `"ftp://dicom.example.com"`,
		"https://":                       `"https://"`,
		"https://u:hush@d.example.com":   `a URL with a user name or password (not shown)`,
		"https://d.example.com/?k=hush":  `"https://d.example.com/?..."`,
		"https://d.example.com/#x":       `"https://d.example.com/#x"`,
		"https://d.example.com:70000/":   `"https://d.example.com:70000/"`,
		"https://d.example.com/a/../b":   `"https://d.example.com/a/../b"`,
		"https://d.example.com/%2e%2e/b": `"https://d.example.com/%2e%2e/b"`,
		"https://d.example.com/ b":       `"https://d.example.com/ b"`,
	} {
		section := withSection(`"Servers": {"pacs": {"Url": "` + url + `", "TokenEndpoint": "https://i.example.com/t",
			"ClientId": "c", "ClientSecret": "0123456789012345678901234"}}`)
		_, err := Parse([]byte(section), Options{})
		if want := `DicomWeb.OAuth.Servers "pacs": Url: found ` + found + `; ` + rule; err == nil || err.Error() != want {
			t.Errorf("%s: got\n%v\nwant\n%s", url, err, want)
		}
	}
}

func TestParse_TokenEndpointIsHTTPSOrLoopback(t *testing.T) {
	for endpoint, ok := range map[string]bool{
		"https://idp.example.com/token":       true,
		"https://idp.example.com/token?p=one": true, // Azure AD B2C
		"http://127.0.0.1:9000/token":         true,
		"http://localhost/token":              true,
		"http://[::1]:9000/token":             true,
		"http://idp.example.com/token":        false,
		"http://127.0.0.1.example.com/token":  false,
		"https://u:p@idp.example.com/token":   false,
		"idp.example.com/token":               false,
	} {
		section := withSection(`"Servers": {"pacs": {"Url": "https://d.example.com", "TokenEndpoint": "` + endpoint + `",
			"ClientId": "c", "ClientSecret": "0123456789012345678901234"}}`)
		_, err := Parse([]byte(section), Options{})
		if (err == nil) != ok {
			t.Errorf("%s: %v", endpoint, err)
		}
	}
}

func TestParse_ErrorsCarryCodes(t *testing.T) {
	_, err := Parse([]byte(withSection(`"Servers": {"pacs": {"Url": "x", "TokenEndpoint": ""}}`)), Options{})
	var problems Errors
	if !errors.As(err, &problems) {
		t.Fatalf("%T, want Errors", err)
	}
	codes := map[string]Code{}
	for _, p := range problems {
		codes[p.Key] = p.Code
	}
	if codes["Url"] != InvalidValue || codes["TokenEndpoint"] != MissingKey {
		t.Errorf("codes %v", codes)
	}
	var first *Error
	if !errors.As(err, &first) || first.Server != "pacs" {
		t.Errorf("first error %+v names no server", first)
	}
}

func TestParse_RefusesHugeFiles(t *testing.T) {
	_, err := Parse(make([]byte, orthancjson.MaxBytes+1), Options{})
	if err == nil || err.Error() != "the file has 8388609 bytes; the limit is 8388608 (8 MiB)" {
		t.Error(err)
	}
}
