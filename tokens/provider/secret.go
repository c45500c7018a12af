package provider

import "orthanc-oauth/internal/secret"

// Secret holds text that must never be logged. It appears as "[redacted]" in fmt, slog and JSON,
// and only Reveal returns the text.
type Secret = secret.Text

// NewSecret wraps text.
func NewSecret(text string) Secret { return secret.New(text) }
