// Package config turns orthanc.json, or a file of the sidecar's own, into one
// validated Config, in three steps:
//
//  1. folder.go, text.go and json.go read the files as Orthanc does.
//  2. walk.go gives the section the keys and types of schema.json, which also has
//     all defaults. What older deployments wrote is in legacy.go.
//  3. Each part is decoded into its struct, and checked by the code next to it.
//
// An unknown key, a wrong type or a value that cannot work is an error that names
// the key, the server, what was found and what is allowed, and all errors are
// reported at once. Secrets are held as SecretRef, which reads files again each time
// it is asked, and no message, log line or rendering of a Config contains one.
package config
