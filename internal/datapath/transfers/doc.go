// Package transfers classifies the responses of an archive, and records the outcome of each forwarded request.
//
// A Tracker holds the history of one server: the archive's health, its most recent failures and
// its uploads by hour. Response and ErrorText turn an archive's error response into an explanation
// for operators. That also decides whether the study or the archive is at fault, and so whether images
// are held. The package sends no requests, and keeps everything in bounded memory.
package transfers
