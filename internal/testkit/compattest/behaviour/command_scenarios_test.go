package behaviour

// commandScenarios are about commands, admin routes and the configuration.
var commandScenarios = []scenario{
	{
		name:  "the settings in effect keep their defaults",
		steps: []step{adminCall("GET configuration", "DicomWeb")},
		want:  []string{succeeds, "ReplayBytes = 8388608"},
		never: []string{clientSecret},
	},
	{
		name:  "commands exit with 0 on a working sidecar, and so does the sidecar",
		steps: []step{instanceCommand("test pacs"), instanceCommand("status"), instanceCommand("servers"), instanceCommand("live"), instanceCommand("failures"), instanceCommand("members"), instanceCommand("doctor"), stopInstance},
		want:  []string{"step 1: exit code 0", "step 2: exit code 0", "step 7: exit code 0", "step 8: exit code 0"},
	},
	{
		name:  "invalidate and clear cause new tokens",
		steps: []step{query, instanceCommand("invalidate pacs"), query, instanceCommand("clear"), query, instanceCommand("invalidate other")},
		want:  []string{"step 3: archive header Authorization: Bearer token-2", "step 5: archive header Authorization: Bearer token-3", "step 6: exit code 1"},
	},
	{
		name:  "reload applies a changed URL and keeps the token",
		steps: []step{query, editFile("config.json", "/dicom-web/", "/v2/"), instanceCommand("reload"), query},
		want:  []string{"step 3: exit code 0", "step 4: archive received GET /v2/studies", "tokens granted: 1."},
	},
	{
		name:  "metrics count token requests",
		steps: []step{query, recordMetrics("dicomweb_oauth_token_acquisitions_total", "dicomweb_oauth_cache_misses_total")},
		want:  []string{"step 2: metric dicomweb_oauth_token_acquisitions_total"},
	},
	{
		name: "a file with only the section, comments and older keys is accepted",
		files: map[string]string{"config.json": `{ // written for the Python plugin
			"Listen": "{data}", "AdminListen": "{admin}", "UsersFile": "users", "AdminTokenFile": "admin-token",
			"ConfigVersion": "1.0", "CacheType": "memory", "LogLevel": "INFO",
			"Servers": [{"Name": "pacs", "DicomWebRoot": "http://{archive}/dicom-web", "TokenEndpoint": "http://{provider}/token",
				"ClientID": "radiology", "ClientSecretFile": "client-secret", "RefreshBufferSeconds": 60}]}`},
		steps: []step{query},
		want:  []string{succeeds},
	},
	{
		name:   "a sidecar does not start with an unknown key",
		server: `"ClientIdd": "radiology"`,
		want:   []string{"start refused with exit code", "ClientIdd"},
	},
	{
		name:  "check tells a good file from a bad one and from a missing one",
		host:  commandsOnly,
		files: map[string]string{"bad.json": `{"DicomWebOAuth": {"CacheBackend": "paper"}}`},
		steps: []step{runCommand("check config.json"), runCommand("check bad.json"), runCommand("check missing.json"), runCommand("check --no-such-flag")},
		want:  []string{"step 1: exit code 0", "step 2: exit code 1"},
		never: []string{clientSecret},
	},
}
