// Package config turns orthanc.json, or the sidecar's own configuration file, into a validated
// Config. "The section" is the JSON object that holds this product's settings: DicomWeb.OAuth,
// DicomWebOAuth, or the whole file.
//
// Parsing has three steps. First, files.go, preprocess.go and json*.go read the files the way
// Orthanc does. Second, normalize.go validates the section against schema.json, and converts keys
// and values to their canonical form; legacy.go migrates the keys of older deployments. Third, each
// object is decoded into its struct and checked, in the file that declares the struct.
//
// A "default" in schema.json is applied from there, and counts in Config.Fingerprint. New settings
// therefore have "x-default", which only describes a default that the Go code applies.
//
// An unknown key, a wrong type or an unusable value is an error that names the key, the server, the
// value found and the values allowed. All errors are reported at once. Secrets are held as
// SecretRef values, which reread their files on each use. No message, log line or printed form of a
// Config contains a secret, even one that was pasted in place of a name (pasted_secrets.go).
package config
