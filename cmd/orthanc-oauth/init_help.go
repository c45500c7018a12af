package main

// The help of init has the list of identity providers between initHelpIntro and initHelpDetails.
const initHelpIntro = `Init configures one DICOMweb archive and tests the connection to it. Name your identity
provider:

`

const initHelpDetails = `
At a terminal, init asks for every value that you do not pass as a flag. It writes the
configuration file and lists what to set up at the identity provider. Then it requests one
token, uses it to search the archive for a study that does not exist, and prints the result
and the next steps.

If the plugin's file is in Orthanc's default folder or next to an orthanc.json, init also
reads the other *.json files there. It tests with Orthanc's settings, such as HttpProxy, but
does not copy them.

To add another archive, run init again with a new --name. To correct an archive, run init
with its name and --update. If init has to ask for anything, it offers the present values, and
asks before it removes a setting. A script must pass all of the archive's values; init then
names each setting that it removes because its flag is missing. Comments, other servers and
settings that init has no flag for are kept, and so are Forward and Resend. --force replaces
the whole file.

With --forward, Orthanc sends every new image to this archive, and retries failed uploads.
With --resend, it only retries failed uploads, to all archives. Both need the plugin. --resend
also needs Orthanc's DICOMweb plugin 1.18 or newer, as in Debian 13; with an older one, use the
command resend. Orthanc reports the version at /plugins/dicom-web.

If --update comes with only --forward, --resend, --peers or --client-secret-expires, init
changes just those settings. It then needs no identity provider, asks nothing, and does not
test the connection.

With --peers, init also sets up token sharing between instances, and creates the gossip
secret in gossip.key if that file does not exist. Copy all files to the other instances.

With --sidecar, which is the default on Windows, init sets up a sidecar instead of the plugin.
It also creates a password for Orthanc and an admin token, or keeps those that exist. Then it
prints the entry for DicomWeb.Servers in Orthanc's configuration. The entry contains that
password, except with --json. If Orthanc runs on another machine, give this machine's name
with --listen.

The client secret is hidden while you type it, and is saved in a separate file that other
users cannot read. Without a terminal, init reads it from the first line of standard input.
Servers with the same client and secret share one file; enter no secret to reuse that file.
Init never overwrites the secret of another token endpoint or client, but creates a numbered file.
To use a secret that you have already stored, pass --client-secret-file or --client-secret-env.
If the method needs a private key and you do not name one, init generates it, and saves the
public key for the identity provider in a .jwks file.

If Orthanc's user cannot read the file in --ca-file, init copies it to Orthanc's
configuration folder.

Exit code: 0 if the archive accepted the token, if you must first register a new key at the
identity provider, or if only single settings were changed;
otherwise 1, with the reason on standard error.`

const initExamples = `  # Answer questions at the terminal
  orthanc-oauth init azure

  # With flags; the secret comes from a file
  orthanc-oauth init keycloak --url https://archive.example.com/dicom-web/ \
    --realm-url https://keycloak.example.com/realms/hospital --client-id orthanc < secret

  # For several instances that share tokens
  orthanc-oauth init google --peers orthanc-1.example.com,orthanc-2.example.com

  # Add a second archive to the existing file
  orthanc-oauth init azure --name research

  # Change single settings of the existing file
  orthanc-oauth init --update --forward
  orthanc-oauth init --update --client-secret-expires 2028-03-31

  # A sidecar, for an Orthanc on this machine or on another one
  orthanc-oauth init azure --sidecar
  orthanc-oauth init azure --sidecar --listen sidecar.example.com:8043

  # Only print the file and the permissions to grant
  orthanc-oauth init aws --dry-run`
