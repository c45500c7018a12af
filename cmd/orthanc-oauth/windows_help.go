package main

import (
	"cmp"

	"github.com/spf13/cobra"
)

// windowsHelpText is the help of a command on Windows. An empty field is the same on all systems.
// The examples are for PowerShell.
type windowsHelpText struct{ long, example string }

// windowsHelp holds the help that differs on Windows, by command name. The table is read-only.
var windowsHelp = map[string]windowsHelpText{
	"orthanc-oauth": {example: `  # Create and test a first configuration
  orthanc-oauth init azure

  # Run it as a service
  orthanc-oauth service install
  orthanc-oauth service start

  # What is wrong, and how do I fix it?
  orthanc-oauth doctor

  # Turn on completion in this shell
  orthanc-oauth completion powershell | Out-String | Invoke-Expression`},

	"init": {example: `  # Answer questions at the terminal
  orthanc-oauth init azure

  # With flags; the secret comes from a file
  orthanc-oauth init keycloak --url https://archive.example.com/dicom-web/ --realm-url https://keycloak.example.com/realms/hospital --client-id orthanc --client-secret-file C:\ProgramData\orthanc-oauth\client.secret

  # For several instances that share tokens
  orthanc-oauth init google --peers "orthanc-1.example.com,orthanc-2.example.com"

  # Add a second archive to the existing file
  orthanc-oauth init azure --name research

  # For an Orthanc on another machine
  orthanc-oauth init azure --listen sidecar.example.com:8043

  # Only print the file and the permissions to grant
  orthanc-oauth init aws --dry-run`},

	"google": {example: `  orthanc-oauth init google --url https://healthcare.googleapis.com/v1/projects/hospital/locations/europe-west3/datasets/images/dicomStores/pacs/dicomWeb/ --service-account-file C:\ProgramData\orthanc-oauth\google.key`},

	"check": {
		long: checkHelp(`Run check in a terminal that you have opened with "Run as administrator".`, "the service's"),
		example: `  orthanc-oauth check

  # Another file
  orthanc-oauth check D:\PACS\sidecar.json

  # With the effective configuration
  orthanc-oauth check --wide

  # In a pipeline
  orthanc-oauth check --json | ConvertFrom-Json`,
	},

	"serve": {
		long: serveIntroduction + `

Changes to FILE apply within 5 seconds, or immediately after "orthanc-oauth reload".
` + serveReloadHelp + `

On Ctrl-C, the sidecar stops accepting transfers and waits up to StopTimeoutSeconds for
running ones. A second Ctrl-C cancels them. An idle sidecar stops within 3 seconds.

The sidecar logs to standard error. To run it in the background, see "orthanc-oauth service".`,
		example: `  orthanc-oauth check sidecar.json
  orthanc-oauth serve sidecar.json
  curl.exe -u orthanc:PASSWORD 'http://127.0.0.1:8043/azure/studies?limit=1'`,
	},

	"keygen": {example: `  orthanc-oauth keygen

  # Write the key to a new file that other users cannot read
  orthanc-oauth keygen --output C:\ProgramData\orthanc-oauth\gossip.key`},

	"hash-password": {example: `  orthanc-oauth hash-password viewer | Add-Content C:\ProgramData\orthanc-oauth\users`},

	"reload": {example: `  orthanc-oauth check
  orthanc-oauth reload`},

	"doctor": {example: `  orthanc-oauth doctor

  # Before the service is installed
  orthanc-oauth doctor --pre C:\ProgramData\orthanc-oauth\sidecar.json

  # For a support case
  orthanc-oauth doctor --bundle orthanc-oauth.tar.gz`},

	"token": {example: `  orthanc-oauth token archive
  orthanc-oauth token archive --reveal C:\ProgramData\orthanc-oauth\sidecar.json`},

	"live": {example: `  orthanc-oauth live
  orthanc-oauth live http://127.0.0.1:8044`},
}

// useWindowsHelp gives cmd and all commands below it their help for Windows.
func useWindowsHelp(cmd *cobra.Command) {
	help := windowsHelp[cmd.Name()]
	cmd.Long = cmp.Or(help.long, cmd.Long)
	cmd.Example = cmp.Or(help.example, cmd.Example)
	for _, sub := range cmd.Commands() {
		useWindowsHelp(sub)
	}
}
